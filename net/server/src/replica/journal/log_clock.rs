//! The cluster's clock, as the time marks in the log show it.

use reeve_api::clock::TOLERANCE_MS;
use reeve_api::journalpb::{ClockChange, Entry};
use reeve_node::AppliedEntry;
use std::time::Instant;

/// This member's clocks at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct LocalTime {
    pub(super) system_ms: i64,
    pub(super) instant: Instant,
}

#[derive(Debug, Default)]
pub(super) struct LogClock {
    /// The time of the last entry; 0 if it is unknown.
    time_ms: i64,
    /// The term of the last mark; 0 if it is unknown, or if a later leader wrote no marks.
    term: u64,
    /// The mark of the current clock that was applied with the least delay, and when it was applied.
    freshest: Option<(i64, Instant)>,
    has_asked_for_mark: bool,
    /// What the current clock had reached when this member last stopped; 0 if that is unknown.
    pub(super) stopped_ms: i64,
}

impl LogClock {
    /// Continues after an entry of `term` whose time is known.
    pub(super) fn resume(time_ms: i64, term: u64) -> Self {
        LogClock {
            time_ms,
            term,
            ..LogClock::default()
        }
    }

    pub(super) fn has_marks(&self) -> bool {
        self.term != 0
    }

    /// Gives an entry the time of the previous one.
    pub(super) fn inherit(&self, entry: &mut Entry, local: LocalTime) {
        entry.replayed = self.time_ms == 0;
        entry.time_ms = if entry.replayed {
            local.system_ms
        } else {
            self.time_ms
        };
    }

    /// Sets the time of the next entry. The entries that release 0.2.0 left in a WAL have no marks, so the local clock is used
    /// instead if `trusts_local_time`.
    pub(super) fn stamp(
        &mut self,
        applied: &AppliedEntry,
        entry: &mut Entry,
        local: LocalTime,
        trusts_local_time: bool,
    ) {
        if let Some(mark) = applied.mark {
            let (has_stepped, is_new_leader) =
                (mark.stepped_from_ms != 0, applied.term != self.term);
            // A new leader that is behind knows only a lower bound of its predecessor's clock.
            let is_measured = has_stepped
                && !(is_new_leader && mark.stepped_from_ms > mark.time_ms + TOLERANCE_MS);
            let change = (has_stepped || is_new_leader).then_some(ClockChange {
                from_ms: if has_stepped {
                    mark.stepped_from_ms
                } else {
                    self.time_ms
                },
                to_ms: mark.time_ms,
                is_measured,
            });
            if change.is_some() {
                (self.freshest, self.has_asked_for_mark, self.stopped_ms) = (None, false, 0);
            }
            if change.is_some_and(|change| change.is_step()) || mark.time_ms > self.time_ms {
                self.time_ms = mark.time_ms;
            }
            // A slewed clock has no step, so only later marks can show that the estimate has run ahead. A mark that agrees with
            // this member's clock is unlikely to have been applied late.
            let is_outvoted = self.differing_estimate_ms(local).is_some()
                && mark.time_ms.abs_diff(local.system_ms) <= TOLERANCE_MS.unsigned_abs();
            if is_outvoted || self.estimate_ms(local).is_none_or(|ms| ms < mark.time_ms) {
                self.freshest = Some((mark.time_ms, local.instant));
            }
            (self.term, entry.clock_change) = (applied.term, change);
        } else if applied.is_command && applied.term != self.term {
            (self.term, self.freshest) = (0, None);
            if !trusts_local_time {
                (entry.time_ms, entry.replayed) = (local.system_ms.max(self.time_ms), true);
                return;
            }
            self.time_ms = self.time_ms.max(local.system_ms);
        }
        self.inherit(entry, local);
    }

    /// A lower bound of the leader's clock that does not depend on this member's system clock.
    fn estimate_ms(&self, local: LocalTime) -> Option<i64> {
        let (time_ms, applied_at) = self.freshest?;
        let elapsed = local.instant.saturating_duration_since(applied_at);
        Some(time_ms.saturating_add(elapsed.as_millis() as i64))
    }

