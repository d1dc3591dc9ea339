//! Wraps the disk to measure fsync latency, because the engine reads no clock.

use super::{Gauge, Mark, Time, adjust_gauge, mark, observe};
use reeve_engine::disk::{Completion, Disk, Operation};
use std::{
    os::fd::{AsFd, BorrowedFd},
    time::Instant,
};

#[cfg(not(feature = "simulation"))]
type Inner = reeve_engine::disk::OptionalFsync<reeve_engine::disk::FileDisk>;
#[cfg(feature = "simulation")]
type Inner = crate::simulation::AnyDisk;

/// The server's disk, with fsync timing.
#[derive(Debug)]
pub(crate) struct TimedDisk {
    disk: Inner,
    /// The operation token, target histogram and start time of each fsync in flight. There are only a few, so a `Vec` is enough.
    fsyncs: Vec<(u64, Time, Instant)>,
}

impl TimedDisk {
    /// Wraps `disk`.
    pub(crate) fn new(disk: impl Into<Inner>) -> Self {
        TimedDisk {
            disk: disk.into(),
            fsyncs: Vec::new(),
        }
    }

    fn record(&mut self, completions: &[Completion]) {
        for completion in completions {
            let known = |flush: &(u64, Time, Instant)| flush.0 == completion.token;
            let Some(at) = self.fsyncs.iter().position(known) else {
                continue;
            };
            let (_, what, started_at) = self.fsyncs.remove(at);
            if completion.result.is_ok() {
                let took = started_at.elapsed();
                observe(what, took);
                if what == Time::LogFsync {
                    observe(Time::LogWrite, took);
                    mark(Mark::Durable);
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
        let what = match &operation {
            Operation::WriteDurable { buffer, .. } => {
                adjust_gauge(Gauge::LogBytes, buffer.len() as i64);
                mark(Mark::Written);
                Some(Time::LogFsync)
            }
            Operation::Sync { .. } => Some(Time::Commit),
            _ => None,
        };
        if let Some(what) = what {
            self.fsyncs.push((token, what, Instant::now()));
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
}
