#![allow(unsafe_code)]
//! Page sources, which provide the bytes of clean pages: an mmap, or a simulated disk in tests.

mod bus_error;
mod mapped;

pub use bus_error::exit_on_bus_error;
pub use mapped::MappedSource;

use super::fault::CorruptionKind;
use super::identity::PageNumber;
use std::ptr::NonNull;

/// The page file as one memory range. All page reads go through this trait, so that the simulator can replace the mapping with a
/// disk that injects faults.
///
/// # Safety
/// `base` must point to `pages` pages that stay at that address while the source lives. A page must be readable once
/// [`PageSource::populate`] has succeeded for it, even after [`PageSource::evict`].
pub unsafe trait PageSource: Send + Sync + std::fmt::Debug {
    /// Address of page 0.
    fn base(&self) -> NonNull<u8>;

    /// Number of pages in the range. The file may be shorter.
    fn pages(&self) -> u32;

    /// Loads `count` pages from `first` into memory. May block on disk I/O.
    ///
    /// # Errors
    /// If the pages are past the end of the file or the read fails.
    fn populate(&self, first: PageNumber, count: u32) -> Result<(), CorruptionKind>;

    /// Hints that these pages will be populated soon, so that their reads can overlap.
    fn prefetch(&self, first: PageNumber, count: u32) {
        let _ = (first, count);
    }

    /// Waits until a [`PageSource::prefetch`] of these pages has ended, without mapping them. They may be past the end of the file.
    fn await_prefetch(&self, first: PageNumber, count: u32) {
        let _ = (first, count);
    }

    /// Reads a long range into the page cache in the largest possible requests, and waits for it. It may read beyond the range.
    fn read_sequentially(&self, first: PageNumber, count: u32) {
        self.prefetch(first, count);
        self.await_prefetch(first, count);
    }

    /// Whether `populate` would complete without disk I/O.
    fn is_cached(&self, first: PageNumber, count: u32) -> bool;

    /// A bitmask of which of the `count` pages from `first` are cached. Only the bit of `page` must be exact; the others may be
    /// false negatives.
    fn cached_around(&self, page: PageNumber, first: PageNumber, count: u32) -> u32 {
        let _ = count;
        u32::from(self.is_cached(page, 1)) << (page.0 - first.0)
    }

    /// Drops these pages from the page cache if possible, so that the next `populate` reads from disk. Used when the cached copy is
    /// corrupt.
    fn forget(&self, first: PageNumber, count: u32) {
        let _ = (first, count);
    }

    /// Releases the memory of these pages. The caller calls [`PageSource::populate`] before it reads them again.
    fn evict(&self, first: PageNumber, count: u32);

    /// The file's modification time, if available.
    fn last_write(&self) -> Option<std::time::SystemTime> {
        None
    }

    /// Whether pages just written to the file can be read without `populate`.
    fn sees_writes(&self) -> bool;
}
