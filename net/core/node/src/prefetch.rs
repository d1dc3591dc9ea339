//! Prefetches the pages that upcoming commands need, in batches.
//!
//! In a store larger than memory, nearly every command touches a page that is not resident. Without prefetching, applying would
//! wait for one disk read per command.

use crate::NodeError;
use reeve_engine::btree::Store;
use reeve_engine::mvcc::CommandPages;
use reeve_engine::pages::{Outcome, PageFault, PageSpace};
use reeve_raft::{Entry, EntryKind};

/// The prefetcher turns off after this many consecutive entries without a missing page, so a store that fits in memory pays
/// nothing.
const ACTIVE_ENTRIES: u32 = 1024;

/// Finds the missing pages of entries as they are appended, so that loading them overlaps with the WAL fsync.
#[derive(Debug, Default)]
pub(crate) struct Prefetcher {
    /// Entries left to inspect before the prefetcher turns off. A missing page resets this count.
    entries_left: u32,
    /// The missing pages of the entries that were appended since the last turn.
    entry_pages: CommandPages,
    other_faults: Vec<PageFault>,
}

impl Prefetcher {
    /// Turns the prefetcher on, because applying had to wait for a page.
    pub(crate) fn activate(&mut self) {
        self.entries_left = ACTIVE_ENTRIES;
    }

    /// Looks for the missing pages of an entry that was just appended. `nonce` identifies the requests of this process.
    pub(crate) fn inspect(&mut self, store: &Store, entry: &Entry, nonce: u64) {
        if self.entries_left == 0 || entry.kind != EntryKind::Command || self.entry_pages.is_full()
        {
            return;
        }
        self.entries_left = if self.entry_pages.add(store, &entry.data, Some(nonce)) {
            ACTIVE_ENTRIES
        } else {
            self.entries_left - 1
        };
    }

    /// Adds pages that another part of the node will need soon.
    pub(crate) fn add(&mut self, faults: Vec<PageFault>) {
        self.other_faults.extend(faults);
    }

    /// Takes the pages to prefetch.
    pub(crate) fn take(&mut self) -> Vec<PageFault> {
        let mut faults = std::mem::take(&mut self.entry_pages).into_faults();
        faults.append(&mut self.other_faults);
        faults
    }
}

/// Runs an operation to completion, blocking on each missing page.
pub(crate) fn with_pages<T>(
    space: &PageSpace,
    operation: impl FnMut() -> Outcome<T>,
) -> Result<T, NodeError> {
    space
        .with_pages(operation)
        .map_err(NodeError::from_page_error)
}
