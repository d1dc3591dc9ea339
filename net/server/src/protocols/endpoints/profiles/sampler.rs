//! Samples the stacks of all threads. The `pprof` crate unwinds and symbolizes them, but the timers are Reeve's own.
//!
//! `deploy/release/test-profiler` compiles this file and `thread_timers` on their own, so they use no other module.
#![allow(unsafe_code)]

use super::thread_timers::{PERIOD, ThreadTimers};
use nix::libc;
use nix::sys::signal::{Signal, raise};
use pprof::{Error, ProfilerGuard, Report, Symbol};
use std::time::{Duration, SystemTime};
use std::{io, mem, ptr};

/// The CPU time of one stack.
pub(super) struct Sample {
    pub(super) thread: String,
    /// The frames, innermost first, each with its inlined functions. Empty for a thread that received no signal.
    pub(super) frames: Vec<Vec<Symbol>>,
    /// The time in units of [`PERIOD`].
    pub(super) count: u128,
}

/// A finished profile.
pub(super) struct Recording {
    pub(super) started_at: SystemTime,
    pub(super) duration: Duration,
    pub(super) samples: Vec<Sample>,
}

/// A running profile. Dropping it stops the sampling.
pub(super) struct Sampler {
    timers: ThreadTimers,
    profiler: ProfilerGuard<'static>,
}

impl Sampler {
    pub(super) fn start() -> Result<Self, Error> {
        // The first sample allocates memory in the signal handler, which is unsafe if the signal interrupts another allocation. So
        // raise the first signal here, where this thread is not allocating.
        let discarded = install_handler()?;
        raise(Signal::SIGPROF).map_err(io::Error::from)?;
        drop(discarded);
        let profiler = install_handler()?;
        let timers = ThreadTimers::start()?;
        Ok(Sampler { timers, profiler })
    }

    /// Starts sampling new threads.
    pub(super) fn poll(&mut self) {
        self.timers.poll();
    }

    pub(super) fn finish(self) -> Result<Recording, Error> {
        let time_by_thread = self.timers.stop()?;
        let report = self.profiler.report().build()?;
        let samples = time_by_thread
            .iter()
            .flat_map(|(thread, time)| samples_of(&report, thread, *time))
            .filter(|sample| sample.count > 0);
        Ok(Recording {
            started_at: report.timing.start_time,
            duration: report.timing.duration,
            samples: samples.collect(),
        })
    }
}

/// Divides a thread's CPU time among its stacks. Counting signals would not be enough: the kernel merges those of a thread that
/// runs between its ticks, and `pprof` drops those that arrive during another one.
fn samples_of(report: &Report, thread: &str, time: Duration) -> Vec<Sample> {
    let periods = (time + PERIOD / 2).as_nanos() / PERIOD.as_nanos();
    let sample = |frames: &[Vec<Symbol>], count| Sample {
        thread: thread.to_owned(),
        frames: frames.to_vec(),
        count,
    };
    let stacks = report.data.iter();
    let stacks = stacks.filter(|(stack, _)| stack.thread_name == thread);
    let all_signals: u128 = stacks.clone().map(|(_, signals)| *signals as u128).sum();
    if all_signals == 0 {
        return vec![sample(&[], periods)];
    }
    let mut remainder = 0;
    let samples = stacks.map(|(stack, signals)| {
        let share = *signals as u128 * periods + remainder;
        remainder = share % all_signals;
        sample(reliable_frames(&stack.frames), share / all_signals)
    });
    samples.collect()
}

/// Whether `pprof` finds the right unwind tables. It misplaces those of a program that is linked at a fixed address, as static
/// programs are on arm64. Only such programs are loaded below 4 GiB.
pub(super) fn finds_callers() -> bool {
    (finds_callers as *const ()).addr() > u32::MAX as usize
}

/// Drops the callers if they may be wrong.
fn reliable_frames(frames: &[Vec<Symbol>]) -> &[Vec<Symbol>] {
    match frames {
        [_, ..] if !finds_callers() => &frames[..1],
        // A function that has not saved its link register appears to be its own caller.
        [first, second, ..] if cfg!(target_arch = "aarch64") && first == second => &frames[..1],
        _ => frames,
    }
}

/// Installs the signal handler of `pprof`, and stops the process-wide timer that comes with it.
fn install_handler() -> Result<ProfilerGuard<'static>, Error> {
    let profiler = ProfilerGuard::new(1)?;
    // SAFETY: all zeros is a valid `itimerval`, which stops the timer.
    unsafe { libc::setitimer(libc::ITIMER_PROF, &mem::zeroed(), ptr::null_mut()) };
    #[cfg(target_arch = "aarch64")]
    arm64::wrap_handler().map_err(io::Error::from)?;
    Ok(profiler)
}

/// `pprof` 0.15 reads the program counter from the link register, and would charge each sample to the function's caller.
#[cfg(target_arch = "aarch64")]
mod arm64 {
    use nix::libc::{c_int, c_void, siginfo_t, ucontext_t};
    use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};
    use std::sync::OnceLock;

    const LINK_REGISTER: usize = 30;

    static WRAPPED: OnceLock<SigHandler> = OnceLock::new();

    pub(super) fn wrap_handler() -> nix::Result<()> {
        let flags = SaFlags::SA_SIGINFO | SaFlags::SA_RESTART;
        let action = SigAction::new(SigHandler::SigAction(handle), flags, SigSet::empty());
        // SAFETY: `handle` is as async-signal-safe as the handler that it replaces.
        let replaced = unsafe { sigaction(Signal::SIGPROF, &action) }?;
        WRAPPED.get_or_init(|| replaced.handler());
        Ok(())
    }

    extern "C" fn handle(signal: c_int, information: *mut siginfo_t, context: *mut c_void) {
        if let Some(SigHandler::SigAction(wrapped)) = WRAPPED.get() {
            // SAFETY: with `SA_SIGINFO`, the kernel passes a valid context.
            let mut copy = unsafe { context.cast::<ucontext_t>().read() };
            copy.uc_mcontext.regs[LINK_REGISTER] = copy.uc_mcontext.pc;
            wrapped(signal, information, (&raw mut copy).cast());
        }
    }
}
