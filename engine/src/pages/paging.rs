//! Loads pages from the file, and evicts them to stay within the cache budget.
//!
//! To *populate* a page is to have the kernel read and map it. A page is *resident* once it is also recorded as loaded. Eviction
//! works on *blocks* of 64 KiB.

use super::check::check_page;
use super::epoch::Participant;
use super::fault::{Corruption, CorruptionKind, Outcome, PageAccessError, PageFault};
use super::identity::{Generation, PAGE_BYTES, PageNumber};
use super::read_plan::{length, merge};
use super::residency::{BLOCK_BYTES, BLOCK_PAGES, Presence};
use super::space::{PageSpace, lock};
use crate::sync::Ordering;
use std::collections::{BTreeMap, VecDeque};

/// Extra blocks evicted per eviction pass, so that not every page load needs such a pass.
const EXTRA_EVICTED_BLOCKS: u64 = 16;

/// The limit on the [cost](super::ReadPlan) of the reads that a blocking load has in flight.
const BLOCKING_LOAD_COST: u32 = 64;

/// Pending evictions. Its lock serializes loads with evictions.
#[derive(Debug)]
pub(super) struct Paging {
    participant: Participant,
    /// Blocks that are marked as not resident but still mapped. Each batch is unmapped after the grace period of its ticket, when
    /// no reader can still use it.
    pending_unmaps: VecDeque<(u64, Vec<u32>)>,
    /// The latest ticket of each such block. A block may be reloaded and evicted again in the meantime.
    last_tickets: BTreeMap<u32, u64>,
    ticket: u64,
    /// The file's mtime at the last check.
    last_write: Option<std::time::SystemTime>,
}

impl Paging {
    pub(super) fn new(participant: Participant) -> Paging {
        Paging {
            participant,
            pending_unmaps: VecDeque::new(),
            last_tickets: BTreeMap::new(),
            ticket: 0,
            last_write: None,
        }
    }
}

impl PageSpace {
    /// Expires all verifications if the file's mtime has changed since the last call, because another process may have written to
    /// it. External writes cannot be detected during a write-out, but the first call after it expires the verifications anyway.
    pub fn detect_external_writes(&self) {
        let Some(last) = self.source.as_ref().and_then(|source| source.last_write()) else {
            return;
        };
        if self.is_writing.load(Ordering::Acquire) {
            return;
        }
        let mut paging = lock(&self.paging);
        if paging.last_write.replace(last) != Some(last) {
            // Make concurrent loaders verify their page again.
            self.evictions.fetch_add(1, Ordering::AcqRel);
            drop(paging);
            self.expire_verifications();
        }
    }

    /// Loads pages from the file and verifies each against its parent's checksum. It may block on disk I/O, so call it on a thread
    /// that may block and that holds no view.
    ///
    /// Resident pages and stale faults are skipped.
    ///
    /// # Errors
    /// The first corrupt page. The pages before it are loaded.
    pub fn load_pages(&self, faults: &[PageFault]) -> Result<(), Corruption> {
        let mut plan = self.plan_reads(faults);
        while !plan.is_done() {
            plan.read(BLOCKING_LOAD_COST);
        }
        self.finish_load(faults)
    }

    /// Maps and verifies the pages that a [`ReadPlan`](super::ReadPlan) has read. Blocks if they are no longer cached.
    ///
    /// # Errors
    /// As for [`PageSpace::load_pages`].
    pub fn finish_load(&self, faults: &[PageFault]) -> Result<(), Corruption> {
        let wanted: Vec<&PageFault> = faults
            .iter()
            .filter(|fault| self.is_wanted(fault))
            .collect();
        // Read the eviction counter before populating. If it changes afterwards, these pages may have been evicted again.
        let evictions = self.evictions.load(Ordering::Acquire);
        let populated = match (&self.source, &wanted[..]) {
            (Some(source), [_, _, ..]) => {
                // Populate only the requested pages, without the gaps between them, because pages in the gaps may be in use.
                let ranges = merge(wanted.iter().map(|fault| fault.pages()).collect(), 0);
                let all_populated = ranges.iter().all(|pages| {
                    source
                        .populate(PageNumber(pages.start), length(pages))
                        .is_ok()
                });
                all_populated.then_some(evictions)
            }
            _ => None,
        };
        for fault in wanted {
            self.load_one(fault, populated)?;
        }
        self.enforce_budget(&mut lock(&self.paging));
        Ok(())
    }

