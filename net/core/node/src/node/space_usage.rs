//! Divides the bytes that count against the quota between current keys and history.

use super::storage::Storage;
use reeve_engine::mvcc::HistorySizes;

/// Slightly more than the size of an empty store. This space cannot be freed, so it does not count against the quota. As in etcd,
/// even the smallest quota then allows a few keys.
const EMPTY_STORE_BYTES: u64 = 96 << 10;

/// How many of the bytes in use count against the quota.
#[must_use]
pub fn counted_bytes(used_bytes: u64) -> u64 {
    used_bytes.saturating_sub(EMPTY_STORE_BYTES)
}

/// The byte counts of [`SpaceUsage`], which are cheap enough to compute in every turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shares {
    pub(super) current: u64,
    pub(super) history: u64,
    pub(super) reclaimable: u64,
}

impl Shares {
    pub(super) fn of(storage: &Storage) -> Self {
        let (used, ledger) = (counted_bytes(storage.reported_bytes()), storage.ledger());
        let history = ledger.history_bytes().min(used);
        let reclaimable = ledger.reclaimable_bytes().min(used - history);
        Shares {
            current: used - history - reclaimable,
            history,
            reclaimable,
        }
    }
}

/// What a member's store uses its space for. The three shares are estimates, and add up to the bytes that count against the quota.
#[derive(Clone, Debug, Default)]
pub struct SpaceUsage {
    /// What would remain after compacting everything: the current keys with their index, leases and users.
    pub current_bytes: u64,
    /// What compacting the current revision would free: replaced and deleted values, and tombstones.
    pub history_bytes: u64,
    /// History that is compacted, but has not been removed yet.
    pub reclaimable_bytes: u64,
    /// False while history that the member has not applied itself is being measured. The rest of it counts as current meanwhile.
    pub is_complete: bool,
    /// The history that writes have produced since the start, or since a snapshot replaced the store.
    pub total_history_bytes: u64,
    /// The compacted revision.
    pub compacted: i64,
    /// The current revision.
    pub revision: i64,
    /// Whether this member compacts by space, which needs a quota.
    pub compacts_by_space: bool,
    pub(super) sizes: HistorySizes,
}

impl SpaceUsage {
    pub(super) fn of(storage: &Storage, compacts_by_space: bool) -> Self {
        let (shares, ledger, state) = (Shares::of(storage), storage.ledger(), storage.state());
        SpaceUsage {
            current_bytes: shares.current,
            history_bytes: shares.history,
            reclaimable_bytes: shares.reclaimable,
            is_complete: ledger.complete().is_some(),
            total_history_bytes: ledger.total_bytes(),
            compacted: state.compacted,
            revision: state.revision,
            compacts_by_space,
            sizes: ledger.known(),
        }
    }

    /// The bytes that count against the quota.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.current_bytes + self.history_bytes + self.reclaimable_bytes
    }

    /// Whether history takes so much of the store, at least a quarter, that compaction is the remedy for a lack of space.
    #[must_use]
    pub fn is_mostly_history(&self) -> bool {
        self.history_bytes > 0 && self.history_bytes >= self.used_bytes() / 4
    }

    /// The history that a compaction to `revision` frees.
    #[must_use]
    pub fn freed_by(&self, revision: i64) -> u64 {
        self.sizes.freed_by(revision).min(self.history_bytes)
    }

    /// About the lowest revision whose compaction frees at least `bytes`; `None` if the history is smaller.
    #[must_use]
    pub fn revision_to_free(&self, bytes: u64) -> Option<i64> {
        self.sizes.revision_to_free(bytes)
    }
}
