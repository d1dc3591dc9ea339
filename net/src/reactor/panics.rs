//! What a panic does to the process.
//!
//! Without the reactor that has panicked the others would go on, answer nothing that needs it, and hear of no signal to stop. So
//! the process ends, and whoever looks after it starts it again: what is on the disk is whole at any moment.

use std::panic::{PanicHookInfo, set_hook, take_hook};
use std::process::abort;

/// The name of a reactor's thread. What else may panic has somebody who is told.
pub(super) const REACTOR_THREAD: &str = "reactor";

/// From now on each panic is logged, and one of a reactor ends the process.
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
        crate::fatal!("a reactor has panicked; aborting", "error" => message, "at" => location);
        crate::log::flush();
        abort();
    }
    crate::error!("a thread has panicked", "error" => message, "at" => location);
}
