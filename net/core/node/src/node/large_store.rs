//! Migrates a store to the large-store layout, in small steps. That layout stores the key metadata, which every put modifies,
//! separately from the keys.

use crate::NodeError;
use crate::node::{Node, Turn};
use reeve_engine::disk::Disk;
use reeve_engine::mvcc::{Budget, LayoutMigrationTask, Step};
use reeve_engine::pages::PageAccessError;

/// Keys migrated per turn.
const KEYS_PER_TURN: u32 = 64;

/// Interval between checks of the number of keys.
const CHECK_INTERVAL_MS: u64 = 1000;

/// The progress of the migration.
#[derive(Debug, Default)]
pub(super) struct LayoutMigration {
    task: Option<LayoutMigrationTask>,
    /// When to check next whether the migration is due.
    next_check_ms: u64,
    /// The applied index at the last check.
    checked_index: Option<u64>,
}

impl LayoutMigration {
    pub(super) fn is_running(&self) -> bool {
        self.task.is_some()
    }
}

impl<D: Disk> Node<D> {
    /// Runs the next step of the migration, if the migration is due and no compaction sweep is running.
    pub(crate) fn migrate_layout(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        let key_threshold = self.options.large_store_keys;
        let housekeeping = &self.housekeeping;
        let is_running = self.layout_migration.is_running();
        // The check reads a page, and an idle member would wake up to expire that page's verification.
        let applied_index = Some(self.pipeline.applier().state().applied_index);
        let has_changed = self.layout_migration.checked_index != applied_index;
        let is_check_due =
            is_running || (has_changed && now_ms >= self.layout_migration.next_check_ms);
        // Do not migrate when space is short: on a full disk the remaining space is needed for deletes and compaction, and near the
        // quota it is needed for user data.
        let lacks_space = self.disk_space.is_full()
            || self.store.is_short_of_space()
            || housekeeping.saves_space();
        if !is_check_due
            || lacks_space
            || !housekeeping.is_idle()
            || !self.can_run_background_work()
        {
            return Ok(());
        }
        let (store, migration) = (&mut self.store, &mut self.layout_migration);
        let outcome = match &mut migration.task {
            Some(task) => task.step(store, &mut Budget::new(KEYS_PER_TURN)),
            None => match LayoutMigrationTask::is_due(store, key_threshold) {
                Ok(false) => Ok(Step::Done(())),
                Ok(true) => {
                    migration.task = Some(LayoutMigrationTask::new());
                    Ok(Step::Yield)
                }
                Err(error) => Err(error),
            },
        };
        match outcome {
            Ok(Step::Done(())) => {
                migration.task = None;
                migration.checked_index = applied_index;
                migration.next_check_ms = now_ms + CHECK_INTERVAL_MS;
            }
            Ok(_) => turn.work_left = true,
            Err(PageAccessError::NeedPages(faults)) => self.wait_in_background(faults, turn),
            // The migration resumes once there is space.
            Err(PageAccessError::NoSpace(_)) => {}
            Err(error) => return Err(NodeError::from_page_error(error)),
        }
        if is_running {
            self.store.publish();
        }
        Ok(())
    }
}
