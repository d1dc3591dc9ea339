//! Stopping on SIGTERM and SIGINT.

use super::Watched;
use reeve_platform::signals::StopSignals;
use std::io;

/// Waits for SIGTERM or SIGINT and returns its number. Only one reactor may call this.
pub(crate) async fn stop_signal() -> io::Result<i32> {
    if let Some(host) = crate::runtime::simulation::host() {
        return Ok(std::future::poll_fn(|context| host.poll_stop_signal(context)).await);
    }
    let signals = Watched::new(StopSignals::open()?);
    loop {
        if let Some(signal) = signals.get_ref().take()? {
            return Ok(signal);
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
