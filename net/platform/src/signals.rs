//! The signals that stop the server and the proxies, and those that they ignore.

use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

fn stop_signals() -> SigSet {
    SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT])
}

/// Blocks the stop signals on this thread and on all threads that it starts later, so that [`StopSignals`] receives them. Call it
/// before any other thread exists.
pub fn block_stop_signals() -> io::Result<()> {
    Ok(stop_signals().thread_block()?)
}

/// Blocks the signals that would end this process, but that etcd ignores like any Go program. Call it before any other thread exists.
pub fn block_unused_signals() {
    use Signal::{SIGALRM, SIGIO, SIGPWR, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXCPU};
    let unused = [SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGIO, SIGPWR, SIGXCPU];
    // This fails only for an invalid argument.
    let _ = SigSet::from_iter(unused).thread_block();
}

/// Whether this process ignores a standard signal, as it does SIGHUP under `nohup`.
pub fn is_ignored(signal: i32) -> bool {
    Stat::from_file("/proc/self/stat").is_ok_and(|stat| stat.sigignore & (1 << (signal - 1)) != 0)
}

/// A descriptor that any event loop can watch. It is readable while SIGTERM or SIGINT is pending.
#[derive(Debug)]
pub struct StopSignals(SignalFd);

impl StopSignals {
    /// Opens the descriptor. It receives nothing unless [`block_stop_signals`] was called.
    pub fn open() -> io::Result<Self> {
        let flags = SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK;
        Ok(StopSignals(SignalFd::with_flags(&stop_signals(), flags)?))
    }

    /// Takes a pending signal and returns its number. Never blocks.
    pub fn take(&self) -> io::Result<Option<i32>> {
        let signal = self.0.read_signal()?;
        Ok(signal.map(|signal| signal.ssi_signo.cast_signed()))
    }
}

impl AsFd for StopSignals {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Logs a stop signal, in etcd's words.
pub fn log_stop_signal(signal: i32) {
    let name = match Signal::try_from(signal) {
        Ok(Signal::SIGINT) => "interrupt",
        Ok(Signal::SIGTERM) => "terminated",
        _ => "other",
    };
    crate::info!("received signal; shutting down", "signal" => name);
}