    /// Calls `read` repeatedly, loading the pages that it misses, until it completes. Blocks during loads. `read` must not keep a
    /// view after it returns.
    ///
    /// # Errors
    /// Any [`PageAccessError`] except missing pages.
    pub fn with_pages<T>(&self, mut read: impl FnMut() -> Outcome<T>) -> Outcome<T> {
        loop {
            match read() {
                Err(PageAccessError::NeedPages(faults)) => self.load_pages(&faults)?,
                outcome => return outcome,
            }
        }
    }

    /// Like [`PageSpace::load_pages`], but loads only pages in the page cache and never waits for the disk. Returns whether all
    /// pages were loaded.
    ///
    /// # Errors
    /// The first corrupt page.
    pub fn load_cached_pages(&self, faults: &[PageFault]) -> Result<bool, Corruption> {
        let Some(source) = &self.source else {
            return Ok(true);
        };
        let mut all = true;
        for fault in faults.iter().filter(|fault| self.is_wanted(fault)) {
            let cached = source.is_cached(fault.page, fault.count);
            if cached {
                self.load_one(fault, None)?;
            }
            all &= cached;
        }
        if let Ok(mut paging) = self.paging.try_lock() {
            self.enforce_budget(&mut paging);
        }
        Ok(all)
    }

    /// Whether the fault is valid and its pages still need loading or verification.
    pub(super) fn is_wanted(&self, fault: &PageFault) -> bool {
        fault.generation != Generation::NONE
            && self.is_in_range(fault)
            && self.residency.touch_run(fault.page, fault.count) != Presence::Checked
    }

    fn is_in_range(&self, fault: &PageFault) -> bool {
        let pages = self.source.as_ref().map_or(0, |source| source.pages());
        fault.count > 0 && u64::from(fault.page.0) + u64::from(fault.count) <= u64::from(pages)
    }

    /// Loads and verifies the pages of one fault. If the caller has already populated them, `populated` is the value that
    /// `evictions` had at that time.
    fn load_one(&self, fault: &PageFault, populated: Option<u64>) -> Result<(), Corruption> {
        let Some(source) = &self.source else {
            return Ok(());
        };
        let evictions = self.evictions.load(Ordering::Acquire);
        let mut populated = if populated == Some(evictions) {
            Ok(())
        } else {
            source.populate(fault.page, fault.count)
        };
        let mut is_verified = populated.is_ok() && self.verify_single_page(fault, evictions);
        // The lock prevents eviction until the pages are marked as resident.
        let _paging = lock(&self.paging);
        if populated.is_ok() && evictions != self.evictions.load(Ordering::Acquire) {
            is_verified = false;
            // The pages may already have been evicted.
            populated = source.populate(fault.page, fault.count);
        }
        let mut checked = if is_verified {
            Ok(())
        } else {
            self.check_populated(fault, populated)
        };
        let is_stale = || fault.write_out != self.write_outs.load(Ordering::Acquire);
        if checked.is_err() && !is_stale() {
            // The bit flip may be in memory only, so read the page from disk again.
            source.forget(fault.page, fault.count);
            // Dropping the page from the page cache also evicted neighbouring pages.
            self.evictions.fetch_add(1, Ordering::AcqRel);
            checked = self.check_populated(fault, source.populate(fault.page, fault.count));
        }
        if is_stale() {
            // A job has started to write dirty pages since the fault was created. The page may have been freed and reused, so the
            // result is meaningless. A reader that still needs the page will fault again.
            return Ok(());
        }
        checked?;
        self.residency.set_run(fault.page, fault.count, true);
        self.repay_read_around(fault);
        self.probe_cache_queries(fault);
        Ok(())
    }

