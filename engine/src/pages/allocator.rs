//! The page allocator: tracks which page numbers are free.
//!
//! A page is in one of four states:
//!
//! - *used*: reachable from the writer's current state (the working root), or a fixed page (see `zone`);
//! - *in limbo*: no longer used, but possibly visible to a reader or a pin;
//! - *kept*: part of the checkpoint in either meta page, or of the one being written;
//! - *free*.
//!
//! Only free pages are allocated, so a checkpoint's pages are not overwritten until two later checkpoints are complete. A *run* is
//! a sequence of contiguous pages. In this module, a checkpoint's *image* is the bitmap of its used pages.

use super::bitmap::Bitmap;
use super::identity::PageNumber;
use super::zone;
use crate::planted::{PlantedBug, is_planted};
use std::sync::Arc;

/// The number of free extents that are examined before a multi-page run is allocated at the end of the file instead.
const RUN_SEARCH_LIMIT: u32 = 1024;

/// The state of every page number.
#[derive(Debug)]
pub(crate) struct Allocator {
    free: Bitmap,
    used: Bitmap,
    /// Used or in limbo.
    owned: Bitmap,
    /// Images of the last checkpoint, the previous one, and the one being written.
    current: Arc<Bitmap>,
    previous: Arc<Bitmap>,
    in_flight: Option<Arc<Bitmap>>,
    /// High-water mark: pages from here on have never been allocated.
    end: u32,
    /// Pages below this have file space.
    allocated: u32,
    /// Number of fixed pages between `end` and `allocated`.
    fixed_past_end: u32,
    /// Upper bound on page numbers (exclusive).
    limit: u32,
    /// Where the next search for a free page starts.
    cursor: u32,
    /// Allocate the lowest free page first, so that the file can shrink.
    lowest_first: bool,
    /// Where the search for multi-page runs starts while `lowest_first` is set.
    runs_from: u32,
    /// Growing the file has failed before, so a run allocation searches the whole bitmap before it fails.
    has_growth_failed: bool,
}

impl Allocator {
    /// An empty allocator for pages below `limit`, with file space for those below `allocated`.
    pub(crate) fn new(limit: u32, allocated: u32) -> Allocator {
        let empty_image = Arc::new(Bitmap::default());
        let mut allocator = Allocator {
            free: Bitmap::default(),
            used: Bitmap::default(),
            owned: Bitmap::default(),
            current: Arc::clone(&empty_image),
            previous: empty_image,
            in_flight: None,
            end: 0,
            allocated: allocated.min(limit),
            fixed_past_end: 0,
            limit,
            cursor: 0,
            lowest_first: false,
            runs_from: 0,
            has_growth_failed: false,
        };
        allocator.recount_fixed_pages();
        allocator
    }

    /// Restores the state from the images of the newest checkpoint and the previous one.
    pub(crate) fn open(limit: u32, allocated: u32, current: Bitmap, previous: Bitmap) -> Allocator {
        let mut allocator = Allocator::new(limit, allocated);
        allocator.end = current
            .last()
            .max(previous.last())
            .map_or(0, |last| last + 1);
        allocator.used = current.clone();
        allocator.owned = current.clone();
        allocator.current = Arc::new(current);
        allocator.previous = Arc::new(previous);
        for zone in 0..=zone::zone_of(allocator.end.saturating_sub(1)) {
            let start = zone * zone::ZONE_PAGES;
            for page in start..start + zone::fixed_pages(zone) {
                allocator.used.insert(page);
                allocator.owned.insert(page);
                allocator.end = allocator.end.max(page + 1);
            }
        }
        for index in 0..(allocator.end as usize).div_ceil(64) {
            allocator.refresh_word(index, u64::MAX);
        }
        allocator.recount_fixed_pages();
        allocator
    }

    /// Must be called whenever `end` or `allocated` changes.
    fn recount_fixed_pages(&mut self) {
        self.fixed_past_end = zone::fixed_between(self.end, self.allocated);
    }

    /// Marks as free those `candidates` in bitmap word `index` that are not used, in limbo or kept by a checkpoint.
    fn refresh_word(&mut self, index: usize, candidates: u64) {
        let in_flight_word = self.in_flight.as_ref().map_or(0, |image| image.word(index));
        let mut kept = self.current.word(index) | self.previous.word(index) | in_flight_word;
        if is_planted(PlantedBug::PageReusedTooEarly) {
            kept = 0;
        }
        let taken = self.owned.word(index) | kept;
        let mut allowed = u64::MAX;
        let start = index as u64 * 64;
        if u64::from(self.end) < start + 64 {
            allowed = (1u64 << u64::from(self.end).saturating_sub(start)) - 1;
        }
        if start.is_multiple_of(u64::from(zone::ZONE_PAGES)) {
            allowed &= u64::MAX << zone::fixed_pages(zone::zone_of(start as u32));
        }
        let fresh = candidates & !taken & allowed;
        if fresh != 0 {
            self.free.set_word(index, self.free.word(index) | fresh);
        }
    }

