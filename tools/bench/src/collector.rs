//! Merges the workers' measurements into per-operation totals and time series.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Serializer, V2DeflateSerializer};

use super::clock::{Nanos, SECOND, micros};
use super::meter::{Interval, histogram};
use super::result::{Latency, Point};

/// An interval is finalized once any worker's reports are this many intervals ahead of it. Workers report at least
/// every 100 ms.
const FINALIZE_LAG: u64 = 30;

/// Totals of one operation.
#[derive(Debug, Clone)]
pub struct Totals {
    /// All latencies, in nanoseconds.
    pub latencies: Histogram<u64>,
    /// Requests completed within the measurement period.
    pub in_time: u64,
    /// Number of failed requests.
    pub failures: u64,
    /// Longest time without a completion on any worker.
    pub silence: Nanos,
    /// The time series.
    pub series: Vec<Point>,
    /// The index and V2-compressed histogram of each interval.
    pub log: Vec<(u64, Vec<u8>)>,
}

/// The merged measurements of all workers.
pub struct Collector {
    interval: Nanos,
    /// The totals of each operation.
    pub totals: Vec<Totals>,
    /// Delay between the scheduled and actual send times in an open loop.
    pub lateness: Option<Histogram<u64>>,
    /// Longest time without a completion on any worker.
    pub stall: Nanos,
    open: BTreeMap<u64, Interval>,
    keep_log: bool,
    /// The indexes of the operations that are requests.
    pub(crate) requests: Vec<usize>,
}

/// The figures on the progress line.
#[derive(Debug, Clone, Copy, Default)]
pub struct LiveStats {
    /// Completions per second over the last second.
    pub rate: f64,
    /// Median in microseconds over the last second.
    pub p50: f64,
    /// 99th percentile in microseconds over the last second.
    pub p99: f64,
    /// Total completed requests.
    pub completed: u64,
    /// Total failed requests.
    pub failed: u64,
}

impl Collector {
    /// Creates a collector for `operations` operation types. With `keep_log`, it keeps each interval's histogram.
    #[must_use]
    pub fn new(operations: usize, interval: Nanos, keep_log: bool) -> Self {
        let empty = Totals {
            latencies: histogram(),
            in_time: 0,
            failures: 0,
            silence: 0,
            series: Vec::new(),
            log: Vec::new(),
        };
        Self {
            interval,
            totals: vec![empty; operations],
            lateness: None,
            stall: 0,
            open: BTreeMap::new(),
            keep_log,
            requests: (0..operations).collect(),
        }
    }

    pub(crate) fn request_totals(&self) -> impl Iterator<Item = &Totals> {
        self.requests
            .iter()
            .filter_map(|index| self.totals.get(*index))
    }

    /// The latency of all requests together.
    pub(crate) fn request_latency(&self) -> Latency {
        let mut all = histogram();
        self.request_totals()
            .for_each(|totals| add(&mut all, &totals.latencies));
        Latency::of(&all)
    }

    /// Length of an interval in nanoseconds.
    #[must_use]
    pub fn interval(&self) -> Nanos {
        self.interval
    }

    /// Adds a worker's interval.
    pub fn add(&mut self, interval: Interval) {
        self.stall = self.stall.max(interval.stall);
        for (totals, samples) in self.totals.iter_mut().zip(&interval.latencies) {
            if let Some(samples) = samples {
                add(&mut totals.latencies, samples);
            }
        }
        for (totals, failures) in self.totals.iter_mut().zip(&interval.failures) {
            totals.failures += failures;
        }
        for (totals, in_time) in self.totals.iter_mut().zip(&interval.in_time) {
            totals.in_time += in_time;
        }
        for (totals, &silence) in self.totals.iter_mut().zip(&interval.silences) {
            totals.silence = totals.silence.max(silence);
        }
        if let Some(lateness) = &interval.lateness {
            add(self.lateness.get_or_insert_with(histogram), lateness);
        }
        let index = interval.index;
        match self.open.entry(index) {
            std::collections::btree_map::Entry::Vacant(slot) => drop(slot.insert(interval)),
            std::collections::btree_map::Entry::Occupied(mut slot) => {
                merge(slot.get_mut(), interval)
            }
        }
        while let Some((&oldest, _)) = self.open.first_key_value()
            && oldest + FINALIZE_LAG < index
        {
            self.finalize_oldest();
        }
    }

    /// Finalizes all intervals. `measured` is the length of the measurement period.
    pub fn finish(&mut self, measured: Nanos) {
        while !self.open.is_empty() {
            self.finalize_oldest();
        }
        let intervals = measured.div_ceil(self.interval);
        let last = measured.saturating_sub(intervals.saturating_sub(1) * self.interval);
        let interval = self.interval as f64 / SECOND as f64;
        for totals in &mut self.totals {
            if totals.latencies.is_empty() {
                continue;
            }
            fill_gaps(&mut totals.series, intervals as usize, interval);
            totals.series.truncate(intervals as usize);
            if let Some(point) = totals.series.get_mut((intervals as usize).wrapping_sub(1)) {
                point.rate *= self.interval as f64 / last.max(1) as f64;
            }
            // A very short last interval has too few samples for a meaningful rate.
            if last * 5 < self.interval && intervals > 1 {
                totals.series.pop();
            }
        }
    }

