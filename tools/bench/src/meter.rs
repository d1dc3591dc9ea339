//! Records one worker's latencies per operation and interval, and counts its errors by message.

use std::collections::BTreeMap;
use std::sync::mpsc::Sender;

use hdrhistogram::Histogram;

use super::clock::Nanos;
use super::process::ThreadUsage;

/// Significant decimal digits of every histogram.
const DIGITS: u8 = 3;

/// An empty histogram of nanoseconds.
#[must_use]
pub fn histogram() -> Histogram<u64> {
    let Ok(histogram) = Histogram::new(DIGITS) else {
        unreachable!("DIGITS must be a valid histogram precision")
    };
    histogram
}

/// Adds a value to a histogram, which grows as needed.
pub fn record(histogram: &mut Histogram<u64>, value: Nanos) {
    let recorded = histogram.record(value.max(1));
    debug_assert!(
        recorded.is_ok(),
        "an auto-resizing histogram must accept any value"
    );
}

/// The timeline of a run, shared by all its workers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Schedule {
    /// When the load begins.
    pub start: Nanos,
    /// When the measurement begins. Requests that complete earlier belong to the warm-up.
    pub measure: Nanos,
    /// When the load and the measurement end; `Nanos::MAX` for a run with `--total`.
    pub end: Nanos,
    /// Completions are recorded until this time. It is later than `end`, so that late responses to requests that began
    /// before `end` are included.
    pub accept_until: Nanos,
    /// Length of an interval of the time series.
    pub interval: Nanos,
}

/// One worker's measurements for one interval.
#[derive(Debug, Clone)]
pub struct Interval {
    /// Index of the interval, counted from the start of the measurement.
    pub index: u64,
    /// Latencies in nanoseconds per operation; `None` where nothing completed.
    pub latencies: Vec<Option<Histogram<u64>>>,
    /// Completions per operation within the measurement period. Later ones count toward latency but not toward the rate.
    pub in_time: Vec<u64>,
    /// Failures per operation.
    pub failures: Vec<u64>,
    /// Delay between the scheduled and actual send times in an open loop, in nanoseconds.
    pub lateness: Option<Histogram<u64>>,
    /// The longest gap between two completions, among the gaps that ended in this interval.
    pub stall: Nanos,
    /// Like `stall`, but measured separately for each operation.
    pub silences: Vec<Nanos>,
}

impl Interval {
    fn new(index: u64, operations: usize) -> Self {
        Self {
            index,
            latencies: vec![None; operations],
            in_time: vec![0; operations],
            failures: vec![0; operations],
            lateness: None,
            stall: 0,
            silences: vec![0; operations],
        }
    }

    /// Completions in this interval.
    #[must_use]
    pub fn completed(&self) -> u64 {
        self.latencies.iter().flatten().map(Histogram::len).sum()
    }
}

/// A driver's final state.
#[derive(Debug, Default)]
pub struct Finish {
    /// Why the driver stopped early, if it did.
    pub failure: Option<String>,
    /// Failure counts by error message.
    pub errors: BTreeMap<String, u64>,
    /// Workload-specific counters.
    pub counters: Vec<(String, u64)>,
    /// Leases that are still held and must be revoked.
    pub leases: Vec<i64>,
}

/// A worker's message to the collector.
#[derive(Debug)]
pub enum Report {
    /// An interval is complete.
    Interval(Interval),
    /// The worker has finished.
    Finished {
        /// The worker's final state.
        finish: Finish,
        /// The thread's CPU usage during the measurement period.
        usage: ThreadUsage,
    },
}

/// Records the measurements of one worker.
pub struct Meter {
    schedule: Schedule,
    current: Interval,
    interval_end: Nanos,
    /// Time of the last completion. `None` disables stall tracking, for example for watchers.
    last_completion: Option<Nanos>,
    /// The last completion of each operation. `None` until the first, because an operation may belong to other workers.
    last_completions: Vec<Option<Nanos>>,
    sender: Sender<Report>,
    errors: BTreeMap<String, u64>,
}

/// Maximum number of distinct error messages. Further ones are counted as "other errors".
const MAX_DISTINCT_ERRORS: usize = 50;

impl Meter {
    /// Creates a meter for `operations` operation types.
    #[must_use]
    pub fn new(schedule: Schedule, operations: usize, sender: Sender<Report>) -> Self {
        Self {
            schedule,
            current: Interval::new(0, operations),
            interval_end: schedule.measure.saturating_add(schedule.interval),
            last_completion: Some(schedule.measure),
            last_completions: vec![None; operations],
            sender,
            errors: BTreeMap::new(),
        }
    }

    /// Disables the tracking of gaps between completions.
    #[must_use]
    pub(crate) fn without_stalls(mut self) -> Self {
        self.last_completion = None;
        self
    }

    /// The timeline of the run.
    #[must_use]
    pub fn schedule(&self) -> Schedule {
        self.schedule
    }

    /// Ends the measurement period at `now`, unless it has ended already. Later completions count toward latency but not the rate.
    pub(crate) fn end_period(&mut self, now: Nanos) {
        self.schedule.end = self.schedule.end.min(now);
    }

