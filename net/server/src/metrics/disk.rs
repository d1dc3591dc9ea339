//! Wraps the disk to measure fsync latency, and to warn about a slow disk, because the engine has no clock and no logger.

use super::waits::record_slow_wal_fsync;
use super::{DurationHistogram, Gauge, PutTracePoint, adjust_gauge, observe, record_trace_point};
use reeve_engine::disk::{Completion, Disk, Namespace, Operation, Outcome};
use std::{
    os::fd::{AsFd, BorrowedFd},
    sync::Arc,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// etcd logs a WAL fsync that takes longer than this.
const SLOW_FSYNC: Duration = Duration::from_secs(1);

/// Two shorter fsyncs cannot explain a slow request, so a healthy disk records nothing.
const NOTABLE_FSYNC: Duration = Duration::from_millis(10);

#[cfg(not(feature = "simulation"))]
type Inner = reeve_engine::disk::OptionalFsync<reeve_engine::disk::FileDisk>;
#[cfg(feature = "simulation")]
type Inner = crate::runtime::simulation::AnyDisk;

/// The server's disk, with fsync timing.
#[derive(Debug)]
pub(crate) struct TimedDisk {
    disk: Inner,
    /// The operation token, target histogram and start time of each fsync in flight. There are only a few, so a `Vec` is enough.
    fsyncs: Vec<(u64, DurationHistogram, Instant)>,
    has_warned_of_zeroing: bool,
    wal_writes: Arc<AtomicU64>,
}

impl TimedDisk {
    /// Wraps `disk`.
    pub(crate) fn new(disk: impl Into<Inner>) -> Self {
        TimedDisk {
            disk: disk.into(),
            fsyncs: Vec::new(),
            has_warned_of_zeroing: false,
            wal_writes: Arc::default(),
        }
    }

    /// The number of WAL writes so far, for a thread that yields the disk to them.
    pub(crate) fn wal_writes(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.wal_writes)
    }

    /// Records a WAL fsync that is slow and still in flight, because a write may time out before it ends.
    pub(crate) fn record_pending_fsync(&self, now: Instant) {
        for &(_, histogram, started_at) in &self.fsyncs {
            if histogram == DurationHistogram::WalFsync && now >= started_at + NOTABLE_FSYNC {
                record_slow_wal_fsync(started_at..now);
            }
        }
    }

    fn record(&mut self, completions: &[Completion]) {
        for completion in completions {
            if matches!(completion.result, Ok(Outcome::Zeroed)) && !self.has_warned_of_zeroing {
                self.has_warned_of_zeroing = true;
                crate::warn!(
                    "fallocate cannot be used; reserving disk space by writing zeros, which is slower"
                );
            }
            let has_token = |fsync: &(u64, DurationHistogram, Instant)| fsync.0 == completion.token;
            let Some(at) = self.fsyncs.iter().position(has_token) else {
                continue;
            };
            let (_, histogram, started_at) = self.fsyncs.remove(at);
            if completion.result.is_ok() {
                let took = started_at.elapsed();
                observe(histogram, took);
                if histogram == DurationHistogram::WalFsync {
                    observe(DurationHistogram::WalWrite, took);
                    record_trace_point(PutTracePoint::Durable);
                    if took >= NOTABLE_FSYNC {
                        record_slow_wal_fsync(started_at..started_at + took);
                    }
                    if took > SLOW_FSYNC {
                        crate::warn!("slow fdatasync", "took" => took, "expected-duration" => SLOW_FSYNC);
                    }
                }
            }
        }
    }
}

impl AsFd for TimedDisk {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.disk.as_fd()
    }
}

impl Disk for TimedDisk {
    fn submit(&mut self, token: u64, operation: Operation) {
        // The WAL writes and fsyncs a batch of records in one operation. The page file uses a separate fsync.
        let histogram = match &operation {
            Operation::WriteDurable { buffer, .. } => {
                self.wal_writes.fetch_add(1, Ordering::Relaxed);
                adjust_gauge(Gauge::WalBytes, buffer.len() as i64);
                record_trace_point(PutTracePoint::WalWriteStarted);
                Some(DurationHistogram::WalFsync)
            }
            Operation::Sync { .. } => Some(DurationHistogram::Commit),
            _ => None,
        };
        if let Some(histogram) = histogram {
            self.fsyncs.push((token, histogram, Instant::now()));
        }
        self.disk.submit(token, operation);
    }

    fn reap(&mut self, into: &mut Vec<Completion>) {
        let before = into.len();
        self.disk.reap(into);
        if into.len() > before && !self.fsyncs.is_empty() {
            self.record(into.get(before..).unwrap_or_default());
        }
    }

    fn wait(&mut self, into: &mut Vec<Completion>) {
        let before = into.len();
        self.disk.wait(into);
        self.record(into.get(before..).unwrap_or_default());
    }

    fn outstanding(&self) -> usize {
        self.disk.outstanding()
    }

    fn namespace(&self) -> Option<&Namespace> {
        self.disk.namespace()
    }
}
