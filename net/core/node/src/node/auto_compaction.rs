//! Automatic compaction (`--auto-compaction-mode`, `--auto-compaction-retention`), on etcd's schedule. The leader proposes the
//! compactions. Every member tracks the schedule, so that a new leader continues it.

use super::Turn;
use super::internal_commands::InternalCommands;
use super::time_marks::TimeMarks;
use crate::phrases::AUTO_COMPACTION_FAILED;
use reeve_engine::command::{Body, Compact};
use reeve_engine::mvcc::State;
use reeve_raft::Raft;
use std::collections::VecDeque;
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

/// The number of times that the revision is sampled between two compactions.
const SAMPLES_PER_INTERVAL: u64 = 10;

/// The interval between compactions in revision mode.
const REVISION_INTERVAL_MS: u64 = 5 * 60 * 1000;

#[derive(Debug)]
pub(crate) struct CompactionSchedule {
    mode: AutoCompaction,
    /// `None` until the first sample.
    next_sample_ms: Option<u64>,
    /// The sampled revisions, oldest first.
    samples: VecDeque<i64>,
    /// The revision and time of the last compaction. Before the first compaction, the time is that of the first sample.
    last_compaction: (i64, u64),
    has_compacted: bool,
    /// The revision and time of a proposed compaction that is not applied yet.
    pending_compaction: Option<(i64, u64)>,
}