    /// Records that an operation started (or scheduled) at `from` completed at `now`.
    pub fn completed(&mut self, operation: usize, from: Nanos, now: Nanos) {
        if now < self.schedule.measure || now >= self.schedule.accept_until {
            return;
        }
        if now >= self.interval_end {
            self.advance(now);
        }
        if let Some(last) = &mut self.last_completion {
            let gap = now.saturating_sub(std::mem::replace(last, now));
            self.current.stall = self.current.stall.max(gap);
            let last = self.last_completions[operation].replace(now);
            let gap = now.saturating_sub(last.unwrap_or(self.schedule.measure));
            let longest_gap = &mut self.current.silences[operation];
            *longest_gap = gap.max(*longest_gap);
        }
        self.current.in_time[operation] += u64::from(now < self.schedule.end);
        let slot = self.current.latencies[operation].get_or_insert_with(histogram);
        record(slot, now.saturating_sub(from));
    }

    /// Records a failure at `now` with its error message. During the warm-up, only the message is recorded.
    pub fn failed(&mut self, operation: usize, text: &str, now: Nanos) {
        if now < self.schedule.measure {
            return self.count_error(&format!("during the warm-up: {text}"));
        }
        if now >= self.schedule.accept_until {
            return;
        }
        if now >= self.interval_end {
            self.advance(now);
        }
        self.current.failures[operation] += 1;
        self.count_error(text);
    }

    /// Records an error that is not the failure of a measured request.
    pub(crate) fn count_error(&mut self, text: &str) {
        let has_own_counter =
            self.errors.contains_key(text) || self.errors.len() < MAX_DISTINCT_ERRORS;
        *self
            .errors
            .entry(
                if has_own_counter {
                    text
                } else {
                    "other errors"
                }
                .to_owned(),
            )
            .or_default() += 1;
    }

    /// Records how late a request was sent.
    pub fn late(&mut self, lateness: Nanos, now: Nanos) {
        if now >= self.schedule.measure && now < self.schedule.end {
            let slot = self.current.lateness.get_or_insert_with(histogram);
            record(slot, lateness);
        }
    }

    /// Reports the current interval if it has ended. Needed for event loop iterations in which no request completes.
    pub fn tick(&mut self, now: Nanos) {
        if now >= self.interval_end {
            self.advance(now);
        }
    }

    /// Reports the last interval and returns the error counts.
    pub fn finish(mut self, now: Nanos) -> BTreeMap<String, u64> {
        let until = now.min(self.schedule.end);
        if let Some(last) = self.last_completion {
            self.current.stall = self.current.stall.max(until.saturating_sub(last));
        }
        for (longest_gap, last) in self.current.silences.iter_mut().zip(&self.last_completions) {
            let gap = last.map_or(0, |last| until.saturating_sub(last));
            *longest_gap = gap.max(*longest_gap);
        }
        self.send_current(0);
        self.errors
    }

    fn advance(&mut self, now: Nanos) {
        let within = now
            .min(self.schedule.end.saturating_sub(1))
            .max(self.schedule.measure);
        let index = (within - self.schedule.measure) / self.schedule.interval;
        if index == self.current.index {
            self.interval_end = Nanos::MAX;
            return;
        }
        self.send_current(index);
        self.interval_end = self.schedule.measure + (index + 1) * self.schedule.interval;
    }

    fn send_current(&mut self, next: u64) {
        let operations = self.current.failures.len();
        let done = std::mem::replace(&mut self.current, Interval::new(next, operations));
        // The collector outlives the workers unless the program is ending.
        let _ = self.sender.send(Report::Interval(done));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn longest_gap_is_tracked_per_operation() {
        let schedule = Schedule {
            start: 0,
            measure: 100,
            end: 1_000,
            accept_until: 1_000,
            interval: 10_000,
        };
        let (sender, reports) = channel();
        let mut meter = Meter::new(schedule, 3, sender);
        for (operation, at) in [(0, 110), (1, 450), (0, 700), (1, 900)] {
            meter.completed(operation, at, at);
        }
        meter.finish(2_000);
        let Ok(Report::Interval(seen)) = reports.recv() else {
            unreachable!("finish must send the last interval")
        };
        // The third operation belongs to another worker.
        assert_eq!((seen.stall, seen.silences), (340, vec![590, 450, 0]));
    }

    #[test]
    fn a_failure_during_the_warm_up_is_an_error_but_not_a_measured_request() {
        let schedule = Schedule {
            start: 0,
            measure: 100,
            end: 1_000,
            accept_until: 1_000,
            interval: 10_000,
        };
        let (sender, reports) = channel();
        let mut meter = Meter::new(schedule, 1, sender);
        meter.failed(0, "no leader", 50);
        assert_eq!(meter.finish(1_000)["during the warm-up: no leader"], 1);
        assert!(matches!(reports.recv(), Ok(Report::Interval(seen)) if seen.failures == [0]));
    }
}
