#![allow(unsafe_code)]
//! Copies of the pages that an operation is about to change.
//!
//! A page of the file is copied before anything is changed, and the copy is compared with its checksum: whatever the file, the
//! operating system or another thread does to the page afterwards, the change goes on with what was looked at, and a byte
//! that is wrong never gets into a page that has a right checksum.

use super::check::compare;
use super::fault::{Damage, Outcome};
use super::identity::{Generation, PageBytes, PageNumber, Reference};
use super::image::Image;
use super::space::Pages;
use super::workspace::Workspace;
use xxhash_rust::xxh3::xxh3_64;

/// The copies of one operation: as many as a tree has levels, and some neighbours.
pub(super) type Staged = Vec<(PageNumber, Image)>;

impl Workspace {
    /// Makes sure that the page can be looked at by [`Workspace::staged`] and changed by [`Workspace::writable`] until
    /// the operation ends.
    pub(crate) fn stage(&mut self, reference: &Reference) -> Outcome<()> {
        let page = reference.page;
        if self.staged(page).is_some() {
            return Ok(());
        }
        // SAFETY: as in `Workspace::pages`; nothing is changed while `pages` is in use.
        let pages = unsafe { Pages::new(&self.space, self.seat.hold(), self.stamp) };
        let mut image = self.pool.copy_of(pages.page(reference)?);
        let known = pages.describe(reference, 1);
        let copy = image.page_mut();
        let is_right = compare(&known, xxh3_64(&copy[..]), copy).is_ok();
        if is_right {
            self.staged.push((page, image));
            return Ok(());
        }
        self.pool.give_back(image);
        if known.generation == Generation::NONE {
            return Err(Damage::malformed(page, "nothing is known of its checksum").into());
        }
        // It is brought in anew, which tells what is wrong with it.
        self.space.residency.clear_run(page, 1);
        Err(pages.fault(reference, 1))
    }

    /// The bytes of a page that was staged, or has an image.
    pub(crate) fn staged(&self, page: PageNumber) -> Option<&PageBytes> {
        if let Some(found) = self.space.table.get(page, self.seat.hold()) {
            // SAFETY: this is the writer, and the borrow of `self` keeps it from changing the page meanwhile.
            return Some(unsafe { found.page() });
        }
        let mut staged = self.staged.iter();
        staged
            .find(|(number, _)| *number == page)
            .map(|(_, image)| image.page())
    }

    /// A copy of the run of `count` pages that `reference` names, as it should be.
    pub(crate) fn copy_run(&self, reference: &Reference, count: u16) -> Outcome<Vec<u8>> {
        let (pages, page) = (self.pages(), reference.page);
        let copy = pages.run(reference, count)?.to_vec();
        if pages.has_image(page) {
            return Ok(copy);
        }
        let known = pages.describe(reference, u32::from(count));
        let first = copy.first_chunk();
        if first.is_some_and(|first| compare(&known, xxh3_64(&copy), first).is_ok()) {
            return Ok(copy);
        }
        if known.generation == Generation::NONE {
            return Err(Damage::malformed(page, "nothing is known of its checksum").into());
        }
        // As in `stage`.
        self.space.residency.clear_run(page, u32::from(count));
        Err(pages.fault(reference, u32::from(count)))
    }

    /// Takes the copy of a staged page.
    pub(super) fn take_staged(&mut self, page: PageNumber) -> Option<Image> {
        let place = self.staged.iter().position(|(number, _)| *number == page)?;
        Some(self.staged.swap_remove(place).1)
    }

    /// Begins an operation: what the last one has staged and not changed is given back.
    pub(crate) fn begin_operation(&mut self) {
        self.rest();
        for (_, image) in self.staged.drain(..) {
            self.pool.give_back(image);
        }
    }
}
