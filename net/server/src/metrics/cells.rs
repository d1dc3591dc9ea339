//! Per-thread metric storage. Each thread writes its own array of counters (cells), without locks or shared cache lines, and a
//! scrape sums the arrays.

use super::{
    applied, clients, grpc,
    names::{COUNTS, Count, DurationHistogram, GAUGES, Gauge, TIMES},
    requests,
};
use crate::runtime::scope::MemberLocal;
use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// The layout of a thread's cells: counters, gauges and histograms, followed by the cells for gRPC methods, request kinds, client
/// versions and applied commands.
const COUNTERS: usize = COUNTS.len();
const GAUGE_CELLS: usize = COUNTERS + GAUGES.len();
const HISTOGRAMS: usize = histogram_start(TIMES.len());
const REQUESTS: usize = HISTOGRAMS + grpc::CELLS;
const CLIENTS: usize = REQUESTS + requests::CELLS;
const APPLIED: usize = CLIENTS + clients::CELLS;
const CELLS: usize = APPLIED + applied::CELLS;

/// The index of a histogram's first cell. A histogram has one cell per bucket, one for `+Inf`, and one for the sum in nanoseconds.
const fn histogram_start(index: usize) -> usize {
    let (mut start, mut before) = (GAUGE_CELLS, 0);
    while before < index {
        start += TIMES[before].2.count + 2;
        before += 1;
    }
    start
}

type Cells = [AtomicU64; CELLS];

/// The cells of all of the member's threads that have ever recorded a metric.
static ALL_THREAD_CELLS: MemberLocal<Vec<Arc<Cells>>> = MemberLocal::new();

thread_local! {
    static THREAD_CELLS: Arc<Cells> = {
        let own = Arc::new([const { AtomicU64::new(0) }; CELLS]);
        ALL_THREAD_CELLS.with(|all| all.push(Arc::clone(&own)));
        own
    };
}

/// Only the owning thread writes its cells, so a plain load and store is enough.
#[inline]
fn add(cells: &Cells, at: usize, amount: u64) {
    if let Some(cell) = cells.get(at) {
        cell.store(
            cell.load(Ordering::Relaxed).wrapping_add(amount),
            Ordering::Relaxed,
        );
    }
}

/// Increments a counter.
#[inline]
pub(crate) fn count(metric: Count, amount: u64) {
    // Updates from a thread that is exiting are dropped.
    let _ = THREAD_CELLS.try_with(|own| add(own, metric as usize, amount));
}

/// Adds a positive or negative amount to a gauge. One thread may subtract what another has added.
#[inline]
pub(crate) fn adjust_gauge(metric: Gauge, by: i64) {
    let _ = THREAD_CELLS.try_with(|own| add(own, COUNTERS + metric as usize, by as u64));
}

/// Records a duration in a histogram.
pub(crate) fn observe(metric: DurationHistogram, took: Duration) {
    observe_all(metric, took, 1);
}

/// Records `count` observations of the same duration.
pub(crate) fn observe_all(metric: DurationHistogram, each: Duration, count: u64) {
    let Some((_, _, bounds)) = TIMES.get(metric as usize) else {
        return;
    };
    let start = histogram_start(metric as usize);
    let _ = THREAD_CELLS.try_with(|own| {
        add(own, start + bounds.bucket(each), count);
        let nanoseconds = (each.as_nanos() as u64).wrapping_mul(count);
        add(own, start + bounds.count + 1, nanoseconds);
    });
}

/// Adds to a cell of the gRPC method metrics.
#[inline]
pub(super) fn count_grpc(at: usize, amount: u64) {
    let _ = THREAD_CELLS.try_with(|own| add(own, HISTOGRAMS + at, amount));
}

/// Adds to a cell of the request latency metrics.
#[inline]
pub(super) fn count_request(at: usize, amount: u64) {
    let _ = THREAD_CELLS.try_with(|own| add(own, REQUESTS + at, amount));
}

/// Increments a cell of the client version metrics.
#[inline]
pub(super) fn count_client_cell(at: usize) {
    let _ = THREAD_CELLS.try_with(|own| add(own, CLIENTS + at, 1));
}

/// Adds to a cell of the apply latency metrics.
#[inline]
pub(super) fn count_applied_cell(at: usize, amount: u64) {
    let _ = THREAD_CELLS.try_with(|own| add(own, APPLIED + at, amount));
}

/// The value of one counter.
pub(super) fn counter(metric: Count) -> u64 {
    let at = metric as usize;
    sum_cells(at..at + 1).iter().sum()
}

/// The counts of one histogram's buckets.
pub(super) fn buckets(metric: DurationHistogram) -> Vec<u64> {
    let index = metric as usize;
    sum_cells(histogram_start(index)..histogram_start(index + 1) - 1)
}

fn sum_cells(range: Range<usize>) -> Vec<u64> {
    let mut sums = vec![0_u64; range.len()];
    for cells in ALL_THREAD_CELLS.get() {
        for (sum, cell) in sums.iter_mut().zip(cells.iter().skip(range.start)) {
            *sum = sum.wrapping_add(cell.load(Ordering::Relaxed));
        }
    }
    sums
}

/// The sums over all threads.
pub(super) struct Sums(Vec<u64>);

impl Sums {
    pub(super) fn take() -> Self {
        Sums(sum_cells(0..CELLS))
    }

    /// The counters, in the order of their table.
    pub(super) fn counters(&self) -> &[u64] {
        self.0.get(..COUNTERS).unwrap_or_default()
    }

    /// The gauges, in the order of their table.
    pub(super) fn gauges(&self) -> impl Iterator<Item = i64> {
        let cells = self.0.get(COUNTERS..GAUGE_CELLS).unwrap_or_default();
        // One thread's cell may have wrapped below zero; only the sum is meaningful.
        cells.iter().map(|cell| *cell as i64)
    }

    /// The counts of a histogram's buckets, and its sum in seconds.
    pub(super) fn histogram(&self, index: usize) -> (&[u64], f64) {
        let (start, end) = (histogram_start(index), histogram_start(index + 1));
        let cells = self.0.get(start..end).unwrap_or_default();
        let (sum, buckets) = cells.split_last().unwrap_or((&0, &[]));
        (buckets, *sum as f64 / 1e9)
    }

    /// The cells of the gRPC method metrics.
    pub(super) fn grpc(&self) -> &[u64] {
        self.0.get(HISTOGRAMS..REQUESTS).unwrap_or_default()
    }

    /// The cells of the request latency metrics.
    pub(super) fn requests(&self) -> &[u64] {
        self.0.get(REQUESTS..CLIENTS).unwrap_or_default()
    }

    /// The cells of the client version metrics.
    pub(super) fn clients(&self) -> &[u64] {
        self.0.get(CLIENTS..APPLIED).unwrap_or_default()
    }

    /// The cells of the apply latency metrics.
    pub(super) fn applied(&self) -> &[u64] {
        self.0.get(APPLIED..).unwrap_or_default()
    }
}
