//! Records a CPU profile through a member's `/debug/pprof/profile`, which needs neither Linux perf nor privileges.

use std::collections::HashMap;
use std::io::{self, Read as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::time::Duration;

use flate2::read::GzDecoder;
use prost::Message;
use reeve_client::{HttpError, escape_controls};

use super::stacks::Stacks;
use crate::target::Target;

/// The server must be told a profile's length in advance, so a longer or open-ended run is recorded in several windows.
const MAX_WINDOW_SECONDS: u64 = 5;

/// Includes the time that the server needs to resolve symbols.
const WINDOW_TIMEOUT: Duration = Duration::from_secs(120);
const MAX_PROFILE_BYTES: u64 = 64 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Why there is no CPU profile.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProfileError {
    #[error("the server serves no CPU profiles; start it with --enable-pprof")]
    Disabled,
    #[error("the server refused to record a CPU profile: {0}")]
    Refused(String),
    #[error("cannot fetch a CPU profile: {0}")]
    Request(#[from] HttpError),
    #[error("the CPU profile is invalid: {0}")]
    Invalid(#[from] io::Error),
    #[error("the CPU profile has no samples; run the workload for longer, or with more clients")]
    Empty,
    #[error("the run was interrupted before the first part of the CPU profile was complete")]
    Interrupted,
}

/// A profile that is being recorded. Dropping it ends the recording.
pub(crate) struct Recording {
    windows: Receiver<Result<Profile, ProfileError>>,
    /// The recording thread sees when this is dropped.
    running: Sender<()>,
}

impl Recording {
    /// Returns when the profiler of the first endpoint is ready, and starts to record `delay` later. `expected` only sizes the
    /// windows, and may be zero.
    pub(crate) fn start(
        target: &Target,
        delay: Duration,
        expected: Duration,
        stop: &AtomicBool,
    ) -> Self {
        let (preparing, prepared) = channel::<()>();
        let (sender, windows) = channel();
        let (running, ended) = channel();
        let target = target.clone();
        // This thread is not joined, so that Ctrl-C does not wait for a window.
        std::thread::spawn(move || {
            // A server reads its unwind tables for its first profile, which can take longer than the whole run. An error recurs below.
            let _ = fetch(&target, 1);
            drop(preparing);
            let _ = ended.recv_timeout(delay);
            let mut seconds_left = expected.as_secs();
            loop {
                let seconds = seconds_left.clamp(1, MAX_WINDOW_SECONDS);
                seconds_left = seconds_left.saturating_sub(seconds);
                let window = fetch(&target, seconds);
                let is_last = window.is_err() || ended.try_recv() != Err(TryRecvError::Empty);
                if sender.send(window).is_err() || is_last {
                    return;
                }
            }
        });
        while prepared.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout)
            && !stop.load(Ordering::Relaxed)
        {}
        Self { windows, running }
    }

    /// Waits for the current window, unless `stop` is set. A failure after the first samples only shortens the profile.
    pub(crate) fn finish(self, stop: &AtomicBool) -> Result<Stacks, ProfileError> {
        drop(self.running);
        let mut stacks = Stacks::default();
        let mut failure = ProfileError::Empty;
        loop {
            match self.windows.recv_timeout(POLL_INTERVAL) {
                Ok(Ok(profile)) => profile.add_to(&mut stacks),
                Ok(Err(error)) => failure = error,
                Err(RecvTimeoutError::Timeout) if !stop.load(Ordering::Relaxed) => {}
                Err(_) if stacks.samples() == 0 && stop.load(Ordering::Relaxed) => {
                    return Err(ProfileError::Interrupted);
                }
                Err(_) if stacks.samples() == 0 => return Err(failure),
                Err(_) => return Ok(stacks),
            }
        }
    }
}

fn fetch(target: &Target, seconds: u64) -> Result<Profile, ProfileError> {
    let path = format!("/debug/pprof/profile?seconds={seconds}");
    let response = target.get(&target.endpoints[0], &path, WINDOW_TIMEOUT)?;
    if response.status() == 404 {
        return Err(ProfileError::Disabled);
    } else if response.status() != 200 {
        let text = escape_controls(String::from_utf8_lossy(response.body()).trim());
        return Err(ProfileError::Refused(format!("{text:.200}")));
    }
    let mut encoded = Vec::new();
    GzDecoder::new(&response.body()[..])
        .take(MAX_PROFILE_BYTES)
        .read_to_end(&mut encoded)?;
    Ok(Profile::decode(&*encoded).map_err(io::Error::other)?)
}

/// The subset of pprof's `profile.proto` that a flame graph needs.
#[derive(Message)]
struct Profile {
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
    #[prost(message, repeated, tag = "4")]
    locations: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    functions: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    strings: Vec<String>,
}

#[derive(Message)]
struct Sample {
    /// The innermost frame is first.
    #[prost(uint64, repeated, tag = "1")]
    locations: Vec<u64>,
    /// The first value is the number of samples.
    #[prost(uint32, repeated, tag = "2")]
    values: Vec<u32>,
}

#[derive(Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    /// Inlined functions precede their caller.
    #[prost(message, repeated, tag = "4")]
    lines: Vec<Line>,
}

#[derive(Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function: u64,
}

#[derive(Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    /// An index into the strings.
    #[prost(uint32, tag = "2")]
    name: u32,
}

impl Profile {
    fn add_to(&self, stacks: &mut Stacks) {
        let functions = self.functions.iter();
        let names: HashMap<u64, &String> = functions
            .filter_map(|function| Some((function.id, self.strings.get(function.name as usize)?)))
            .collect();
        let locations = self.locations.iter();
        let lines: HashMap<u64, &[Line]> = locations
            .map(|location| (location.id, &*location.lines))
            .collect();
        for sample in &self.samples {
            let frames = sample.locations.iter().filter_map(|id| lines.get(id));
            let stack = frames
                .flat_map(|lines| lines.iter())
                .filter_map(|line| Some(names.get(&line.function)?.as_str()));
            stacks.add(stack.rev(), sample.values.first().copied().unwrap_or(0));
        }
    }
}
