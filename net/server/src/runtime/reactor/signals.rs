//! Stopping on SIGTERM and SIGINT.

use super::Watched;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use std::io;

fn stop_signals() -> SigSet {
    SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT])
}

/// Blocks the stop signals on this thread and on all threads that it starts later, so that [`stop_signal`] receives them. Call it
/// before any other thread exists.
pub fn block_stop_signals() -> io::Result<()> {
    Ok(stop_signals().thread_block()?)
}

/// Blocks the signals that would end this process, but that etcd ignores like any Go program. Call it before any other thread exists.
#[doc(hidden)]
pub fn block_unused_signals() {
    use Signal::{SIGALRM, SIGIO, SIGPWR, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXCPU};
    let unused = [SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGIO, SIGPWR, SIGXCPU];
    // This fails only for an invalid argument.
    let _ = SigSet::from_iter(unused).thread_block();
}

/// Waits for SIGTERM or SIGINT and returns its number. Only one reactor may call this.
pub async fn stop_signal() -> io::Result<i32> {
    #[cfg(feature = "simulation")]
    if let Some(host) = crate::runtime::simulation::host() {
        return Ok(std::future::poll_fn(|context| host.poll_stop_signal(context)).await);
    }
    let flags = SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK;
    let signals = Watched::new(SignalFd::with_flags(&stop_signals(), flags)?);
    loop {
        if let Some(signal) = signals.get_ref().read_signal()? {
            return Ok(signal.ssi_signo.cast_signed());
        }
        signals.readable().await?;
    }
}

/// Terminates the process with `signal` after a graceful stop, so that the parent sees death by that signal. PID 1 (in a container)
/// is immune to default signal actions and exits with 0 instead, as etcd does.
pub fn end_by_signal(signal: i32) -> ! {
    if std::process::id() != 1 {
        // Resets the disposition, then unblocks and raises the signal. Returns only on failure.
        #[cfg(feature = "full")]
        let _ = signal_hook::low_level::emulate_default_handler(signal);
        std::process::exit(128 + signal);
    }
    std::process::exit(0)
}
