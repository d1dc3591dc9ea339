//! The background sweep that reclaims the space of compacted history.
//!
//! A *dead row* is a key revision that has been compacted but not yet removed. A normal sweep removes only the dead rows that are
//! cheap to remove; a *full* sweep removes all of them.

use super::context::Context;
use crate::NodeError;
use crate::prefetch::with_pages;
use reeve_engine::btree::Store;
use reeve_engine::mvcc::{Budget, CompactTask, Step, SweepMode};
use reeve_engine::pages::PageAccessError;

/// Rows that a sweep visits per turn.
const COMPACTION_SLICE: u32 = 256;

#[derive(Debug)]
pub(crate) struct Housekeeping {
    compaction: Option<CompactTask>,
    /// The compacted revision up to which cheaply removable dead rows have been swept.
    compacted: i64,
    /// Dead rows that are expensive to remove were left for a full sweep.
    has_dead_rows: bool,
    /// A physical compaction or a defragmentation is waiting for a full sweep.
    is_sweep_awaited: bool,
    /// The target revision of the awaited sweep. It is fixed, so that later compactions do not restart the sweep.
    awaited_revision: Option<i64>,
    /// Another waiter arrived after the target was fixed and needs a further sweep.
    needs_another_sweep: bool,
    /// The number of awaited sweeps that have finished.
    awaited_sweeps: u64,
    /// The last step ran out of space.
    lacks_space: bool,
    /// Bytes of pages that a full sweep has copied since the last checkpoint started.
    swept_bytes: u64,
    /// Space is short, so every sweep is a full sweep.
    saves_space: bool,
}

impl Housekeeping {
    pub(crate) fn new(store: &Store) -> Result<Self, NodeError> {
        let space = store.space();
        let due = with_pages(space, || CompactTask::is_due(store))?;
        let has_dead_rows = with_pages(space, || CompactTask::has_dead_rows(store))?;
        let compacted = with_pages(space, || reeve_engine::mvcc::State::load(store))?.compacted;
        Ok(Housekeeping {
            compaction: due.then(CompactTask::new),
            compacted: if due {
                reeve_engine::mvcc::NEVER_COMPACTED
            } else {
                compacted
            },
            has_dead_rows,
            is_sweep_awaited: false,
            awaited_revision: None,
            needs_another_sweep: false,
            awaited_sweeps: 0,
            lacks_space: false,
            swept_bytes: 0,
            saves_space: false,
        })
    }

    /// Asserts the invariants that hold between turns.
    pub(crate) fn check_invariants(&self) {
        debug_assert!(
            self.is_sweep_awaited || self.awaited_revision.is_none(),
            "only an awaited sweep has a fixed target"
        );
    }
}

/// The sequence number of the sweep that a physical compaction or defragmentation waits for. Sweeps requested later do not delay
/// it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AwaitedSweep(u64);

impl Housekeeping {
    /// Requests a full sweep of all compactions applied so far.
    pub(crate) fn await_all(&mut self) -> AwaitedSweep {
        self.is_sweep_awaited = true;
        self.needs_another_sweep = self.awaited_revision.is_some();
        AwaitedSweep(self.awaited_sweeps + u64::from(self.needs_another_sweep))
    }

    /// The target revision of the current sweep, given the store's compacted revision.
    fn target(&mut self, compacted: i64) -> i64 {
        if self.is_sweep_awaited {
            *self.awaited_revision.get_or_insert(compacted)
        } else {
            compacted
        }
    }

    fn finish(&mut self, target: i64, has_dead_rows: bool) {
        self.compaction = None;
        (self.compacted, self.has_dead_rows) = (target, has_dead_rows);
        self.awaited_sweeps += u64::from(self.is_sweep_awaited);
        self.is_sweep_awaited = std::mem::take(&mut self.needs_another_sweep);
        self.awaited_revision = None;
    }

    /// Whether `sweep` is unfinished and able to make progress.
    pub(crate) fn is_under_way(&self, sweep: AwaitedSweep) -> bool {
        self.is_sweep_awaited && self.awaited_sweeps <= sweep.0 && !self.lacks_space
    }

    /// Whether no sweep is running.
    pub(crate) fn is_idle(&self) -> bool {
        self.compaction.is_none()
    }

    pub(super) fn swept_bytes(&self) -> u64 {
        self.swept_bytes
    }

    pub(super) fn saves_space(&self) -> bool {
        self.saves_space
    }

    /// Records the start of a checkpoint.
    pub(crate) fn checkpoint_begun(&mut self) {
        self.swept_bytes = 0;
    }

    pub(crate) fn reclaimed_revision(&self) -> i64 {
        self.compacted
    }

    pub(crate) fn save_space(&mut self, saves_space: bool) {
        self.saves_space = saves_space;
    }

    /// Runs one bounded step of the sweep, if background work may run.
    pub(super) fn step(&mut self, cx: &mut Context<'_>) -> Result<(), NodeError> {
        let compacted = cx.storage.state().compacted;
        let wants_full_sweep = self.is_sweep_awaited || self.saves_space;
        let is_idle = cx.checkpoints.schedule.is_member_idle(cx.storage);
        let sweep_mode = if wants_full_sweep || is_idle || cx.storage.is_disk_full() {
            SweepMode::Everything
        } else {
            SweepMode::Worthwhile
        };
        let has_more = compacted > self.compacted
            || (self.has_dead_rows && sweep_mode == SweepMode::Everything);
        if self.compaction.is_none() && has_more {
            self.compaction = Some(CompactTask::new());
        }
        if !cx.can_run()
            || (!self.is_idle() && cx.checkpoints.blocks_sweep(cx.storage, self.swept_bytes))
        {
            return Ok(());
        }
        let target = self.target(compacted);
        let Some(task) = &mut self.compaction else {
            self.is_sweep_awaited = false;
            self.awaited_revision = None;
            return Ok(());
        };
        self.lacks_space = false;
        let (started_at, dirty_bytes) = (cx.turn.measured.begin(), cx.storage.store.dirty_bytes());
        let step = task.step(
            &mut cx.storage.store,
            target,
            sweep_mode,
            &mut Budget::new(COMPACTION_SLICE),
        );
        if let Some(started_at) = started_at {
            cx.turn
                .measured
                .note_compacted(started_at, task.take_compacted_count());
        }
        if sweep_mode == SweepMode::Everything {
            self.swept_bytes += cx.storage.store.dirty_bytes().saturating_sub(dirty_bytes);
        }
        match step {
            Ok(Step::Yield) => cx.turn.work_left = true,
            Ok(Step::Done(has_dead_rows)) => {
                self.finish(target, has_dead_rows);
                cx.turn.work_left |= target < compacted || self.is_sweep_awaited;
            }
            Ok(Step::Refused(_)) => unreachable!("the store rejected a compaction sweep"),
            Err(PageAccessError::NeedPages(faults)) => cx.wait_for(faults),
            // The sweep resumes once there is space.
            Err(PageAccessError::NoSpace(_)) => self.lacks_space = true,
            Err(error) => return Err(NodeError::from_page_error(error)),
        }
        cx.storage.store.publish();
        Ok(())
    }
}
