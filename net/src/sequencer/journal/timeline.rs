//! Maps times to revisions: to the millisecond for recent writes, and to the second for older ones.

use std::collections::VecDeque;

/// The number of milliseconds with writes that are kept.
const RECENT_SAMPLES: usize = 8192;

/// The number of seconds with writes that are kept: 36 hours of continuous writes.
const OLDER_SAMPLES: usize = 1 << 17;

/// The member's revision from `time_ms` until the next sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sample {
    pub(super) time_ms: i64,
    pub(super) revision: i64,
    /// The member had no leader or was catching up.
    pub(super) may_be_stale: bool,
}

#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// The last sample of each second.
    older: VecDeque<Sample>,
    /// The last sample of each millisecond.
    recent: VecDeque<Sample>,
}

impl Timeline {
    /// Adds a sample, unless nothing has changed. Times must not decrease.
    pub(super) fn push(&mut self, sample: Sample) {
        if let Some(last) = self.recent.back_mut() {
            if (last.revision, last.may_be_stale) == (sample.revision, sample.may_be_stale) {
                return;
            }
            if last.time_ms == sample.time_ms {
                *last = sample;
                return;
            }
        }
        if self.recent.len() == RECENT_SAMPLES
            && let Some(evicted) = self.recent.pop_front()
        {
            self.push_older(evicted);
        }
        self.recent.push_back(sample);
    }

    fn push_older(&mut self, sample: Sample) {
        // A second includes its end, so that a lookup at a whole second stays exact.
        let second = |sample: &Sample| (sample.time_ms - 1) / 1000;
        if self.older.back().map(second) == Some(second(&sample)) {
            self.older.pop_back();
        } else if self.older.len() == OLDER_SAMPLES {
            self.older.pop_front();
        }
        self.older.push_back(sample);
    }

    /// Frees old samples of revisions that can no longer be read.
    pub(super) fn compact(&mut self, compacted: i64) {
        while self
            .older
            .front()
            .is_some_and(|sample| sample.revision < compacted)
        {
            self.older.pop_front();
        }
    }

    pub(super) fn at(&self, time_ms: i64) -> Option<Sample> {
        [&self.recent, &self.older].into_iter().find_map(|samples| {
            let count = samples.partition_point(|sample| sample.time_ms <= time_ms);
            samples.get(count.checked_sub(1)?).copied()
        })
    }

    /// When the member applied a revision, if it was running and up to date then.
    pub(super) fn time_of(&self, revision: i64) -> Option<i64> {
        let is_earlier = |sample: &Sample| sample.revision < revision;
        let count =
            self.older.partition_point(is_earlier) + self.recent.partition_point(is_earlier);
        let sample = |index: usize| {
            self.older
                .get(index)
                .or_else(|| self.recent.get(index - self.older.len()))
        };
        let (before, after) = (sample(count.checked_sub(1)?)?, sample(count)?);
        (!before.may_be_stale).then_some(after.time_ms)
    }

    pub(super) fn oldest_time_ms(&self) -> i64 {
        let oldest = self.older.front().or(self.recent.front());
        oldest.map_or(0, |sample| sample.time_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_times_are_exact_to_the_second_and_never_too_late() {
        let mut timeline = Timeline::default();
        for time_ms in 1..=20_000 {
            timeline.push(Sample {
                time_ms,
                revision: time_ms,
                may_be_stale: false,
            });
        }
        let at = |timeline: &Timeline, time_ms| Some(timeline.at(time_ms)?.revision);
        assert_eq!(at(&timeline, 19_123), Some(19_123));
        assert_eq!(at(&timeline, 99_999), Some(20_000));
        assert_eq!(at(&timeline, 3000), Some(3000));
        assert_eq!(at(&timeline, 3999), Some(3000));
        let times = [5, 3001, 19_123, 20_001].map(|revision| timeline.time_of(revision));
        assert_eq!(times, [None, Some(4000), Some(19_123), None]);
        timeline.compact(3500);
        assert_eq!(at(&timeline, 3999), None);
        assert_eq!(timeline.oldest_time_ms(), 4000);
    }
}
