//! `--trace-puts`: a latency breakdown of puts that do not overlap with other puts.
//!
//! A put passes through several independent threads, and each records a timestamp. One global set of timestamps is enough, because
//! overlapping puts are not sampled. Without the flag, each timestamp costs one comparison.

use reeve_platform::duration::format_duration;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// A summary is logged after this many puts, or after this much time.
const REPORT_PUTS: usize = 500;
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The points on the path of a put at which a timestamp is recorded. A stage is the time between two consecutive trace points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PutTracePoint {
    /// The gRPC handler has received the put.
    Received,
    /// The sequencer, the task that drives Raft and the store, has received the put.
    Dequeued,
    /// The WAL write has started.
    WalWriteStarted,
    /// The sequencer has seen the fsync complete.
    Durable,
    /// The put is applied, and the sequencer sends its reply.
    Applied,
    /// The response is passed to the connection.
    Responded,
    /// The response is written to the socket.
    Sent,
}

const TRACE_POINTS: usize = 7;

/// The names of the stages, followed by the total.
const STAGES: [&str; TRACE_POINTS] = [
    "reach the sequencer",
    "propose",
    "write and fsync the WAL",
    "apply",
    "reach the connection",
    "send the response",
    "total",
];

/// The origin of the timestamps. Tracing is off while it is unset.
static START: OnceLock<Instant> = OnceLock::new();

/// When the current put reached each trace point, in nanoseconds since `START`; 0 if it has not.
static TIMESTAMPS: [AtomicU64; TRACE_POINTS] = [const { AtomicU64::new(0) }; TRACE_POINTS];

/// The number of puts in flight.
static IN_FLIGHT: AtomicUsize = AtomicUsize::new(0);

/// Whether the current put has not overlapped with any other put so far.
static IS_ALONE: AtomicBool = AtomicBool::new(false);

static SAMPLES: Mutex<Samples> = Mutex::new(Samples {
    started_at: None,
    stages: [const { Vec::new() }; TRACE_POINTS],
});

/// How long each stage took, in nanoseconds.
struct Samples {
    started_at: Option<Instant>,
    stages: [Vec<u64>; TRACE_POINTS],
}

/// Enables tracing. Call it before any put is served.
pub(crate) fn trace_puts() {
    START.get_or_init(Instant::now);
}

/// Records that the current put has reached a trace point.
pub(crate) fn record_trace_point(point: PutTracePoint) {
    if let Some(start) = START.get() {
        let at = start.elapsed().as_nanos() as u64;
        TIMESTAMPS[point as usize].store(at, Ordering::Relaxed);
    }
}

/// Records the start of a put. [`end_put`] must follow.
pub(crate) fn begin_put() {
    if START.get().is_none() {
        return;
    }
    let is_alone = IN_FLIGHT.fetch_add(1, Ordering::Relaxed) == 0;
    IS_ALONE.store(is_alone, Ordering::Relaxed);
    if is_alone {
        TIMESTAMPS
            .iter()
            .for_each(|timestamp| timestamp.store(0, Ordering::Relaxed));
        record_trace_point(PutTracePoint::Received);
    }
}

/// Records that a put's response is ready.
pub(crate) fn end_put() {
    if START.get().is_some() {
        IN_FLIGHT.fetch_sub(1, Ordering::Relaxed);
        record_trace_point(PutTracePoint::Responded);
    }
}

/// Records that a connection has written its output, which completes the sample.
pub(crate) fn record_put_sent() {
    let has_responded =
        || TIMESTAMPS[PutTracePoint::Responded as usize].load(Ordering::Relaxed) > 0;
    if START.get().is_none() || !has_responded() || !IS_ALONE.swap(false, Ordering::Relaxed) {
        return;
    }
    record_trace_point(PutTracePoint::Sent);
    let reached = TIMESTAMPS
        .each_ref()
        .map(|timestamp| timestamp.load(Ordering::Relaxed));
    if let Some(stages) = stages(reached) {
        let mut samples = SAMPLES.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((count, steps)) = samples.add(stages, Instant::now()) {
            drop(samples);
            crate::info!("put latency by stage", "puts" => count, "steps" => &steps);
        }
    }
}

/// The duration of each stage, and the total; `None` if another write has recorded a timestamp in between.
fn stages(reached: [u64; TRACE_POINTS]) -> Option<[u64; TRACE_POINTS]> {
    let mut stages = [0; TRACE_POINTS];
    for (stage, pair) in stages.iter_mut().zip(reached.windows(2)) {
        *stage = pair[1].checked_sub(pair[0])?;
    }
    stages[TRACE_POINTS - 1] = reached[TRACE_POINTS - 1] - reached[0];
    (reached[0] > 0).then_some(stages)
}

impl Samples {
    /// Adds a sample. When a summary is due, returns the number of puts and a line per stage, and resets.
    fn add(&mut self, stages: [u64; TRACE_POINTS], now: Instant) -> Option<(usize, Vec<String>)> {
        let started_at = *self.started_at.get_or_insert(now);
        for (all, stage) in self.stages.iter_mut().zip(stages) {
            all.push(stage);
        }
        let count = self.stages[0].len();
        if count < REPORT_PUTS && now.duration_since(started_at) < REPORT_INTERVAL {
            return None;
        }
        self.started_at = None;
        let steps = STAGES.iter().zip(&mut self.stages);
        Some((
            count,
            steps.map(|(name, all)| summarize(name, all)).collect(),
        ))
    }
}

/// Formats a stage's percentiles, and clears its samples.
fn summarize(name: &str, all: &mut Vec<u64>) -> String {
    all.sort_unstable();
    let percentile = |percent: usize| {
        let nanoseconds = all.get(all.len() * percent / 100).copied();
        format_duration(Duration::from_nanos(nanoseconds.unwrap_or(0) / 100 * 100))
    };
    let summary = format!(
        "'{name}' (p50: {}, p99: {})",
        percentile(50),
        percentile(99)
    );
    all.clear();
    summary
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stages_are_the_intervals_between_marks() {
        let reached = [10, 11, 13, 100, 104, 105, 111];
        assert_eq!(stages(reached), Some([1, 2, 87, 4, 1, 6, 101]));
        let mut other = reached;
        other[2] = 101;
        assert_eq!(stages(other), None, "out-of-order marks must be discarded");
        assert_eq!(stages([0; TRACE_POINTS]), None);
    }

    #[test]
    fn samples_are_summarized_in_batches() {
        let now = Instant::now();
        let mut samples = Samples {
            started_at: None,
            stages: [const { Vec::new() }; TRACE_POINTS],
        };
        for number in 1..REPORT_PUTS as u64 {
            assert_eq!(samples.add([number * 1000; TRACE_POINTS], now), None);
        }
        let (count, steps) = samples.add([1_000_000; TRACE_POINTS], now).unwrap();
        assert_eq!((count, steps.len()), (REPORT_PUTS, TRACE_POINTS));
        assert_eq!(steps[3], "'apply' (p50: 251µs, p99: 496µs)");
        assert_eq!(samples.add([1; TRACE_POINTS], now), None);
        let (count, _) = samples
            .add([1; TRACE_POINTS], now + REPORT_INTERVAL)
            .unwrap();
        assert_eq!(count, 2);
    }
}
