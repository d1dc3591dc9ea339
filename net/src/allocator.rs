//! Makes the server's allocator, mimalloc, return free memory to the kernel early. This has no effect with another allocator.
#![allow(unsafe_code)]

use mimalloc as _;
use std::ffi::{c_int, c_long};
use std::sync::atomic::{AtomicBool, Ordering};

static RELEASES_EAGERLY: AtomicBool = AtomicBool::new(false);

/// `mi_option_purge_delay` in `mimalloc.h`, which the Rust bindings do not export.
const PURGE_DELAY_OPTION: c_int = 15;

// SAFETY: the `mimalloc` crate links these functions, and `mimalloc.h` declares them with these signatures.
unsafe extern "C" {
    // Any thread may call this at any time. It releases only memory that is not allocated.
    safe fn mi_collect(force: bool);
    fn mi_option_set(option: c_int, value: c_long);
}

/// Makes reactors that start later call [`trim_heap`]. If the process has no other thread yet, this also makes the allocator return
/// freed pages at once instead of after a second.
pub(crate) fn release_eagerly() {
    RELEASES_EAGERLY.store(true, Ordering::Relaxed);
    if std::fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() == 1) {
        // SAFETY: the function is not thread-safe, but this is the only thread. mimalloc checks the option's number.
        unsafe { mi_option_set(PURGE_DELAY_OPTION, 0) }
    }
}

/// Whether [`release_eagerly`] has been called.
pub(crate) fn releases_eagerly() -> bool {
    RELEASES_EAGERLY.load(Ordering::Relaxed)
}

/// Releases the free pages that the calling thread's heap has retained.
pub(crate) fn trim_heap() {
    mi_collect(true);
}

#[cfg(test)]
mod tests {
    use super::*;

    // SAFETY: `mimalloc.h` declares this signature. No option changes while several threads run, so reading one cannot race.
    unsafe extern "C" {
        safe fn mi_option_get(option: c_int) -> c_long;
    }

    /// Detects a release of mimalloc that renumbers its options. No other option defaults to 1000.
    #[test]
    fn the_option_number_selects_the_purge_delay() {
        assert_eq!(mi_option_get(PURGE_DELAY_OPTION), 1000);
    }
}
