//! The signals on which a tool removes its temporary files.

use rustix::process::Signal;

/// Whether this process ignores `signal`, as it does SIGHUP under `nohup`. A handler would override that.
#[must_use]
pub fn is_ignored(signal: i32) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal - 1)) != 0)
}

/// SIGINT and SIGTERM, and also SIGHUP and SIGQUIT unless they are ignored.
#[must_use]
pub fn ending_signals() -> Vec<i32> {
    let mut signals = [Signal::HUP, Signal::QUIT].map(Signal::as_raw).to_vec();
    signals.retain(|signal| !is_ignored(*signal));
    signals.extend([Signal::INT, Signal::TERM].map(Signal::as_raw));
    signals
}
