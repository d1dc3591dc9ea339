//! The lagging watchers, grouped by stream. Their number is exported as the slow watcher metric.

use super::index::WatcherNumber;
use crate::metrics::{Gauge, adjust_gauge};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct LaggingWatchers(BTreeMap<u64, BTreeSet<WatcherNumber>>);

impl LaggingWatchers {
    pub(super) fn insert(&mut self, stream: u64, number: WatcherNumber) {
        let is_new = self.0.entry(stream).or_default().insert(number);
        adjust_gauge(Gauge::SlowWatchers, i64::from(is_new));
    }

    pub(super) fn remove(&mut self, stream: u64, number: WatcherNumber) {
        let Some(watchers) = self.0.get_mut(&stream) else {
            return;
        };
        adjust_gauge(Gauge::SlowWatchers, -i64::from(watchers.remove(&number)));
        if watchers.is_empty() {
            self.0.remove(&stream);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_stream(&self, stream: u64) -> bool {
        self.0.contains_key(&stream)
    }

    /// All streams with their lagging watchers, beginning at `first` and wrapping around.
    pub(super) fn streams_from(
        &self,
        first: u64,
    ) -> impl Iterator<Item = (&u64, &BTreeSet<WatcherNumber>)> {
        self.0.range(first..).chain(self.0.range(..first))
    }
}
