#![allow(unsafe_code)]
//! Comparing pages of the file with what their parents know of them.

use super::fault::{Damage, DamageKind, PageFault};
use super::fill::is_filled;
use super::header;
use super::identity::{PAGE_BYTES, PageBytes, PageNumber};
use super::residency::BLOCK_PAGES;
use super::space::PageSpace;
use super::validate::validate_tree_page;
use crate::sync::Ordering;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// What a further look at a page in memory has shown.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Comparison {
    /// It is what its parent knows.
    Same,
    /// The operating system no longer has it in memory.
    Dropped,
    /// It is something else.
    Changed,
}

impl PageSpace {
    /// Checks what was brought in for `fault`, thoroughly: it may be used without a further look at its structure.
    ///
    /// What is looked at is a copy. A fault may be so old that its page was freed, given out again and is being written now:
    /// then its bytes change between two looks. Or the file was cut before it: so `paging` must be locked, or the page could go
    /// while it is looked at.
    pub(super) fn check(&self, fault: &PageFault) -> Result<(), Damage> {
        let mut first = [0; PAGE_BYTES];
        self.copy_first(fault, &mut first)?;
        match fault.count {
            1 => check_page(fault, &first),
            _ => compare(fault, self.hash_run(fault, &first), &first),
        }
    }

    /// Copies the first page of what was brought in for `fault`, while `paging` is locked.
    pub(super) fn copy_first(&self, fault: &PageFault, into: &mut PageBytes) -> Result<(), Damage> {
        let end = fault.page.0.saturating_add(fault.count);
        if end > self.cut_at.load(Ordering::Acquire) {
            return Err(Damage::malformed(fault.page, "behind the end of the file"));
        }
        if !self.copy_mapped(fault.page, into) {
            return Err(Damage::malformed(fault.page, "outside the mapping"));
        }
        Ok(())
    }

    /// The checksum of a run that begins with `first`.
    fn hash_run(&self, fault: &PageFault, first: &PageBytes) -> u64 {
        let mut hasher = Xxh3::new();
        hasher.update(first);
        let mut page = [0; PAGE_BYTES];
        for number in fault.page.0 + 1..fault.page.0 + fault.count {
            self.copy_mapped(PageNumber(number), &mut page);
            hasher.update(&page);
        }
        hasher.digest()
    }

    /// Copies a page that has just been populated, which may be written at the same time. False if there is none.
    fn copy_mapped(&self, page: PageNumber, into: &mut PageBytes) -> bool {
        let Some(source) = &self.source else {
            return false;
        };
        if page.0 >= source.pages() {
            return false;
        }
        // SAFETY: inside the source's range, which is readable where it has been populated. No reference is made to memory
        // that may change; whatever mixture of old and new bytes is copied, any bytes are a page.
        unsafe {
            let start = source.base().as_ptr().add(page.0 as usize * PAGE_BYTES);
            std::ptr::copy_nonoverlapping(start, into.as_mut_ptr(), PAGE_BYTES);
        }
        true
    }

    /// Compares a resident page or run, which the caller's root reaches, once more. If it is not the same, it has to be brought
    /// in again.
    pub(super) fn compare_again(&self, fault: &PageFault) -> Comparison {
        let is_same = || {
            let bytes = self.mapped(fault.page, fault.count as usize)?;
            compare(fault, xxh3_64(bytes), bytes.first_chunk()?).ok()
        };
        // To read it here would keep the caller waiting for the disk.
        let found = if self.is_dropped(fault.page, fault.count) {
            Comparison::Dropped
        } else if is_same().is_some() {
            self.note_read(fault);
            return Comparison::Same;
        } else {
            Comparison::Changed
        };
        self.residency.clear_run(fault.page, fault.count);
        found
    }

    /// Whether the operating system says that it lacks a page or run, and has not said otherwise since comparisons expired.
    pub(super) fn is_dropped(&self, page: PageNumber, count: u32) -> bool {
        let Some(source) = &self.source else {
            return true;
        };
        if !self.tells_cached.load(Ordering::Relaxed) {
            return false;
        }
        if count > 1 {
            return !source.is_cached(page, count);
        }
        let look = |block| source.cached_around(page, block, BLOCK_PAGES);
        !self.residency.is_cached(page, look)
    }

    /// These pages were read just now. If the source knows that it has them, it is believed when it lacks others.
    pub(super) fn note_read(&self, fault: &PageFault) {
        if !self.tells_cached.load(Ordering::Relaxed)
            && let Some(source) = &self.source
            && source.is_cached(fault.page, fault.count)
        {
            self.tells_cached.store(true, Ordering::Relaxed);
        }
    }

    /// Finds out what is wrong with resident pages that were not as their parents know them. What the operating system has
    /// only dropped is not read again.
    pub(crate) fn find_damage(&self, faults: &[PageFault]) -> Result<(), Damage> {
        if self.tells_cached.load(Ordering::Relaxed) {
            self.bring_in_cached(faults).map(drop)
        } else {
            self.bring_in(faults)
        }
    }

    /// From now on every page is compared with its checksum before it is used again: once, until this is called the next
    /// time. See [`super::residency`] for why. To be called at a steady pace.
    pub fn expire_checks(&self) {
        self.residency.expire_checks();
    }
}

/// Checks the copy of a single page thoroughly.
pub(super) fn check_page(fault: &PageFault, page: &PageBytes) -> Result<(), Damage> {
    compare(fault, xxh3_64(page), page)?;
    if header::is_tree_page(page) {
        validate_tree_page(page).map_err(|what| Damage::malformed(fault.page, what))?;
        // Whoever followed it would wait for ever for a write-out that completes it.
        if !is_filled(page) {
            return Err(Damage::malformed(
                fault.page,
                "a reference was never completed",
            ));
        }
    }
    Ok(())
}

/// Compares the checksum `found` of a page or run that begins with `page` with what its parent knows.
pub(super) fn compare(fault: &PageFault, found: u64, page: &PageBytes) -> Result<(), Damage> {
    let (number, generation) = (header::number(page), header::generation(page));
    if found == fault.checksum && generation == fault.generation {
        return Ok(());
    }
    // A lost or misdirected write leaves a whole page, but another one.
    let kind = if number != fault.page || generation != fault.generation {
        DamageKind::Misplaced {
            page: number,
            generation,
            expected: fault.generation,
        }
    } else {
        let (expected, generation) = (fault.checksum, fault.generation);
        DamageKind::Checksum {
            expected,
            found,
            generation,
        }
    };
    Err(Damage::new(fault.page, kind))
}
