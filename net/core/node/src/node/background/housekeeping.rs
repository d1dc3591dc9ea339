//! The background sweep that reclaims the space of compacted history.
//!
//! A *dead row* is a key revision that has been compacted but not yet removed. A normal sweep removes only the dead rows that are
//! cheap to remove; a *full* sweep removes all of them. Its pace follows the writes: see [`sweep_debt`](crate::node::sweep_debt).

use super::context::Context;
use crate::NodeError;
use crate::node::sweep_debt::SweepWork;
use crate::prefetch::with_pages;
use reeve_engine::btree::Store;
use reeve_engine::mvcc::{Budget, CompactTask, NEVER_COMPACTED, State, Step, SweepMode};
use reeve_engine::pages::PageAccessError;

#[derive(Debug)]
struct Sweep {
    task: CompactTask,
    /// The compacted revision at its start. Later compactions wait for the next sweep, because no space is freed before a scan has
    /// reached its target.
    target: i64,
    /// A physical compaction or a defragmentation waits for it, so it is a full sweep.
    is_awaited: bool,
}

/// What the finished sweeps have left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Swept {
    Everything,
    /// Dead rows that are expensive to remove wait for a full sweep.
    LeftDeadRows,
}

impl Swept {
    fn new(has_dead_rows: bool) -> Self {
        if has_dead_rows {
            Swept::LeftDeadRows
        } else {
            Swept::Everything
        }
    }
}

#[derive(Debug)]
pub(crate) struct Housekeeping {
    sweep: Option<Sweep>,
    /// The compacted revision up to which cheaply removable dead rows have been swept.
    reclaimed: i64,
    swept: Swept,
    is_next_sweep_awaited: bool,
    finished_sweeps: u64,
    /// The last step ran out of space.
    lacks_space: bool,
    /// Bytes of pages that a full sweep has copied since the last checkpoint started.
    swept_bytes: u64,
    /// The store is near its quota, so sweeps are full sweeps.
    saves_space: bool,
}

/// The sequence number of the sweep that a physical compaction or defragmentation waits for. Sweeps requested later do not delay
/// it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AwaitedSweep(u64);

impl Housekeeping {
    pub(crate) fn new(store: &Store) -> Result<Self, NodeError> {
        let space = store.space();
        let is_due = with_pages(space, || CompactTask::is_due(store))?;
        let compacted = with_pages(space, || State::load(store))?.compacted;
        Ok(Housekeeping {
            sweep: None,
            reclaimed: if is_due { NEVER_COMPACTED } else { compacted },
            swept: Swept::new(with_pages(space, || CompactTask::has_dead_rows(store))?),
            is_next_sweep_awaited: false,
            finished_sweeps: 0,
            lacks_space: false,
            swept_bytes: 0,
            saves_space: false,
        })
    }

    /// Requests a full sweep of all compactions applied so far.
    pub(crate) fn await_all(&mut self) -> AwaitedSweep {
        self.is_next_sweep_awaited = true;
        AwaitedSweep(self.finished_sweeps + u64::from(self.sweep.is_some()))
    }

    /// Whether `sweep` is unfinished and able to make progress.
    pub(crate) fn is_under_way(&self, sweep: AwaitedSweep) -> bool {
        self.finished_sweeps <= sweep.0 && !self.lacks_space
    }

    /// Whether no sweep is running.
    pub(crate) fn is_idle(&self) -> bool {
        self.sweep.is_none()
    }

    /// Whether history up to `compacted` remains that a sweep can remove, now or once the store is near its quota.
    pub(crate) fn has_work(&self, compacted: i64) -> bool {
        !self.is_idle() || self.is_due(compacted, true)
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
        self.reclaimed
    }

    pub(crate) fn save_space(&mut self, saves_space: bool) {
        self.saves_space = saves_space;
    }

