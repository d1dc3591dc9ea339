//! Prefetches the pages that upcoming commands need, in batches.
//!
//! In a store larger than memory, nearly every command touches a page that is not resident. Without prefetching, applying would
//! wait for one disk read per command.

use crate::NodeError;
use bytes::Bytes;
use reeve_engine::btree::Store;
use reeve_engine::mvcc::missing_pages_counting_rows;
use reeve_engine::pages::{Outcome, PageFault, PageSpace};
use reeve_raft::{Entry, EntryKind};

/// Approximate number of pages per batch: few enough to be still resident when they are needed.
const MAX_PAGES: usize = 64;

/// No further command is inspected for a batch after this many rows were looked up. The search does not yield, and one transaction
/// can name hundreds of rows.
const MAX_ROWS: usize = 1024;

/// Inspection stops after this many consecutive commands without a missing page.
const MAX_CONSECUTIVE_HITS: usize = 32;

/// The prefetcher turns off after this many consecutive entries without a missing page, so a store that fits in memory pays
/// nothing.
const ACTIVE_ENTRIES: u32 = 1024;

/// Finds the missing pages of entries as they are appended, so that loading them overlaps with the WAL fsync.
#[derive(Debug, Default)]
pub(crate) struct Prefetcher {
    /// Entries left to inspect before the prefetcher turns off. A missing page resets this count.
    entries_left: u32,
    /// Missing pages found since the last turn.
    page_faults: Vec<PageFault>,
    /// Rows looked up since the last turn.
    rows: usize,
}

impl Prefetcher {
    /// Turns the prefetcher on, because applying had to wait for a page.
    pub(crate) fn activate(&mut self) {
        self.entries_left = ACTIVE_ENTRIES;
    }

    /// Looks for the missing pages of an entry that was just appended.
    pub(crate) fn inspect(&mut self, store: &Store, entry: &Entry) {
        if self.entries_left == 0
            || entry.kind != EntryKind::Command
            || self.page_faults.len() >= MAX_PAGES
            || self.rows >= MAX_ROWS
        {
            return;
        }
        let before = self.page_faults.len();
        self.rows += missing_pages_counting_rows(store, &entry.data, &mut self.page_faults);
        self.entries_left = if self.page_faults.len() > before {
            ACTIVE_ENTRIES
        } else {
            self.entries_left - 1
        };
    }

    /// Adds pages that another part of the node will need soon.
    pub(crate) fn add(&mut self, faults: Vec<PageFault>) {
        self.page_faults.extend(faults);
    }

    /// Takes the pages to prefetch.
    pub(crate) fn take(&mut self) -> Vec<PageFault> {
        self.rows = 0;
        std::mem::take(&mut self.page_faults)
    }
}

/// Extends `faults` with the missing pages of the current and the following commands.
pub(crate) fn add_upcoming<'a>(
    store: &Store,
    commands: impl Iterator<Item = &'a Bytes>,
    faults: &mut Vec<PageFault>,
) {
    let (mut hits, mut rows) = (0, 0);
    for command in commands {
        if faults.len() >= MAX_PAGES || rows >= MAX_ROWS || hits == MAX_CONSECUTIVE_HITS {
            return;
        }
        let before = faults.len();
        rows += missing_pages_counting_rows(store, command, faults);
        hits = if faults.len() > before { 0 } else { hits + 1 };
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
