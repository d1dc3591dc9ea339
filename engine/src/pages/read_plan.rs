//! Turns page faults into as few disk requests as is worthwhile.
//!
//! A point read gets only its pages, and neighbouring faults share a request. A batch also *reads around*, that is, it reads the
//! whole aligned extent of a missing page into the page cache, in two cases:
//!
//! - The store fits in the page cache, so every extent is worth having.
//! - A full scan reads an index. Index pages fill extents of their own, in no order (see [`super::allocator`]).
//!
//! The history is written in file order, but into the holes between pages of other ages, which would be evicted before a scan reaches
//! them. So a scan of the history of a large store only reads across wider gaps.
//!
//! Memory may be shorter than it seems. Reading around therefore incurs a debt, of which each loaded page pays off one page, and it
//! stops while the debt is at its limit.

use super::fault::{PageAccess, PageFault};
use super::identity::{PAGE_BYTES, PageNumber};
use super::source::PageSource;
use super::space::PageSpace;
use crate::sync::Ordering;
use std::collections::VecDeque;
use std::ops::Range;

/// Reads separated by at most this many pages are merged. Reading the gap is faster than starting another read.
const GAP_PAGES: u32 = 4;

/// The same for a full scan, which may use the pages in the gap later.
const SCAN_GAP_PAGES: u32 = 16;

/// The size of an extent (256 KiB), which is the largest request that cloud volumes count as one operation.
pub(super) const EXTENT_PAGES: u32 = 32;

/// Reads are merged up to this size (1 MiB), so that none occupies the disk for long.
const MAX_MERGED_PAGES: u32 = 128;

/// A cloud volume transfers about this many pages in the time of one small request.
const PAGES_PER_COST: u32 = 8;

/// A load with more faults than this is not for a single value.
const MAX_POINT_FAULTS: usize = 4;

/// The disk requests that bring the pages of some faults into the page cache.
///
/// The *cost* of a request is its load on the disk, where 1 stands for a single page.
#[derive(Debug)]
pub struct ReadPlan<'a> {
    source: Option<&'a dyn PageSource>,
    requests: VecDeque<Range<u32>>,
    missing_pages: u32,
}

impl ReadPlan<'_> {
    /// How many of the wanted pages were not in the page cache.
    #[must_use]
    pub fn missing_pages(&self) -> u32 {
        self.missing_pages
    }

    /// Whether no request is left.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.requests.is_empty()
    }

    /// The cost of the requests that [`ReadPlan::read`] would issue with this limit.
    #[must_use]
    pub fn next_cost(&self, limit: u32) -> u32 {
        self.next_requests(limit).map(cost_of).sum()
    }

    /// Issues the next requests at once, and waits for them: at least one, and as many as cost at most `limit`. Errors are reported
    /// when the pages are loaded.
    pub fn read(&mut self, limit: u32) {
        let count = self.next_requests(limit).count();
        let requests: Vec<_> = self.requests.drain(..count).collect();
        if let Some(source) = self.source {
            read_together(source, &requests);
        }
    }

    fn next_requests(&self, limit: u32) -> impl Iterator<Item = &Range<u32>> {
        let mut total = 0;
        self.requests.iter().take_while(move |request| {
            let is_first = total == 0;
            total += cost_of(request);
            is_first || total <= limit
        })
    }
}

fn cost_of(request: &Range<u32>) -> u32 {
    1 + length(request) / PAGES_PER_COST
}

pub(super) fn length(pages: &Range<u32>) -> u32 {
    pages.end - pages.start
}

impl PageSpace {
    /// Plans the disk requests for `faults`. Carry them out, and then call [`PageSpace::finish_load`]. That equals
    /// [`PageSpace::load_pages`], but lets the caller pace the requests.
    #[must_use]
    pub fn plan_reads(&self, faults: &[PageFault]) -> ReadPlan<'_> {
        let mut plan = self.plan_exact_reads(faults);
        let (Some(source), Some(first)) = (plan.source, faults.first()) else {
            return plan;
        };

