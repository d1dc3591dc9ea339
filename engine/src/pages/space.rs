#![allow(unsafe_code)]
//! The page space: a store's pages, shared by all threads.
//!
//! A *root* is one state of all trees, and its *stamp* is its sequence number. An *image* is the in-memory buffer of a dirty page,
//! and records the stamp at which it was created. A *write-out* is a job that writes dirty pages to the file, and a *run* is a
//! sequence of contiguous pages.

use super::check::Recheck;
use super::epoch::{Epochs, Participant};
use super::fault::{Corruption, Outcome, PageAccess, PageAccessError, PageFault};
use super::identity::{Generation, PAGE_BYTES, PageBytes, PageNumber, Reference};
use super::paging::Paging;
use super::residency::{Presence, Residency};
use super::source::PageSource;
use super::table::PageTable;
use super::written::WrittenMaps;
use crate::sync::{AtomicBool, AtomicU32, AtomicU64, Mutex, MutexGuard, Ordering};
use crossbeam_epoch::Guard;
use std::sync::PoisonError;

/// A store's pages: in-memory images of dirty pages, and the file for clean ones.
///
/// Shared by the writer, the readers and the page loaders.
#[derive(Debug)]
pub struct PageSpace {
    pub(super) table: PageTable,
    pub(super) residency: Residency,
    pub(super) source: Option<Box<dyn PageSource>>,
    pub(super) written: Mutex<WrittenMaps>,
    pub(super) epochs: Epochs,
    pub(super) paging: Mutex<Paging>,
    pub(super) cache_bytes: AtomicU64,
    /// The stamp of the last published root.
    pub(super) published: AtomicU64,
    /// Counts the events that can make a fault stale: write-outs started and file truncations. Changed only under the `paging`
    /// lock.
    pub(super) write_outs: AtomicU64,
    /// Counts the events that may have unmapped or changed populated pages. Changed only under the `paging` lock.
    pub(super) evictions: AtomicU64,
    /// Whether the source's page cache queries are known to work.
    pub(super) can_query_cache: AtomicBool,
    /// The pages that were read around and not yet paid for; see [`super::read_plan`].
    pub(super) read_around_debt: AtomicU64,
    /// The size of the used pages as of the last write-out.
    pub(super) used_bytes: AtomicU64,
    /// A write-out is running.
    pub(super) is_writing: AtomicBool,
    /// The page number at which the file was last truncated. No page from here on may be accessed. It is lowered only under the
    /// `paging` lock.
    pub(super) truncated_at: AtomicU32,
}

/// Locks a mutex, ignoring poisoning. Updates under these locks are single steps, so a panic cannot leave the data inconsistent.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl PageSpace {
    /// A space backed by `source` or, without one, an in-memory space of at most `pages` pages. `published` is the stamp of the
    /// initial root.
    pub(crate) fn new(
        source: Option<Box<dyn PageSource>>,
        pages: u32,
        published: u64,
    ) -> PageSpace {
        let (pages, clean) = match &source {
            Some(source) => (source.pages(), source.pages()),
            None => (pages, 0),
        };
        let epochs = Epochs::new();
        PageSpace {
            table: PageTable::new(pages),
            residency: Residency::new(clean),
            source,
            written: Mutex::new(WrittenMaps::default()),
            paging: Mutex::new(Paging::new(epochs.participant())),
            epochs,
            cache_bytes: AtomicU64::new(u64::MAX),
            write_outs: AtomicU64::new(0),
            read_around_debt: AtomicU64::new(0),
            used_bytes: AtomicU64::new(0),
            is_writing: AtomicBool::new(false),
            truncated_at: AtomicU32::new(u32::MAX),
            published: AtomicU64::new(published),
            evictions: AtomicU64::new(0),
            can_query_cache: AtomicBool::new(false),
        }
    }

    /// Registers an epoch participant for another thread.
    pub(crate) fn participant(&self) -> Participant {
        self.epochs.participant()
    }

    /// Bytes of resident clean pages, counted in whole blocks.
    #[must_use]
    pub fn resident_bytes(&self) -> u64 {
        self.residency.bytes()
    }

    /// The bytes of a clean page or run that is resident or was just populated.
    pub(super) fn mapped(&self, first: PageNumber, count: usize) -> Option<&[u8]> {
        let source = self.source.as_ref()?;
        let end = first.0 as usize + count;
        if end > source.pages() as usize {
            return None;
        }
        // SAFETY: the range is inside the source, where populated pages stay readable, and the caller has populated them or found
        // them resident. Reachable pages are not written: a checkpoint writes only pages that no on-disk root, pin or reader can
        // reach.
        Some(unsafe {
            let start = source.base().as_ptr().add(first.0 as usize * PAGE_BYTES);
            std::slice::from_raw_parts(start, count * PAGE_BYTES)
        })
    }
}

/// Access to the pages reachable from the root `stamp`, while an epoch is pinned.
#[derive(Clone, Copy)]
pub struct Pages<'a> {
    space: &'a PageSpace,
    guard: &'a Guard,
    stamp: u64,
}

impl std::fmt::Debug for Pages<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Pages")
            .field("stamp", &self.stamp)
            .finish()
    }
}

