//! Metrics for the time that sending events to watchers takes.

use crate::metrics::{Count, DurationHistogram, count, observe_all};
use std::time::Instant;

/// Times the delivery to a group of watchers. The clock is read once per group rather than per watcher.
pub(super) struct SendTimer {
    pub(super) started_at: Instant,
    watchers: u64,
    events: u64,
}

impl SendTimer {
    pub(super) fn begin() -> Self {
        SendTimer {
            started_at: Instant::now(),
            watchers: 0,
            events: 0,
        }
    }

    /// Records a delivery of `events` events to one watcher.
    pub(super) fn record(&mut self, events: u64) {
        self.watchers += 1;
        self.events += events;
    }

    /// Adds the measurements to the metrics.
    pub(super) fn end(self) {
        let (Ok(watchers @ 1..), Ok(events @ 1..)) =
            (u32::try_from(self.watchers), u32::try_from(self.events))
        else {
            return;
        };
        let took = self.started_at.elapsed();
        count(Count::WatchEvents, self.events);
        observe_all(DurationHistogram::WatchSend, took / watchers, self.watchers);
        observe_all(
            DurationHistogram::WatchSendPerEvent,
            took / events,
            self.watchers,
        );
    }
}
