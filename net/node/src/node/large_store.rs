//! A store that has become large gives its keys their places: what puts change of them moves apart, slice by slice.

use crate::NodeError;
use crate::node::{Node, Turn};
use reeve_engine::disk::Disk;
use reeve_engine::mvcc::{Budget, SeparateTask, Step};
use reeve_engine::pages::Stop;

/// Keys that one turn deals with.
const SLICE: u32 = 64;

/// Milliseconds between two looks at the size of the store.
const CHECK_INTERVAL_MS: u64 = 1000;

impl<D: Disk> Node<D> {
    /// Does the next slice, if there is one and nothing is to be given back.
    pub(crate) fn migrate_layout(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        let least = self.options.large_store_keys;
        let housekeeping = &self.housekeeping;
        let is_running = housekeeping.migration.is_some();
        let is_check_due = is_running || now_ms >= housekeeping.next_migration_check_ms;
        // The room that is left on a full disk is for what frees space; and what remains of the quota is the users'.
        let lacks_space =
            self.is_disk_full || self.store.is_short_of_space() || housekeeping.saves_space;
        if !is_check_due
            || lacks_space
            || !housekeeping.is_idle()
            || !self.can_run_background_work()
        {
            return Ok(());
        }
        let (store, housekeeping) = (&mut self.store, &mut self.housekeeping);
        let outcome = match &mut housekeeping.migration {
            Some(task) => task.step(store, &mut Budget::new(SLICE)),
            None => match SeparateTask::is_due(store, least) {
                Ok(false) => Ok(Step::Done(())),
                Ok(true) => {
                    housekeeping.migration = Some(SeparateTask::new());
                    Ok(Step::Yield)
                }
                Err(stop) => Err(stop),
            },
        };
        match outcome {
            Ok(Step::Done(())) => {
                housekeeping.migration = None;
                housekeeping.next_migration_check_ms = now_ms + CHECK_INTERVAL_MS;
            }
            Ok(_) => turn.work_left = true,
            Err(Stop::NeedPages(faults)) => self.wait_in_background(faults, turn),
            // The next turn with room goes on.
            Err(Stop::NoSpace(_)) => {}
            Err(stop) => return Err(NodeError::from_stop(stop)),
        }
        if is_running {
            self.store.publish();
        }
        Ok(())
    }
}
