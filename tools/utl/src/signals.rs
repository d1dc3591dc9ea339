//! SIGINT and SIGTERM end the program at once, unless its command has taken them over.
//!
//! The kernel discards signals for which process 1 of a container has no handler. That process exits with the code that a shell
//! reports for the signal instead.

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use signal_hook::iterator::Signals;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

static IS_UNHANDLED: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(AtomicBool::new(true)));

fn is_init() -> bool {
    std::process::id() == 1
}

/// Makes both signals end the process while `condition` is set.
fn terminate_if(condition: &Arc<AtomicBool>) -> io::Result<()> {
    for signal in [SIGINT, SIGTERM] {
        if is_init() {
            flag::register_conditional_shutdown(signal, 128 + signal, Arc::clone(condition))?;
        } else {
            flag::register_conditional_default(signal, Arc::clone(condition))?;
        }
    }
    Ok(())
}

/// Gives process 1 a replacement for the default action.
pub(crate) fn handle_as_init() {
    if is_init() {
        // The command works without the handler.
        let _ = terminate_if(&IS_UNHANDLED);
    }
}

/// Leaves `signals`, which include SIGINT and SIGTERM, to the caller for the rest of the process.
pub(crate) fn take_over(signals: &[i32]) -> io::Result<Signals> {
    let signals = Signals::new(signals)?;
    IS_UNHANDLED.store(false, Ordering::SeqCst);
    Ok(signals)
}

/// Returns a flag that both signals set. They end the process if it is set already, as it is at first.
pub(crate) fn stop_flag() -> io::Result<Arc<AtomicBool>> {
    let is_stopped = Arc::new(AtomicBool::new(true));
    terminate_if(&is_stopped)?;
    for signal in [SIGINT, SIGTERM] {
        flag::register(signal, Arc::clone(&is_stopped))?;
    }
    IS_UNHANDLED.store(false, Ordering::SeqCst);
    Ok(is_stopped)
}

/// Ends the process as `signal` would have without a handler.
pub(crate) fn terminate(signal: i32) -> ! {
    if !is_init() {
        let _ = signal_hook::low_level::emulate_default_handler(signal);
    }
    std::process::exit(128 + signal)
}