    /// Verifies a single page that was populated when the eviction counter was `evictions`. It holds the lock only while copying
    /// the page. If it returns false, the caller must verify again under the lock.
    fn verify_single_page(&self, fault: &PageFault, evictions: u64) -> bool {
        if fault.count > 1 {
            return false;
        }
        let mut copy = [0; PAGE_BYTES];
        let is_copied = {
            let _paging = lock(&self.paging);
            evictions == self.evictions.load(Ordering::Acquire)
                && self.copy_first(fault, &mut copy).is_ok()
        };
        is_copied && check_page(fault, &copy).is_ok()
    }

    fn check_populated(
        &self,
        fault: &PageFault,
        populated: Result<(), CorruptionKind>,
    ) -> Result<(), Corruption> {
        match populated {
            Ok(()) => self.check(fault),
            Err(kind) => Err(Corruption::new(fault.page, kind)),
        }
    }

    /// Evicts pages if the resident size exceeds the cache budget.
    pub(super) fn enforce_budget(&self, paging: &mut Paging) {
        let budget = self.cache_bytes.load(Ordering::Relaxed);
        let excess_bytes = self.residency.bytes().saturating_sub(budget);
        if excess_bytes > 0 {
            let victims = self
                .residency
                .sweep(excess_bytes.div_ceil(BLOCK_BYTES) + EXTRA_EVICTED_BLOCKS);
            paging.ticket += 1;
            let ticket = paging.ticket;
            paging
                .last_tickets
                .extend(victims.iter().map(|block| (*block, ticket)));
            paging.pending_unmaps.push_back((ticket, victims));
        }
        if paging.pending_unmaps.is_empty() {
            return;
        }
        paging.participant.start_grace_period(paging.ticket);
        let expired_ticket = paging.participant.expired_ticket();
        while paging
            .pending_unmaps
            .front()
            .is_some_and(|(ticket, _)| *ticket <= expired_ticket)
        {
            let Some((ticket, mut blocks)) = paging.pending_unmaps.pop_front() else {
                unreachable!("the queue must not be empty")
            };
            blocks.retain(|block| paging.last_tickets.get(block) == Some(&ticket));
            for block in &blocks {
                paging.last_tickets.remove(block);
            }
            self.evict(blocks);
        }
    }

    fn evict(&self, mut blocks: Vec<u32>) {
        let Some(source) = &self.source else { return };
        blocks.sort_unstable();
        // Keep blocks that were reloaded in the meantime.
        blocks.retain(|block| !self.residency.has_any(*block));
        if !blocks.is_empty() {
            self.evictions.fetch_add(1, Ordering::AcqRel);
        }
        for run in blocks.chunk_by(|a, b| *a + 1 == *b) {
            let first = run[0] * BLOCK_PAGES;
            let end = (first + run.len() as u32 * BLOCK_PAGES).min(source.pages());
            source.evict(PageNumber(first), end - first);
        }
    }

    /// Whether resident clean pages fill more than 7/8 of the cache budget.
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.residency.bytes() > self.cache_bytes.load(Ordering::Relaxed) / 8 * 7
    }

    /// How many clean pages fit in the cache budget if each is in a different block.
    #[must_use]
    pub fn worst_case_cache_pages(&self) -> usize {
        let blocks = self.cache_bytes.load(Ordering::Relaxed) / BLOCK_BYTES;
        usize::try_from(blocks).unwrap_or(usize::MAX)
    }

    /// Sets the approximate memory limit for clean pages.
    pub fn set_cache_bytes(&self, bytes: u64) {
        self.cache_bytes.store(bytes, Ordering::Relaxed);
    }
}
