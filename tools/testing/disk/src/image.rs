//! The contents of one simulated file: sparse and cheap to clone.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

const PAGE: usize = 4096;

/// A file's bytes. Pages are copy-on-write between clones, and zero pages use no memory.
#[derive(Debug, Clone, Default)]
pub(super) struct Image {
    pages: BTreeMap<u64, Rc<[u8; PAGE]>>,
    /// Pages that a power loss has left unreadable.
    unreadable: BTreeSet<u64>,
    length: u64,
    /// Written or preallocated pages, as half-open ranges from start to end. The gaps are holes.
    extents: BTreeMap<u64, u64>,
}

impl Image {
    pub(super) fn length(&self) -> u64 {
        self.length
    }

    /// Bytes allocated on the device.
    pub(super) fn allocated(&self) -> u64 {
        let pages: u64 = self.extents.iter().map(|(first, end)| end - first).sum();
        pages * PAGE as u64
    }

    /// Additional bytes that a write or allocation of `offset..end` would need.
    pub(super) fn growth(&self, offset: u64, end: u64) -> u64 {
        let page_range = pages_of(offset, end);
        let before = self.extents.range(..page_range.end);
        let allocated_pages: u64 = before
            .map(|(first, end)| {
                (*end)
                    .min(page_range.end)
                    .saturating_sub((*first).max(page_range.start))
            })
            .sum();
        (page_range.end - page_range.start - allocated_pages) * PAGE as u64
    }

    fn allocate_pages(&mut self, offset: u64, end: u64) {
        let mut page_range = pages_of(offset, end);
        if page_range.is_empty() || self.growth(offset, end) == 0 {
            return;
        }
        let adjacent_extents = self.extents.range(..=page_range.end);
        let adjacent_extents: Vec<u64> = adjacent_extents
            .filter(|(_, end)| **end >= page_range.start)
            .map(|(first, _)| *first)
            .collect();
        for first in adjacent_extents {
            if let Some(end) = self.extents.remove(&first) {
                page_range = page_range.start.min(first)..page_range.end.max(end);
            }
        }
        self.extents.insert(page_range.start, page_range.end);
    }

    /// Whether a range touches a page that cannot be read.
    pub(super) fn is_unreadable(&self, offset: u64, length: usize) -> bool {
        let end = (offset + length as u64).div_ceil(PAGE as u64);
        let pages = offset / PAGE as u64..end;
        !pages.is_empty() && self.unreadable.range(pages).next().is_some()
    }

    /// Makes the page that contains `offset` unreadable until it is completely rewritten.
    pub(super) fn make_unreadable(&mut self, offset: u64) {
        self.unreadable.insert(offset / PAGE as u64);
    }

    /// Reads into `into` from `offset`, and returns the number of bytes read.
    pub(super) fn read(&self, offset: u64, into: &mut [u8]) -> usize {
        let count = self.length.saturating_sub(offset).min(into.len() as u64) as usize;
        let into = &mut into[..count];
        for_each_page(offset, count, |page, within, range| {
            let target = &mut into[range];
            match self.pages.get(&page) {
                Some(bytes) => target.copy_from_slice(&bytes[within..within + target.len()]),
                None => target.fill(0),
            }
        });
        count
    }

    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) {
        for_each_page(offset, bytes.len(), |page, within, range| {
            let source = &bytes[range];
            if source.len() == PAGE {
                self.unreadable.remove(&page);
            }
            if !self.pages.contains_key(&page) && source.iter().all(|byte| *byte == 0) {
                return;
            }
            let target = self.pages.entry(page).or_insert_with(|| Rc::new([0; PAGE]));
            Rc::make_mut(target)[within..within + source.len()].copy_from_slice(source);
        });
        let end = offset + bytes.len() as u64;
        self.allocate_pages(offset, end);
        self.length = self.length.max(end);
    }

    /// Reserves space from `offset` to `end` and makes the file at least that long.
    pub(super) fn grow(&mut self, offset: u64, end: u64) {
        self.allocate_pages(offset, end);
        self.length = self.length.max(end);
    }

    pub(super) fn set_length(&mut self, length: u64) {
        if length < self.length {
            let first_removed_page = length.div_ceil(PAGE as u64);
            self.pages.split_off(&first_removed_page);
            self.unreadable.split_off(&first_removed_page);
            let within = (length % PAGE as u64) as usize;
            if let Some(page) = self.pages.get_mut(&(length / PAGE as u64)) {
                Rc::make_mut(page)[within..].fill(0);
            }
            self.extents.split_off(&first_removed_page);
            if let Some(mut last) = self.extents.last_entry() {
                let end = (*last.get()).min(first_removed_page);
                last.insert(end);
            }
        }
        self.length = length;
    }
}

/// The pages that a range touches.
fn pages_of(offset: u64, end: u64) -> std::ops::Range<u64> {
    offset / PAGE as u64..end.div_ceil(PAGE as u64)
}

/// Calls `body(page, offset within the page, range of the bytes)` for each page that a range touches.
fn for_each_page(
    offset: u64,
    length: usize,
    mut body: impl FnMut(u64, usize, std::ops::Range<usize>),
) {
    let mut done = 0;
    while done < length {
        let at = offset + done as u64;
        let within = (at % PAGE as u64) as usize;
        let count = (PAGE - within).min(length - done);
        body(at / PAGE as u64, within, done..done + count);
        done += count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_take_no_space_until_they_are_written() {
        const KIB: u64 = 1 << 10;
        let mut image = Image::default();
        image.set_length(64 * KIB);
        assert_eq!(image.allocated(), 0);
        image.write(8 * KIB, &[1; 4096]);
        image.write(20 * KIB, &[0; 8192]);
        assert_eq!(image.allocated(), 12 * KIB);
        assert_eq!(image.growth(0, 32 * KIB), 20 * KIB);
        assert_eq!(image.growth(10 * KIB, 11 * KIB), 0);
        image.grow(10 * KIB, 21 * KIB);
        assert_eq!(image.allocated(), 20 * KIB);
        image.grow(0, 128 * KIB);
        assert_eq!((image.allocated(), image.length()), (128 * KIB, 128 * KIB));
        image.set_length(9 * KIB);
        assert_eq!(image.allocated(), 12 * KIB);
        image.set_length(0);
        assert_eq!(image.allocated(), 0);
    }
}
