//! How long it takes to hand events to watchers.

use crate::metrics::{Count, Time, count, observe_all};
use std::time::Instant;

/// Watchers that are given their events one after the other. The clock is read once for all of them.
pub(super) struct SendTimer {
    pub(super) begun: Instant,
    watchers: u64,
    events: u64,
}

impl SendTimer {
    pub(super) fn begin() -> Self {
        SendTimer {
            begun: Instant::now(),
            watchers: 0,
            events: 0,
        }
    }

    /// One more was given so many events.
    pub(super) fn note(&mut self, events: u64) {
        self.watchers += 1;
        self.events += events;
    }

    /// Takes them into `/metrics`.
    pub(super) fn end(self) {
        let (Ok(watchers @ 1..), Ok(events @ 1..)) =
            (u32::try_from(self.watchers), u32::try_from(self.events))
        else {
            return;
        };
        let took = self.begun.elapsed();
        count(Count::WatchEvents, self.events);
        observe_all(Time::WatchSend, took / watchers, self.watchers);
        observe_all(Time::WatchSendEach, took / events, self.watchers);
    }
}
