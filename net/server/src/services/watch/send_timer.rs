//! Metrics for the time that sending events to watchers takes.

use crate::metrics::{Count, DurationHistogram, count, observe_all};
use std::time::{Duration, Instant};

/// Times the delivery to a group of watchers. The clock is read once per group rather than per watcher.
pub(super) struct SendTimer {
    pub(super) started_at: Instant,
    watchers: u64,
    events: u64,
    /// The time per watcher and per event that an earlier group took.
    sample: Option<(Duration, Duration)>,
}

impl SendTimer {
    pub(super) fn begin() -> Self {
        SendTimer {
            started_at: Instant::now(),
            watchers: 0,
            events: 0,
            sample: None,
        }
    }

    /// Records a delivery of `events` events to one watcher.
    pub(super) fn record(&mut self, events: u64) {
        self.watchers += 1;
        self.events += events;
    }

    /// Adds the measurements to the metrics. If there are any, returns a timer for similar groups that follow at once. That one
    /// reports the same times instead of reading the clock, which would cost as much as sending a small event.
    pub(super) fn end(self) -> Option<Self> {
        let (Ok(watchers @ 1..), Ok(events @ 1..)) =
            (u32::try_from(self.watchers), u32::try_from(self.events))
        else {
            return None;
        };
        let (per_watcher, per_event) = self.sample.unwrap_or_else(|| {
            let took = self.started_at.elapsed();
            (took / watchers, took / events)
        });

        count(Count::WatchEvents, self.events);
        observe_all(DurationHistogram::WatchSend, per_watcher, self.watchers);
        observe_all(
            DurationHistogram::WatchSendPerEvent,
            per_event,
            self.watchers,
        );
        Some(SendTimer {
            started_at: self.started_at,
            watchers: 0,
            events: 0,
            sample: Some((per_watcher, per_event)),
        })
    }
}
