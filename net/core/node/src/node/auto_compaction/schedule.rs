//! Compaction by a retention (`--auto-compaction-mode`, `--auto-compaction-retention`), which the leader proposes at etcd's
//! intervals. Unlike in etcd, a retention by time counts from when a revision was written, and not from the member's start.

use super::Proposer;
use super::ages::RevisionAges;
use crate::node::Turn;
use crate::phrases::AUTO_COMPACTION_FAILED;
use reeve_engine::mvcc::State;
use std::time::Duration;

/// The retention policy of automatic compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Compact revisions older than this.
    Periodic(Duration),
    /// Keep this many revisions.
    Revision(u64),
}

/// The maximum interval between periodic compactions. It applies if the retention is longer than one hour.
const MAX_INTERVAL_MS: u64 = 60 * 60 * 1000;

/// How often per interval a periodic compaction is tried, while nothing has expired or the last attempt has failed.
const CHECKS_PER_INTERVAL: u64 = 10;

/// The interval between compactions in revision mode.
const REVISION_INTERVAL_MS: u64 = 5 * 60 * 1000;

#[derive(Debug)]
pub(super) struct Schedule {
    retention: AutoCompaction,
    next_check_ms: u64,
    /// The revision and time of a proposed compaction that is not applied yet.
    pending: Option<(i64, u64)>,
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Schedule {
    /// The first compaction is due at once, or a member that restarts often would never compact.
    pub(super) fn new(retention: AutoCompaction) -> Self {
        Schedule {
            retention,
            next_check_ms: 0,
            pending: None,
        }
    }

    /// Adopts a retention of the same kind that keeps at least as much, without an early compaction. Returns false for any other.
    pub(super) fn lengthen(&mut self, retention: AutoCompaction) -> bool {
        let is_longer = match (self.retention, retention) {
            (AutoCompaction::Periodic(old), AutoCompaction::Periodic(new)) => old <= new,
            (AutoCompaction::Revision(old), AutoCompaction::Revision(new)) => old <= new,
            _ => false,
        };
        if is_longer {
            self.retention = retention;
        }
        is_longer
    }

    fn interval_ms(&self) -> u64 {
        match self.retention {
            AutoCompaction::Periodic(age) => {
                milliseconds(age).clamp(CHECKS_PER_INTERVAL, MAX_INTERVAL_MS)
            }
            AutoCompaction::Revision(_) => REVISION_INTERVAL_MS,
        }
    }

    pub(super) fn check_interval_ms(&self) -> u64 {
        match self.retention {
            AutoCompaction::Periodic(_) => self.interval_ms() / CHECKS_PER_INTERVAL,
            AutoCompaction::Revision(_) => REVISION_INTERVAL_MS,
        }
    }

    fn mode_name(&self) -> &'static str {
        match self.retention {
            AutoCompaction::Periodic(_) => "periodic",
            AutoCompaction::Revision(_) => "revision",
        }
    }

    /// On a leader, the revision to compact now, if any.
    fn check(&mut self, ages: &RevisionAges, state: &State, now_ms: u64) -> Option<i64> {
        if now_ms < self.next_check_ms {
            return None;
        }
        self.next_check_ms = now_ms + self.check_interval_ms();

        let target = match self.retention {
            AutoCompaction::Periodic(age) => ages.revision_of_age(milliseconds(age), now_ms)?,
            AutoCompaction::Revision(kept) => state.revision.saturating_sub_unsigned(kept),
        };
        (target > state.compacted.max(0) && target <= state.revision).then_some(target)
    }

    /// The proposal's revision and time, if it has just been applied.
    fn take_completed(&mut self, state: &State) -> Option<(i64, u64)> {
        let is_applied = |(revision, _): &mut (i64, u64)| *revision <= state.compacted;
        let (revision, begun_ms) = self.pending.take_if(is_applied)?;
        self.next_check_ms = begun_ms + self.interval_ms();
        Some((revision, begun_ms))
    }