    /// The latest time that the current clock is known to have shown, even if the cluster was idle; 0 if there is none.
    pub(super) fn reached_ms(&self, local: LocalTime) -> i64 {
        self.estimate_ms(local).unwrap_or(0).max(self.stopped_ms)
    }

    /// The estimate, if this member's system clock contradicts it.
    fn differing_estimate_ms(&self, local: LocalTime) -> Option<i64> {
        let differs = |ms: &i64| ms.abs_diff(local.system_ms) > TOLERANCE_MS.unsigned_abs();
        self.estimate_ms(local).filter(differs)
    }

    /// What the cluster's clock shows.
    pub(super) fn now_ms(&self, local: LocalTime) -> i64 {
        let now_ms = self.differing_estimate_ms(local);
        now_ms.unwrap_or(local.system_ms).max(self.time_ms)
    }

    /// Whether a new mark could correct the estimate, which is behind if all marks were applied late. True once per clock at most.
    pub(super) fn take_needs_mark(&mut self, local: LocalTime) -> bool {
        let estimate_ms = self.differing_estimate_ms(local);
        estimate_ms.is_some_and(|ms| ms < local.system_ms)
            && !std::mem::replace(&mut self.has_asked_for_mark, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_engine::command::TimeMark;
    use std::time::Duration;

    fn stamp(clock: &mut LogClock, term: u64, mark_ms: Option<i64>, local: LocalTime) -> Entry {
        let applied = AppliedEntry {
            index: 1,
            term,
            is_command: true,
            mark: mark_ms.map(|time_ms| TimeMark {
                time_ms,
                ..TimeMark::default()
            }),
            digest: 0,
            revision: 1,
            key_changes_hash: 0,
            user: bytes::Bytes::new(),
            command: None,
        };
        let mut entry = Entry::default();
        clock.stamp(&applied, &mut entry, local, false);
        entry
    }

    #[test]
    fn times_come_from_the_marks_whatever_the_members_clock_shows() {
        let mut clock = LogClock::default();
        let mut local = LocalTime {
            system_ms: 900_000,
            instant: Instant::now(),
        };
        assert!(stamp(&mut clock, 1, None, local).replayed);
        // The leader of term 2 is slightly behind, and that of term 3 far behind.
        let log = [(1, Some(5000)), (1, None), (2, Some(4900)), (3, Some(2000))];
        let entries = log.map(|(term, mark)| stamp(&mut clock, term, mark, local));
        let is_step = |entry: &Entry| entry.clock_change.is_some_and(|change| change.is_step());
        assert_eq!(
            entries.map(|entry| (entry.time_ms, is_step(&entry))),
            [(5000, false), (5000, false), (5000, false), (2000, true)]
        );
        local.instant += Duration::from_secs(7);
        assert_eq!(clock.now_ms(local), 9000);
        assert!(clock.take_needs_mark(local));
        assert!(!clock.take_needs_mark(local));
        stamp(&mut clock, 3, Some(899_990), local);
        assert_eq!(clock.now_ms(local), 900_000);
    }

    #[test]
    fn the_estimate_follows_a_leader_whose_clock_was_slewed_back() {
        let mut clock = LogClock::default();
        let mut local = LocalTime {
            system_ms: 100_000,
            instant: Instant::now(),
        };
        stamp(&mut clock, 1, Some(104_000), local);
        local.system_ms += 60_000;
        local.instant += Duration::from_secs(60);
        // A mark that was applied late shows nothing.
        stamp(&mut clock, 1, Some(130_000), local);
        assert_eq!(clock.now_ms(local), 164_000);
        stamp(&mut clock, 1, Some(159_990), local);
        assert_eq!(clock.now_ms(local), 160_000);
        assert_eq!(clock.reached_ms(local), 159_990);
    }
}
