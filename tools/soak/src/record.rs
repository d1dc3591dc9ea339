//! What the server takes of memory and disk, second by second.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

use super::course::Course;
use super::{Checked, growth, wrong};
use reeve_bench::clock::{Nanos, SECOND, now};
use reeve_bench::error::BenchError;
use reeve_bench::process::ProcessSample;
use reeve_bench::report::table::{figures, latency, size};

/// Rows of the table, at most.
const ROWS: usize = 15;

/// How long the kernel may keep what the server has let go of. Then that has to be read from the disk again.
const CACHED_SECONDS: usize = 15;

/// One second.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    answers: u64,
    longest: Nanos,
    resident: u64,
    anonymous: u64,
    disk: u64,
}

/// All seconds of a run.
#[derive(Debug, Default)]
pub(super) struct Record(Vec<Sample>);

impl Record {
    /// Looks at process `pid` and its `folder` until the run is over.
    pub(super) fn take(course: &Course, pid: u32, folder: &Path) -> Checked<Self> {
        let mut record = Self::default();
        course.take_counts();
        let begin = now();
        while !course.is_over() {
            let next = begin + SECOND * (record.0.len() as u64 + 1);
            course.pause(Duration::from_nanos(next.saturating_sub(now())));
            let Some(seen) = ProcessSample::read(pid) else {
                return Err(BenchError::Unreachable("the server has exited".into()));
            };
            let (answers, longest) = course.take_counts();
            record.0.push(Sample {
                answers,
                longest,
                resident: seen.rss_bytes,
                anonymous: seen.anonymous_bytes,
                disk: files_below(folder).iter().map(|(_, bytes)| bytes).sum(),
            });
            if record.0.len().is_multiple_of(CACHED_SECONDS) {
                drop_cache(folder);
            }
        }
        Ok(record)
    }

    /// The highest figures of each stretch of time.
    pub(super) fn table(&self) -> String {
        let header = [
            "seconds",
            "answers/s",
            "longest",
            "resident",
            "anonymous",
            "disk",
        ];
        let mut table = figures(&header);
        let length = self.0.len().div_ceil(ROWS).max(1);
        for (row, stretch) in self.0.chunks(length).enumerate() {
            let highest = |of: fn(&Sample) -> u64| stretch.iter().map(of).max().unwrap_or(0);
            let answers: u64 = stretch.iter().map(|it| it.answers).sum();
            table.add_row(vec![
                (row * length + stretch.len()).to_string(),
                (answers / stretch.len() as u64).to_string(),
                latency(highest(|it| it.longest) as f64 / 1e3),
                size(highest(|it| it.resident)),
                size(highest(|it| it.anonymous)),
                size(highest(|it| it.disk)),
            ]);
        }
        table.to_string()
    }

    /// Whether the server has stayed within bounds.
    pub(super) fn judge(&self) -> Checked {
        type Column = (&'static str, fn(&Sample) -> u64);
        let columns: [Column; 3] = [
            ("resident memory", |it| it.resident),
            ("anonymous memory", |it| it.anonymous),
            ("space on disk", |it| it.disk),
        ];
        for (name, of) in columns {
            let samples: Vec<u64> = self.0.iter().map(of).collect();
            if let Some((before, after)) = growth::find(&samples) {
                return Err(wrong!(
                    "the server's {name} grows: at least {} in the last quarter of the run, expected no more than the {} of the second",
                    size(after),
                    size(before)
                ));
            }
        }
        Ok(())
    }
}

/// The files below `folder`, with the space that each takes. Files come and go meanwhile.
fn files_below(folder: &Path) -> Vec<(PathBuf, u64)> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let files = entries.flat_map(|entry| match entry.metadata() {
        Ok(file) if file.is_dir() => files_below(&entry.path()),
        Ok(file) => vec![(entry.path(), file.blocks() * 512)],
        Err(_) => Vec::new(),
    });
    files.collect()
}

/// Lets the kernel forget what the server has not mapped: with no more memory than the server thinks there is, it would.
fn drop_cache(folder: &Path) {
    for (path, _) in files_below(folder) {
        if let Ok(file) = File::open(path) {
            // Only a hint: what stays is read faster.
            let _ = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
        }
    }
}
