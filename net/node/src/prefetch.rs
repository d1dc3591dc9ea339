//! Pages that applying will need and that are not in memory: asked for together, and before they are needed.
//!
//! A store that is larger than its memory has the row of nearly every command on a cold page. If each were asked for when
//! its turn comes, applying would wait for the disk once for each command.

use crate::NodeError;
use bytes::Bytes;
use reeve_engine::btree::Store;
use reeve_engine::mvcc::missing_pages;
use reeve_engine::pages::{Outcome, PageFault, PageSpace};
use reeve_raft::{Entry, EntryKind};

/// Pages that are asked for at once, about: few enough to be there still when they are needed.
const MAX_PAGES: usize = 64;

/// Commands that are looked at for them,
const MAX_COMMANDS: usize = 512;

/// unless so many in a row miss nothing.
const MAX_CONSECUTIVE_HITS: usize = 32;

/// So many entries in a row that miss nothing end the search: a store that fits in memory does without it.
const ACTIVE_ENTRIES: u32 = 1024;

/// Whether entries are looked at when they reach the log, while they are being flushed.
#[derive(Debug, Default)]
pub(crate) struct Prefetcher {
    /// Entries that are still to be looked at, unless one of them misses a page.
    remaining: u32,
    /// What has been found since the last turn.
    found: Vec<PageFault>,
}

impl Prefetcher {
    /// Applying has had to wait for a page.
    pub(crate) fn activate(&mut self) {
        self.remaining = ACTIVE_ENTRIES;
    }

    /// Takes an entry that has just reached the log.
    pub(crate) fn inspect(&mut self, store: &Store, entry: &Entry) {
        if self.remaining == 0 || entry.kind != EntryKind::Command || self.found.len() >= MAX_PAGES
        {
            return;
        }
        let before = self.found.len();
        missing_pages(store, &entry.data, &mut self.found);
        self.remaining = if self.found.len() > before {
            ACTIVE_ENTRIES
        } else {
            self.remaining - 1
        };
    }

    /// Adds pages that something else will need soon.
    pub(crate) fn add(&mut self, faults: Vec<PageFault>) {
        self.found.extend(faults);
    }

    /// Takes the pages that were found.
    pub(crate) fn take(&mut self) -> Vec<PageFault> {
        std::mem::take(&mut self.found)
    }
}

/// Adds to the pages for which applying stops those that this command and the next ones will need.
pub(crate) fn add_upcoming<'a>(
    store: &Store,
    commands: impl Iterator<Item = &'a Bytes>,
    faults: &mut Vec<PageFault>,
) {
    let mut hits = 0;
    for command in commands.take(MAX_COMMANDS) {
        if faults.len() >= MAX_PAGES || hits == MAX_CONSECUTIVE_HITS {
            return;
        }
        let before = faults.len();
        missing_pages(store, command, faults);
        hits = if faults.len() > before { 0 } else { hits + 1 };
    }
}

/// An operation that needs pages, from beginning to end: each one that is missing is waited for.
pub(crate) fn with_pages<T>(
    space: &PageSpace,
    operation: impl FnMut() -> Outcome<T>,
) -> Result<T, NodeError> {
    space.with_pages(operation).map_err(NodeError::from_stop)
}