impl<'a> Pages<'a> {
    /// # Safety
    /// `stamp` must be published or sealed (ended without publication), so that its images no longer change. Alternatively, the
    /// caller must be the writer and modify nothing while this value lives.
    pub(crate) unsafe fn new(space: &'a PageSpace, guard: &'a Guard, stamp: u64) -> Pages<'a> {
        Pages {
            space,
            guard,
            stamp,
        }
    }

    /// Access for a published root. The images visible at its stamp are immutable.
    pub(crate) fn of_published(space: &'a PageSpace, guard: &'a Guard, stamp: u64) -> Pages<'a> {
        assert!(
            stamp <= space.published.load(Ordering::Acquire),
            "the stamp has not been published"
        );
        Pages {
            space,
            guard,
            stamp,
        }
    }

    /// The page that `reference` points to.
    #[inline]
    pub(crate) fn page(&self, reference: &Reference) -> Outcome<&'a PageBytes> {
        let page = reference.page;
        if let Some(found) = self.space.table.get(page, self.guard) {
            if found.created_stamp() <= self.stamp {
                // SAFETY: created at or before the stamp, see `Pages::new`.
                return Ok(unsafe { found.page() });
            }
            return Err(
                Corruption::malformed(page, "reference to a page newer than the root").into(),
            );
        }
        let presence = self.space.residency.touch(page);
        if (presence == Presence::Checked || self.recheck(presence, reference, 1))
            && let Some(bytes) = self.space.mapped(page, 1)
            && let Some(bytes) = bytes.first_chunk()
        {
            return Ok(bytes);
        }
        Err(self.fault(reference, 1))
    }

    /// The page's image, if it has one that this root can see.
    #[inline]
    pub(crate) fn image(&self, page: PageNumber) -> Option<&'a PageBytes> {
        let found = self.space.table.get(page, self.guard)?;
        // SAFETY: as in `page`.
        (found.created_stamp() <= self.stamp).then(|| unsafe { found.page() })
    }

    /// Whether the page has an image, which means that this process created or verified it.
    pub(crate) fn has_image(&self, page: PageNumber) -> bool {
        self.space.table.get(page, self.guard).is_some()
    }

    /// The bytes of the run of `count` pages that `reference` points to.
    pub(crate) fn run(&self, reference: &Reference, count: u16) -> Outcome<&'a [u8]> {
        let page = reference.page;
        if let Some(found) = self.space.table.get(page, self.guard) {
            if found.created_stamp() <= self.stamp && found.pages() == usize::from(count) {
                // SAFETY: as in `page`.
                return Ok(unsafe { found.run() });
            }
            return Err(Corruption::malformed(page, "reference does not match its run").into());
        }
        let presence = self.space.residency.touch_run(page, u32::from(count));
        if (presence == Presence::Checked || self.recheck(presence, reference, u32::from(count)))
            && let Some(bytes) = self.space.mapped(page, usize::from(count))
        {
            return Ok(bytes);
        }
        Err(self.fault(reference, u32::from(count)))
    }

    /// Whether [`Pages::page`] would succeed without a fault.
    pub(crate) fn is_present(&self, page: PageNumber) -> bool {
        if self.has_image(page) {
            return true;
        }
        match self.space.residency.touch(page) {
            Presence::Absent => false,
            // Report a page that the kernel has evicted as absent too, so that a scan can load such pages in one batch.
            Presence::Unchecked => !self.space.is_dropped(page, 1),
            Presence::Checked => true,
        }
    }

    /// The bytes of a page or run, freshly verified, for a scrub. The pages are not marked as referenced or verified. Returns
    /// `None` if they are not in memory.
    pub(crate) fn inspect(&self, reference: &Reference, count: u16) -> Outcome<Option<&'a [u8]>> {
        let page = reference.page;
        if let Some(found) = self.space.table.get(page, self.guard) {
            // SAFETY: as in `page`.
            return Ok((found.created_stamp() <= self.stamp).then(|| unsafe { found.run() }));
        }
        let count = u32::from(count);
        if !self.space.residency.has_run(page, count) {
            return Ok(None);
        }
        let fault = self.load_request_for(reference, count);
        if fault.generation != Generation::NONE {
            match self.space.verify_again(&fault) {
                Recheck::Same => {}
                Recheck::Dropped => return Ok(None),
                Recheck::Changed => return Err(PageAccessError::NeedPages(vec![fault])),
            }
        }
        Ok(self.space.mapped(page, count as usize))
    }

    /// Verifies a page or run whose verification has expired. If it returns false, the caller must load the page, which diagnoses
    /// any corruption.
    #[cold]
    fn recheck(&self, presence: Presence, reference: &Reference, count: u32) -> bool {
        if presence == Presence::Absent {
            return false;
        }
        let fault = self.load_request_for(reference, count);
        // The view is so old that the page's checksum is no longer known. Accept the page; a newer view will verify it.
        if fault.generation == Generation::NONE {
            return true;
        }
        let is_same = self.space.verify_again(&fault) == Recheck::Same;
        if is_same {
            self.space.residency.mark_checked(fault.page, fault.count);
        }
        is_same
    }

    /// Builds the page fault for `reference`.
    pub(crate) fn load_request_for(&self, reference: &Reference, count: u32) -> PageFault {
        let (mut checksum, mut generation) = (reference.checksum, reference.generation);
        if !reference.is_filled() {
            (checksum, generation) = lock(&self.space.written)
                .find(reference.page)
                .unwrap_or((0, Generation::NONE));
        }

        PageFault {
            page: reference.page,
            count,
            checksum,
            generation,
            write_out: self.space.write_outs.load(Ordering::Acquire),
            access: PageAccess::Lookup,
        }
    }

    #[cold]
    pub(super) fn fault(&self, reference: &Reference, count: u32) -> PageAccessError {
        let page = reference.page;
        let range = self
            .space
            .source
            .as_ref()
            .map_or(0, |source| source.pages());
        if page == PageNumber::NONE || u64::from(page.0) + u64::from(count) > u64::from(range) {
            return Corruption::malformed(page, "reference to an invalid page number").into();
        }
        PageAccessError::NeedPages(vec![self.load_request_for(reference, count)])
    }
}
