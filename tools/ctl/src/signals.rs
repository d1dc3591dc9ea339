//! SIGINT and SIGTERM end the program at once, unless its command has taken them over.

use crate::failure::Failure;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

static IS_UNHANDLED: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(AtomicBool::new(true)));

/// The kernel discards signals for which process 1 of a container has no handler. That process exits with the code that a shell
/// reports for the signal instead.
pub(crate) fn handle_as_init() {
    if std::process::id() != 1 {
        return;
    }

    for signal in [SIGINT, SIGTERM] {
        let condition = Arc::clone(&IS_UNHANDLED);
        // The command works without the handler.
        let _ = signal_hook::flag::register_conditional_shutdown(signal, 128 + signal, condition);
    }
}

/// Leaves both signals to the caller for the rest of the process.
pub(crate) fn take_over() -> Result<Signals, Failure> {
    let signals = Signals::new([SIGINT, SIGTERM]);
    let signals = signals.map_err(|error| Failure::error(error.to_string()))?;
    IS_UNHANDLED.store(false, Ordering::SeqCst);
    Ok(signals)
}
