//! The cluster version, which includes the command format that all members support. The leader raises the format once every member
//! supports a higher one. The same command gives the cluster its identity, makes the revision jump after a restore, and carries a
//! time mark if no other command does.

use super::internal_commands::InternalCommands;
use super::jump;
use super::time_marks::TimeMarks;
use crate::NodeOptions;
use crate::apply::Pipeline;
use reeve_engine::command::{Body, ClusterVersion, IDENTITY_FORMAT, SETTINGS_FORMAT};
use reeve_engine::jump::floor_at;
use reeve_engine::members::MemberTable;
use reeve_engine::origin::START_HEADER;
use reeve_raft::Raft;

/// The etcd cluster version that this release reports.
pub const CLUSTER_VERSION: &str = "3.7.0";

/// The format that every release supports.
const FIRST_FORMAT: u64 = 1;

/// The leader's last version proposal, so that it is not repeated within a term.
#[derive(Debug, Default)]
pub(crate) struct VersionProposals {
    term: u64,
    format: u64,
    /// The term in which this member last proposed an identity.
    identity_term: u64,
    /// This process left a cluster with `--force-new-cluster`, or runs on a copy of its data, so it
    /// replaces the identity in the store or in the log.
    pub(super) has_left_cluster: bool,
}

/// The format that a leader should propose, if any, given that the leader itself supports formats up to `own_format`: the highest
/// format that all members support. A member that has never started is assumed to run the oldest release.
fn format_to_propose(table: &MemberTable, own_format: u64) -> Option<u64> {
    let formats = table.members.values().map(|member| member.format);
    let common_format = formats.min().unwrap_or(FIRST_FORMAT);
    let wanted = common_format.max(FIRST_FORMAT).min(own_format);
    let agreed = table.version.as_ref().map_or(0, |version| version.format);
    (wanted > agreed).then_some(wanted)
}

/// The highest format that a leader enters by itself. That of settings ends the way back to release 0.8.0, so it waits for the first
/// change of a setting, unless the cluster was restored with quotas on prefixes.
fn highest_format(own_format: u64, has_quotas: bool) -> u64 {
    if has_quotas {
        own_format
    } else {
        own_format.min(SETTINGS_FORMAT - 1)
    }
}

impl VersionProposals {
    pub(super) fn new(has_left_cluster: bool) -> Self {
        VersionProposals {
            has_left_cluster,
            ..VersionProposals::default()
        }
    }

    /// Proposes the cluster version if the format can be raised, the cluster needs an identity, or the clock has stepped.
    pub(super) fn propose_if_due(
        &mut self,
        raft: &mut Raft,
        marks: &mut TimeMarks,
        pipeline: &Pipeline,
        options: &NodeOptions,
        has_quotas: bool,
    ) {
        if !raft.is_leader() {
            return;
        }
        let (term, applier) = (raft.term(), pipeline.applier());
        // An earlier leader's jump or identity may be in the log until an entry of this term has been applied.
        let is_current = marks.has_clock() && applier.state().applied_term == term;
        let jumps = jump::is_due(pipeline);
        if jumps && (!is_current || self.term == term) {
            return;
        }

        let raised = format_to_propose(
            pipeline.members(),
            highest_format(options.format, has_quotas),
        );
        let format = raised.unwrap_or_else(|| pipeline.agreed_format());
        let is_raised = raised.is_some() && (self.term != term || self.format < format);
        // The nonce is a random number that the host draws at every start.
        let (current, own) = (applier.identity(), options.request_nonce.max(1));
        let needs_identity = (current == 0 || (self.has_left_cluster && current != own))
            && format >= IDENTITY_FORMAT
            && self.identity_term != term
            && is_current;
        if !(is_raised || needs_identity || marks.has_step()) {
            return;
        }

        let body = Body::ClusterVersion(ClusterVersion {
            version: CLUSTER_VERSION.as_bytes(),
            format,
            jump_floor: if jumps { floor_at(marks.time_ms()) } else { 0 },
        });
        let command = InternalCommands::default().encode_with_header(&START_HEADER, &body);
        let identity = if needs_identity { own } else { 0 };
        let proposed = marks.propose_with_identity(raft, command, identity);
        // A rejected proposal is retried in the next turn.
        if proposed.is_ok() {
            (self.term, self.format) = (term, format);
            if needs_identity {
                self.identity_term = term;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_engine::members::{AgreedVersion, MemberRecord};

    fn table(formats: &[u64], agreed: u64) -> MemberTable {
        let member = |(id, format): (u64, &u64)| {
            let format = *format;
            let record = MemberRecord {
                id,
                format,
                ..MemberRecord::default()
            };
            (id, record)
        };
        MemberTable {
            members: (1..).zip(formats).map(member).collect(),
            version: (agreed > 0).then(|| AgreedVersion {
                format: agreed,
                text: CLUSTER_VERSION.to_owned(),
            }),
            ..MemberTable::default()
        }
    }

    #[test]
    fn the_highest_format_that_all_members_support_is_proposed() {
        assert_eq!(format_to_propose(&table(&[], 0), 1), Some(1));
        assert_eq!(format_to_propose(&table(&[0, 0, 0], 0), 2), Some(1));
        assert_eq!(format_to_propose(&table(&[2, 2, 0], 1), 2), None);
        assert_eq!(format_to_propose(&table(&[2, 2, 1], 1), 2), None);
        assert_eq!(format_to_propose(&table(&[2, 2, 2], 1), 2), Some(2));
        assert_eq!(format_to_propose(&table(&[3, 3, 3], 1), 2), Some(2));
        assert_eq!(format_to_propose(&table(&[2, 2, 2], 2), 2), None);
        assert_eq!(format_to_propose(&table(&[1, 2, 2], 2), 2), None);
    }

    #[test]
    fn the_format_of_settings_is_entered_by_itself_only_for_quotas() {
        let proposed = |agreed, has_quotas| {
            format_to_propose(&table(&[9, 9, 9], agreed), highest_format(9, has_quotas))
        };
        assert_eq!(proposed(7, false), Some(8));
        assert_eq!(proposed(8, false), None);
        assert_eq!(proposed(9, false), None);
        assert_eq!(proposed(8, true), Some(9));
    }
}
