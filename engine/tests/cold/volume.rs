//! A page source that models the kernel's page cache over a cloud volume, and counts the disk requests.
#![allow(unsafe_code)]

use reeve_engine::pages::{CorruptionKind, PageNumber, PageSource};
use reeve_simulated_disk::SimulatedSource;
use std::collections::BTreeMap;
use std::ptr::NonNull;
use std::sync::{Arc, Mutex};

/// The volume splits larger requests (256 KiB).
const MAX_REQUEST_PAGES: u64 = 32;

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Counts {
    pub(super) requests: u64,
    /// How often the caller waited for the disk. Requests that are in flight together take one wait.
    pub(super) waits: u64,
    pub(super) pages: u64,
}

/// A cache that evicts the least recently used page.
#[derive(Debug, Default)]
pub(super) struct PageCache {
    pub(super) counts: Counts,
    capacity: usize,
    last_use: BTreeMap<u32, u64>,
    by_last_use: BTreeMap<u64, u32>,
    clock: u64,
    is_reading: bool,
}

impl PageCache {
    pub(super) fn with_capacity(capacity: usize) -> Self {
        PageCache {
            capacity,
            ..PageCache::default()
        }
    }

    /// Returns whether the page had to be read.
    fn touch(&mut self, page: u32) -> bool {
        self.clock += 1;
        self.by_last_use.insert(self.clock, page);
        if let Some(previous) = self.last_use.insert(page, self.clock) {
            self.by_last_use.remove(&previous);
            return false;
        }

        if self.last_use.len() > self.capacity {
            let (_, oldest) = self.by_last_use.pop_first().unwrap();
            self.last_use.remove(&oldest);
        }
        self.counts.pages += 1;
        true
    }
}

#[derive(Debug)]
pub(super) struct Volume {
    pub(super) file: SimulatedSource,
    pub(super) cache: Arc<Mutex<PageCache>>,
}

// SAFETY: the memory belongs to the wrapped source.
unsafe impl PageSource for Volume {
    fn base(&self) -> NonNull<u8> {
        self.file.base()
    }

    fn pages(&self) -> u32 {
        self.file.pages()
    }

    fn prefetch(&self, first: PageNumber, count: u32) {
        let mut cache = self.cache.lock().unwrap();
        let mut run = 0_u64;
        for page in first.0..first.0 + count {
            run = if cache.touch(page) { run + 1 } else { 0 };
            if run % MAX_REQUEST_PAGES == 1 {
                cache.counts.requests += 1;
                cache.counts.waits += u64::from(!cache.is_reading);
                cache.is_reading = true;
            }
        }
    }

    fn await_prefetch(&self, _: PageNumber, _: u32) {
        self.cache.lock().unwrap().is_reading = false;
    }

    fn populate(&self, first: PageNumber, count: u32) -> Result<(), CorruptionKind> {
        let mut cache = self.cache.lock().unwrap();
        cache.is_reading = false;
        for page in first.0..first.0 + count {
            // Without a prefetch, the kernel reads 4 KiB at a time.
            if cache.touch(page) {
                cache.counts.requests += 2;
                cache.counts.waits += 2;
            }
        }
        self.file.populate(first, count)
    }

    fn is_cached(&self, first: PageNumber, count: u32) -> bool {
        let cache = self.cache.lock().unwrap();
        (first.0..first.0 + count).all(|page| cache.last_use.contains_key(&page))
    }

    fn cached_around(&self, _: PageNumber, first: PageNumber, count: u32) -> u32 {
        let bit = |index| u32::from(self.is_cached(PageNumber(first.0 + index), 1)) << index;
        (0..count).map(bit).sum()
    }

    fn evict(&self, first: PageNumber, count: u32) {
        self.file.evict(first, count);
    }

    fn sees_writes(&self) -> bool {
        false
    }
}
