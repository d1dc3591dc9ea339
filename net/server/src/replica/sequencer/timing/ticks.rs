//! The schedule of the node's ticks.
//!
//! A follower wakes for each heartbeat anyway, so while heartbeats arrive, it runs a tick with the first heartbeat after the tick
//! is due. It does so before it handles that heartbeat, and the schedule is unaffected, so elections start at the same time as with
//! punctual ticks.

use std::time::{Duration, Instant};

#[derive(Debug)]
pub(crate) struct TickSchedule {
    interval: Duration,
    next: Instant,
    /// This member is a follower that has heard from its leader since the last tick.
    expects_heartbeat: bool,
}

impl TickSchedule {
    pub(crate) fn new(start: Instant, interval: Duration) -> Self {
        Self {
            interval,
            next: start + interval,
            expects_heartbeat: false,
        }
    }

    pub(crate) fn expects_heartbeat(&self) -> bool {
        self.expects_heartbeat
    }

    pub(crate) fn expect_heartbeat(&mut self, is_expected: bool) {
        self.expects_heartbeat = is_expected;
    }

    /// When to wake up for the next tick, if nothing else causes a wakeup.
    pub(crate) fn deadline(&self) -> Instant {
        self.next + self.allowed_delay()
    }

    fn allowed_delay(&self) -> Duration {
        self.interval * u32::from(self.expects_heartbeat)
    }

    /// Whether a tick is due. If so, schedules the next one.
    pub(crate) fn take_due(&mut self, now: Instant) -> bool {
        if now < self.next {
            return false;
        }
        // Ticks missed while the process was paused are skipped, but a slightly late tick does not delay the next one.
        let lateness = now.saturating_duration_since(self.deadline());
        self.next += self.interval + lateness.saturating_sub(self.interval / 2);
        self.expects_heartbeat = false;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn ticks_that_wait_for_heartbeats_keep_their_schedule() {
        for phase in [1, 50, 99] {
            let start = Instant::now();
            let mut ticks = TickSchedule::new(start, 100 * MS);
            for heartbeat in 0..10 {
                let now = start + (100 * heartbeat + phase) * MS;
                assert!(now < ticks.deadline(), "the timer fired");
                assert_eq!(ticks.take_due(now), heartbeat > 0);
                ticks.expect_heartbeat(true);
            }
            // The leader falls silent. Only the first tick is late.
            for due_ms in [1100, 1100, 1200, 1300] {
                assert_eq!(ticks.deadline(), start + due_ms * MS);
                assert!(ticks.take_due(ticks.deadline()));
            }
        }
    }

    #[test]
    fn ticks_missed_during_a_pause_are_skipped() {
        let start = Instant::now();
        let mut ticks = TickSchedule::new(start, 100 * MS);
        assert!(ticks.take_due(start + 5000 * MS));
        assert_eq!(ticks.deadline(), start + 5050 * MS);
    }
}
