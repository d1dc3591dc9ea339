//! Keeps the heap of the server's allocator, mimalloc, small by returning free memory to the kernel.
#![allow(unsafe_code)]

#[cfg(feature = "full")]
use mimalloc as _;
use std::ffi::{c_int, c_long};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

static RELEASES_EAGERLY: AtomicBool = AtomicBool::new(false);

/// The number of calls of [`request_trim`].
static TRIM_REQUESTS: AtomicU64 = AtomicU64::new(0);

/// `mi_option_purge_delay` in `mimalloc.h`, which the Rust bindings do not export.
const PURGE_DELAY_OPTION: c_int = 15;

// SAFETY: the `mimalloc` crate links these functions, and `mimalloc.h` declares them with these signatures.
#[cfg(feature = "full")]
unsafe extern "C" {
    // Any thread may call this at any time. It releases only memory that is not allocated.
    safe fn mi_collect(force: bool);
    fn mi_option_set(option: c_int, value: c_long);
}

// Without mimalloc, the program's own allocator decides when to return memory.
#[cfg(not(feature = "full"))]
fn mi_collect(_force: bool) {}
#[cfg(not(feature = "full"))]
unsafe fn mi_option_set(_option: c_int, _value: c_long) {}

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

/// Disables transparent huge pages for the process. They round the memory of every size class and thread up to 2 MiB, and the
/// allocator never returns the parts of a huge page that it does not know to be resident.
pub(crate) fn forbid_huge_pages() -> std::io::Result<()> {
    Ok(rustix::thread::disable_transparent_huge_pages(true)?)
}

/// Asks every reactor to call [`trim_heap`]. A thread can trim only its own heap.
pub(crate) fn request_trim() {
    TRIM_REQUESTS.fetch_add(1, Ordering::Relaxed);
}

/// Calls [`trim_heap`] if that was requested since the last call with the same counter.
pub(crate) fn trim_heap_if_requested(seen_requests: &mut u64) {
    let requests = TRIM_REQUESTS.load(Ordering::Relaxed);
    if std::mem::replace(seen_requests, requests) != requests {
        trim_heap();
    }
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
