//! Carries the ages of revisions across a restart, so that a retention does not start again.
//!
//! The time between two runs counts only as far as both the system clock and the time since the host's boot confirm it. A step of
//! the system clock therefore never shortens a retention, and the time before a reboot does not count.

use super::system_time_ms;
use nix::time::{ClockId, clock_gettime};
use reeve_node::RevisionAge;
use std::time::Duration;

/// The host's two clocks at one moment.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct HostTime {
    #[prost(int64, tag = "1")]
    system_ms: i64,
    #[prost(uint64, tag = "2")]
    uptime_ms: u64,
}

impl HostTime {
    pub(super) fn now() -> Self {
        let uptime = clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(Duration::ZERO, Duration::from);
        HostTime {
            system_ms: system_time_ms(),
            uptime_ms: uptime.as_millis() as u64,
        }
    }

    /// The time that has certainly passed since `earlier`.
    fn since_ms(self, earlier: HostTime) -> u64 {
        let by_system = u64::try_from(self.system_ms.saturating_sub(earlier.system_ms));
        let by_uptime = self.uptime_ms.checked_sub(earlier.uptime_ms);
        (by_system.unwrap_or(0)).min(by_uptime.unwrap_or(self.uptime_ms))
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SavedAges {
    #[prost(message, required, tag = "1")]
    taken_at: HostTime,
    /// Each revision minus the previous one.
    #[prost(int64, repeated, tag = "2")]
    revision_steps: Vec<i64>,
    #[prost(uint64, repeated, tag = "3")]
    ages_ms: Vec<u64>,
}

impl SavedAges {
    pub(super) fn new(ages: &[RevisionAge], taken_at: HostTime) -> Self {
        let mut previous = 0;
        let step =
            |age: &RevisionAge| age.revision - std::mem::replace(&mut previous, age.revision);
        SavedAges {
            taken_at,
            revision_steps: ages.iter().map(step).collect(),
            ages_ms: ages.iter().map(|age| age.age_ms).collect(),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.ages_ms.len()
    }

    /// The ages at a later time.
    pub(super) fn at(&self, now: HostTime) -> Vec<RevisionAge> {
        let (passed_ms, mut revision) = (now.since_ms(self.taken_at), 0_i64);
        let age = |(step, age_ms): (&i64, &u64)| {
            revision = revision.saturating_add(*step);
            let age_ms = age_ms.saturating_add(passed_ms);
            RevisionAge { revision, age_ms }
        };
        let saved = self.revision_steps.iter().zip(&self.ages_ms);
        saved.map(age).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downtime_counts_only_as_far_as_both_clocks_confirm_it() {
        let time = |system_ms, uptime_ms| HostTime {
            system_ms,
            uptime_ms,
        };
        let age = |revision, age_ms| RevisionAge { revision, age_ms };
        let saved = SavedAges::new(&[age(5, 70), age(9, 0)], time(10_000, 1000));

        for (what, now, passed_ms) in [
            ("a restart", time(10_300, 1300), 300),
            ("a step forward", time(99_000, 1300), 300),
            ("a step back", time(2000, 1300), 0),
            ("a reboot with a wrong clock", time(99_000, 40), 40),
            ("a move to another host", time(10_300, 77_000), 300),
        ] {
            let expected = [age(5, 70 + passed_ms), age(9, passed_ms)];
            assert_eq!(saved.at(now), expected, "{what}");
        }
    }
}