    /// Single pages that can be allocated without growing the file.
    pub(crate) fn available(&self) -> u64 {
        self.free.count() + u64::from(self.available_at_end())
    }

    /// Pages past the high-water mark that can be allocated without growing the file.
    pub(crate) fn available_at_end(&self) -> u32 {
        self.allocated.saturating_sub(self.end) - self.fixed_past_end
    }

    /// Used pages, including fixed pages.
    pub(crate) fn used(&self) -> u64 {
        self.used.count()
    }

    /// The number of fixed pages, which all count as used.
    pub(crate) fn fixed(&self) -> u64 {
        let zones = self.end.div_ceil(zone::ZONE_PAGES);
        (0..zones)
            .map(|zone| u64::from(zone::fixed_pages(zone)))
            .sum()
    }

    /// A copy of the used-page bitmap: the image for a checkpoint of the working root.
    pub(crate) fn used_image(&self) -> Bitmap {
        self.used.clone()
    }

    /// High-water mark: pages from here on were never allocated, or were released by [`Allocator::trim_free_tail`].
    pub(crate) fn end(&self) -> u32 {
        self.end
    }

    /// Pages that have file space.
    pub(crate) fn allocated(&self) -> u32 {
        self.allocated
    }

    /// Upper bound on page numbers (exclusive).
    pub(crate) fn limit(&self) -> u32 {
        self.limit
    }

    /// Records that the file has grown to `pages` pages.
    pub(crate) fn grow_to(&mut self, pages: u32) {
        self.allocated = self.allocated.max(pages.min(self.limit));
        self.recount_fixed_pages();
    }

    /// Free pages below the high-water mark.
    pub(crate) fn scattered(&self) -> u64 {
        self.free.count()
    }

    /// Where a run of `count` pages would be allocated below the high-water mark in lowest-first mode.
    pub(crate) fn lowest(&self, count: u32) -> Option<u32> {
        let from = if count == 1 { 0 } else { self.runs_from };
        self.free.next_run(from, count, RUN_SEARCH_LIMIT)
    }

    /// Turns lowest-first allocation on or off. In that mode, the search for multi-page runs starts at `runs_from`.
    pub(crate) fn set_lowest_first(&mut self, lowest_first: bool, runs_from: u32) {
        (self.lowest_first, self.runs_from) = (lowest_first, runs_from);
    }

    /// Allocates one page.
    pub(crate) fn take(&mut self) -> Option<PageNumber> {
        let from = if self.lowest_first { 0 } else { self.cursor };
        let found = self.free.next(from).or_else(|| self.free.next(0));
        let page = match found {
            Some(page) => {
                self.free.remove(page);
                page
            }
            None => self.extend(1)?,
        };
        self.cursor = page + 1;
        self.used.insert(page);
        self.owned.insert(page);
        Some(PageNumber(page))
    }

    /// Allocates `count` contiguous pages.
    pub(crate) fn take_run(&mut self, count: u32) -> Option<PageNumber> {
        if count == 1 {
            return self.take();
        }
        let from = if self.lowest_first {
            self.runs_from
        } else {
            self.cursor
        };
        let found = self
            .free
            .next_run(from, count, RUN_SEARCH_LIMIT)
            .or_else(|| self.free.next_run(0, count, RUN_SEARCH_LIMIT));
        let mut first = found.or_else(|| self.extend(count));
        if first.is_none() && self.has_growth_failed {
            first = self.free.next_run(0, count, u32::MAX);
        }
        let first = first?;
        for page in first..first + count {
            self.free.remove(page);
            self.used.insert(page);
            self.owned.insert(page);
        }
        self.cursor = first + count;
        Some(PageNumber(first))
    }

    /// Records that growing the file failed. The flag is never cleared, because the disk may fill up again.
    pub(crate) fn record_growth_failure(&mut self) {
        self.has_growth_failed = true;
    }

    /// Whether growing the file has ever failed.
    pub(crate) fn has_growth_failed(&self) -> bool {
        self.has_growth_failed
    }

    /// Whether runs of all these lengths could be allocated now, in this order.
    pub(crate) fn has_runs(&mut self, lengths: &[u32]) -> bool {
        let mut taken = Vec::with_capacity(lengths.len());
        for &count in lengths {
            match self.take_run(count) {
                Some(first) => taken.push((first, count)),
                None => break,
            }
        }
        for &(first, count) in &taken {
            self.retire(first, count);
            self.release(first, count);
        }
        taken.len() == lengths.len()
    }

