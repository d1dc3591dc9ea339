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
//!
//! *Unsettled* pages, mostly index pages, are soon replaced, and *settled* pages stay. If the two kinds alternated in the file, the
//! freed pages would be isolated, and a checkpoint would need one disk request for each. So unsettled pages claim whole *extents*
//! of 64 pages, which is one bitmap word. A claim only guides placement: it ends when space is scarce, and with each checkpoint.
//!
//! Every search restarts at the beginning of the file when a checkpoint has freed pages. Single pages then fill the low gaps, and the
//! free pages above them merge into runs. A search that only moved on would cut up every free run, and the file would keep growing.

use super::bitmap::Bitmap;
use super::identity::PageNumber;
use super::zone;
use crate::planted::{PlantedBug, is_planted};
use std::collections::BTreeMap;
use std::sync::Arc;

const EXTENT_PAGES: u32 = u64::BITS;

/// A store with fewer used pages claims no extents, because they would noticeably add to its size.
const MIN_PAGES_FOR_CLAIMS: u64 = 16 * EXTENT_PAGES as u64;

/// The search for an extent to claim examines this many, and stops at one with [`GOOD_EXTENT_PAGES`] free pages.
const CLAIM_SEARCH_LIMIT: usize = 64;
const GOOD_EXTENT_PAGES: u32 = 40;

/// A claim prefers the end of the file to isolated free pages while those are at most the used pages divided by this.
const SKIPPED_PAGES_DIVISOR: u64 = 32;

/// With fewer pages at the end of the file, those are left for large values that have been admitted already.
const MIN_END_PAGES_FOR_CLAIMS: u32 = 1024;

/// The state of every page number.
#[derive(Debug)]
pub(crate) struct Allocator {
    /// The free pages outside claimed extents.
    free: Bitmap,
    /// The free pages in claimed extents.
    claimed_free: Bitmap,
    /// The numbers of the claimed extents.
    claims: Bitmap,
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
    /// Where the next search in `free` starts.
    cursor: u32,
    /// Where the next search for a run of each length starts, so that gaps that are too short are passed once per checkpoint.
    run_cursors: BTreeMap<u32, u32>,
    /// Where the next search in `claimed_free` starts.
    claimed_cursor: u32,
    /// The extent at which the next search for a claim starts.
    next_extent: u32,
    /// Allocate the lowest free page first, so that the file can shrink.
    lowest_first: bool,
    /// Where the search for multi-page runs starts; 0 unless `lowest_first` is set.
    runs_from: u32,
    /// Growing the file has failed before, so no extents are claimed.
    has_growth_failed: bool,
}

impl Allocator {
    /// An empty allocator for pages below `limit`, with file space for those below `allocated`.
    pub(crate) fn new(limit: u32, allocated: u32) -> Allocator {
        let empty_image = Arc::new(Bitmap::default());
        let mut allocator = Allocator {
            free: Bitmap::default(),
            claimed_free: Bitmap::default(),
            claims: Bitmap::default(),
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
            run_cursors: BTreeMap::new(),
            claimed_cursor: 0,
            next_extent: 0,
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
            let free = if self.claims.contains(index as u32) {
                &mut self.claimed_free
            } else {
                &mut self.free
            };
            free.set_word(index, free.word(index) | fresh);
        }
    }

    /// Single pages that can be allocated without growing the file.
    pub(crate) fn available(&self) -> u64 {
        self.scattered() + u64::from(self.available_at_end())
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
        self.free.count() + self.claimed_free.count()
    }

    /// Where a run of `count` pages would be allocated below the high-water mark. For a single page, this holds in lowest-first mode.
    pub(crate) fn lowest(&self, count: u32) -> Option<u32> {
        if count == 1 {
            return self.free.next(0);
        }
        let cursor = self.run_cursors.get(&count).copied();
        self.free.next_run(cursor.unwrap_or(self.runs_from), count)
    }

    /// Turns lowest-first allocation on or off. In that mode, the search for multi-page runs starts at `runs_from`.
    pub(crate) fn set_lowest_first(&mut self, lowest_first: bool, runs_from: u32) {
        self.end_claims();
        self.run_cursors.clear();
        (self.lowest_first, self.runs_from) = (lowest_first, runs_from);
    }

