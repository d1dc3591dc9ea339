//! Recycles the buffers of frequently modified pages, to make copy-on-write cheap.
//!
//! Each batch modifies a copy of a page, usually in only a few cache lines. The successive versions of a page, each with its own
//! page number, form a *chain*. Once no reader holds an old version, its buffer becomes the chain's *spare*. It lacks only the
//! lines modified since, so the next copy moves a few hundred bytes instead of 8 KiB.

use super::identity::{PAGE_BYTES, PageBytes, PageNumber};
use super::image::{ImagePool, PageImage};
use super::lines::Lines;
use super::prefetch::prefetch_lines;

/// Maximum number of chains, each with one spare (32 MiB). A chain ends when its page is written.
const MAX_CHAINS: usize = if cfg!(test) { 16 } else { 4096 };

/// Spares take at most 1/16 of the cache budget. `MIN_CHAINS` chains are always allowed, which is enough for the root-to-leaf
/// paths.
const CACHE_DIVISOR: u64 = 16;
const MIN_CHAINS: usize = 16;

/// Slots in the direct-mapped index of page numbers. A collision ends the older chain.
const INDEX_SLOTS: usize = MAX_CHAINS * 16;

/// Number of recent versions per chain whose modified lines are recorded.
const HISTORY_LENGTH: usize = 8;

/// The limit on the modified lines that are prefetched. A few writes modify fewer, and the CPU prefetches long runs by itself.
const PREFETCHED_LINES: usize = 8;

/// Identifies one version in one chain.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct ChainVersion {
    chain: u16,
    version: u64,
}

#[derive(Debug)]
struct Chain {
    /// The page number of the newest version, or `NONE` if the chain has ended.
    page: PageNumber,
    /// The newest version. The counter keeps increasing when this entry is reused for another chain.
    version: u64,
    /// Versions below this belong to an earlier chain in this entry.
    first_version: u64,
    /// The lines that each recent version modified, indexed by version modulo the length.
    changes: [Lines; HISTORY_LENGTH],
    /// An unreferenced buffer and the version that it holds.
    spare: Option<(PageImage, u64)>,
}

impl Chain {
    /// The lines in which `version` differs from the newest version.
    fn changed_since(&self, version: u64) -> Lines {
        if self.version - version > HISTORY_LENGTH as u64 {
            return Lines::ALL;
        }
        let later_changes = (version + 1..=self.version)
            .map(|version| self.changes[version as usize % HISTORY_LENGTH]);
        later_changes.fold(Lines::HEADER, Lines::with)
    }

    fn newest_changes(&mut self) -> &mut Lines {
        &mut self.changes[self.version as usize % HISTORY_LENGTH]
    }
}

/// All chains and their spare buffers.
#[derive(Debug)]
pub(super) struct BufferRecycler {
    chains: Vec<Chain>,
    max_chains: usize,
    /// Indexes of ended chains, for reuse.
    unused: Vec<u16>,
    /// Maps a page number to the chain whose newest version it may be.
    index: Box<[u16]>,
}

impl BufferRecycler {
    /// Sizes the recycler for a cache budget of `cache_bytes`.
    pub(super) fn new(cache_bytes: u64) -> BufferRecycler {
        let pages = usize::try_from(cache_bytes / CACHE_DIVISOR / PAGE_BYTES as u64);
        BufferRecycler {
            max_chains: pages.map_or(MAX_CHAINS, |pages| pages.clamp(MIN_CHAINS, MAX_CHAINS)),
            chains: Vec::new(),
            unused: Vec::new(),
            index: vec![0; INDEX_SLOTS].into(),
        }
    }

    #[inline]
    fn find(&self, page: PageNumber) -> Option<usize> {
        let number = usize::from(self.index[page.0 as usize % INDEX_SLOTS]);
        (self.chains.get(number)?.page == page).then_some(number)
    }

    /// The set in which modifications of `page` must be recorded, if it is in a chain.
    #[inline]
    pub(super) fn changes_of(&mut self, page: PageNumber) -> Option<&mut Lines> {
        let number = self.find(page)?;
        Some(self.chains[number].newest_changes())
    }

    /// Prefetches the lines that [`BufferRecycler::copy`] would copy for `page`, and the spare's lines at the `edited` offsets.
    pub(super) fn prefetch(&self, (page, bytes): (PageNumber, &PageBytes), edited: [usize; 3]) {
        let Some(chain) = self.find(page).map(|number| &self.chains[number]) else {
            return;
        };
        let Some((spare, version)) = &chain.spare else {
            return;
        };
        let prefetch = |page: &PageBytes, at| prefetch_lines(page.get(at..=at).unwrap_or_default());
        for at in chain
            .changed_since(*version)
            .offsets()
            .take(PREFETCHED_LINES)
        {
            prefetch(bytes, at);
            prefetch(spare.page(), at);
        }
        for at in edited {
            prefetch(spare.page(), at);
        }
    }

