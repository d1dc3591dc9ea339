//! This member's NOSPACE alarm. It is raised when space runs out and clears automatically when space is available again. A disarmed
//! alarm is raised again when the next write is rejected.
//!
//! etcd's recovery procedure ends with `alarm disarm`, and scripts expect the alarm in that response. A cleared alarm therefore
//! stays in the alarm list for a short time, except for health checks.

use std::sync::atomic::{AtomicU64, Ordering};

/// How long a cleared alarm stays in the list, in milliseconds.
const LISTED_MS: u64 = 60_000;

const NONE: u64 = 0;
const RAISED: u64 = u64::MAX;

/// The alarm's state: `NONE`, `RAISED`, or one plus the time in milliseconds at which the alarm cleared.
#[derive(Debug, Default)]
pub(super) struct SpaceAlarm(AtomicU64);

impl SpaceAlarm {
    /// Raises the alarm when space has just run out, and clears it when space is available.
    pub(super) fn update(&self, was_full: bool, is_full: bool, now_ms: impl FnOnce() -> u64) {
        if is_full && !was_full {
            self.raise();
        } else if !is_full && self.is_raised() {
            self.0.store(now_ms() + 1, Ordering::Relaxed);
        }
    }

    /// Raises the alarm.
    pub(super) fn raise(&self) {
        // Check first, to avoid cache line contention when all cores reject writes.
        if !self.is_raised() {
            self.0.store(RAISED, Ordering::Relaxed);
        }
    }

    pub(super) fn is_raised(&self) -> bool {
        self.0.load(Ordering::Relaxed) == RAISED
    }

    pub(super) fn is_listed(&self, now_ms: u64) -> bool {
        match self.0.load(Ordering::Relaxed) {
            NONE => false,
            RAISED => true,
            ended => now_ms < ended + LISTED_MS,
        }
    }

    /// Disarms the alarm. Returns whether it was listed.
    pub(super) fn disarm(&self, now_ms: u64) -> bool {
        let was_listed = self.is_listed(now_ms);
        self.0.store(NONE, Ordering::Relaxed);
        was_listed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_alarm_clears_by_itself_and_stays_listed_briefly() {
        let alarm = SpaceAlarm::default();
        alarm.update(false, false, || 0);
        assert!(!alarm.is_listed(0));
        alarm.update(false, true, || 1);
        assert!(alarm.is_raised() && alarm.is_listed(1));
        alarm.update(true, false, || 5);
        assert!(!alarm.is_raised());
        assert!(alarm.is_listed(5) && alarm.is_listed(5 + LISTED_MS));
        assert!(!alarm.is_listed(6 + LISTED_MS) && !alarm.disarm(6 + LISTED_MS));
    }

    #[test]
    fn the_alarm_stays_disarmed_until_a_write_is_rejected() {
        let alarm = SpaceAlarm::default();
        alarm.update(false, true, || 1);
        assert!(alarm.disarm(2) && !alarm.disarm(2));
        alarm.update(true, true, || 3);
        assert!(!alarm.is_listed(3));
        alarm.raise();
        assert!(alarm.is_raised());
    }
}
