//! The tasks that rewrite the store in small steps between requests.

mod context;
mod defragmentation;
mod housekeeping;
mod large_store;
mod ledger;

pub(super) use context::Context;

use super::checkpoints::Activity;
use crate::NodeError;
use defragmentation::Defragmentation;
use housekeeping::Housekeeping;
use large_store::LayoutMigration;
use reeve_engine::btree::Store;

#[derive(Debug)]
pub(super) struct Background {
    pub(super) housekeeping: Housekeeping,
    layout_migration: LayoutMigration,
    pub(super) defragmentation: Defragmentation,
    has_ledger_work: bool,
    /// The tasks are waiting for pages to be loaded. Other work continues.
    pub(super) waits_for_pages: bool,
}

impl Background {
    pub(super) fn new(store: &Store, large_store_keys: u64) -> Result<Self, NodeError> {
        Ok(Background {
            housekeeping: Housekeeping::new(store)?,
            layout_migration: LayoutMigration::new(large_store_keys),
            defragmentation: Defragmentation::default(),
            has_ledger_work: false,
            waits_for_pages: false,
        })
    }

    /// Runs one bounded step of each task. The layout migration and defragmentation wait for the sweep, so they follow it.
    pub(super) fn run(&mut self, mut cx: Context<'_>) -> Result<(), NodeError> {
        self.housekeeping.step(&mut cx)?;
        self.has_ledger_work = ledger::step(&self.housekeeping, &mut cx)?;
        self.layout_migration.step(&self.housekeeping, &mut cx)?;
        self.defragmentation.step(&mut self.housekeeping, &mut cx)?;
        self.waits_for_pages = cx.waits_for_pages;
        Ok(())
    }

    /// Whether a task is running and has its pages.
    pub(super) fn is_busy(&self) -> bool {
        let is_running = !self.housekeeping.is_idle()
            || self.has_ledger_work
            || self.layout_migration.is_running()
            || self.defragmentation.is_running();
        is_running && !self.waits_for_pages
    }

    /// Records the start of a checkpoint.
    pub(super) fn checkpoint_begun(&mut self) {
        self.defragmentation.checkpoint_begun();
        self.housekeeping.checkpoint_begun();
    }

    /// The part of the node's activity that these tasks account for.
    pub(super) fn activity(&self) -> Activity {
        Activity {
            is_sweeping: !self.housekeeping.is_idle(),
            swept_bytes: self.housekeeping.swept_bytes(),
            is_migrating: self.layout_migration.is_running(),
            is_defragmenting: self.defragmentation.is_running(),
            moved_bytes: self.defragmentation.moved_bytes(),
            is_pass_finished: self.defragmentation.wants_checkpoint(),
            ..Activity::default()
        }
    }
}
