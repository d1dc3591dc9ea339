//! Counts the watch events that acknowledged puts and deletes must cause. Without it, a stalled watch looks like one that has no more
//! events.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::clock::Nanos;
use super::watchers::WatchPlan;

/// Shared by the writers and the watchers of one run.
#[derive(Debug, Default)]
pub(crate) struct ExpectedEvents {
    /// The number of watchers of each single key.
    keys: BTreeMap<Vec<u8>, u64>,
    /// The number of watchers of each prefix.
    prefixes: BTreeMap<Vec<u8>, u64>,
    count: AtomicU64,
    /// When the delete of each revision was sent. Its event has no value that could carry the time.
    deletes: Mutex<BTreeMap<i64, Nanos>>,
}

impl ExpectedEvents {
    /// Every range in `plan` must be a single key or a prefix.
    pub(crate) fn new(plan: &WatchPlan, connections: usize) -> Self {
        let mut expected = Self::default();
        let watchers = connections * plan.streams * plan.watchers;
        for (key, end) in plan.intervals.iter().cycle().take(watchers) {
            let counts = if end.is_empty() {
                &mut expected.keys
            } else {
                &mut expected.prefixes
            };
            *counts.entry(key.clone()).or_default() += 1;
        }
        expected
    }

    pub(crate) fn record_put(&self, key: &[u8]) {
        self.count
            .fetch_add(self.watchers_of(key), Ordering::Relaxed);
    }

    /// Records a delete that removed `key` in `revision`.
    pub(crate) fn record_delete(&self, key: &[u8], revision: i64, sent_at: Nanos) {
        let watchers = self.watchers_of(key);
        if watchers > 0 {
            self.deletes().insert(revision, sent_at);
            self.count.fetch_add(watchers, Ordering::Relaxed);
        }
    }

    /// `None` until the delete is acknowledged, and for ever if this run did not send it.
    pub(crate) fn delete_sent_at(&self, revision: i64) -> Option<Nanos> {
        self.deletes().get(&revision).copied()
    }

    fn deletes(&self) -> MutexGuard<'_, BTreeMap<i64, Nanos>> {
        self.deletes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn watchers_of(&self, key: &[u8]) -> u64 {
        let mut watchers = self.keys.get(key).copied().unwrap_or(0);
        for (prefix, count) in &self.prefixes {
            if key.starts_with(prefix) {
                watchers += count;
            }
        }
        watchers
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }
}
