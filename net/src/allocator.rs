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

/// Makes the allocator return freed pages at once instead of after a second. Reactors that start later also call [`trim_heap`].
pub(crate) fn release_eagerly() {
    RELEASES_EAGERLY.store(true, Ordering::Relaxed);
    disable_purge_delay();
}

/// Whether [`release_eagerly`] has been called.
pub(crate) fn releases_eagerly() -> bool {
    RELEASES_EAGERLY.load(Ordering::Relaxed)
}

fn disable_purge_delay() {
    // SAFETY: mimalloc checks the option's number, and stores the value in one aligned word. A thread that allocates meanwhile
    // reads the old or the new delay, and both are valid.
    unsafe { mi_option_set(PURGE_DELAY_OPTION, 0) }
}

/// Releases the free pages that the calling thread's heap has retained.
pub(crate) fn trim_heap() {
    mi_collect(true);
}

#[cfg(test)]
mod tests {
    use super::*;

    // SAFETY: as above.
    unsafe extern "C" {
        safe fn mi_option_get(option: c_int) -> c_long;
    }

    /// Detects a release of mimalloc that renumbers its options.
    #[test]
    fn the_option_number_selects_the_purge_delay() {
        assert_eq!(mi_option_get(PURGE_DELAY_OPTION), 1000);
        disable_purge_delay();
        assert_eq!(mi_option_get(PURGE_DELAY_OPTION), 0);
    }
}
