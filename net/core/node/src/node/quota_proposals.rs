//! Puts the prefix quotas of the cluster's settings into effect. The leader proposes one command at a time, until the engine's
//! [table](reeve_engine::quota) has the same quotas and has counted their keys.
//!
//! All progress is in replicated state, so a new leader continues the work, and the first leader of a restored cluster starts it.

use super::internal_commands::InternalCommands;
use super::time_marks::TimeMarks;
use crate::apply::Pipeline;
use prost::Message as _;
use reeve_api::settingspb::{ClusterSettings, PrefixQuota};
use reeve_engine::command::{Amount, Body, QuotaChange, SETTINGS_FORMAT};
use reeve_engine::quota::QuotaTable;
use reeve_engine::settings::StoredSettings;
use reeve_raft::Raft;

/// The keys that one command counts. The writes behind it wait about as long as for a range that lists as many keys.
const COUNT_KEYS: u64 = 2048;

const _: () = assert!(reeve_api::quota::MAX_QUOTAS <= reeve_engine::quota::MAX_QUOTAS);

#[derive(Debug, Default)]
pub(super) struct QuotaProposals {
    /// The quotas of the settings with this hash, sorted by prefix.
    wanted: Vec<PrefixQuota>,
    hash: u64,
    /// The term in which this leader has found that the table matches `wanted`.
    settled_term: Option<u64>,
    /// The term and the index of the last proposal.
    proposed: (u64, u64),
}

impl QuotaProposals {
    /// Whether the settings had quotas when this member last ran as the leader.
    pub(super) fn has_quotas(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// Proposes the next change, if one is needed and the previous one has been applied. Returns whether it did.
    pub(super) fn run(
        &mut self,
        raft: &mut Raft,
        marks: &mut TimeMarks,
        pipeline: &Pipeline,
    ) -> bool {
        let (term, applier) = (raft.term(), pipeline.applier());
        if !raft.is_leader() {
            return false;
        }
        if self.hash != applier.settings().hash() {
            self.read(applier.settings());
        }

        // An earlier leader's changes may be in the log until an entry of this term has been applied.
        let state = applier.state();
        let is_waiting = state.applied_term != term || self.proposed > (term, state.applied_index);
        if self.settled_term == Some(term)
            || is_waiting
            || pipeline.agreed_format() < SETTINGS_FORMAT
        {
            return false;
        }
        let Some(change) = next_change(&self.wanted, applier.quotas()) else {
            self.settled_term = Some(term);
            return false;
        };

        // A rejected proposal is retried in the next turn.
        let command = InternalCommands::default().encode(&Body::Quota(change));
        let proposed = marks.propose(raft, command);
        proposed
            .map(|point| self.proposed = (term, point.index))
            .is_ok()
    }

    fn read(&mut self, stored: &StoredSettings) {
        // Settings are checked before they are stored. An invalid quota would be proposed and refused without end.
        let settings = ClusterSettings::decode(stored.encoded().clone()).unwrap_or_default();
        let valid = Some(settings.prefix_quotas).filter(|all| reeve_api::quota::check(all).is_ok());
        self.wanted = valid.unwrap_or_default();
        self.wanted.sort_by(|a, b| a.prefix.cmp(&b.prefix));
        (self.hash, self.settled_term) = (stored.hash(), None);
    }
}

/// Removals come first, because a new prefix may overlap with an old one. Counting comes last, so that a large prefix delays no
/// other change.
fn next_change<'a>(wanted: &'a [PrefixQuota], table: &'a QuotaTable) -> Option<QuotaChange<'a>> {
    let is_wanted =
        |prefix: &[u8]| (wanted.binary_search_by(|quota| quota.prefix[..].cmp(prefix))).is_ok();
    if let Some(surplus) = table.all().iter().find(|quota| !is_wanted(&quota.prefix)) {
        return Some(QuotaChange {
            prefix: &surplus.prefix,
            ..QuotaChange::default()
        });
    }

    let changes = wanted.iter().map(|quota| QuotaChange {
        prefix: &quota.prefix,
        limit: Amount {
            bytes: quota.bytes,
            keys: quota.keys,
        },
        count_keys: COUNT_KEYS,
    });
    let differs = |change: &QuotaChange<'_>| {
        table
            .get(change.prefix)
            .is_none_or(|quota| quota.limit != change.limit)
    };
    let is_uncounted = |change: &QuotaChange<'_>| {
        table
            .get(change.prefix)
            .is_some_and(|quota| !quota.is_counted())
    };
    (changes.clone().find(differs)).or_else(|| changes.clone().find(is_uncounted))
}
