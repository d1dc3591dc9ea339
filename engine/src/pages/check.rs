#![allow(unsafe_code)]
//! Verification of pages from the file against the checksums in their parents.
//!
//! A page is *resident* once it has been loaded through the memory mapping. A *run* is a sequence of contiguous pages with one
//! checksum.

use super::fault::{Corruption, CorruptionKind, PageFault};
use super::fill::is_filled;
use super::header;
use super::identity::{PAGE_BYTES, PageBytes, PageNumber};
use super::space::PageSpace;
use super::validate::validate_tree_page;
use crate::checksum::{Xxh3, xxh3_64};
use crate::sync::Ordering;

/// The result of verifying a resident page again.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Recheck {
    /// The checksum still matches.
    Same,
    /// The kernel has evicted the page from the page cache.
    Dropped,
    /// The checksum no longer matches.
    Changed,
}

impl PageSpace {
    /// Verifies the checksum and structure of the pages loaded for `fault`, so that later users can trust their layout.
    ///
    /// It works on a copy: a stale fault may name a page that has been reallocated and is being written, so its bytes can change
    /// between two reads. The caller must hold the `paging` lock, or the file could be truncated during the check.
    pub(super) fn check(&self, fault: &PageFault) -> Result<(), Corruption> {
        let mut first = [0; PAGE_BYTES];
        self.copy_first(fault, &mut first)?;
        match fault.count {
            1 => check_page(fault, &first),
            _ => compare(fault, self.hash_run(fault, &first), &first),
        }
    }

    /// Copies the first page loaded for `fault`. The caller must hold the `paging` lock.
    pub(super) fn copy_first(
        &self,
        fault: &PageFault,
        into: &mut PageBytes,
    ) -> Result<(), Corruption> {
        let end = fault.page.0.saturating_add(fault.count);
        if end > self.truncated_at.load(Ordering::Acquire) {
            return Err(Corruption::malformed(
                fault.page,
                "past the end of the file",
            ));
        }
        if !self.copy_mapped(fault.page, into) {
            return Err(Corruption::malformed(fault.page, "outside the mapping"));
        }
        Ok(())
    }

    /// The checksum of a run whose first page has been copied to `first`.
    fn hash_run(&self, fault: &PageFault, first: &PageBytes) -> u64 {
        let mut hasher = Xxh3::default();
        hasher.update(first);
        let mut page = [0; PAGE_BYTES];
        for number in fault.page.0 + 1..fault.page.0 + fault.count {
            self.copy_mapped(PageNumber(number), &mut page);
            hasher.update(&page);
        }
        hasher.digest()
    }

    /// Copies a page that was just populated and may be written concurrently. Returns false if it is outside the source.
    fn copy_mapped(&self, page: PageNumber, into: &mut PageBytes) -> bool {
        let Some(source) = &self.source else {
            return false;
        };
        if page.0 >= source.pages() {
            return false;
        }
        // SAFETY: the page is inside the source's range, which is readable where populated. No reference to the changing memory is
        // created, and any mix of old and new bytes is a valid `PageBytes`.
        unsafe {
            let start = source.base().as_ptr().add(page.0 as usize * PAGE_BYTES);
            std::ptr::copy_nonoverlapping(start, into.as_mut_ptr(), PAGE_BYTES);
        }
        true
    }

    /// Verifies a resident page or run that the caller's view can reach. If it has changed or been evicted, it is marked as not
    /// resident and must be loaded again.
    pub(super) fn verify_again(&self, fault: &PageFault) -> Recheck {
        let is_same = || {
            let bytes = self.mapped(fault.page, fault.count as usize)?;
            compare(fault, xxh3_64(bytes), bytes.first_chunk()?).ok()
        };
        // Reading an evicted page here would block the caller on disk I/O.
        let found = if self.is_dropped(fault.page, fault.count) {
            Recheck::Dropped
        } else if is_same().is_some() {
            self.probe_cache_queries(fault);
            return Recheck::Same;
        } else {
            Recheck::Changed
        };
        self.residency.clear_run(fault.page, fault.count);
        found
    }

    /// Whether the kernel has evicted a page or run from the page cache. A page that is found in the cache counts as cached until
    /// the next call of [`PageSpace::expire_verifications`].
    pub(super) fn is_dropped(&self, page: PageNumber, count: u32) -> bool {
        let Some(source) = &self.source else {
            return true;
        };
        if !self.can_query_cache.load(Ordering::Relaxed) {
            return false;
        }
        if count > 1 {
            return !source.is_cached(page, count);
        }
        let query = |first, count| source.cached_around(page, first, count);
        !self.residency.is_cached(page, query)
    }

    /// Tests whether page cache queries work. Pages that were just read must be reported as cached. Once a query has reported such
    /// pages as cached, queries are trusted.
    pub(super) fn probe_cache_queries(&self, fault: &PageFault) {
        if !self.can_query_cache.load(Ordering::Relaxed)
            && let Some(source) = &self.source
            && source.is_cached(fault.page, fault.count)
        {
            self.can_query_cache.store(true, Ordering::Relaxed);
        }
    }

    /// Diagnoses resident pages that failed verification. Pages that the kernel merely evicted are not read again.
    pub(crate) fn find_corruption(&self, faults: &[PageFault]) -> Result<(), Corruption> {
        if self.can_query_cache.load(Ordering::Relaxed) {
            self.load_cached_pages(faults).map(drop)
        } else {
            self.load_pages(faults)
        }
    }

    /// Expires all verifications, so that each page's checksum is verified again on its next access. Call it periodically;
    /// [`super::residency`] explains why.
    pub fn expire_verifications(&self) {
        self.residency.expire_verifications();
    }

    /// Makes the first verification after each later expiry unpark `thread`. Only the first call has an effect.
    pub fn unpark_on_verification(&self, thread: std::thread::Thread) {
        self.residency.expiry_thread.get_or_init(|| thread);
    }

    /// Whether a page may have been verified since verifications last expired.
    #[must_use]
    pub fn has_verified_pages(&self) -> bool {
        self.residency.has_verified()
    }
}

/// Verifies the checksum and structure of a copy of a single page.
pub(super) fn check_page(fault: &PageFault, page: &PageBytes) -> Result<(), Corruption> {
    compare(fault, xxh3_64(page), page)?;
    if header::is_tree_page(page) {
        validate_tree_page(page).map_err(|what| Corruption::malformed(fault.page, what))?;
        // A reference without a checksum is valid only in memory. A reader that followed one from the file would wait forever for
        // the checksum.
        if !is_filled(page) {
            return Err(Corruption::malformed(
                fault.page,
                "reference without a checksum",
            ));
        }
    }
    Ok(())
}

/// Compares `found`, the checksum of the page or run that starts with `page`, with the checksum in its parent.
pub(super) fn compare(fault: &PageFault, found: u64, page: &PageBytes) -> Result<(), Corruption> {
    let (number, generation) = (header::number(page), header::generation(page));
    if found == fault.checksum && generation == fault.generation {
        return Ok(());
    }
    // A lost or misdirected write leaves an intact page with the wrong number or generation.
    let kind = if number != fault.page || generation != fault.generation {
        CorruptionKind::Misplaced {
            page: number,
            generation,
            expected: fault.generation,
        }
    } else {
        let (expected, generation) = (fault.checksum, fault.generation);
        CorruptionKind::Checksum {
            expected,
            found,
            generation,
        }
    };
    Err(Corruption::new(fault.page, kind))
}