/// The current and the compacted revision.
#[derive(Clone, Copy, Debug)]
struct Revisions {
    revision: i64,
    compacted: i64,
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl CompactionSchedule {
    pub(crate) fn new(mode: AutoCompaction) -> Self {
        CompactionSchedule {
            mode,
            next_sample_ms: None,
            samples: VecDeque::new(),
            last_compaction: (0, 0),
            has_compacted: false,
            pending_compaction: None,
        }
    }

    /// The intervals between compactions and between samples, in milliseconds.
    fn intervals(&self) -> (u64, u64) {
        match self.mode {
            AutoCompaction::Periodic(age) => {
                let interval_ms = milliseconds(age).clamp(SAMPLES_PER_INTERVAL, MAX_INTERVAL_MS);
                (interval_ms, interval_ms / SAMPLES_PER_INTERVAL)
            }
            AutoCompaction::Revision(_) => (REVISION_INTERVAL_MS, REVISION_INTERVAL_MS),
        }
    }

    /// Takes a sample if one is due, and returns the revision to compact now, if any.
    fn sample(&mut self, now_ms: u64, revisions: Revisions, leads: bool) -> Option<i64> {
        let (interval_ms, sample_interval) = self.intervals();
        match self.next_sample_ms {
            Some(due) if now_ms < due => return None,
            Some(_) => {}
            None => self.last_compaction.1 = now_ms,
        }
        let is_first = self.next_sample_ms.is_none();
        self.next_sample_ms = Some(now_ms.saturating_add(sample_interval));
        let target = match self.mode {
            _ if is_first => None,
            AutoCompaction::Periodic(age) => {
                // The first compaction waits for the full retention period. After that, compaction runs at least hourly.
                let wait = if self.has_compacted {
                    interval_ms
                } else {
                    milliseconds(age)
                };
                let is_due = now_ms.saturating_sub(self.last_compaction.1) >= wait;
                self.samples.front().copied().filter(|_| is_due)
            }
            AutoCompaction::Revision(kept) => {
                let kept = i64::try_from(kept).unwrap_or(i64::MAX);
                Some(revisions.revision.saturating_sub(kept))
            }
        };
        if let AutoCompaction::Periodic(age) = self.mode {
            self.samples.push_back(revisions.revision);
            let max_samples = milliseconds(age) / sample_interval + 1;
            if self.samples.len() as u64 > max_samples {
                self.samples.pop_front();
            }
        }
        let target = target
            .filter(|revision| leads && *revision > 0 && *revision != self.last_compaction.0)?;
        if target <= revisions.compacted {
            // A client or an earlier leader has already compacted this revision.
            self.record_compaction(target, now_ms);
            return None;
        }
        Some(target)
    }

    fn record_compaction(&mut self, revision: i64, now_ms: u64) {
        self.last_compaction = (revision, now_ms);
        self.has_compacted = true;
        self.pending_compaction = None;
    }

    /// Proposes a compaction when one is due, and logs its result.
    pub(super) fn run(
        &mut self,
        raft: &mut Raft,
        marks: &mut TimeMarks,
        state: &State,
        now_ms: u64,
        turn: &mut Turn,
    ) {
        let revisions = Revisions {
            revision: state.revision,
            compacted: state.compacted,
        };
        let mode_name = match self.mode {
            AutoCompaction::Periodic(_) => "periodic",
            AutoCompaction::Revision(_) => "revision",
        };
        if let Some((revision, begun_ms)) = self.pending_compaction
            && revision <= revisions.compacted
        {
            self.record_compaction(revision, now_ms);
            let took_ms = now_ms.saturating_sub(begun_ms);
            turn.info(format!(
                "completed auto {mode_name} compaction at revision {revision} after {took_ms} ms"
            ));
        }
        let leads = raft.is_leader();
        if !leads {
            self.pending_compaction = None;
        }
        let Some(revision) = self.sample(now_ms, revisions, leads) else {
            return;
        };
        if let Some((revision, _)) = self.pending_compaction.take() {
            turn.warn(format!(
                "{AUTO_COMPACTION_FAILED} {mode_name} compaction at revision {revision}; trying again"
            ));
        }
        turn.info(format!(
            "starting auto {mode_name} compaction at revision {revision}"
        ));
        let body = Body::Compact(Compact {
            revision,
            physical: false,
        });
        let command = InternalCommands::default().encode(&body);
        // A rejected proposal is retried at the next sample.
        let _ = marks.propose(raft, command);
        self.pending_compaction = Some((revision, now_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60 * 1000;

    /// Simulates one revision per minute, starting at 1. Returns the minute and revision of each compaction.
    fn compactions(mode: AutoCompaction, minutes: u64, leads: fn(u64) -> bool) -> Vec<(u64, i64)> {
        let (mut schedule, mut compacted, mut all) =
            (CompactionSchedule::new(mode), -1, Vec::new());
        for second in 0..=minutes * 60 {
            let (minute, now_ms) = (second / 60, 7 + second * 1000);
            let revisions = Revisions {
                revision: 1 + minute as i64,
                compacted,
            };
            if let Some(revision) = schedule.sample(now_ms, revisions, leads(minute)) {
                compacted = revision;
                schedule.record_compaction(revision, now_ms);
                all.push((minute, revision));
            }
        }
        all
    }

    /// The expected values are those of etcd's compactor with the same clock and revisions.
    #[test]
    fn periodic_mode_samples_ten_times_per_period() {
        let periodic = |minutes: u64| AutoCompaction::Periodic(Duration::from_secs(minutes * 60));
        let always = |_| true;
        assert_eq!(
            compactions(periodic(60), 200, always),
            [(60, 1), (120, 55), (180, 115)]
        );
        assert_eq!(
            compactions(periodic(10), 41, always),
            [(10, 1), (20, 10), (30, 20), (40, 30)]
        );
        // With a retention above one hour, the first compaction runs after the full retention period, and later ones run hourly.
        assert_eq!(
            compactions(periodic(180), 310, always),
            [(180, 1), (240, 55), (300, 115)]
        );
    }

    #[test]
    fn a_new_leader_continues_the_schedule() {
        let ten_minutes = AutoCompaction::Periodic(Duration::from_secs(600));
        let never = compactions(ten_minutes, 100, |_| false);
        assert_eq!(never, []);
        let later = compactions(ten_minutes, 36, |minute| minute >= 25);
        assert_eq!(later, [(25, 15), (35, 25)]);
    }

    #[test]
    fn revision_mode_compacts_every_five_minutes() {
        let kept = compactions(AutoCompaction::Revision(7), 21, |_| true);
        assert_eq!(kept, [(10, 4), (15, 9), (20, 14)]);
        assert_eq!(
            compactions(AutoCompaction::Revision(1000), 60, |_| true),
            []
        );
    }

    #[test]
    fn a_compacted_revision_is_not_compacted_again() {
        let mut schedule = CompactionSchedule::new(AutoCompaction::Revision(0));
        let mut at = |minute: u64, revision, compacted| {
            let revisions = Revisions {
                revision,
                compacted,
            };
            schedule.sample(minute * MINUTE, revisions, true)
        };
        assert_eq!(at(0, 9, -1), None);
        assert_eq!(at(5, 9, 9), None);
        assert_eq!(at(10, 10, 9), Some(10));
    }
}
