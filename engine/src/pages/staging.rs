#![allow(unsafe_code)]
//! Staging: verified copies of the clean pages that an operation is about to modify.
//!
//! Each clean page is copied before the operation changes anything, and the copy is verified. The operation then uses only the
//! copy, regardless of what happens to the mapped page. Corrupt data therefore never gets into a page with a valid checksum.

use super::check::compare;
use super::fault::{Corruption, Outcome};
use super::identity::{Generation, PageBytes, PageNumber, Reference};
use super::image::PageImage;
use super::space::Pages;
use super::workspace::Workspace;
use crate::checksum::xxh3_64;

/// One operation's copies: one per tree level, plus a few siblings.
pub(super) type Staged = Vec<(PageNumber, PageImage)>;

impl Workspace {
    /// Makes the page available to [`Workspace::staged`] and [`Workspace::writable`] until the operation ends.
    pub(crate) fn stage(&mut self, reference: &Reference) -> Outcome<()> {
        let page = reference.page;
        if self.staged(page).is_some() {
            return Ok(());
        }
        // SAFETY: as in `Workspace::pages`; nothing is modified while `pages` is in use.
        let pages = unsafe { Pages::new(&self.space, self.participant.hold(), self.stamp) };
        let mut image = self.pool.copy_of(pages.page(reference)?);
        let expected = pages.load_request_for(reference, 1);
        let copy = image.page_mut();
        let is_valid = compare(&expected, xxh3_64(&copy[..]), copy).is_ok();
        if is_valid {
            self.staged.push((page, image));
            return Ok(());
        }
        self.pool.release(image);
        if expected.generation == Generation::NONE {
            return Err(Corruption::malformed(page, "its checksum is unknown").into());
        }
        // Force a reload, which diagnoses the corruption.
        self.space.residency.clear_run(page, 1);
        Err(pages.fault(reference, 1))
    }

    /// Returns the page's in-memory buffer if the page is dirty, and otherwise its staged copy.
    pub(crate) fn staged(&self, page: PageNumber) -> Option<&PageBytes> {
        if let Some(found) = self.space.table.get(page, self.participant.hold()) {
            // SAFETY: this is the writer, and the borrow of `self` prevents it from modifying the page.
            return Some(unsafe { found.page() });
        }
        let mut staged = self.staged.iter();
        staged
            .find(|(number, _)| *number == page)
            .map(|(_, image)| image.page())
    }

    /// A verified copy of the run of `count` pages that `reference` points to.
    pub(crate) fn copy_run(&self, reference: &Reference, count: u16) -> Outcome<Vec<u8>> {
        let (pages, page) = (self.pages(), reference.page);
        let copy = pages.run(reference, count)?.to_vec();
        if pages.has_image(page) {
            return Ok(copy);
        }
        let expected = pages.load_request_for(reference, u32::from(count));
        let first = copy.first_chunk();
        if first.is_some_and(|first| compare(&expected, xxh3_64(&copy), first).is_ok()) {
            return Ok(copy);
        }
        if expected.generation == Generation::NONE {
            return Err(Corruption::malformed(page, "its checksum is unknown").into());
        }
        // Force a reload, which diagnoses the corruption.
        self.space.residency.clear_run(page, u32::from(count));
        Err(pages.fault(reference, u32::from(count)))
    }

    /// Takes the copy of a staged page.
    pub(super) fn take_staged(&mut self, page: PageNumber) -> Option<PageImage> {
        let index = self.staged.iter().position(|(number, _)| *number == page)?;
        Some(self.staged.swap_remove(index).1)
    }

    /// Starts an operation, releasing the unused copies of the previous one.
    pub(crate) fn begin_operation(&mut self) {
        self.unpin();
        for (_, image) in self.staged.drain(..) {
            self.pool.release(image);
        }
    }
}
