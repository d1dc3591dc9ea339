//! Samples the server's memory and disk usage once per second.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

use super::context::RunContext;
use super::growth::{DISK_SLACK_BYTES, MEMORY_SLACK_BYTES};
use super::{SoakResult, growth, violation};
use reeve_bench::clock::{Nanos, SECOND, now};
use reeve_bench::error::BenchError;
use reeve_bench::process::ProcessSample;
use reeve_bench::report::table::{figures, latency, size};

/// Maximum number of rows in the table.
const ROWS: usize = 15;

/// Interval at which unmapped pages are dropped from the page cache, so that the server must read them from disk again.
const CACHE_DROP_INTERVAL_SECONDS: usize = 15;

/// The sample for one second.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    responses: u64,
    max_latency: Nanos,
    resident: u64,
    anonymous: u64,
    disk: u64,
}

/// All samples of a run.
#[derive(Debug, Default)]
pub(super) struct Record(Vec<Sample>);

impl Record {
    /// Samples process `pid` and its data directory `folder` until the run ends.
    pub(super) fn take(context: &RunContext, pid: u32, folder: &Path) -> SoakResult<Self> {
        let mut record = Self::default();
        context.take_counts();
        let begin = now();
        while !context.is_over() {
            let next = begin + SECOND * (record.0.len() as u64 + 1);
            context.pause(Duration::from_nanos(next.saturating_sub(now())));
            let Some(seen) = ProcessSample::read(pid) else {
                return Err(BenchError::Unreachable("the server has exited".into()));
            };
            let (responses, max_latency) = context.take_counts();
            record.0.push(Sample {
                responses,
                max_latency,
                resident: seen.rss_bytes,
                anonymous: seen.anonymous_bytes,
                disk: files_below(folder).iter().map(|(_, bytes)| bytes).sum(),
            });
            if record.0.len().is_multiple_of(CACHE_DROP_INTERVAL_SECONDS) {
                drop_cache(folder);
            }
        }
        Ok(record)
    }

    /// A table with the request rate and the peak values of each period.
    pub(super) fn table(&self) -> String {
        let header = [
            "seconds",
            "responses/s",
            "longest",
            "resident",
            "anonymous",
            "disk",
        ];
        let mut table = figures(&header);
        let length = self.0.len().div_ceil(ROWS).max(1);
        for (row, period) in self.0.chunks(length).enumerate() {
            let highest = |of: fn(&Sample) -> u64| period.iter().map(of).max().unwrap_or(0);
            let responses: u64 = period.iter().map(|sample| sample.responses).sum();
            table.add_row(vec![
                (row * length + period.len()).to_string(),
                (responses / period.len() as u64).to_string(),
                latency(highest(|sample| sample.max_latency) as f64 / 1e3),
                size(highest(|sample| sample.resident)),
                size(highest(|sample| sample.anonymous)),
                size(highest(|sample| sample.disk)),
            ]);
        }
        table.to_string()
    }

    /// Fails if the server's memory or disk usage grows without bound.
    pub(super) fn verify(&self) -> SoakResult {
        type Column = (&'static str, fn(&Sample) -> u64, u64);
        let columns: [Column; 3] = [
            (
                "resident memory",
                |sample| sample.resident,
                MEMORY_SLACK_BYTES,
            ),
            (
                "anonymous memory",
                |sample| sample.anonymous,
                MEMORY_SLACK_BYTES,
            ),
            ("space on disk", |sample| sample.disk, DISK_SLACK_BYTES),
        ];
        for (name, of, slack_bytes) in columns {
            let samples = self.0.iter().map(|sample| (of(sample), sample.responses));
            let samples = growth::by_work(&samples.collect::<Vec<_>>());
            if let Some((before, after)) = growth::find(&samples, slack_bytes) {
                return Err(violation!(
                    "the server's {name} grows: at least {} in the last quarter of the run, expected no more than the {} of the second",
                    size(after),
                    size(before)
                ));
            }
        }
        Ok(())
    }
}

/// The files below `folder` and their allocated sizes. Files may be created or deleted concurrently.
fn files_below(folder: &Path) -> Vec<(PathBuf, u64)> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let files = entries.flat_map(|entry| match entry.metadata() {
        Ok(file) if file.is_dir() => files_below(&entry.path()),
        Ok(file) => vec![(entry.path(), file.blocks() * 512)],
        Err(_) => Vec::new(),
    });
    files.collect()
}

/// Drops from the page cache the pages that the server has not mapped, as the kernel would if the machine had only as much memory
/// as the server's limit.
fn drop_cache(folder: &Path) {
    for (path, _) in files_below(folder) {
        if let Ok(file) = File::open(path) {
            // This is only a hint. Pages that stay cached merely make reads faster.
            let _ = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
        }
    }
}
