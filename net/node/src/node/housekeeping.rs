//! Work that can wait: giving back the space of compacted history.

use super::{Node, Turn};
use crate::NodeError;
use crate::prefetch::with_pages;
use reeve_engine::btree::Store;
use reeve_engine::disk::Disk;
use reeve_engine::mvcc::{Budget, CompactTask, SeparateTask, Step, Thoroughness};
use reeve_engine::pages::{PageFault, Stop};

/// Rows that a compaction looks at in one turn.
const COMPACTION_SLICE: u32 = 256;

#[derive(Debug)]
pub(crate) struct Housekeeping {
    compaction: Option<CompactTask>,
    /// The space is given back that a compaction at this revision gives up, as far as that costs little.
    compacted: i64,
    /// What costs more is left for a better moment.
    has_left_some: bool,
    /// Somebody waits until nothing is left: a client, or a defragmentation.
    is_awaited: bool,
    /// The compacted revision that the work for them goes up to. With each later compaction it would begin anew.
    awaited_revision: Option<i64>,
    /// Somebody has begun to wait after that was settled.
    is_awaited_again: bool,
    /// Sweeps that somebody has waited for, and that are over.
    awaited_sweeps: u64,
    /// There was no room for the last step.
    lacks_space: bool,
    /// Bytes of pages that a thorough sweep has copied since a checkpoint began.
    pub(super) swept_bytes: u64,
    /// Space is dearer than the work that it takes.
    pub(crate) saves_space: bool,
    /// The keys are being given their places.
    pub(crate) migration: Option<SeparateTask>,
    /// When it is looked at next whether they should be, in milliseconds.
    pub(crate) next_migration_check_ms: u64,
    /// Pages are being brought in for it, while all else goes on.
    waits_for_pages: bool,
}

impl Housekeeping {
    pub(crate) fn new(store: &Store) -> Result<Self, NodeError> {
        let space = store.space();
        let due = with_pages(space, || CompactTask::is_due(store))?;
        let has_left_some = with_pages(space, || CompactTask::has_left_some(store))?;
        let compacted = with_pages(space, || reeve_engine::mvcc::State::load(store))?.compacted;
        Ok(Housekeeping {
            compaction: due.then(CompactTask::new),
            compacted: if due {
                reeve_engine::mvcc::NEVER_COMPACTED
            } else {
                compacted
            },
            has_left_some,
            is_awaited: false,
            awaited_revision: None,
            is_awaited_again: false,
            awaited_sweeps: 0,
            lacks_space: false,
            swept_bytes: 0,
            saves_space: false,
            migration: None,
            next_migration_check_ms: 0,
            waits_for_pages: false,
        })
    }
}

/// The sweep that somebody waits for, by its number. Those that others ask for later are not its concern.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AwaitedSweep(u64);

impl Housekeeping {
    /// Somebody waits until all space is given back of the compactions that were applied.
    pub(crate) fn await_all(&mut self) -> AwaitedSweep {
        self.is_awaited = true;
        self.is_awaited_again = self.awaited_revision.is_some();
        AwaitedSweep(self.awaited_sweeps + u64::from(self.is_awaited_again))
    }

    /// Up to which revision space is given back now, when the store is compacted at `compacted`.
    fn target(&mut self, compacted: i64) -> i64 {
        if self.is_awaited {
            *self.awaited_revision.get_or_insert(compacted)
        } else {
            compacted
        }
    }

    fn finish(&mut self, target: i64, has_left_some: bool) {
        self.compaction = None;
        (self.compacted, self.has_left_some) = (target, has_left_some);
        self.awaited_sweeps += u64::from(self.is_awaited);
        self.is_awaited = std::mem::take(&mut self.is_awaited_again);
        self.awaited_revision = None;
    }

    /// Whether it is not over, and can go on.
    pub(crate) fn is_under_way(&self, sweep: AwaitedSweep) -> bool {
        self.is_awaited && self.awaited_sweeps <= sweep.0 && !self.lacks_space
    }

