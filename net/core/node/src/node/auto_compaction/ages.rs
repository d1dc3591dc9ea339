//! How long revisions have existed. Only the monotonic clock is used, so a step of the system clock changes nothing.
//!
//! Every age is a lower bound: a revision counts from when this member first saw it, unless the host knows more from earlier runs.

use reeve_engine::mvcc::State;

/// The least time between two samples.
const SAMPLE_INTERVAL_MS: i64 = 100;

/// Two samples may be as far apart as the age of the later one divided by this. A retention is exceeded by at most that share.
const AGE_PER_GAP: i64 = 16;

/// Samples are thinned after this many were added.
const THINNING_INTERVAL: usize = 64;

/// The gap that is allowed at any age in the ages that the host saves.
const SAVED_GAP_MS: i64 = 1000;

/// A revision, and with it all earlier ones, has existed for at least this long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevisionAge {
    /// The revision.
    pub revision: i64,
    /// Its age in milliseconds.
    pub age_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    revision: i64,
    /// Negative for a time before the node's clock began.
    seen_ms: i64,
}

#[derive(Debug, Default)]
pub(in crate::node) struct RevisionAges {
    /// Oldest first.
    samples: Vec<Sample>,
    added: usize,
}

fn signed(milliseconds: u64) -> i64 {
    // The limit leaves room for differences.
    milliseconds.min(1 << 60).cast_signed()
}

/// Drops each sample whose neighbors are at most `max_gap_ms(age)` apart.
fn thin(samples: &mut Vec<Sample>, now_ms: i64, max_gap_ms: impl Fn(i64) -> i64) {
    let mut kept: Vec<Sample> = Vec::with_capacity(samples.len());
    for &sample in &*samples {
        if let [.., before, _] = kept[..]
            && sample.seen_ms - before.seen_ms <= max_gap_ms(now_ms - sample.seen_ms)
        {
            kept.pop();
        }
        kept.push(sample);
    }
    *samples = kept;
}

impl RevisionAges {
    /// Starts with the ages at time 0, oldest first.
    pub(in crate::node) fn restore(&mut self, ages: &[RevisionAge]) {
        let sample = |age: &RevisionAge| Sample {
            revision: age.revision,
            seen_ms: -signed(age.age_ms),
        };
        self.samples = ages.iter().map(sample).collect();
    }

    /// The ages for [`Self::restore`], which include the current revision.
    pub(in crate::node) fn saved(&self, revision: i64, now_ms: u64) -> Vec<RevisionAge> {
        let (mut samples, seen_ms) = (self.samples.clone(), signed(now_ms));
        if samples.last().is_none_or(|last| last.revision < revision) {
            samples.push(Sample { revision, seen_ms });
        }
        thin(&mut samples, seen_ms, |age| {
            (age / AGE_PER_GAP).max(SAVED_GAP_MS)
        });

        let age = |sample: Sample| RevisionAge {
            revision: sample.revision,
            age_ms: (seen_ms - sample.seen_ms).max(0).cast_unsigned(),
        };
        samples.into_iter().map(age).collect()
    }

    /// Samples the current revision. `max_gap_ms` keeps old samples denser than their age alone would.
    pub(super) fn observe(&mut self, state: &State, max_gap_ms: Option<u64>, now_ms: u64) {
        let (revision, seen_ms) = (state.revision, signed(now_ms));
        // If the store was put back from an older copy, the later revisions will be written again.
        let is_ahead = |sample: &&mut Sample| sample.revision > revision;
        for sample in self.samples.iter_mut().rev().take_while(is_ahead) {
            sample.revision = revision;
        }

        let is_due = |last: &Sample| {
            last.revision < revision && seen_ms - last.seen_ms >= SAMPLE_INTERVAL_MS
        };
        if !self.samples.last().is_none_or(is_due) {
            return;
        }
        self.samples.push(Sample { revision, seen_ms });
        self.added += 1;

        if self.added.is_multiple_of(THINNING_INTERVAL) {
            let limit = max_gap_ms.map_or(i64::MAX, signed);
            (self.samples).retain(|sample| sample.revision >= state.compacted);
            thin(&mut self.samples, seen_ms, |age| {
                (age / AGE_PER_GAP).min(limit)
            });
        }
    }

    /// The latest revision that is known to have existed `age_ms` ago.
    pub(super) fn revision_of_age(&self, age_ms: u64, now_ms: u64) -> Option<i64> {
        let latest_ms = signed(now_ms) - signed(age_ms);
        let mut newest_first = self.samples.iter().rev();
        let found = newest_first.find(|sample| sample.seen_ms <= latest_ms);
        found.map(|sample| sample.revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    fn observe(ages: &mut RevisionAges, revision: u64, now_ms: u64) {
        let state = State {
            revision: revision as i64,
            ..State::default()
        };
        ages.observe(&state, None, now_ms);
    }

    /// The revision is the number of milliseconds since the first start.
    #[test]
    fn ages_are_never_too_high_and_stay_close_over_many_restarts() {
        let (mut ages, run_ms) = (RevisionAges::default(), HOUR / 2);
        for run in 0..144 {
            for now_ms in (0..=run_ms).step_by(2000) {
                observe(&mut ages, run * run_ms + now_ms, now_ms);
            }
            let saved = ages.saved(((run + 1) * run_ms) as i64, run_ms);
            assert!(saved.len() < 400, "{}", saved.len());
            ages = RevisionAges::default();
            ages.restore(&saved);
        }

        for age_ms in [60_000, HOUR, 24 * HOUR, 71 * HOUR] {
            let real_age_ms = 72 * HOUR - ages.revision_of_age(age_ms, 0).unwrap() as u64;
            assert!((age_ms..=age_ms + age_ms / 16).contains(&real_age_ms));
        }
        assert_eq!(ages.revision_of_age(73 * HOUR, 0), None);
    }

    #[test]
    fn revisions_that_are_written_again_do_not_inherit_an_age() {
        let mut ages = RevisionAges::default();
        ages.restore(&[RevisionAge {
            revision: 100,
            age_ms: HOUR,
        }]);
        observe(&mut ages, 10, 0);
        observe(&mut ages, 200, 1000);
        assert_eq!(ages.revision_of_age(HOUR, 2000), Some(10));
    }
}