    /// Runs one bounded step of the sweep if background work may run, and decides whether writers have to keep to its pace.
    pub(super) fn step(&mut self, cx: &mut Context<'_>) -> Result<(), NodeError> {
        let compacted = cx.storage.state().compacted;
        let wants_full_sweep = self.saves_space
            || cx.checkpoints.schedule.is_member_idle(cx.storage)
            || cx.storage.is_disk_full();

        // A physical compaction calls `await_all` when it is published, so its sweep must not start earlier.
        if self.is_idle() && self.is_due(compacted, wants_full_sweep) && cx.storage.is_published() {
            self.sweep = Some(Sweep {
                task: CompactTask::new(),
                target: compacted,
                is_awaited: std::mem::take(&mut self.is_next_sweep_awaited),
            });
        }

        let awaits_checkpoint = cx.checkpoints.blocks_sweep(cx.storage, self.swept_bytes);
        if !self.is_idle() && cx.can_run() && !awaits_checkpoint {
            self.run_slice(wants_full_sweep, cx)?;
            // A compaction may have arrived during the sweep that has just ended.
            cx.turn.work_left |= self.is_idle() && self.is_due(compacted, false);
        }

        // A saved ledger may be older than the last sweep.
        if !self.has_work(compacted) {
            cx.storage.pipeline.ledger_mut().note_swept(0);
        }

        // Pins would keep the swept pages from being reused.
        if cx.storage.is_disk_full() {
            cx.storage.store.revoke_pins();
        }

        self.pace_writers(compacted, awaits_checkpoint, cx);
        Ok(())
    }

    /// Holds writers to the sweep's pace while there is something to sweep, and waiting can help.
    fn pace_writers(&self, compacted: i64, awaits_checkpoint: bool, cx: &mut Context<'_>) {
        let storage = &mut *cx.storage;
        let is_finished = self.is_idle() && compacted <= self.reclaimed;
        // Without space, only deletes can help the sweep. The replay at startup is bounded, and clients are waiting for its end.
        let is_exempt = self.lacks_space || storage.is_disk_full() || storage.is_replaying();
        // Checkpoints are throttled for the writers' sake. A full sweep copies each leaf once, so it ends whatever they write.
        let is_throttled = awaits_checkpoint && !self.saves_space;

        if is_finished || is_exempt || is_throttled {
            storage.sweep_debt.forgive();
        } else {
            storage.sweep_debt.enforce(storage.store.used_bytes());
        }
        cx.turn.work_left |= storage.sweep_debt.has_delay_ended(cx.now_ms);
    }

    fn is_due(&self, compacted: i64, wants_full_sweep: bool) -> bool {
        compacted > self.reclaimed
            || self.is_next_sweep_awaited
            || (self.swept == Swept::LeftDeadRows && wants_full_sweep)
    }

    fn run_slice(&mut self, wants_full_sweep: bool, cx: &mut Context<'_>) -> Result<(), NodeError> {
        let Some(sweep) = &mut self.sweep else {
            return Ok(());
        };
        let storage = &mut *cx.storage;
        // A later compaction frees more space for less work than the expensive rows of this one.
        let is_latest = sweep.target == storage.state().compacted;
        let mode = if sweep.is_awaited || (wants_full_sweep && is_latest) {
            SweepMode::Everything
        } else {
            SweepMode::Worthwhile
        };

        let started_at = cx.turn.measured.begin();
        let dirty_bytes = storage.store.dirty_bytes();
        let used_bytes = storage.store.used_bytes();
        let units = storage.sweep_debt.slice();
        let budget = &mut Budget::new(units);
        let step = (sweep.task).step(&mut storage.store, sweep.target, mode, budget);

        let work = SweepWork {
            units: units - budget.left(),
            scanned_bytes: sweep.task.take_scanned_bytes(),
            freed_bytes: used_bytes.saturating_sub(storage.store.used_bytes()),
        };
        storage.sweep_debt.pay(work);
        storage.pipeline.ledger_mut().note_freed(work.freed_bytes);
        if let Some(started_at) = started_at {
            (cx.turn.measured).note_compacted(started_at, sweep.task.take_compacted_count());
        }
        if mode == SweepMode::Everything {
            self.swept_bytes += storage.store.dirty_bytes().saturating_sub(dirty_bytes);
        }

        self.lacks_space = false;
        match step {
            Ok(Step::Yield) => cx.turn.work_left = true,
            Ok(Step::Done(has_dead_rows)) => {
                if is_latest {
                    let ledger = storage.pipeline.ledger_mut();
                    ledger.note_swept(sweep.task.dead_bytes());
                }
                self.reclaimed = sweep.target;
                self.swept = Swept::new(has_dead_rows);
                self.sweep = None;
                self.finished_sweeps += 1;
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
