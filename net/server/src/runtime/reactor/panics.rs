//! The panic hook, which aborts the process when a reactor panics.
//!
//! Otherwise the other reactors would keep running, but could not serve any request that needs the failed one, and might never see
//! a stop signal. Aborting lets the service manager restart the process, and the data on disk is crash-consistent at all times.

use std::panic::{PanicHookInfo, set_hook, take_hook};
use std::process::abort;

/// The name of all reactor threads. Panics on other threads are reported to the code that waits for them.
pub(super) const REACTOR_THREAD: &str = "reactor";

/// Installs a hook that logs every panic, and aborts the process if the panic is on a reactor.
pub fn end_with_reactors() {
    let previous = take_hook();
    set_hook(Box::new(move |panic| {
        previous(panic);
        log_panic(panic);
    }));
}

fn log_panic(panic: &PanicHookInfo<'_>) {
    let message = panic.payload_as_str().unwrap_or("no message");
    let location = panic.location().map(ToString::to_string);
    let location = location.unwrap_or_default();
    let thread = std::thread::current();
    let name = thread.name().unwrap_or_default();
    if name == REACTOR_THREAD {
        // Not `fatal`: Bitnami's start script deletes the data directory after a line of that level.
        crate::error!("a reactor has panicked; aborting", "error" => message, "at" => location);
        crate::runtime::log::flush();
        abort();
    }
    crate::error!("a thread has panicked", "error" => message, "at" => location);
}
