//! Moves runs (the contiguous pages of a large key or value) towards the start of the file, for defragmentation. Single pages need
//! no special handling, because they move whenever they are copied.

use super::fault::Outcome;
use super::identity::{PAGE_BYTES, PageNumber, Reference};
use super::workspace::Workspace;
use std::collections::BTreeMap;

/// Caches searches for free runs. Freeing a page invalidates the cache.
///
/// In a fragmented file a search examines a thousand free extents, and one leaf may refer to a hundred runs.
#[derive(Debug, Default)]
pub(crate) struct RunSearchCache {
    /// For each run length, the page before which no such free run exists.
    no_run_before: BTreeMap<u32, u32>,
}

impl RunSearchCache {
    /// Whether a free run of `count` pages starts before `page`. On a cache miss, `first` searches for the lowest one.
    fn has_run_before(
        &mut self,
        page: u32,
        count: u32,
        first: impl FnOnce() -> Option<u32>,
    ) -> bool {
        if self
            .no_run_before
            .get(&count)
            .is_some_and(|known| *known >= page)
        {
            return false;
        }
        let first = first().unwrap_or(u32::MAX);
        self.no_run_before.insert(count, first);
        first < page
    }
}

/// The file size in pages needed for `used` pages, including slack for the copies made during defragmentation.
fn pages_for(used: u64) -> u32 {
    (used + used / 32 + 64).min(u64::from(u32::MAX)) as u32
}

impl Workspace {
    /// Turns lowest-first allocation on or off.
    pub(crate) fn prefer_low_pages(&mut self, prefer: bool) {
        self.allocator.set_lowest_first(prefer, 0);
    }

    /// Makes the allocator place single pages before runs. `in_runs` is the number of pages in runs. Returns the boundary between
    /// the two regions.
    pub(crate) fn place_runs_last(&mut self, in_runs: u64) -> PageNumber {
        let single = self.allocator.used().saturating_sub(in_runs);
        let end = single.min(u64::from(u32::MAX)) as u32;
        self.allocator.set_lowest_first(true, end);
        PageNumber(end)
    }

    /// Approximately where the file would end if all used pages were contiguous.
    pub(crate) fn dense_end(&self) -> PageNumber {
        PageNumber(pages_for(self.allocator.used()))
    }

    /// Whether the file is significantly longer than its used pages require.
    pub(crate) fn is_fragmented(&self) -> bool {
        let dense = self.dense_end().0;
        self.allocator.end() > dense.saturating_add(dense / 8 + 64)
    }

    /// Whether the run of `count` pages at `page` extends past `limit` and fits at a lower position.
    pub(crate) fn can_move_down(
        &self,
        page: PageNumber,
        count: u32,
        limit: PageNumber,
        cache: &mut RunSearchCache,
    ) -> bool {
        page.0.saturating_add(count) > limit.0
            && cache.has_run_before(page.0, count, || self.allocator.lowest(count))
    }

    /// Moves the run at `reference` to newly allocated pages and frees the old ones. `bytes` is its copy from
    /// [`Workspace::copy_run`].
    ///
    /// # Errors
    /// [`PageAccessError::NoSpace`](super::fault::PageAccessError::NoSpace). Nothing has changed in that case.
    pub(crate) fn move_run(&mut self, reference: &Reference, bytes: &[u8]) -> Outcome<Reference> {
        let count = (bytes.len() / PAGE_BYTES) as u16;
        self.check_space_with_runs(0, [u32::from(count), 0, 0], false)?;
        let created_stamp = self.min_created_stamp(reference.page);
        let page = self.create_run(count, &[bytes]);
        self.free(reference.page, u32::from(count), created_stamp);
        Ok(Reference {
            page,
            amount: reference.amount,
            ..Reference::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_searches_are_cached() {
        let mut cache = RunSearchCache::default();
        let mut searches = 0;
        let mut has_free_run = |page, count, first| {
            cache.has_run_before(page, count, || {
                searches += 1;
                first
            })
        };
        assert!(!has_free_run(500, 2, None));
        assert!((501..600).all(|page| !has_free_run(page, 2, None)));
        // Runs of another length may fit.
        assert!(has_free_run(500, 3, Some(100)));
        // Simulate that the free run at page 100 has been allocated, so that the next one is at page 700.
        assert!(!has_free_run(500, 3, Some(700)));
        assert!(!has_free_run(600, 3, Some(700)));
        assert!(has_free_run(800, 3, Some(700)));
        assert_eq!(searches, 4);
    }
}
