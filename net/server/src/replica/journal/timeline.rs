//! Maps times to revisions: to the millisecond for recent writes, and to the second for older ones.

use reeve_api::clock::{Period, periods};
use reeve_api::journalpb::ClockChange;
use std::collections::VecDeque;

/// The number of milliseconds with writes that are kept.
const RECENT_SAMPLES: usize = 8192;

/// The number of seconds with writes that are kept: 36 hours of continuous writes.
const OLDER_SAMPLES: usize = 1 << 17;

/// The last entry with a certain time.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct Sample {
    #[prost(uint64, tag = "1")]
    pub(super) index: u64,
    #[prost(int64, tag = "2")]
    pub(super) time_ms: i64,
    #[prost(int64, tag = "3")]
    pub(super) revision: i64,
    /// The leader wrote no marks, so this is the time at which this member applied the entry.
    #[prost(bool, tag = "4")]
    pub(super) is_local: bool,
    /// The times of the revisions between the previous sample and this one are unknown.
    #[prost(bool, tag = "5")]
    pub(super) follows_gap: bool,
}

/// A change of the clock, and the Raft index of the first entry after it.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct Change {
    #[prost(uint64, tag = "1")]
    pub(super) index: u64,
    #[prost(message, required, tag = "2")]
    pub(super) clock: ClockChange,
}

/// Samples and changes are in log order.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// The last sample of each second.
    older: VecDeque<Sample>,
    /// The last sample of each millisecond.
    recent: VecDeque<Sample>,
    changes: VecDeque<Change>,
}

/// Replaces a sample with a later one.
fn merge(earlier: &mut Sample, later: Sample) {
    *earlier = Sample {
        follows_gap: earlier.follows_gap || later.follows_gap,
        ..later
    };
}

impl Timeline {
    pub(super) fn push(&mut self, sample: Sample) {
        if let Some(last) = self.recent.back_mut()
            && last.time_ms == sample.time_ms
        {
            return merge(last, sample);
        }
        if self.recent.len() == RECENT_SAMPLES
            && let Some(evicted) = self.recent.pop_front()
        {
            self.push_older(evicted);
        }
        self.recent.push_back(sample);
    }

    pub(super) fn push_change(&mut self, change: Change) {
        if change.clock.is_significant() {
            self.changes.push_back(change);
        }
        let oldest = self.get(0).map_or(0, |sample| sample.index);
        while self.changes.front().is_some_and(|old| old.index <= oldest) {
            self.changes.pop_front();
        }
    }

    fn push_older(&mut self, sample: Sample) {
        // A second includes its end, so that a lookup at a whole second stays exact.
        let second = |sample: &Sample| (sample.time_ms - 1) / 1000;
        if let Some(last) = self.older.back_mut()
            && second(last) == second(&sample)
        {
            return merge(last, sample);
        }
        if self.older.len() == OLDER_SAMPLES {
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

    fn get(&self, number: usize) -> Option<&Sample> {
        let recent = || self.recent.get(number - self.older.len());
        self.older.get(number).or_else(recent)
    }

    fn count(&self, is_earlier: impl Fn(&Sample) -> bool) -> usize {
        self.older.partition_point(&is_earlier) + self.recent.partition_point(&is_earlier)
    }

    pub(super) fn last(&self) -> Option<&Sample> {
        self.recent.back()
    }

    /// The samples and changes after a Raft index.
    pub(super) fn after(&self, index: u64) -> (Vec<Sample>, Vec<Change>) {
        let first = self.count(|sample| sample.index <= index);
        let samples = (first..).map_while(|number| self.get(number).copied());
        let changes = self.changes.iter().filter(|change| change.index > index);
        (samples.collect(), changes.copied().collect())
    }

    /// For each moment at which the clock showed `time_ms`, the sample that was current and the next one, if there is one.
    pub(super) fn at(&self, time_ms: i64) -> Vec<(Sample, Option<Sample>)> {
        let changes = self
            .changes
            .iter()
            .map(|change| (change.index, change.clock));
        let periods = periods(&changes.collect::<Vec<_>>(), i64::MIN, i64::MAX);
        let lookup = |period: &Period| {
            let count = self.count(|sample| period.includes(time_ms, sample.index, sample.time_ms));
            Some((*self.get(count.checked_sub(1)?)?, self.get(count).copied()))
        };
        let periods = periods.iter().filter(|period| period.contains(time_ms));
        periods.filter_map(lookup).collect()
    }

    pub(super) fn time_of(&self, revision: i64) -> Option<i64> {
        let count = self.count(|sample| sample.revision < revision);
        let sample = self.get(count).filter(|_| count > 0)?;
        (!sample.follows_gap).then_some(sample.time_ms)
    }

    /// The time by which `revision` was written, and whether it may have been written much earlier.
    pub(super) fn latest_time_of(&self, revision: i64) -> Option<(i64, bool)> {
        let count = self.count(|sample| sample.revision < revision);
        let sample = self.get(count)?;
        let has_dropped_samples = count == 0 && self.older.len() == OLDER_SAMPLES;
        Some((sample.time_ms, sample.follows_gap || has_dropped_samples))
    }

    pub(super) fn oldest_time_ms(&self) -> i64 {
        self.get(0).map_or(0, |sample| sample.time_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(timeline: &mut Timeline, revision: i64, time_ms: i64) {
        timeline.push(Sample {
            index: revision as u64,
            time_ms,
            revision,
            ..Sample::default()
        });
    }

    fn at(timeline: &Timeline, time_ms: i64) -> Vec<i64> {
        let found = timeline.at(time_ms);
        found.iter().map(|(sample, _)| sample.revision).collect()
    }

    #[test]
    fn old_times_are_exact_to_the_second_and_never_too_late() {
        let mut timeline = Timeline::default();
        (1..=20_000).for_each(|number| push(&mut timeline, number, number));
        assert_eq!(at(&timeline, 19_123), [19_123]);
        assert_eq!(at(&timeline, 99_999), [20_000]);
        assert_eq!(at(&timeline, 3000), [3000]);
        assert_eq!(at(&timeline, 3999), [3000]);
        let times = [5, 3001, 19_123, 20_001].map(|revision| timeline.time_of(revision));
        assert_eq!(times, [None, Some(4000), Some(19_123), None]);
        timeline.compact(3500);
        assert!(at(&timeline, 3999).is_empty());
        assert_eq!(timeline.oldest_time_ms(), 4000);
    }

    #[test]
    fn a_time_that_the_clock_repeats_has_two_revisions() {
        let mut timeline = Timeline::default();
        push(&mut timeline, 1, 10_000);
        push(&mut timeline, 2, 20_000);
        let clock = ClockChange {
            from_ms: 25_000,
            to_ms: 15_000,
            is_measured: true,
        };
        timeline.push_change(Change { index: 3, clock });
        push(&mut timeline, 3, 15_000);
        push(&mut timeline, 4, 21_000);
        assert_eq!(at(&timeline, 12_000), [1]);
        assert_eq!(at(&timeline, 22_000), [2, 4]);
        assert_eq!(at(&timeline, 30_000), [4]);
    }
}