    /// Whether nothing is to be given back now.
    pub(crate) fn is_idle(&self) -> bool {
        self.compaction.is_none()
    }

    /// A checkpoint begins.
    pub(crate) fn checkpoint_begun(&mut self) {
        self.swept_bytes = 0;
    }

    /// The pages that it needed are there.
    pub(crate) fn pages_arrived(&mut self) {
        self.waits_for_pages = false;
    }
}

impl<D: Disk> Node<D> {
    /// The revision up to which the space of compacted history is given back. Where most of a stretch of history lives,
    /// its dead rows may stay until nothing else is to be done.
    #[must_use]
    pub fn compaction_finished(&self) -> i64 {
        self.housekeeping.compacted
    }

    /// Whether the store may be changed by what no entry asks for.
    pub(crate) fn can_run_background_work(&self) -> bool {
        !(self.incoming.is_installing()
            || self.waits_for_pages
            || self.housekeeping.waits_for_pages
            || self.pipeline.is_inside_entry()
            || self.pipeline.is_dirty()
            || self.is_over_background_dirty_limit()
            || self.is_regaining_pages()
            || self.has_reserved_runs())
    }

    /// Has pages brought in that only work of this kind waits for.
    pub(crate) fn wait_in_background(&mut self, faults: Vec<PageFault>, turn: &mut Turn) {
        self.housekeeping.waits_for_pages = true;
        turn.background_faults.extend(faults);
    }

    /// Whether all space of compacted history is wanted back from now on, at any price.
    pub fn save_space(&mut self, saves_space: bool) {
        self.housekeeping.saves_space = saves_space;
    }

    /// Does a slice of the work that can wait, unless an entry is under way.
    pub(crate) fn housekeep(&mut self, turn: &mut Turn) -> Result<(), NodeError> {
        let compacted = self.pipeline.applier().state().compacted;
        let is_wanted = self.housekeeping.is_awaited || self.housekeeping.saves_space;
        let thoroughness = if is_wanted || self.is_quiet() || self.is_disk_full {
            Thoroughness::Everything
        } else {
            Thoroughness::Worthwhile
        };
        let has_more = compacted > self.housekeeping.compacted
            || (self.housekeeping.has_left_some && thoroughness == Thoroughness::Everything);
        if self.housekeeping.compaction.is_none() && has_more {
            self.housekeeping.compaction = Some(CompactTask::new());
        }
        if !self.can_run_background_work()
            || (!self.housekeeping.is_idle() && self.is_over_sweep_limit())
        {
            return Ok(());
        }
        let target = self.housekeeping.target(compacted);
        let Some(task) = &mut self.housekeeping.compaction else {
            self.housekeeping.is_awaited = false;
            self.housekeeping.awaited_revision = None;
            return Ok(());
        };
        self.housekeeping.lacks_space = false;
        let (begun, dirty_bytes) = (turn.measured.begin(), self.store.dirty_bytes());
        let step = task.step(
            &mut self.store,
            target,
            thoroughness,
            &mut Budget::new(COMPACTION_SLICE),
        );
        if let Some(begun) = begun {
            turn.measured.note_compacted(begun, task.take_let_go());
        }
        if thoroughness == Thoroughness::Everything {
            self.housekeeping.swept_bytes += self.store.dirty_bytes().saturating_sub(dirty_bytes);
        }
        match step {
            Ok(Step::Yield) => turn.work_left = true,
            Ok(Step::Done(has_left_some)) => {
                self.housekeeping.finish(target, has_left_some);
                turn.work_left |= target < compacted || self.housekeeping.is_awaited;
            }
            Ok(Step::Refused(_)) => unreachable!("a sweep is never rejected"),
            Err(Stop::NeedPages(faults)) => self.wait_in_background(faults, turn),
            // The next turn with room goes on.
            Err(Stop::NoSpace(_)) => self.housekeeping.lacks_space = true,
            Err(stop) => return Err(NodeError::from_stop(stop)),
        }
        self.store.publish();
        Ok(())
    }
}