        let fits = self.used_bytes.load(Ordering::Relaxed) <= self.page_cache_bytes();
        let requests = Vec::from(plan.requests);
        let requests = match first.access {
            PageAccess::Lookup if !fits || faults.len() <= MAX_POINT_FAULTS => requests,
            PageAccess::HistoryScan if !fits => merge(requests, SCAN_GAP_PAGES),
            _ => merge(self.read_around(source, requests), 0),
        };
        plan.requests = requests.into();
        plan
    }

    /// Like [`PageSpace::plan_reads`], but never reads around, for a caller whose latency matters most.
    #[must_use]
    pub fn plan_exact_reads(&self, faults: &[PageFault]) -> ReadPlan<'_> {
        let source = self.source.as_deref();
        let mut missing = Vec::new();
        if let Some(source) = source {
            let wanted = faults.iter().filter(|fault| self.is_wanted(fault));
            for pages in merge(wanted.map(PageFault::pages).collect(), 0) {
                missing.extend(uncached_runs(source, pages));
            }
        }

        ReadPlan {
            source,
            missing_pages: missing.iter().map(length).sum(),
            requests: merge(missing, GAP_PAGES).into(),
        }
    }

    /// Extends ascending requests to their extents, as far as the debt allows. An extension ends at a cached page, because the
    /// kernel would split the request there.
    fn read_around(&self, source: &dyn PageSource, requests: Vec<Range<u32>>) -> Vec<Range<u32>> {
        let mut extended: Vec<Range<u32>> = Vec::new();
        for mut request in requests {
            let covered = extended.last().map_or(0, |last| last.end);
            request.start = request.start.max(covered);
            if request.is_empty() {
                continue;
            }

            let start = covered.max(request.start - request.start % EXTENT_PAGES);
            let end = request.end.checked_next_multiple_of(EXTENT_PAGES);
            let end = end.unwrap_or(u32::MAX).min(source.pages());
            let mut wide = request.clone();
            for run in uncached_runs(source, start..end) {
                if run.start < request.end && request.start < run.end {
                    wide = wide.start.min(run.start)..wide.end.max(run.end);
                }
            }

            let is_allowed = self.borrow_pages(length(&wide) - length(&request));
            extended.push(if is_allowed { wide } else { request });
        }
        extended
    }

    /// Adds to the debt of reading around, unless it would exceed what the page cache can hold.
    fn borrow_pages(&self, pages: u32) -> bool {
        let limit = self.page_cache_bytes() / PAGE_BYTES as u64;
        let add = |debt: u64| Some(debt + u64::from(pages)).filter(|debt| *debt <= limit);
        self.update_debt(add)
    }

    pub(super) fn repay_read_around(&self, loaded: &PageFault) {
        self.update_debt(|debt| debt.checked_sub(loaded.count.into()));
    }

    fn update_debt(&self, update: impl FnMut(u64) -> Option<u64>) -> bool {
        self.read_around_debt
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, update)
            .is_ok()
    }
}

/// Issues all requests, and then waits for them.
pub(super) fn read_together(source: &dyn PageSource, requests: &[Range<u32>]) {
    for request in requests {
        source.prefetch(PageNumber(request.start), length(request));
    }
    for request in requests {
        source.await_prefetch(PageNumber(request.start), length(request));
    }
}

/// The maximal runs within `pages` that are not in the page cache.
pub(super) fn uncached_runs(source: &dyn PageSource, pages: Range<u32>) -> Vec<Range<u32>> {
    let mut runs: Vec<Range<u32>> = Vec::new();
    if source.is_cached(PageNumber(pages.start), length(&pages)) {
        return runs;
    }
    if length(&pages) == 1 {
        return vec![pages];
    }

    for first in pages.clone().step_by(u32::BITS as usize) {
        let count = (pages.end - first).min(u32::BITS);
        let cached = source.cached_around(PageNumber(first), PageNumber(first), count);
        for page in (first..first + count).filter(|page| cached >> (page - first) & 1 == 0) {
            match runs.last_mut() {
                Some(run) if run.end == page => run.end += 1,
                _ => runs.push(page..page + 1),
            }
        }
    }
    runs
}

/// Sorts ranges of pages, and merges those that are at most `gap` pages apart.
pub(super) fn merge(mut ranges: Vec<Range<u32>>, gap: u32) -> Vec<Range<u32>> {
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, merged| {
        let is_near = next.start.saturating_sub(merged.end) <= gap;
        let joins =
            next.start < merged.end || is_near && next.end - merged.start <= MAX_MERGED_PAGES;
        if joins {
            merged.end = merged.end.max(next.end);
        }
        joins
    });
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_are_read_in_one_bounded_request() {
        let pages = vec![9..10, 100..120, 2..5, 110..111, 14..15, 20..21, 124..125];
        assert_eq!(merge(pages.clone(), GAP_PAGES), [2..15, 20..21, 100..125]);
        assert_eq!(
            merge(pages, 0),
            [2..5, 9..10, 14..15, 20..21, 100..120, 124..125]
        );
        assert_eq!(merge(vec![0..64, 64..128, 128..129], 0), [0..128, 128..129]);
    }
}