    /// Proposes a compaction when one is due, and logs its result. Only a leader gets a proposer.
    pub(super) fn run(
        &mut self,
        proposer: Option<&mut Proposer<'_>>,
        ages: &RevisionAges,
        state: &State,
        now_ms: u64,
        turn: &mut Turn,
    ) {
        let mode_name = self.mode_name();
        if let Some((revision, begun_ms)) = self.take_completed(state) {
            let took_ms = now_ms.saturating_sub(begun_ms);
            turn.info(format!(
                "completed auto {mode_name} compaction at revision {revision} after {took_ms} ms"
            ));
        }

        let Some(proposer) = proposer else {
            self.pending = None;
            return;
        };
        let Some(revision) = self.check(ages, state, now_ms) else {
            return;
        };

        if let Some((revision, _)) = self.pending.replace((revision, now_ms)) {
            turn.warn(format!(
                "{AUTO_COMPACTION_FAILED} {mode_name} compaction at revision {revision}; trying again"
            ));
        }
        turn.info(format!(
            "starting auto {mode_name} compaction at revision {revision}"
        ));
        // A rejected proposal is retried at the next check.
        proposer.propose(revision, turn);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn periodic(minutes: u64) -> AutoCompaction {
        AutoCompaction::Periodic(Duration::from_secs(minutes * 60))
    }

    /// Simulates one revision per minute, starting at 1. The member leads from the minute `elected` on. Returns the minute and
    /// revision of each compaction.
    fn compactions(retention: AutoCompaction, minutes: u64, elected: u64) -> Vec<(u64, i64)> {
        let (mut schedule, mut ages) = (Schedule::new(retention), RevisionAges::default());
        let (mut state, mut all) = (State::default(), Vec::new());
        for second in 0..=minutes * 60 {
            let (minute, now_ms) = (second / 60, second * 1000);
            state.revision = 1 + minute as i64;
            ages.observe(&state, Some(schedule.check_interval_ms()), now_ms);

            schedule.take_completed(&state);
            if minute >= elected
                && let Some(revision) = schedule.check(&ages, &state, now_ms)
            {
                (state.compacted, schedule.pending) = (revision, Some((revision, now_ms)));
                all.push((minute, revision));
            }
        }
        all
    }

    #[test]
    fn periodic_mode_compacts_once_per_period_and_at_least_hourly() {
        for (retention, expected) in [
            (10, [10, 20, 30]),
            (60, [60, 120, 180]),
            (180, [180, 240, 300]),
        ] {
            let all = compactions(periodic(retention), expected[2] + 1, 0);
            assert_eq!(Vec::from_iter(all.iter().map(|each| each.0)), expected);

            // Like etcd, it keeps up to a tenth of the interval more.
            for (minute, revision) in all {
                let kept = minute + 1 - revision as u64;
                assert!((retention..=retention + retention.min(60) / 10).contains(&kept));
            }
        }
    }

    #[test]
    fn a_new_leader_compacts_what_has_expired_at_once() {
        assert_eq!(compactions(periodic(10), 36, 25), [(25, 16), (35, 26)]);
    }

    #[test]
    fn revision_mode_compacts_every_five_minutes() {
        let kept = compactions(AutoCompaction::Revision(7), 21, 0);
        assert_eq!(kept, [(10, 4), (15, 9), (20, 14)]);
        assert_eq!(compactions(AutoCompaction::Revision(1000), 60, 0), []);
        assert_eq!(compactions(AutoCompaction::Revision(0), 1, 0), [(0, 1)]);
    }

    #[test]
    fn a_compacted_revision_is_not_compacted_again() {
        let mut schedule = Schedule::new(AutoCompaction::Revision(0));
        let mut at = |now_ms, revision, compacted| {
            let state = State {
                revision,
                compacted,
                ..State::default()
            };
            schedule.check(&RevisionAges::default(), &state, now_ms)
        };
        assert_eq!(at(0, 9, 9), None);
        assert_eq!(at(REVISION_INTERVAL_MS, 10, 9), Some(10));
    }
}