    /// Allocates one settled page.
    pub(crate) fn take(&mut self) -> Option<PageNumber> {
        // The last leaf of the history is copied often. Starting before the cursor refills the gaps that its copies leave.
        let from = if self.lowest_first {
            0
        } else {
            self.cursor.saturating_sub(EXTENT_PAGES)
        };
        let found = self.free.next(from).or_else(|| self.free.next(0));
        let Some(page) = found.or_else(|| self.extend(1)) else {
            return self.take_claimed();
        };
        if !(from..self.cursor).contains(&page) {
            self.cursor = page + 1;
        }
        self.free.remove(page);
        Some(self.mark_used(page))
    }

    /// Allocates one unsettled page.
    pub(crate) fn take_unsettled(&mut self) -> Option<PageNumber> {
        let may_claim = !self.lowest_first
            && !self.has_growth_failed
            && self.used.count() >= MIN_PAGES_FOR_CLAIMS;
        if may_claim && self.claimed_free.count() == 0 {
            self.claim_extent();
        }
        self.take_claimed().or_else(|| self.take())
    }

    fn take_claimed(&mut self) -> Option<PageNumber> {
        let free = &mut self.claimed_free;
        let page = free.next(self.claimed_cursor).or_else(|| free.next(0))?;
        free.remove(page);
        self.claimed_cursor = page + 1;
        Some(self.mark_used(page))
    }

    fn mark_used(&mut self, page: u32) -> PageNumber {
        self.used.insert(page);
        self.owned.insert(page);
        PageNumber(page)
    }

    /// The extent that is best to claim.
    fn choose_extent(&mut self) -> u32 {
        let (mut best_pages, mut best) = (0, self.end / EXTENT_PAGES);
        for _ in 0..CLAIM_SEARCH_LIMIT {
            let from = self.next_extent.saturating_mul(EXTENT_PAGES);
            let Some(page) = self.free.next(from).or_else(|| self.free.next(0)) else {
                break;
            };
            let extent = page / EXTENT_PAGES;
            self.next_extent = extent + 1;
            let pages = self.free.word(extent as usize).count_ones();
            if pages >= GOOD_EXTENT_PAGES {
                return extent;
            }
            if extent == best && best_pages > 0 {
                // The search has wrapped around.
                break;
            }
            if pages > best_pages {
                (best_pages, best) = (pages, extent);
            }
        }
        let may_skip = self.free.count() <= self.used.count() / SKIPPED_PAGES_DIVISOR;
        if may_skip && self.available_at_end() >= MIN_END_PAGES_FOR_CLAIMS {
            self.end / EXTENT_PAGES
        } else {
            best
        }
    }

    /// Claims an extent, and raises the high-water mark to its end.
    fn claim_extent(&mut self) {
        let extent = self.choose_extent();
        while self.end / EXTENT_PAGES == extent
            && let Some(page) = self.extend(1)
        {
            self.free.insert(page);
        }
        let index = extent as usize;
        self.claimed_free.set_word(index, self.free.word(index));
        self.free.set_word(index, 0);
        self.claims.insert(extent);
    }

    /// Makes the free pages of all claimed extents available to any allocation.
    fn end_claims(&mut self) {
        let claimed_free = std::mem::take(&mut self.claimed_free);
        for index in 0..claimed_free.words() {
            let word = self.free.word(index) | claimed_free.word(index);
            self.free.set_word(index, word);
        }
        self.claims = Bitmap::default();
    }

    /// Allocates `count` contiguous pages: the lowest free run, or else at the end of the file.
    pub(crate) fn take_run(&mut self, count: u32) -> Option<PageNumber> {
        if count == 1 {
            return self.take();
        }
        let found = self.lowest(count);
        self.run_cursors.insert(count, found.unwrap_or(self.end));
        let first = found
            .or_else(|| (self.runs_from > 0).then(|| self.free.next_run(0, count))?)
            .or_else(|| self.extend(count))
            .or_else(|| {
                self.end_claims();
                self.free.next_run(0, count)
            })?;
        for page in first..first + count {
            self.free.remove(page);
            self.mark_used(page);
        }
        Some(PageNumber(first))
    }

