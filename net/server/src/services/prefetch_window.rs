//! Limits the pages that one read prefetches to those that it can use before they are evicted.
//!
//! Without a limit, many readers of a store that exceeds the cache evict each other's prefetched pages, and load them again and again.

use reeve_engine::pages::{PageFault, PageNumber};

#[derive(Debug, Default)]
pub(super) struct PrefetchWindow {
    /// The first page of each fault in the previous load.
    loaded: Vec<PageNumber>,
    /// The maximum number of faults per load; `None` until a page is evicted before its use.
    size: Option<usize>,
}

impl PrefetchWindow {
    /// Shortens a list of faults, which is in the order of their use. The first one always stays.
    pub(super) fn limit(&mut self, faults: &mut Vec<PageFault>) {
        self.adapt(faults.first().map(|fault| fault.page));
        faults.truncate(self.size.unwrap_or(usize::MAX));
        self.loaded.clear();
        self.loaded.extend(faults.iter().map(|fault| fault.page));
    }

    fn adapt(&mut self, needed: Option<PageNumber>) {
        self.size = match self.loaded.iter().position(|page| Some(*page) == needed) {
            // Only the pages before this one lasted long enough.
            Some(used) => Some(used.max(1)),
            None => self.size.map(|size| size.saturating_add(1)),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_engine::pages::Generation;

    const PAGES: u32 = 10_000;

    /// Reads all pages in order, where `kept(page)` pages of a load survive until their use. Returns the loads and the loaded pages.
    fn scan(kept: impl Fn(u32) -> usize) -> (usize, usize) {
        let fault = |page| PageFault {
            page: PageNumber(page),
            count: 1,
            checksum: 0,
            generation: Generation::NONE,
            write_out: 0,
            access: reeve_engine::pages::PageAccess::Lookup,
        };
        let (mut window, mut next, mut loads, mut pages) = (PrefetchWindow::default(), 0, 0, 0);
        while next < PAGES {
            let mut faults = Vec::from_iter((next..PAGES).take(64).map(fault));
            window.limit(&mut faults);
            assert_eq!(faults[0], fault(next));
            (loads, pages) = (loads + 1, pages + faults.len());
            next += faults.len().min(kept(next)) as u32;
        }
        (loads, pages)
    }

    #[test]
    fn a_read_whose_pages_are_evicted_loads_at_most_twice_what_it_uses() {
        for kept in [1, 2, 5, 30] {
            let (_, pages) = scan(|_| kept);
            assert!(
                pages <= 2 * PAGES as usize,
                "{pages} pages if {kept} are kept"
            );
        }
    }

    #[test]
    fn the_window_is_unlimited_at_first_and_opens_again() {
        assert_eq!(scan(|_| usize::MAX), (157, PAGES as usize));
        let (loads, _) = scan(|page| if page < 10 { 1 } else { usize::MAX });
        assert!(loads < 157 + 64, "{loads} loads");
    }
}
