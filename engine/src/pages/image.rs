#![allow(unsafe_code)]
//! Page images: owned, aligned buffers for one page or a contiguous run of pages.

use super::identity::{PAGE_BYTES, PageBytes};
use std::alloc::{Layout, alloc, alloc_zeroed, dealloc, handle_alloc_error};
use std::ptr::NonNull;

/// Images are aligned to an OS page. With that alignment the server's allocator has no overhead. With any smaller alignment it uses
/// a quarter more memory.
const ALIGNMENT: usize = 4096;

/// The buffer for `pages` contiguous pages.
#[derive(Debug)]
pub(crate) struct PageImage {
    bytes: NonNull<u8>,
    pages: u16,
}

// SAFETY: an image owns its memory and has no interior mutability.
unsafe impl Send for PageImage {}
// SAFETY: as above; shared access is read-only.
unsafe impl Sync for PageImage {}

fn layout(pages: u16) -> Layout {
    assert!(pages > 0, "an image must have at least one page");
    let Ok(layout) = Layout::from_size_align(usize::from(pages) * PAGE_BYTES, ALIGNMENT) else {
        unreachable!("the image exceeds the address space")
    };
    layout
}

impl PageImage {
    /// Zeroed memory for `pages` pages.
    pub(crate) fn zeroed(pages: u16) -> PageImage {
        let layout = layout(pages);
        // SAFETY: the layout's size is not zero, as asserted in `layout`.
        let bytes = unsafe { alloc_zeroed(layout) };
        let Some(bytes) = NonNull::new(bytes) else {
            handle_alloc_error(layout)
        };
        PageImage { bytes, pages }
    }

    /// A copy of `page`.
    fn copy_of(page: &PageBytes) -> PageImage {
        let layout = layout(1);
        // SAFETY: the layout's size is not zero, as asserted in `layout`.
        let bytes = unsafe { alloc(layout) };
        let Some(bytes) = NonNull::new(bytes) else {
            handle_alloc_error(layout)
        };
        // SAFETY: the allocation is new and one page long, and the copy initializes all of it.
        unsafe { std::ptr::copy_nonoverlapping(page.as_ptr(), bytes.as_ptr(), PAGE_BYTES) };
        PageImage { bytes, pages: 1 }
    }

    /// Number of pages in the image.
    pub(crate) fn pages(&self) -> u16 {
        self.pages
    }

    /// All bytes.
    pub(crate) fn bytes_mut(&mut self) -> &mut [u8] {
        let length = usize::from(self.pages) * PAGE_BYTES;
        // SAFETY: the memory is owned, initialised when it was allocated, and `length` bytes long.
        unsafe { std::slice::from_raw_parts_mut(self.bytes.as_ptr(), length) }
    }

    /// The first page.
    pub(crate) fn page(&self) -> &PageBytes {
        // SAFETY: there is at least one page, initialised, and the array has alignment 1.
        unsafe { &*self.bytes.as_ptr().cast::<PageBytes>() }
    }

    /// The first page.
    pub(crate) fn page_mut(&mut self) -> &mut PageBytes {
        // SAFETY: there is at least one page, and the array has alignment 1.
        unsafe { &mut *self.bytes.as_ptr().cast::<PageBytes>() }
    }

    /// Converts the image into raw parts, for [`PageImage::from_raw`].
    pub(crate) fn into_raw(self) -> (NonNull<u8>, u16) {
        let parts = (self.bytes, self.pages);
        std::mem::forget(self);
        parts
    }

    /// Rebuilds an image from raw parts.
    ///
    /// # Safety
    /// The parts must come from one call of [`PageImage::into_raw`] and be used only once.
    pub(crate) unsafe fn from_raw(bytes: NonNull<u8>, pages: u16) -> PageImage {
        PageImage { bytes, pages }
    }
}

impl Drop for PageImage {
    fn drop(&mut self) {
        // SAFETY: allocated with the same layout, and owned.
        unsafe { dealloc(self.bytes.as_ptr(), layout(self.pages)) }
    }
}

/// A bounded pool of single-page images for reuse.
#[derive(Debug)]
pub(crate) struct ImagePool {
    free: Vec<PageImage>,
    limit: usize,
}

impl ImagePool {
    /// A pool that keeps at most `limit` images.
    pub(crate) fn new(limit: usize) -> ImagePool {
        ImagePool {
            free: Vec::new(),
            limit,
        }
    }

    /// Returns a copy of `page`.
    pub(crate) fn copy_of(&mut self, page: &PageBytes) -> PageImage {
        match self.free.pop() {
            Some(mut image) => {
                image.page_mut().copy_from_slice(page);
                image
            }
            None => PageImage::copy_of(page),
        }
    }

    /// Returns a zeroed image.
    pub(crate) fn zeroed(&mut self) -> PageImage {
        match self.free.pop() {
            Some(mut image) => {
                image.page_mut().fill(0);
                image
            }
            None => PageImage::zeroed(1),
        }
    }

    /// Returns an unreferenced image to the pool, or frees it.
    pub(crate) fn release(&mut self, image: PageImage) {
        if image.pages() == 1 && self.free.len() < self.limit {
            self.free.push(image);
        }
    }
}
