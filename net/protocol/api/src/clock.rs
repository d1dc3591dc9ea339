//! The cluster's clock, which is that of its leader. It can step in either direction, so one time can occur in several parts of the
//! log, or in none. The members and the readers of an archive share these rules.

use crate::journalpb::ClockChange;
use std::ops::Range;

/// Clocks that differ by at most this much count as equal. Within this limit, times are raised so that they never decrease.
pub const TOLERANCE_MS: i64 = 1000;

impl ClockChange {
    /// How far the clock moved; negative if it went back.
    #[must_use]
    fn distance_ms(&self) -> i64 {
        self.to_ms.saturating_sub(self.from_ms)
    }

    /// Whether the clock is known to have stepped. Otherwise the time in between may really have passed.
    #[must_use]
    pub fn is_step(&self) -> bool {
        self.is_measured || self.distance_ms() < -TOLERANCE_MS
    }

    /// Whether [`periods`] needs this change.
    #[must_use]
    pub fn is_significant(&self) -> bool {
        self.is_step() || self.distance_ms() > TOLERANCE_MS
    }
}

/// A part of the log in which the clock ran without a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Period {
    /// The Raft indexes of its entries. A pause between two leaders has none.
    pub indexes: Range<u64>,
    /// The first time that the clock showed.
    pub first_ms: i64,
    /// The last time that the clock showed.
    pub last_ms: i64,
}

impl Period {
    /// The whole log, at any time.
    pub const ALL: Period = Period {
        indexes: 0..u64::MAX,
        first_ms: i64::MIN,
        last_ms: i64::MAX,
    };

    /// Whether the clock showed this time.
    #[must_use]
    pub fn contains(&self, time_ms: i64) -> bool {
        (self.first_ms..=self.last_ms).contains(&time_ms)
    }

    /// Whether the entry with this index and time had been written when the clock showed `target_ms` in this period.
    #[must_use]
    pub fn includes(&self, target_ms: i64, index: u64, time_ms: i64) -> bool {
        index < self.indexes.start || (index < self.indexes.end && time_ms <= target_ms)
    }
}

/// Splits a log that lasts from `first_ms` to `last_ms` at the steps of its clock. `changes` holds the Raft index of each change,
/// in log order.
#[must_use]
pub fn periods(changes: &[(u64, ClockChange)], first_ms: i64, last_ms: i64) -> Vec<Period> {
    let is_back = |(_, change): &&(u64, ClockChange)| change.distance_ms() < -TOLERANCE_MS;
    let steps_back: Vec<_> = changes.iter().filter(is_back).collect();
    let mut periods = Vec::new();
    let (mut start, mut first_ms) = (0, first_ms);
    for &(index, change) in changes {
        // A step back shows that a clock was wrong, so the opposite step may be hidden in any pause between leaders that is as long.
        let hidden_ms = |is_later: bool| {
            let mut sum: i64 = 0;
            for (at, step) in &steps_back {
                let fits = change.distance_ms().saturating_add(step.distance_ms()) >= -TOLERANCE_MS;
                if fits && (*at > index) == is_later {
                    // A step between two leaders is larger than it seems, by the unknown time that has passed.
                    sum = if step.is_measured {
                        sum.saturating_sub(step.distance_ms())
                    } else {
                        i64::MAX
                    };
                }
            }
            sum
        };
        let (behind_ms, ahead_ms) = (hidden_ms(false), hidden_ms(true));
        if !change.is_step() && (behind_ms, ahead_ms) == (0, 0) {
            continue;
        }
        periods.push(Period {
            indexes: start..index,
            first_ms,
            last_ms: change.from_ms,
        });
        // A clock that was behind skips the start of the pause, and one that gets ahead its end. The rest has really passed.
        let margin = |ms: i64| {
            if ms == 0 {
                1
            } else {
                ms.saturating_add(TOLERANCE_MS)
            }
        };
        let quiet = Period {
            indexes: index..index,
            first_ms: change.from_ms.saturating_add(margin(behind_ms)),
            last_ms: change.to_ms.saturating_sub(margin(ahead_ms)),
        };
        if !change.is_step() && quiet.first_ms <= quiet.last_ms {
            periods.push(quiet);
        }
        (start, first_ms) = (index, change.to_ms);
    }
    periods.push(Period {
        indexes: start..u64::MAX,
        first_ms,
        last_ms,
    });
    periods
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first index of each period that contains a second. Changes are an index, two seconds and whether they were measured.
    fn starts(changes: &[(u64, i64, i64, bool)], second: i64) -> Vec<u64> {
        let changes = changes.iter().map(|&(index, from, to, is_measured)| {
            let change = ClockChange {
                from_ms: from * 1000,
                to_ms: to * 1000,
                is_measured,
            };
            (index, change)
        });
        let mut periods = periods(&changes.collect::<Vec<_>>(), 0, i64::MAX);
        periods.retain(|period| period.contains(second * 1000));
        periods.iter().map(|period| period.indexes.start).collect()
    }

    #[test]
    fn a_time_occurs_once_twice_or_never() {
        let briefly_ahead = [(5, 100, 3700, true), (8, 3710, 110, true)];
        assert_eq!(starts(&briefly_ahead, 50), [0]);
        assert_eq!(starts(&briefly_ahead, 105), [0; 0]);
        assert_eq!(starts(&briefly_ahead, 200), [8]);
        assert_eq!(starts(&briefly_ahead, 3705), [5, 8]);
    }

    #[test]
    fn a_pause_between_leaders_is_trusted_unless_it_can_hide_the_reverse_of_a_step() {
        assert_eq!(starts(&[(5, 100, 3700, false)], 105), [0]);
        let restarted_ahead = [
            (3, 20, 40, false),
            (5, 100, 3700, false),
            (8, 3710, 120, false),
        ];
        assert_eq!(starts(&restarted_ahead, 30), [0]);
        assert_eq!(starts(&restarted_ahead, 105), [0; 0]);
    }

    #[test]
    fn a_small_step_makes_only_as_much_of_a_long_pause_uncertain() {
        let pause = (5, 100, 3700, false);
        let (step_before, step_after) = ((3, 50, 48, true), (8, 4000, 3998, true));
        assert_eq!(starts(&[step_before, pause], 101), [0; 0]);
        assert_eq!(starts(&[step_before, pause], 3699), [5]);
        assert_eq!(starts(&[pause, step_after], 101), [5]);
        assert_eq!(starts(&[pause, step_after], 3699), [0; 0]);
        assert_eq!(starts(&[step_before, pause, step_after], 2000), [5]);
        assert_eq!(starts(&[step_before, pause, step_after], 3700), [5]);
    }
}
