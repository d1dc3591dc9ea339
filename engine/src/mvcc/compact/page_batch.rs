//! Collects the missing pages that a compaction needs next, so that it waits for the disk once per batch instead of once per page.

use crate::btree::{TreeId, View};
use crate::mvcc::Revision;
use crate::mvcc::prefetch::{add_prefetch_faults, collect_faults_of, missing_pages_of_key};
use crate::pages::{Outcome, PageAccessError, PageFault};
use std::ops::ControlFlow;

/// A WAL write can queue behind one batch. These limits keep that wait at about 5 ms on a volume of 125 MB/s and 3,000 IOPS.
const MAX_PAGES: u32 = 64;
const MAX_EXTENTS: usize = 16;

/// A page belongs to the extent of another one at most this far away, because the loader reads across such gaps.
const MAX_DISTANCE: u32 = 4;

/// Looking ahead does not yield, so it ends after this many lookups, or this many stretches.
const MAX_LOOKUPS: usize = 2048;
pub(super) const MAX_STRETCHES: usize = 32;

/// A batch that is being filled. Its methods break once it is full.
pub(super) struct PageBatch<'f> {
    faults: &'f mut Vec<PageFault>,
    lookups: usize,
}

impl PageBatch<'_> {
    /// If `error` is a page fault, extends it with the pages that `look_ahead` adds.
    pub(super) fn extend(
        error: PageAccessError,
        look_ahead: impl FnOnce(&mut PageBatch<'_>) -> ControlFlow<()>,
    ) -> PageAccessError {
        add_prefetch_faults(error, |faults| {
            let _ = look_ahead(&mut PageBatch { faults, lookups: 0 });
        })
    }

    /// If `error` is a page fault, cuts it down to one batch.
    pub(super) fn limit(error: PageAccessError) -> PageAccessError {
        add_prefetch_faults(error, |faults| faults.truncate(fitting(faults)))
    }

    /// Adds the pages that a lookup was missing.
    pub(super) fn add<T>(&mut self, lookup: Outcome<T>) -> ControlFlow<()> {
        self.add_with(|faults| collect_faults_of(lookup, faults))
    }

    /// Adds the pages of a key's row and metadata.
    pub(super) fn add_key(&mut self, view: &impl View, key: &[u8]) -> ControlFlow<()> {
        self.add_with(|faults| missing_pages_of_key(view, key, faults))
    }

    /// Adds the leaves that removing a change reads: its own, and those up to the next change, which may hold pieces of its value.
    pub(super) fn add_removal(&mut self, view: &impl View, revision: Revision) -> ControlFlow<()> {
        self.add(view.get(TreeId::Revisions, &revision.key()))?;

        let next = Revision::new(revision.main, revision.sub.saturating_add(1));
        let lookup = view.cursor(TreeId::Revisions).seek(&next.key());
        // The cursor reads ahead, but the next removal may be far away.
        self.add(lookup.map_err(|error| add_prefetch_faults(error, |faults| faults.truncate(1))))
    }

    fn add_with(&mut self, lookup: impl FnOnce(&mut Vec<PageFault>)) -> ControlFlow<()> {
        let before = self.faults.len();
        lookup(self.faults);
        self.lookups += 1;

        let is_full = self.faults.len() > before && fitting(self.faults) < self.faults.len();
        if is_full || self.lookups >= MAX_LOOKUPS {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }
}

/// How many of `faults` fit in a batch. The first is required, so it always fits.
fn fitting(faults: &[PageFault]) -> usize {
    let mut pages = 0;
    let mut extents = 0;
    for (index, fault) in faults.iter().enumerate() {
        let is_near = |other: &PageFault| other.page.0.abs_diff(fault.page.0) <= MAX_DISTANCE;
        pages += fault.count;
        extents += usize::from(!faults[..index].iter().rev().any(is_near));
        if pages > MAX_PAGES || extents > MAX_EXTENTS {
            return index.max(1);
        }
    }
    faults.len()
}
