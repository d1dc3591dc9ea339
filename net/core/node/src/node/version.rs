//! The cluster version, which includes the command format that all members support. The leader raises the format once every member
//! supports a higher one.

use super::Node;
use super::internal_commands::InternalCommands;
use reeve_engine::command::{Body, ClusterVersion};
use reeve_engine::disk::Disk;
use reeve_engine::members::MemberTable;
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

impl<D: Disk> Node<D> {
    /// The highest command format that may be proposed, as of the applied index; 0 until the cluster version is set.
    #[must_use]
    pub fn agreed_format(&self) -> u64 {
        let version = &self.member_records().version;
        version.as_ref().map_or(0, |version| version.format)
    }
}

impl VersionProposals {
    /// Proposes the cluster version if it is due.
    pub(super) fn propose_if_due(
        &mut self,
        raft: &mut Raft,
        members: &MemberTable,
        own_format: u64,
        commands: &mut InternalCommands,
    ) {
        if !raft.is_leader() {
            return;
        }
        let Some(format) = format_to_propose(members, own_format) else {
            return;
        };
        let term = raft.term();
        if self.term == term && self.format >= format {
            return;
        }
        let body = Body::ClusterVersion(ClusterVersion {
            version: CLUSTER_VERSION.as_bytes(),
            format,
        });
        let command = commands.encode(&body);
        // A rejected proposal is retried in the next turn.
        if raft.propose(command).is_ok() {
            *self = VersionProposals { term, format };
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
}
