//! Measures how fast the store grows, and predicts when it is full.

use super::Published;
use reeve_api::settingspb::Retention;
use reeve_node::SpaceUsage;
use std::collections::VecDeque;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

/// Rates are those of the last minute. A growth of the current keys that is too slow to show in that time is measured over an hour.
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// A retention by revisions compacts this often.
const REVISION_INTERVAL: Duration = Duration::from_secs(300);

/// The size of the current keys is what the estimated history leaves of the pages in use. Its error is therefore up to this share of
/// the history, plus a few pages.
const HISTORY_ERROR: f64 = 0.03;
const PAGES_ERROR: f64 = 256e3;

/// Compaction by space leaves this share of the quota to the history.
const MIN_HISTORY: f64 = 0.05;

/// The state of the store at one time. Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sample {
    current: f64,
    history: f64,
    /// All history that writes have produced, whether or not it has been compacted since.
    produced: f64,
    revision: f64,
}

/// The changes of a [`Sample`] per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Rates {
    current: f64,
    history: f64,
    revisions: f64,
}

/// The samples of the last hour.
#[derive(Debug, Default)]
pub(super) struct Growth {
    samples: VecDeque<(Instant, Sample)>,
    rates: Rates,
}

impl Published {
    /// Call this on every tick. `has_caught_up` is false while the member replays the writes from before its start.
    pub(crate) fn sample_growth(&self, now: Instant, has_caught_up: bool) {
        let space = self.space();
        let mut growth = self.growth.lock().unwrap_or_else(PoisonError::into_inner);

        // A full store refuses writes, so its last rates say more about the demand than its present ones.
        if has_caught_up && space.is_complete && !self.is_out_of_space() {
            growth.add(now, Sample::of(&space));
        } else {
            growth.samples.clear();
        }
    }

    pub(crate) fn growth_rates(&self) -> Rates {
        let growth = self.growth.lock();
        growth.unwrap_or_else(PoisonError::into_inner).rates
    }
}

impl Sample {
    pub(crate) fn of(space: &SpaceUsage) -> Self {
        Sample {
            current: space.current_bytes as f64,
            history: space.history_bytes as f64,
            produced: space.total_history_bytes as f64,
            revision: space.revision as f64,
        }
    }
}

/// The rate at which the current keys have grown between two samples, and the error of their sizes, if the growth exceeds that.
fn key_growth(start: &(Instant, Sample), end: &(Instant, Sample)) -> Option<(f64, f64)> {
    let error = PAGES_ERROR + HISTORY_ERROR * start.1.history.max(end.1.history);
    let change = end.1.current - start.1.current;
    (change.abs() > error).then(|| (change / (end.0 - start.0).as_secs_f64(), error))
}

impl Growth {
    fn add(&mut self, now: Instant, sample: Sample) {
        // A snapshot has replaced the store.
        if self
            .samples
            .back()
            .is_some_and(|(_, last)| sample.produced < last.produced)
        {
            self.samples.clear();
        }
        while self.samples.front().is_some_and(|(at, _)| now > *at + HOUR) {
            self.samples.pop_front();
        }

        let first_of = |period| self.samples.partition_point(|(at, _)| now > *at + period);
        let earlier = |index: usize| self.samples.get(index).filter(|(at, _)| now > *at);
        if let Some(start @ (at, before)) = earlier(first_of(MINUTE)) {
            let (end, seconds) = (&(now, sample), (now - *at).as_secs_f64());

            // A slow growth shows in both halves of the hour, unlike one load. One that would have shown in the last minute has ended.
            let slow = earlier(self.samples.len() / 2).and_then(|middle| {
                let (earlier_rate, _) = key_growth(self.samples.front()?, middle)?;
                let is_slow = |&(rate, error): &(f64, f64)| {
                    rate * earlier_rate > 0.0 && rate.abs() * seconds <= error
                };
                key_growth(middle, end).filter(is_slow)
            });
            let is_idle = sample.revision == before.revision;
            self.rates = Rates {
                current: key_growth(start, end)
                    .or(slow)
                    .filter(|_| !is_idle)
                    .map_or(0.0, |(rate, _)| rate),
                history: (sample.produced - before.produced) / seconds,
                revisions: (sample.revision - before.revision) / seconds,
            };
        }

        if self
            .samples
            .back()
            .is_none_or(|(at, _)| now >= *at + SAMPLE_INTERVAL)
        {
            self.samples.push_back((now, sample));
        }
    }
}

impl Rates {
    /// The bytes per second that writes add, before any compaction.
    pub(crate) fn growth(self) -> f64 {
        (self.current + self.history).max(0.0)
    }

