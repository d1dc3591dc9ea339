//! The expiry queue: one entry for each lease with a deadline, ordered by time.
//!
//! Keepalives are by far the most frequent lease operation, so they do not update the queue. When an entry with an outdated
//! deadline comes due, it is reinserted with the current one. Each lease therefore records the time under which it is queued.

use std::collections::BTreeSet;

/// Lease IDs ordered by time in milliseconds.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    entries: BTreeSet<(u64, i64)>,
}

impl Deadlines {
    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }

    pub(super) fn insert(&mut self, time_ms: u64, id: i64) {
        self.entries.insert((time_ms, id));
    }

    /// Removes the entry of a lease.
    pub(super) fn remove(&mut self, time_ms: u64, id: i64) {
        self.entries.remove(&(time_ms, id));
    }

    /// Removes and returns the next entry that is due.
    pub(super) fn pop_due(&mut self, now_ms: u64) -> Option<i64> {
        let &(time_ms, _) = self.entries.first()?;
        if time_ms > now_ms {
            return None;
        }
        self.entries.pop_first().map(|(_, id)| id)
    }

    /// The time of the earliest entry.
    #[cfg(test)]
    pub(super) fn next(&self) -> Option<u64> {
        self.entries.first().map(|&(time_ms, _)| time_ms)
    }
}
