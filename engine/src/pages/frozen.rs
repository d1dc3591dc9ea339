#![allow(unsafe_code)]
//! The immutable set of dirty pages that one write job (a *write-out*) writes to the file.
//!
//! An *image* is the in-memory buffer of a dirty page. Its *creation stamp* is the number of the batch that
//! created it. Once a stamp is *sealed* (ended), its images no longer change.

use super::bitmap::Bitmap;
use super::header;
use super::identity::{PAGE_BYTES, PageBytes, PageNumber};
use super::space::PageSpace;
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::Arc;

/// An image that is neither modified nor freed until the write-out finishes.
#[derive(Clone, Copy, Debug)]
pub(super) struct FrozenPage {
    pub(super) page: PageNumber,
    pub(super) pages: u16,
    /// The header's kind byte: a tree level or a run kind.
    pub(super) kind: u8,
    address: NonNull<u8>,
}

/// Number of ranks in the write order: long runs of overflow pages, then leaves and short runs, then inner pages by level.
const RANKS: usize = header::LEVEL_LIMIT as usize + 2;

/// The rank of leaves and short runs. They alternate in the file, so writing them together in file order merges them into large
/// writes. With 10 KB values, separate passes would write 20 KB at a time.
const LEAF_RANK: usize = 1;

/// The maximum number of pages in a short run. Writing a leaf may require the checksums of all its short runs at once, so this
/// bounds the time that one leaf takes.
const SHORT_RUN_PAGES: u16 = 8;

/// The images of one write-out.
///
/// [`FrozenPages::gather`] looks them up a limited number at a time, because there may be tens of thousands and clients wait while
/// it runs.
#[derive(Debug)]
pub(super) struct FrozenPages {
    /// The images in write order, once all are gathered.
    pages: Vec<FrozenPage>,
    /// The indexes in `pages` of the images of [`LEAF_RANK`], which are sorted by page number.
    leaf_rank: Range<usize>,
    /// The images gathered so far, by rank.
    ranks: [Vec<FrozenPage>; RANKS],
    /// All page numbers to write.
    numbers: Bitmap,
    /// The next page number to look up.
    next: Option<u32>,
    // Owns the images, including those that were freed in the meantime, so they stay valid even if the store is dropped.
    space: Arc<PageSpace>,
}

// SAFETY: the images are immutable, because their stamp is sealed, and they do not move. The store keeps them in its table until
// the job is returned, and `space` keeps the table alive.
unsafe impl Send for FrozenPages {}

impl FrozenPage {
    /// # Safety
    /// `address` must point to the image of `page`, with `pages` pages, created at or before a sealed stamp.
    pub(super) unsafe fn new(page: PageNumber, pages: u16, address: NonNull<u8>) -> FrozenPage {
        // SAFETY: the image has at least one page, by the caller's contract.
        let kind = header::kind(unsafe { address.cast::<PageBytes>().as_ref() });
        FrozenPage {
            page,
            pages,
            kind,
            address,
        }
    }

    /// Rank in the write order. Children come before their parents, except that a leaf may come before its short runs.
    fn rank(&self) -> usize {
        if self.kind <= header::LEVEL_LIMIT {
            LEAF_RANK + usize::from(self.kind)
        } else if self.pages <= SHORT_RUN_PAGES {
            LEAF_RANK
        } else {
            0
        }
    }
}

impl FrozenPages {
    /// # Safety
    /// Each page in `numbers` must have an image in the table of `space`. It must have been created at or before a sealed
    /// stamp and stay in the table while this value lives.
    pub(super) unsafe fn new(numbers: Bitmap, space: Arc<PageSpace>) -> FrozenPages {
        FrozenPages {
            pages: Vec::new(),
            leaf_rank: 0..0,
            ranks: [const { Vec::new() }; RANKS],
            next: numbers.next(0),
            numbers,
            space,
        }
    }

    /// Total pages in all images.
    pub(super) fn count(&self) -> u64 {
        self.numbers.count()
    }

    /// Looks up at most `limit` more images. Returns true when all are gathered.
    pub(super) fn gather(&mut self, limit: usize) -> bool {
        // SAFETY: a guard is needed only for images and chunks that may be removed from the table. These images stay in it; see
        // `FrozenPages::new`.
        let guard = unsafe { crossbeam_epoch::unprotected() };
        for _ in 0..limit {
            let Some(number) = self.next else {
                let long_runs = self.ranks[0].len();
                self.leaf_rank = long_runs..long_runs + self.ranks[LEAF_RANK].len();
                self.pages = self.ranks.iter_mut().flat_map(std::mem::take).collect();
                return true;
            };
            let Some(found) = self.space.table.get(PageNumber(number), guard) else {
                unreachable!("dirty page {number} has no image")
            };
            let count = found.pages() as u16;
            // SAFETY: the image is in the table, and images up to the sealed stamp are immutable.
            let page = unsafe { FrozenPage::new(PageNumber(number), count, found.address()) };
            self.ranks[page.rank()].push(page);
            self.next = number
                .checked_add(u32::from(count))
                .and_then(|after| self.numbers.next(after));
        }
        false
    }

    /// All images, once they are gathered.
    pub(super) fn pages(&self) -> &[FrozenPage] {
        &self.pages
    }

    /// The bytes of the short run that starts at `page`, if the write-out includes it.
    pub(super) fn short_run(&self, page: PageNumber) -> Option<&[u8]> {
        let images = &self.pages[self.leaf_rank.clone()];
        let index = images
            .binary_search_by_key(&page.0, |image| image.page.0)
            .ok()?;
        (images[index].kind > header::LEVEL_LIMIT).then(|| self.bytes(self.leaf_rank.start + index))
    }

    pub(super) fn space(&self) -> &Arc<PageSpace> {
        &self.space
    }

    /// The bytes of image `index`.
    pub(super) fn bytes(&self, index: usize) -> &[u8] {
        let frozen = &self.pages[index];
        let length = usize::from(frozen.pages) * PAGE_BYTES;
        // SAFETY: see `FrozenPage::new` and `FrozenPages::new`.
        unsafe { std::slice::from_raw_parts(frozen.address.as_ptr(), length) }
    }
}
