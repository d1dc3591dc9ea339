//! CPU profiles: runs one at a time, and encodes its samples.

use super::format::{Profile, SourceLocation};
use super::sampler::{Recording, Sample, Sampler};
use super::thread_timers::PERIOD;
use crate::runtime::thread_reply::ThreadReply;
use pprof::{Error, Symbol};
use std::sync::{Arc, Mutex, TryLockError};
use std::time::{Duration, Instant};

/// Held for the duration of a profile, because the `pprof` crate releases its own lock while [`Sampler::start`] runs.
static IN_PROGRESS: Mutex<()> = Mutex::new(());

/// How often to check whether the client is still waiting, and whether threads have started.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why profiling failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CpuError {
    /// Another profile is in progress.
    #[error("Could not enable CPU profiling: cpu profiling already in use")]
    Busy,
    /// The profiling library or the system failed.
    #[error("Could not enable CPU profiling: {0}")]
    Failed(String),
}

impl From<Error> for CpuError {
    fn from(error: Error) -> Self {
        match error {
            Error::Running => CpuError::Busy,
            Error::CreatingError => {
                let directory = std::env::temp_dir();
                CpuError::Failed(format!("cannot create a file in {directory:?}; set TMPDIR"))
            }
            other => CpuError::Failed(other.to_string()),
        }
    }
}

/// Profiles the process for `time`. This runs on a dedicated thread, because both sampling and symbolization block. Stops early if
/// the future is dropped.
pub(super) async fn sample(time: Duration) -> Result<Vec<u8>, CpuError> {
    let reply = Arc::new(ThreadReply::default());
    let sender = Arc::clone(&reply);
    let started = std::thread::Builder::new()
        .name("profile".to_owned())
        .spawn(move || {
            let profile = record_profile(time, || Arc::strong_count(&sender) > 1);
            sender.send(profile);
        });
    started.map_err(|error| CpuError::Failed(error.to_string()))?;
    reply.wait().await
}

fn record_profile(time: Duration, is_awaited: impl Fn() -> bool) -> Result<Vec<u8>, CpuError> {
    let _guard = match IN_PROGRESS.try_lock() {
        Err(TryLockError::WouldBlock) => return Err(CpuError::Busy),
        // The previous profile panicked, so it is no longer running.
        Err(TryLockError::Poisoned(guard)) => guard.into_inner(),
        Ok(guard) => guard,
    };
    if reeve_engine::seccomp::Optional::Profiler.is_fatal() {
        let reason =
            "the seccomp filter forbids it; add @timer to SystemCallFilter= in the systemd unit";
        return Err(CpuError::Failed(reason.to_owned()));
    }

    let mut sampler = Sampler::start()?;
    let end = Instant::now() + time;
    loop {
        if !is_awaited() {
            // Skip symbolization, which would only delay the next profile.
            return Err(CpuError::Failed("the client has disconnected".to_owned()));
        }
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() {
            break;
        }
        std::thread::sleep(left.min(POLL_INTERVAL));
        sampler.poll();
    }
    Ok(write(&sampler.finish()?))
}

fn write(recording: &Recording) -> Vec<u8> {
    let mut profile = Profile::new(&[("samples", "count"), ("cpu", "nanoseconds")]);
    let period = PERIOD.as_nanos() as i64;
    profile.set_time(recording.started_at, recording.duration, period);
    for sample in &recording.samples {
        let count = i64::try_from(sample.count).unwrap_or(i64::MAX);
        let values = vec![count, count.saturating_mul(period)];
        profile.add(&stack(sample), values, &sample.thread);
    }
    profile.finish()
}

/// A function's display name. If the name lacks its module path, as in builds with limited debug info, the file is appended to
/// disambiguate it.
fn display_name(function: String, file: &str) -> String {
    let mut parts = file.rsplit('/');
    match (parts.next(), parts.next(), parts.next()) {
        (Some(name), Some(folder), Some(above)) if !function.contains("::") => {
            format!("{function} [{above}/{folder}/{name}]")
        }
        _ => function,
    }
}

fn stack(sample: &Sample) -> Vec<Vec<SourceLocation>> {
    if sample.frames.is_empty() {
        let function = if sample.thread.starts_with("iou-") {
            "io_uring workers (kernel)"
        } else {
            "not sampled"
        };
        return vec![vec![SourceLocation {
            function: function.to_owned(),
            ..SourceLocation::default()
        }]];
    }
    let source = |symbol: &Symbol| {
        let (function, file) = (symbol.name(), symbol.filename().into_owned());
        SourceLocation {
            function: display_name(function, &file),
            file,
            line: symbol.lineno(),
        }
    };
    let frame = |symbols: &Vec<Symbol>| symbols.iter().map(source).collect();
    sample.frames.iter().map(frame).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unqualified_functions_get_their_file_name() {
        let name = |function: &str, file| display_name(function.to_owned(), file);
        assert_eq!(
            name("turn", "/a/node/src/node.rs"),
            "turn [node/src/node.rs]"
        );
        assert_eq!(name("a::turn", "/a/node/src/node.rs"), "a::turn");
        assert_eq!(name("syscall", "Unknown"), "syscall");
    }
}
