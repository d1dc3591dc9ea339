//! Preallocation and truncation of the page file.
//!
//! A checkpoint must not run out of disk space, so a page is allocated only if it already has file space. A reserve of such pages
//! is kept for operations that free space. When free pages run low, the store asks its caller to grow the file. If the disk is
//! full, operations that grow the store are rejected and the others use the reserve.

use super::identity::PAGE_BYTES;
use super::space::lock;
use super::workspace::Workspace;
use super::zone;
use crate::sync::Ordering;

/// The file grows when fewer pages than this are free beyond the reserve (8 MiB).
const HEADROOM: u64 = 1024;
/// The headroom of a small store is its size divided by this, but at least [`MIN_HEADROOM`].
const HEADROOM_DIVISOR: u64 = 16;
const MIN_HEADROOM: u64 = 128;
/// The reserve of a small store is this multiple of its size, but at least [`MIN_RESERVE`]. Deleting everything needs at most three
/// times the store's size, and deletes may use three quarters of the reserve.
const RESERVE_FACTOR: u64 = 4;
const MIN_RESERVE: u64 = 512;
/// Maximum growth step, in pages (256 MiB).
const STEP_LIMIT: u64 = 32 * 1024;

/// A file range to allocate with [`Operation::Allocate`](crate::disk::Operation::Allocate).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SpaceRequest {
    /// Offset in bytes.
    pub offset: u64,
    /// Length in bytes.
    pub length: u64,
}

impl Workspace {
    /// The number of free pages reserved for operations that do not grow the store.
    #[inline]
    pub(crate) fn reserve_pages(&self) -> u64 {
        let sufficient = (RESERVE_FACTOR * self.allocator.used()).max(MIN_RESERVE);
        self.max_reserve.min(sufficient)
    }

    /// The free pages to keep beyond the reserve. A burst of writes may use half of the reserve while the file grows, so a small
    /// store needs the full headroom only if its reserve is limited to very little.
    fn headroom(&self) -> u64 {
        if self.max_reserve < MIN_RESERVE {
            return HEADROOM;
        }
        (self.allocator.used() / HEADROOM_DIVISOR).clamp(MIN_HEADROOM, HEADROOM)
    }

    /// The range to allocate now, if free pages are running low.
    pub(crate) fn space_wanted(&self) -> Option<SpaceRequest> {
        let missing = self
            .target_free_pages()
            .saturating_sub(self.allocator.available());
        self.space_for(missing.max(self.shortfall_at_end()))
    }

    /// The range to allocate for `missing` more pages at the end of the file. `None` if the file has reached its maximum size.
    pub(crate) fn space_for(&self, missing: u64) -> Option<SpaceRequest> {
        let (allocated, limit) = (self.allocator.allocated(), self.allocator.limit());
        if missing == 0 || allocated >= limit {
            return None;
        }
        // Larger files grow in larger steps, unless the disk has been full before. In that case a large step could take all of the
        // disk's remaining space.
        let step = if self.allocator.has_growth_failed() {
            self.headroom()
        } else {
            (u64::from(allocated) / 64).clamp(self.headroom(), STEP_LIMIT)
        };
        let pages = (missing + step).min(u64::from(limit - allocated));
        let bytes = PAGE_BYTES as u64;
        Some(SpaceRequest {
            offset: u64::from(allocated) * bytes,
            length: pages * bytes,
        })
    }

    /// The target number of pages available for allocation.
    fn target_free_pages(&self) -> u64 {
        self.reserve_pages() + self.headroom()
    }

    /// Records that the requested range has been allocated.
    pub(crate) fn space_granted(&mut self, request: SpaceRequest) {
        let end = (request.offset + request.length) / PAGE_BYTES as u64;
        self.allocator.grow_to(end.min(u64::from(u32::MAX)) as u32);
        let allocated = self.allocator.allocated();
        self.space()
            .truncated_at
            .fetch_max(allocated, Ordering::AcqRel);
    }

    /// Records that growing the file failed. Returns whether it had failed before.
    pub(crate) fn space_refused(&mut self) -> bool {
        let has_growth_failed = self.allocator.has_growth_failed();
        self.allocator.record_growth_failure();
        has_growth_failed
    }

    /// Whether growing the file has ever failed.
    pub(crate) fn was_refused_space(&self) -> bool {
        self.allocator.has_growth_failed()
    }

    /// Pages that can be allocated without growing the file.
    pub(crate) fn free_pages(&self) -> u64 {
        self.allocator.available()
    }

    /// The contiguous free pages at the end of the file.
    pub(crate) fn free_pages_at_end(&self) -> u64 {
        u64::from(self.allocator.available_at_end())
    }

    /// Whether runs of all these lengths could be allocated now.
    pub(crate) fn has_runs(&mut self, lengths: &[u32]) -> bool {
        self.allocator.has_runs(lengths)
    }

    /// Releases the unused end of the file, keeping the reserve and headroom. Returns the length to truncate the file to, if it
    /// shrinks. No space request may be in flight.
    pub(crate) fn shrink_file(&mut self) -> Option<u64> {
        self.catch_up();
        let needed = self.allocator.trim_free_tail();
        let end = u64::from(self.allocator.end());
        // Keep extra headroom, or the next allocation would grow the file again.
        let beyond =
            (self.target_free_pages() + self.headroom()).saturating_sub(self.allocator.scattered());
        let fixed = zone::fixed_between(end as u32, (end + beyond).min(u64::from(u32::MAX)) as u32);
        let pages = (end + beyond + u64::from(fixed)).max(u64::from(needed));
        if pages >= u64::from(self.allocator.allocated()) {
            return None;
        }
        self.allocator.end_file_at(pages as u32);
        // Taking the lock waits for running page checks, and `truncated_at` stops new checks from reading past the end. Incrementing
        // `write_outs` makes earlier page faults stale, so that a truncated page is not reported as corruption.
        let space = self.space();
        let paging = lock(&space.paging);
        space.truncated_at.store(pages as u32, Ordering::Release);
        space.write_outs.fetch_add(1, Ordering::AcqRel);
        drop(paging);
        Some(pages * PAGE_BYTES as u64)
    }

    /// Whether operations that grow the store would be rejected now.
    pub(crate) fn is_short_of_space(&self) -> bool {
        self.check_space(1, false).is_err()
    }

    /// Bytes of the file up to the allocator's high-water mark.
    pub(crate) fn occupied_bytes(&self) -> u64 {
        u64::from(self.allocator.end()) * PAGE_BYTES as u64
    }

    /// Allocated size of the file in bytes.
    pub(crate) fn file_bytes(&self) -> u64 {
        u64::from(self.allocator.allocated()) * PAGE_BYTES as u64
    }
}
