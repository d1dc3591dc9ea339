//! The signals on which a tool removes its temporary files.

use reeve_platform::signals::is_ignored;
use rustix::process::Signal;

/// SIGINT and SIGTERM, and also SIGHUP and SIGQUIT unless they are ignored.
#[must_use]
pub fn ending_signals() -> Vec<i32> {
    let mut signals = [Signal::HUP, Signal::QUIT].map(Signal::as_raw).to_vec();
    signals.retain(|signal| !is_ignored(*signal));
    signals.extend([Signal::INT, Signal::TERM].map(Signal::as_raw));
    signals
}
