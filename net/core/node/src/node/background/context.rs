//! The arguments of a background task's step.

use crate::node::Turn;
use crate::node::checkpoints::Checkpoints;
use crate::node::storage::Storage;
use reeve_engine::pages::PageFault;

pub(crate) struct Context<'a> {
    pub(crate) storage: &'a mut Storage,
    pub(crate) checkpoints: &'a mut Checkpoints,
    pub(crate) turn: &'a mut Turn,
    pub(crate) now_ms: u64,
    /// A snapshot is being installed.
    pub(crate) is_installing: bool,
    /// The next entries wait for pages to be loaded, or free pages are reserved for them.
    pub(crate) yields_to_entries: bool,
    /// Background work is waiting for pages to be loaded.
    pub(crate) waits_for_pages: bool,
}

impl Context<'_> {
    /// Whether background work may modify the store now.
    pub(super) fn can_run(&self) -> bool {
        !(self.is_installing || self.yields_to_entries || self.waits_for_pages)
            && self.storage.is_published()
            && !self.checkpoints.blocks_background_work(self.storage)
    }

    /// Requests pages for background work, without blocking applying.
    pub(super) fn wait_for(&mut self, faults: Vec<PageFault>) {
        self.waits_for_pages = true;
        self.turn.background_faults.extend(faults);
    }
}
