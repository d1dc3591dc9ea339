//! Counts the watch events that acknowledged puts must cause. Without it, a stalled watch looks like one that has no more events.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use super::watchers::WatchPlan;

/// Shared by the writers and the watchers of one run.
#[derive(Debug, Default)]
pub(crate) struct ExpectedEvents {
    /// The number of watchers of each single key.
    keys: BTreeMap<Vec<u8>, u64>,
    /// The number of watchers of each prefix.
    prefixes: BTreeMap<Vec<u8>, u64>,
    count: AtomicU64,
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
        let mut watchers = self.keys.get(key).copied().unwrap_or(0);
        for (prefix, count) in &self.prefixes {
            if key.starts_with(prefix) {
                watchers += count;
            }
        }
        self.count.fetch_add(watchers, Ordering::Relaxed);
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }
}
