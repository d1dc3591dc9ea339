//! Migrates a store to the large-store layout, in small steps. That layout stores the key metadata, which every put modifies,
//! separately from the keys.

use super::context::Context;
use super::housekeeping::Housekeeping;
use crate::NodeError;
use reeve_engine::mvcc::{Budget, LayoutMigrationTask, Step};
use reeve_engine::pages::PageAccessError;

/// Keys migrated per turn.
const KEYS_PER_TURN: u32 = 64;

/// Interval between checks of the number of keys.
const CHECK_INTERVAL_MS: u64 = 1000;

/// The progress of the migration.
#[derive(Debug, Default)]
pub(super) struct LayoutMigration {
    /// The number of keys at which the migration is due.
    key_threshold: u64,
    task: Option<LayoutMigrationTask>,
    /// When to check next whether the migration is due.
    next_check_ms: u64,
    /// The applied index at the last check.
    checked_index: Option<u64>,
}

impl LayoutMigration {
    pub(super) fn new(key_threshold: u64) -> Self {
        LayoutMigration {
            key_threshold,
            ..LayoutMigration::default()
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.task.is_some()
    }

    /// Runs the next step of the migration, if the migration is due and no compaction sweep is running.
    pub(super) fn step(
        &mut self,
        housekeeping: &Housekeeping,
        cx: &mut Context<'_>,
    ) -> Result<(), NodeError> {
        let is_running = self.is_running();
        // The check reads a page, and an idle member would wake up to expire that page's verification.
        let applied_index = Some(cx.storage.state().applied_index);
        let has_changed = self.checked_index != applied_index;
        let is_check_due = is_running || (has_changed && cx.now_ms >= self.next_check_ms);
        // Do not migrate when space is short: on a full disk the remaining space is needed for deletes and compaction, and near the
        // quota it is needed for user data.
        let lacks_space = cx.storage.is_disk_full()
            || cx.storage.store.is_short_of_space()
            || housekeeping.saves_space();
        if !is_check_due || lacks_space || !housekeeping.is_idle() || !cx.can_run() {
            return Ok(());
        }
        let store = &mut cx.storage.store;
        let outcome = match &mut self.task {
            Some(task) => task.step(store, &mut Budget::new(KEYS_PER_TURN)),
            None => match LayoutMigrationTask::is_due(store, self.key_threshold) {
                Ok(false) => Ok(Step::Done(())),
                Ok(true) => {
                    self.task = Some(LayoutMigrationTask::new());
                    Ok(Step::Yield)
                }
                Err(error) => Err(error),
            },
        };
        match outcome {
            Ok(Step::Done(())) => {
                self.task = None;
                self.checked_index = applied_index;
                self.next_check_ms = cx.now_ms + CHECK_INTERVAL_MS;
            }
            Ok(_) => cx.turn.work_left = true,
            Err(PageAccessError::NeedPages(faults)) => cx.wait_for(faults),
            // The migration resumes once there is space.
            Err(PageAccessError::NoSpace(_)) => {}
            Err(error) => return Err(NodeError::from_page_error(error)),
        }
        if is_running {
            cx.storage.store.publish();
        }
        Ok(())
    }
}