    /// Records that growing the file failed. The flag is never cleared, because the disk may fill up again.
    pub(crate) fn record_growth_failure(&mut self) {
        self.end_claims();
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

    /// Asserts that writing `pages` destroys nothing that a checkpoint on disk needs.
    pub(crate) fn assert_writable(&self, pages: &Bitmap) {
        // The simulator has to find this bug by its effects.
        if is_planted(PlantedBug::PageReusedTooEarly) {
            return;
        }
        for index in 0..pages.words() {
            let kept = pages.word(index) & (self.current.word(index) | self.previous.word(index));
            assert!(
                kept == 0,
                "page {} would be overwritten while a checkpoint references it",
                index * 64 + kept.trailing_zeros() as usize
            );
        }
        assert!(
            pages.last() < Some(self.end),
            "a page would be written that was never allocated"
        );
    }

    /// Keeps the pages of `image` while its checkpoint is being written.
    pub(crate) fn begin_image(&mut self, image: Arc<Bitmap>) {
        assert!(
            self.in_flight.is_none(),
            "another checkpoint is in progress"
        );
        self.end_claims();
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
        (self.cursor, self.next_extent) = (0, 0);
        self.run_cursors.clear();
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
        self.end_claims();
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
    use reeve_random::SplitMix64;

    /// The most requests per page that a checkpoint may need, once the history has filled the gaps.
    const MAX_REQUESTS_PER_PAGE: f64 = 1.0 / 8.0;

    fn free(allocator: &mut Allocator, page: PageNumber) {
        allocator.retire(page, 1);
        allocator.release(page, 1);
    }

    #[test]
    fn a_page_is_writable_only_after_two_checkpoints_without_it() {
        let mut allocator = Allocator::new(zone::ZONE_PAGES, zone::ZONE_PAGES);
        let page = allocator.take().unwrap();
        let mut dirty = Bitmap::default();
        dirty.insert(page.0);
        let is_writable_after_checkpoint = |allocator: &mut Allocator| {
            allocator.begin_image(Arc::new(allocator.used_image()));
            allocator.finish_image();
            let allocator = &*allocator;
            std::panic::catch_unwind(|| allocator.assert_writable(&dirty)).is_ok()
        };
        assert!(!is_writable_after_checkpoint(&mut allocator));
        free(&mut allocator, page);
        assert!(!is_writable_after_checkpoint(&mut allocator));
        assert!(is_writable_after_checkpoint(&mut allocator));
    }

    #[test]
    fn the_dirty_pages_of_random_puts_stay_adjacent() {
        let mut allocator = Allocator::new(zone::ZONE_PAGES, zone::ZONE_PAGES);
        let mut random = SplitMix64::new(1);
        let mut index: Vec<_> = (0..1200).map(|_| allocator.take().unwrap()).collect();
        // Old history with isolated free pages, which the index must not reuse forever.
        let history: Vec<_> = (0..4000).map(|_| allocator.take().unwrap()).collect();
        for page in history.into_iter().step_by(4) {
            free(&mut allocator, page);
        }
        let mut last_leaf = allocator.take().unwrap();
        for checkpoint in 0..10 {
            // Each put copies an index page and the last leaf of the history, which twelve puts fill.
            for put in 0..12_000 {
                let slot = &mut index[(random.draw() % 1200) as usize];
                let old = std::mem::replace(slot, allocator.take_unsettled().unwrap());
                free(&mut allocator, old);
                let old = std::mem::replace(&mut last_leaf, allocator.take().unwrap());
                if put % 12 != 0 {
                    free(&mut allocator, old);
                }
            }
            let mut dirty = allocator.used_image();
            dirty.remove_all(allocator.current_image());
            let starts_request = |page: &u32| dirty.contains(*page) && !dirty.contains(page - 1);
            let requests = (1..allocator.end()).filter(starts_request).count();
            assert!(
                checkpoint < 5 || requests as f64 <= dirty.count() as f64 * MAX_REQUESTS_PER_PAGE,
                "checkpoint {checkpoint}: {requests} requests for {} pages",
                dirty.count()
            );
            allocator.begin_image(Arc::new(allocator.used_image()));
            allocator.finish_image();
        }
    }

    /// Replaces random records of a constant set, and returns the high-water mark in percent of the used pages. A record is a run
    /// of 2 to `longest_run` pages with a probability of `run_percent`, and a single page otherwise.
    fn size_under_overwrites(run_percent: u64, longest_run: u64) -> u64 {
        const RECORDS: u64 = 10_000;
        let mut allocator = Allocator::new(u32::MAX, 0);
        let mut random = SplitMix64::new(run_percent);
        let mut records = vec![None; RECORDS as usize];
        for step in 0..20 * RECORDS {
            let is_run = random.draw() % 100 < run_percent;
            let count = 1 + u32::from(is_run) * (1 + random.draw() % (longest_run - 1)) as u32;
            let slot = (random.draw() % RECORDS) as usize;
            let first = loop {
                let found = if count == 1 && slot.is_multiple_of(4) {
                    allocator.take_unsettled()
                } else {
                    allocator.take_run(count)
                };
                match found {
                    Some(first) => break first,
                    None => allocator.grow_to(allocator.allocated() + 256),
                }
            };
            if let Some((first, count)) = records[slot].replace((first, count)) {
                allocator.retire(first, count);
                allocator.release(first, count);
            }
            if step.is_multiple_of(RECORDS / 16) {
                allocator.begin_image(Arc::new(allocator.used_image()));
                allocator.finish_image();
            }
        }
        u64::from(allocator.end()) * 100 / allocator.used()
    }

    #[test]
    fn a_mix_of_runs_and_single_pages_reuses_the_free_pages() {
        let mixes = [(1, 32), (1, 190), (10, 32), (50, 3), (50, 16)];
        let sizes = mixes.map(|(percent, longest)| size_under_overwrites(percent, longest));
        assert!(sizes.iter().all(|percent| *percent <= 160), "{sizes:?}");
    }

    #[test]
    fn claims_neither_hide_nor_duplicate_free_pages() {
        for seed in 0..20 {
            let mut random = SplitMix64::new(seed);
            // The file ends shortly after the start of a zone.
            let mut allocator =
                Allocator::new(u32::MAX, zone::ZONE_PAGES + (random.draw() % 200) as u32);
            let mut taken = Vec::new();
            while allocator.available() > 1000 {
                taken.push(allocator.take().unwrap());
            }
            let capacity = allocator.available() + taken.len() as u64;
            for _ in 0..20_000 {
                let count = 1 + (random.draw() % 3) as u32;
                let (first, count) = match random.draw() % 100 {
                    0..30 => (allocator.take_unsettled(), 1),
                    30..50 => (allocator.take_run(count), count),
                    _ => {
                        let at = (random.draw() % taken.len() as u64) as usize;
                        free(&mut allocator, taken.swap_remove(at));
                        continue;
                    }
                };
                assert!(first.is_some() || count > 1 || allocator.available() == 0);
                taken.extend(
                    first
                        .iter()
                        .flat_map(|first| first.0..first.0 + count)
                        .map(PageNumber),
                );
                assert_eq!(allocator.available() + taken.len() as u64, capacity);
            }
            assert_eq!(allocator.used() - allocator.fixed(), taken.len() as u64);
            assert!(taken.iter().all(|page| !zone::is_fixed(page.0)));
        }
    }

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

    #[test]
    fn a_run_is_found_behind_many_isolated_free_pages() {
        let mut allocator = Allocator::new(zone::ZONE_PAGES, 8000);
        let taken: Vec<_> = std::iter::from_fn(|| allocator.take()).collect();
        let isolated_pages = taken.iter().step_by(2).take(3000);
        for &page in isolated_pages.chain(&taken[taken.len() - 2..]) {
            free(&mut allocator, page);
        }
        let available = allocator.available();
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