    fn finalize_oldest(&mut self) {
        let Some((index, interval)) = self.open.pop_first() else {
            return;
        };
        let seconds = self.interval as f64 / SECOND as f64;
        for (operation, totals) in self.totals.iter_mut().enumerate() {
            let samples = interval.latencies[operation].as_ref();
            let failures = interval.failures[operation];
            if samples.is_none() && failures == 0 {
                continue;
            }
            fill_gaps(&mut totals.series, index as usize, seconds);
            let value = |quantile: f64| {
                samples.map_or(0.0, |samples| micros(samples.value_at_quantile(quantile)))
            };
            let point = Point {
                second: index as f64 * seconds,
                rate: interval.in_time[operation] as f64 / seconds,
                p50: value(0.5),
                p99: value(0.99),
                p999: value(0.999),
                max: value(1.0),
                failures,
            };
            match totals.series.get_mut(index as usize) {
                None => totals.series.push(point),
                // A delayed worker reported after the interval was finalized.
                Some(settled) => {
                    settled.rate += point.rate;
                    settled.max = settled.max.max(point.max);
                    settled.failures += point.failures;
                }
            }
            if let Some(samples) = samples.filter(|_| self.keep_log) {
                let mut bytes = Vec::new();
                if V2DeflateSerializer::new()
                    .serialize(samples, &mut bytes)
                    .is_ok()
                {
                    totals.log.push((index, bytes));
                }
            }
        }
    }

    /// Statistics of the last full second, for the progress line.
    #[must_use]
    pub(crate) fn live_stats(&self) -> LiveStats {
        let mut recent = histogram();
        let intervals = (SECOND / self.interval).max(1);
        let newest = self.open.last_key_value().map_or(0, |(index, _)| *index);
        for (_, interval) in self.open.range(newest.saturating_sub(intervals)..newest) {
            for samples in self
                .requests
                .iter()
                .flat_map(|index| &interval.latencies[*index])
            {
                add(&mut recent, samples);
            }
        }
        let covered = intervals.min(newest.max(1)) as f64 * self.interval as f64 / SECOND as f64;
        LiveStats {
            rate: recent.len() as f64 / covered,
            p50: micros(recent.value_at_quantile(0.5)),
            p99: micros(recent.value_at_quantile(0.99)),
            completed: self
                .request_totals()
                .map(|totals| totals.latencies.len())
                .sum(),
            failed: self.totals.iter().map(|totals| totals.failures).sum(),
        }
    }
}

fn merge(into: &mut Interval, from: Interval) {
    for (into, from) in into.latencies.iter_mut().zip(from.latencies) {
        match (into.as_mut(), from) {
            (Some(into), Some(from)) => add(into, &from),
            (None, Some(from)) => *into = Some(from),
            (_, None) => {}
        }
    }
    for (into, from) in into.failures.iter_mut().zip(from.failures) {
        *into += from;
    }
    for (into, from) in into.in_time.iter_mut().zip(from.in_time) {
        *into += from;
    }
}

/// Adds zero points for empty intervals up to `index`, so that a chart drops to zero during a stall instead of interpolating across
/// it.
fn fill_gaps(series: &mut Vec<Point>, index: usize, seconds: f64) {
    for empty in series.len()..index {
        series.push(Point {
            second: empty as f64 * seconds,
            ..Point::default()
        });
    }
}

fn add(into: &mut Histogram<u64>, from: &Histogram<u64>) {
    // Histograms resize themselves, so addition cannot fail.
    let added = into.add(from);
    debug_assert!(
        added.is_ok(),
        "failed to merge histograms of equal precision"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meter::record;

    fn interval(index: u64, completions: u64) -> Interval {
        let mut samples = histogram();
        (0..completions).for_each(|_| record(&mut samples, 1_000));
        Interval {
            index,
            latencies: vec![(completions > 0).then_some(samples)],
            in_time: vec![completions],
            failures: vec![0],
            lateness: None,
            stall: 0,
            silences: vec![0],
        }
    }

    fn rates(intervals: &[(u64, u64)], measured: Nanos) -> Vec<f64> {
        let mut collector = Collector::new(1, SECOND / 10, false);
        for &(index, completions) in intervals {
            collector.add(interval(index, completions));
        }
        collector.finish(measured);
        let series = &collector.totals[0].series;
        for (index, point) in series.iter().enumerate() {
            assert!((point.second - index as f64 / 10.0).abs() < 1e-9);
        }
        series.iter().map(|point| point.rate.round()).collect()
    }

    #[test]
    fn a_stall_shows_as_zero() {
        let whole = SECOND / 2;
        assert_eq!(
            rates(&[(1, 5), (2, 0), (3, 4)], whole),
            [0.0, 50.0, 0.0, 40.0, 0.0]
        );
        assert_eq!(rates(&[(0, 5), (3, 4)], whole), [50.0, 0.0, 0.0, 40.0, 0.0]);
    }

    #[test]
    fn the_last_interval_is_scaled_to_its_length() {
        let half = SECOND / 10 + SECOND / 20;
        assert_eq!(rates(&[(0, 10), (1, 5)], half), [100.0, 100.0]);
        let short_last_interval = SECOND / 10 + SECOND / 1000;
        assert_eq!(rates(&[(0, 10), (1, 1)], short_last_interval), [100.0]);
        assert_eq!(rates(&[(0, 1)], SECOND / 1000), [1000.0]);
    }

    #[test]
    fn a_late_report_is_merged_into_its_interval() {
        let many: Vec<(u64, u64)> = (0..=40).map(|index| (index, 2)).chain([(3, 5)]).collect();
        let rates = rates(&many, SECOND * 41 / 10);
        assert_eq!((rates.len(), rates[3], rates[40]), (41, 70.0, 20.0));
    }
}