    /// Copies the `bytes` of `page` into a buffer for its next version, which has the page number `copy`. Returns that buffer and
    /// the position of `page` in its chain.
    pub(super) fn copy(
        &mut self,
        (page, bytes): (PageNumber, &PageBytes),
        copy: PageNumber,
        pool: &mut ImagePool,
    ) -> (PageImage, Option<ChainVersion>) {
        let Some(number) = self.find(page).or_else(|| self.begin()) else {
            return (pool.copy_of(bytes), None);
        };
        let slot = copy.0 as usize % INDEX_SLOTS;
        let other = usize::from(self.index[slot]);
        if other != number && self.holds_slot(other, slot) {
            self.end(self.chains[other].page, pool);
        }
        self.index[slot] = number as u16;
        let chain = &mut self.chains[number];
        let image = match chain.spare.take() {
            Some((mut spare, version)) => {
                chain.changed_since(version).copy(bytes, spare.page_mut());
                debug_assert!(spare.page() == bytes, "untracked page modification");
                spare
            }
            None => pool.copy_of(bytes),
        };
        let chain_version = ChainVersion {
            chain: number as u16,
            version: chain.version,
        };
        chain.page = copy;
        chain.version += 1;
        *chain.newest_changes() = Lines::HEADER;
        (image, Some(chain_version))
    }

    fn holds_slot(&self, number: usize, slot: usize) -> bool {
        let page = self.chains[number].page;
        page != PageNumber::NONE && page.0 as usize % INDEX_SLOTS == slot
    }

    /// Starts a chain, unless the limit is reached.
    fn begin(&mut self) -> Option<usize> {
        if let Some(number) = self.unused.pop() {
            return Some(usize::from(number));
        }
        (self.chains.len() < self.max_chains).then(|| {
            self.chains.push(Chain {
                page: PageNumber::NONE,
                version: 0,
                first_version: 0,
                changes: [Lines::ALL; HISTORY_LENGTH],
                spare: None,
            });
            self.chains.len() - 1
        })
    }

    /// Keeps a buffer that no reader uses any more as its chain's spare, or returns it to the pool.
    pub(super) fn keep(&mut self, image: PageImage, origin: ChainVersion, pool: &mut ImagePool) {
        let chain = &mut self.chains[usize::from(origin.chain)];
        let newer = chain
            .spare
            .as_ref()
            .filter(|(_, version)| *version > origin.version);
        if origin.version < chain.first_version || newer.is_some() {
            return pool.release(image);
        }
        if let Some((older, _)) = chain.spare.replace((image, origin.version)) {
            pool.release(older);
        }
    }

    /// Ends the chain of `page`, because the page's buffer is removed without a next version.
    #[inline]
    pub(super) fn end(&mut self, page: PageNumber, pool: &mut ImagePool) {
        let Some(number) = self.find(page) else {
            return;
        };
        let chain = &mut self.chains[number];
        chain.page = PageNumber::NONE;
        chain.first_version = chain.version;
        if let Some((spare, _)) = chain.spare.take() {
            pool.release(spare);
        }
        self.unused.push(number as u16);
    }
}

#[cfg(test)]
mod tests {
    use super::super::lines::TrackedPage;
    use super::*;
    use reeve_random::SplitMix64;

    /// Uses more pages than chains. Pages are copied, modified and ended in random order, and their images are returned late and
    /// out of order.
    #[test]
    fn a_recycled_copy_equals_its_page() {
        let mut random = SplitMix64::new(7);
        let mut below = |limit: usize| random.draw() as usize % limit;
        let (mut recycler, mut pool) = (BufferRecycler::new(u64::MAX), ImagePool::new(4));
        let numbers = (1..=MAX_CHAINS as u32 + 4).map(PageNumber);
        let mut pages: Vec<_> = numbers.map(|page| (page, pool.zeroed())).collect();
        let (mut still_read, mut recycled) = (Vec::new(), 0);
        for step in 0..30_000 {
            let candidate_count = [3, pages.len()][below(2)];
            let (page, image) = &mut pages[below(candidate_count)];
            let copy = PageNumber(100 + step);
            let chain = recycler.find(*page).map(|number| &recycler.chains[number]);
            recycled += u32::from(chain.is_some_and(|chain| chain.spare.is_some()));
            let (mut new, chain_version) = recycler.copy((*page, image.page()), copy, &mut pool);
            assert!(new.page() == image.page(), "step {step}");

            let mut edit = TrackedPage::new(new.page_mut(), recycler.changes_of(copy));
            let [at, to] = [below(PAGE_BYTES - 200), below(PAGE_BYTES - 200)];
            edit.bytes(at..at + below(200)).fill(step as u8);
            edit.shift(at..at + below(200), to);
            edit.header()[0] = step as u8;
            *page = copy;
            let old = std::mem::replace(image, new);
            still_read.extend(chain_version.map(|chain_version| (old, chain_version)));
            if below(50) == 0 {
                recycler.end(copy, &mut pool);
            }
            while still_read.len() > below(60) + 5 {
                let (image, origin) = still_read.swap_remove(below(still_read.len()));
                recycler.keep(image, origin, &mut pool);
            }
        }
        assert!(recycled > 5000, "only {recycled} buffers were recycled");
    }
}