    /// The history just before a compaction by this retention; infinite if it is off.
    pub(crate) fn retained_bytes(self, retention: Retention) -> f64 {
        if retention.revisions > 0 {
            let per_revision = if self.revisions > 0.0 {
                self.history / self.revisions
            } else {
                0.0
            };
            return per_revision * retention.revisions as f64
                + self.history * REVISION_INTERVAL.as_secs_f64();
        }
        match Duration::from_millis(retention.milliseconds) {
            Duration::ZERO => f64::INFINITY,
            age => self.history * (age.as_secs_f64() + age.min(HOUR).as_secs_f64()),
        }
    }

    /// The seconds until writes fail, unless a client compacts; infinite if they never do at these rates.
    pub(crate) fn seconds_until_full(
        self,
        now: Sample,
        quota: f64,
        retention: Retention,
        compacts_by_space: bool,
    ) -> f64 {
        let seconds = |room: f64, rate: f64| match room {
            ..=0.0 => 0.0,
            _ if rate <= 0.0 => f64::INFINITY,
            _ => room / rate,
        };
        let mut kept = self.retained_bytes(retention);
        if compacts_by_space {
            kept = kept.min(quota * MIN_HISTORY);
        } else {
            kept = kept.max(now.history);
        }

        // The store is not full while all history fits, and neither while the history that must be kept does.
        let room = quota - now.current;
        seconds(room - now.history, self.growth()).max(seconds(room - kept, self.current))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: f64 = 1e6;

    /// The rates after a store has been in the state `at(second)` for each of these seconds.
    fn rates(seconds: u32, at: impl Fn(f64) -> Sample) -> Rates {
        let (mut growth, start) = (Growth::default(), Instant::now());
        for second in 0..=seconds {
            growth.add(
                start + Duration::from_secs(second.into()),
                at(second.into()),
            );
        }
        growth.rates
    }

    /// 10,000 writes per second replace values, and produce 3 MB of history.
    fn churn(second: f64) -> Sample {
        Sample {
            current: 20.0 * MB,
            history: 3.0 * MB * second,
            produced: 3.0 * MB * second,
            revision: 10_000.0 * second,
        }
    }

    fn minutes(count: u64) -> Retention {
        Retention {
            milliseconds: count * 60_000,
            revisions: 0,
        }
    }

    #[test]
    fn history_fills_the_store_unless_a_setting_bounds_it_in_time() {
        let rates = rates(60, churn);
        let until_full = |retention, by_space| {
            rates.seconds_until_full(churn(60.0), 2000.0 * MB, retention, by_space)
        };
        assert_eq!(until_full(minutes(0), false), 600.0);
        assert_eq!(until_full(minutes(60), false), 600.0);
        assert_eq!(until_full(minutes(5), false), f64::INFINITY);
        assert_eq!(until_full(minutes(60), true), f64::INFINITY);

        assert_eq!(rates.retained_bytes(minutes(60)), 21_600.0 * MB);
        let by_revisions = Retention {
            milliseconds: 0,
            revisions: 1_000_000,
        };
        assert_eq!(rates.retained_bytes(by_revisions), 1200.0 * MB);
    }

    #[test]
    fn new_keys_fill_the_store_despite_compaction_by_space() {
        for bytes_per_second in [MB, 1000.0] {
            let at = |second| Sample {
                current: bytes_per_second * second,
                revision: second,
                ..Sample::default()
            };
            let until_full =
                rates(1000, at).seconds_until_full(at(0.0), 2000.0 * MB, minutes(0), true);
            assert_eq!(until_full, 2000.0 * MB / bytes_per_second);
        }
    }

    #[test]
    fn neither_the_error_of_the_estimate_nor_a_finished_load_is_growth() {
        let noisy = |second| Sample {
            current: 20.0 * MB + churn(second).history / 100.0,
            ..churn(second)
        };
        assert_eq!(rates(300, noisy).current, 0.0);

        let loaded = |second: f64| Sample {
            current: 10.0 * MB * second.min(30.0),
            revision: second,
            ..Sample::default()
        };
        assert_eq!(rates(20, loaded).growth(), 10.0 * MB);
        assert_eq!(rates(100, loaded).growth(), 0.0);

        // The load is small next to the history, so it would not have shown in one minute either.
        let loaded_before_churn = |second: f64| Sample {
            current: 2.0 * MB * second.min(30.0),
            history: churn(second.min(400.0)).history,
            ..churn(second)
        };
        assert_eq!(rates(1400, loaded_before_churn).current, 0.0);
    }
}