    /// Allocates `count` contiguous pages by raising the high-water mark. Skipped pages become free.
    fn extend(&mut self, count: u32) -> Option<u32> {
        let mut first = self.end;
        // A run must not span the fixed pages at the start of a zone.
        let last_zone = zone::zone_of(first.checked_add(count)? - 1);
        if zone::is_fixed(first) || last_zone != zone::zone_of(first) {
            first = last_zone * zone::ZONE_PAGES + zone::fixed_pages(last_zone);
        }
        let end = first.checked_add(count)?;
        if end > self.allocated {
            return None;
        }
        for page in self.end..first {
            if zone::is_fixed(page) {
                self.used.insert(page);
                self.owned.insert(page);
            } else {
                self.free.insert(page);
            }
        }
        self.end = end;
        if self.fixed_past_end > 0 {
            self.recount_fixed_pages();
        }
        Some(first)
    }

    /// Moves pages to limbo: the working root no longer reaches them, but readers may.
    pub(crate) fn retire(&mut self, first: PageNumber, count: u32) {
        for page in first.0..first.0 + count {
            let was_used = self.used.remove(page);
            assert!(was_used, "page {page} was freed twice");
        }
    }

    /// Releases retired pages that no reader can reach. Those that no checkpoint keeps become free.
    pub(crate) fn release(&mut self, first: PageNumber, count: u32) {
        for page in first.0..first.0 + count {
            assert!(
                !self.used.contains(page),
                "page {page} is released while in use"
            );
            let was_owned = self.owned.remove(page);
            assert!(was_owned, "page {page} was released twice");
            self.refresh_word(page as usize / 64, 1 << (page % 64));
        }
    }

    /// Keeps the pages of `image` while its checkpoint is being written.
    pub(crate) fn begin_image(&mut self, image: Arc<Bitmap>) {
        assert!(
            self.in_flight.is_none(),
            "another checkpoint is in progress"
        );
        self.in_flight = Some(image);
    }

    /// Makes the in-flight image the current one, and frees the pages that only the oldest image kept.
    pub(crate) fn finish_image(&mut self) {
        let Some(newest) = self.in_flight.take() else {
            unreachable!("finish_image was called without begin_image")
        };
        let oldest = std::mem::replace(
            &mut self.previous,
            std::mem::replace(&mut self.current, newest),
        );
        for index in 0..oldest.words() {
            self.refresh_word(index, oldest.word(index));
        }
    }

    /// The image of the last checkpoint.
    pub(crate) fn current_image(&self) -> &Arc<Bitmap> {
        &self.current
    }

    /// Records that the file is being truncated to `pages` pages.
    pub(crate) fn end_file_at(&mut self, pages: u32) {
        assert!(self.end <= pages, "cannot truncate allocated pages");
        self.allocated = self.allocated.min(pages);
        self.recount_fixed_pages();
    }

    /// Lowers the high-water mark past trailing free pages. Returns the number of pages that the file still needs.
    pub(crate) fn trim_free_tail(&mut self) -> u32 {
        while let Some(last) = self.end.checked_sub(1) {
            let zone = zone::zone_of(last);
            if zone::is_fixed(last) && zone > 0 {
                self.used.remove(last);
                self.owned.remove(last);
            } else if !self.free.remove(last) {
                break;
            }
            self.end = last;
        }
        self.recount_fixed_pages();
        self.cursor = self.cursor.min(self.end);
        let images = [&self.current, &self.previous]
            .into_iter()
            .chain(&self.in_flight);
        let kept = images.filter_map(|image| image.last()).max();
        self.end.max(kept.map_or(0, |last| last + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn available_matches_the_number_of_allocatable_pages() {
        for beyond in 0..10 {
            let mut allocator = Allocator::new(2 * zone::ZONE_PAGES, zone::ZONE_PAGES + beyond);
            let available = allocator.available();
            assert!(available > 0);
            let mut taken = 0;
            while allocator.take().is_some() {
                taken += 1;
            }
            assert_eq!(
                (taken, allocator.available()),
                (available, 0),
                "{beyond} pages beyond"
            );
        }
    }

    /// An allocator whose file is full except for many isolated free pages, more than the search limit, and two adjacent free pages
    /// after them.
    fn scattered() -> Allocator {
        let mut allocator = Allocator::new(zone::ZONE_PAGES, 4 * RUN_SEARCH_LIMIT);
        let taken: Vec<_> = std::iter::from_fn(|| allocator.take()).collect();
        let isolated_pages = taken.iter().step_by(2).take(RUN_SEARCH_LIMIT as usize + 10);
        for &page in isolated_pages.chain(&taken[taken.len() - 2..]) {
            allocator.retire(page, 1);
            allocator.release(page, 1);
        }
        allocator
    }

    #[test]
    fn run_search_is_exhaustive_after_file_growth_fails() {
        let mut allocator = scattered();
        let available = allocator.available();
        assert_eq!(allocator.take_run(2), None, "the file should grow instead");
        allocator.record_growth_failure();
        assert!(!allocator.has_runs(&[2, 2]) && !allocator.has_runs(&[3]));
        assert!(allocator.has_runs(&[2]) && allocator.has_runs(&[2]));
        assert_eq!(
            allocator.available(),
            available,
            "has_runs must not allocate pages"
        );
        assert!(allocator.take_run(2).is_some());
        assert_eq!(allocator.available(), available - 2);
    }
}
