//! The bound on an undo's memory. A process runs one undo, so all of its collections share one count.
//!
//! The sizes are per key, without the key and the value themselves. They include half-empty nodes of maps, and the allocator's overhead.

use crate::failure::Failure;
use std::sync::atomic::{AtomicUsize, Ordering};

/// 2 GiB, less a margin for the program and its requests.
const MAX_BYTES: usize = (2 << 30) - (128 << 20);

/// An entry of a state.
pub(super) const VERSION_BYTES: usize = 300;
/// The trace of a key, and the request that reads it.
pub(super) const TRACE_BYTES: usize = 200;
/// An entry of a plan, its line in the preview, and its record once it is written.
pub(super) const STEP_BYTES: usize = 360;
/// A Kubernetes object's metadata, and its place in the graph of owners.
pub(super) const OBJECT_BYTES: usize = 1000;
/// The time and the user of a revision.
pub(super) const AUTHOR_BYTES: usize = 200;

static RESERVED: AtomicUsize = AtomicUsize::new(0);

pub(super) fn reserve(bytes: usize) -> Result<(), Failure> {
    if RESERVED.fetch_add(bytes, Ordering::Relaxed) + bytes > MAX_BYTES {
        return Err(Failure::error(
            "this undo needs more than 2 GiB of memory: undo fewer prefixes at a time, or restore the cluster",
        ));
    }
    Ok(())
}

pub(super) fn release(bytes: usize) {
    RESERVED.fetch_sub(bytes, Ordering::Relaxed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_still_held_counts_against_the_bound() {
        const GIB: usize = 1 << 30;
        assert!(reserve(GIB).is_ok());
        release(GIB);
        assert!(reserve(GIB + GIB / 2).is_ok());
        assert!(reserve(GIB / 2).is_err());
    }
}
