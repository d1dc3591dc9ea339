#![allow(unsafe_code)]
//! Page images: owned, aligned buffers for one page or a contiguous run of pages.

use super::identity::{PAGE_BYTES, PageBytes};
use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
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
    /// An image of `pages` pages that holds `parts`, followed by zeros. Each byte is written only once.
    fn from_parts(pages: u16, parts: &[&[u8]]) -> PageImage {
        let layout = layout(pages);
        // SAFETY: the layout's size is not zero, as asserted in `layout`.
        let bytes = unsafe { alloc(layout) };
        let Some(bytes) = NonNull::new(bytes) else {
            handle_alloc_error(layout)
        };
        // The memory is not read before `overwrite` has initialised all of it.
        let mut image = PageImage { bytes, pages };
        image.overwrite(parts);
        image
    }

    /// Replaces the whole image with `parts`, followed by zeros.
    fn overwrite(&mut self, parts: &[&[u8]]) {
        let (mut next, mut left) = (self.bytes.as_ptr(), usize::from(self.pages) * PAGE_BYTES);
        for part in parts {
            assert!(part.len() <= left, "the parts do not fit in the image");
            // SAFETY: the image has `left` bytes from `next` on. It is borrowed exclusively, so `part` cannot overlap it.
            unsafe {
                std::ptr::copy_nonoverlapping(part.as_ptr(), next, part.len());
                next = next.add(part.len());
            }
            left -= part.len();
        }
        // SAFETY: these are the remaining bytes of the image.
        unsafe { next.write_bytes(0, left) }
    }

    /// Number of pages in the image.
    pub(crate) fn pages(&self) -> u16 {
        self.pages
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

    /// Returns an image of `pages` pages that holds `parts`, followed by zeros.
    #[inline]
    pub(crate) fn with_parts(&mut self, pages: u16, parts: &[&[u8]]) -> PageImage {
        match self.free.pop_if(|image| image.pages() == pages) {
            Some(mut image) => {
                image.overwrite(parts);
                image
            }
            None => PageImage::from_parts(pages, parts),
        }
    }

    /// Returns a copy of `page`.
    pub(crate) fn copy_of(&mut self, page: &PageBytes) -> PageImage {
        self.with_parts(1, &[page])
    }

    /// Returns a zeroed image.
    pub(crate) fn zeroed(&mut self) -> PageImage {
        self.with_parts(1, &[])
    }

    /// Returns an unreferenced image to the pool, or frees it.
    pub(crate) fn release(&mut self, image: PageImage) {
        if image.pages() == 1 && self.free.len() < self.limit {
            self.free.push(image);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An image is written to the file whole, so leftover bytes could put a deleted value back on disk.
    #[test]
    fn a_reused_image_keeps_none_of_its_old_bytes() {
        let mut pool = ImagePool::new(1);
        for length in [0, 1, PAGE_BYTES - 5, PAGE_BYTES - 4] {
            let old = pool.copy_of(&[0xff; PAGE_BYTES]);
            pool.release(old);
            assert_eq!(pool.with_parts(2, &[]).pages(), 2);
            let parts = [&b"head"[..], &vec![7; length]];
            let mut expected = parts.concat();
            expected.resize(PAGE_BYTES, 0);
            assert!(pool.with_parts(1, &parts).page()[..] == expected);
            assert!(pool.free.is_empty());
        }
    }

    #[test]
    #[should_panic(expected = "do not fit")]
    fn parts_cannot_exceed_the_image() {
        ImagePool::new(0).with_parts(1, &[&[0; PAGE_BYTES], &[0]]);
    }
}
