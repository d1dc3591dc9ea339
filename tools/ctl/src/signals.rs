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

/// Removes unfinished output files before a signal ends the process. A command that calls [`take_over`] drops them instead.
pub(crate) fn remove_files_on_signal() -> Result<(), Failure> {
    let mut ending = reeve_cli::ending_signals();
    ending.retain(|signal| !reeve_platform::signals::is_ignored(*signal));
    let mut signals = Signals::new(ending).map_err(|error| Failure::error(error.to_string()))?;
    IS_UNHANDLED.store(false, Ordering::SeqCst);

    let wait = move || {
        let signal = signals.forever().next().unwrap_or(SIGTERM);
        reeve_cli::remove_unfinished_files();
        if std::process::id() != 1 {
            let _ = signal_hook::low_level::emulate_default_handler(signal);
        }
        std::process::exit(128 + signal);
    };
    let thread = std::thread::Builder::new().spawn::<_, ()>(wait);
    thread
        .map(drop)
        .map_err(|error| Failure::error(error.to_string()))
}

/// Leaves both signals to the caller for the rest of the process.
pub(crate) fn take_over() -> Result<Signals, Failure> {
    let signals = Signals::new([SIGINT, SIGTERM]);
    let signals = signals.map_err(|error| Failure::error(error.to_string()))?;
    IS_UNHANDLED.store(false, Ordering::SeqCst);
    Ok(signals)
}

/// While it exists, the first signal only asks the command to stop. Any other signal ends the program.
pub(crate) struct StopRequest {
    may_defer: Arc<AtomicBool>,
}

impl StopRequest {
    pub(crate) fn listen() -> Result<Self, Failure> {
        let mut signals = take_over()?;
        let may_defer = Arc::new(AtomicBool::new(true));
        let shared = Arc::clone(&may_defer);
        std::thread::spawn(move || {
            for signal in signals.forever() {
                if !shared.swap(false, Ordering::SeqCst) {
                    std::process::exit(128 + signal);
                }
            }
        });
        Ok(StopRequest { may_defer })
    }

    pub(crate) fn has_arrived(&self) -> bool {
        !self.may_defer.load(Ordering::SeqCst)
    }
}

impl Drop for StopRequest {
    fn drop(&mut self) {
        self.may_defer.store(false, Ordering::SeqCst);
    }
}
