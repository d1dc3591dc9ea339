//! Reads the used pages of a store into the page cache, in file order.
//!
//! The pages are neither mapped nor verified, so the kernel can reclaim them first, and the store may change meanwhile.

use super::bitmap::Bitmap;
use super::identity::{PAGE_BYTES, PageNumber};
use super::read_plan::{EXTENT_PAGES, length, read_together, uncached_runs};
use super::space::PageSpace;
use super::workspace::Workspace;
use crate::sync::Ordering;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Weak};

/// Runs of free pages are read along with their neighbours, up to the first of these lengths with which everything fits in memory.
const GAP_PAGES: [u32; 4] = [EXTENT_PAGES, 4, 1, 0];

/// The most requests of one step. Pages that are cached already split a read into several requests.
const MAX_REQUESTS: usize = 8;

/// The rest of a warm-up. It does not keep its store open.
#[derive(Debug)]
pub struct WarmUp {
    space: Weak<PageSpace>,
    ranges: VecDeque<Range<u32>>,
    remaining_pages: u64,
}

impl Workspace {
    /// Plans a warm-up, unless the used pages exceed the page cache.
    pub(crate) fn warm_up(&self) -> Option<WarmUp> {
        let limit = self.space.page_cache_bytes() / PAGE_BYTES as u64;
        let used = self.allocator.current_image();
        if used.count() > limit {
            return None;
        }

        let mut plans = GAP_PAGES.iter().map(|gap| ranges_of(used, *gap));
        let ranges = plans.find(|ranges| pages_in(ranges) <= limit)?;
        Some(WarmUp {
            space: Arc::downgrade(&self.space),
            remaining_pages: pages_in(&ranges),
            ranges: ranges.into(),
        })
    }
}

impl WarmUp {
    /// The bytes that are still to be read, or found cached. The warm-up is complete at 0.
    #[must_use]
    pub fn remaining_bytes(&self) -> u64 {
        self.remaining_pages * PAGE_BYTES as u64
    }

    /// Whether the store was closed, which ends the warm-up.
    #[must_use]
    pub fn is_store_closed(&self) -> bool {
        self.space.strong_count() == 0
    }

    /// Reads all the rest at the disk's full speed, for a caller that has no other use for the disk.
    pub fn finish(self) {
        let space = self.space.upgrade();
        if let Some(source) = space.as_ref().and_then(|space| space.source.as_deref()) {
            for range in &self.ranges {
                if !source.is_cached(PageNumber(range.start), length(range)) {
                    source.read_sequentially(PageNumber(range.start), length(range));
                }
            }
        }
    }

    /// Advances by at most `bytes`, but at least a page, and blocks until they are cached. Returns the bytes that it has read.
    pub fn step(&mut self, bytes: u64) -> u64 {
        let space = self.space.upgrade();
        let Some(source) = space.as_ref().and_then(|space| space.source.as_deref()) else {
            self.remaining_pages = 0;
            return 0;
        };

        let mut budget = (bytes / PAGE_BYTES as u64).clamp(1, u32::MAX.into()) as u32;
        let mut requests = Vec::new();
        while budget > 0
            && requests.len() < MAX_REQUESTS
            && let Some(range) = self.ranges.front_mut()
        {
            let mut end = range.start + length(range).min(budget);
            requests.extend(uncached_runs(source, range.start..end));
            if let Some(postponed) = requests.get(MAX_REQUESTS) {
                end = postponed.start;
                requests.truncate(MAX_REQUESTS);
            }

            budget -= end - range.start;
            self.remaining_pages -= u64::from(end - range.start);
            range.start = end;
            if end == range.end {
                self.ranges.pop_front();
            }
        }

        read_together(source, &requests);
        pages_in(&requests) * PAGE_BYTES as u64
    }
}

impl PageSpace {
    /// How much of the file the kernel's page cache is expected to hold: the mapped pages, and as many again in the memory that
    /// is set aside for peaks of load.
    #[must_use]
    pub fn page_cache_bytes(&self) -> u64 {
        self.cache_bytes.load(Ordering::Relaxed).saturating_mul(2)
    }
}

fn pages_in(ranges: &[Range<u32>]) -> u64 {
    ranges.iter().map(length).map(u64::from).sum()
}

/// The ranges that cover `used`, including gaps of up to `gap` pages.
fn ranges_of(used: &Bitmap, gap: u32) -> Vec<Range<u32>> {
    let mut ranges: Vec<Range<u32>> = Vec::new();
    for page in std::iter::successors(used.next(0), |page| used.next(page + 1)) {
        match ranges.last_mut() {
            Some(range) if page - range.end <= gap => range.end = page + 1,
            _ => ranges.push(page..page + 1),
        }
    }
    ranges
}
