//! Online defragmentation: moves pages towards the start of the page file and truncates its free end.
//!
//! It runs in small steps between other work. Compacted history is removed (swept) first, so that it need not be moved, and the key
//! indexes are repacked. A pass then moves pages, two checkpoints free their old locations, and the file is truncated. Pages that earlier checkpoints still
//! referenced may have blocked some moves, so further passes can follow. After a crash at any point, the file is as the newest
//! checkpoint describes it.

use crate::NodeError;
use crate::node::housekeeping::AwaitedSweep;
use crate::node::{Node, Turn};
use reeve_engine::btree::{DefragmentTask, RepackTask};
use reeve_engine::disk::Disk;
use reeve_engine::pages::PageAccessError;

/// Approximate number of pages visited per turn.
const PAGES_PER_TURN: u32 = 64;
/// Maximum number of passes. Under constant writes, the file never becomes fully dense.
const MAX_PASSES: u32 = 4;
/// Checkpoints needed before truncation, because the file may be opened at either of its two checkpoints.
const CHECKPOINTS_BEFORE_TRUNCATION: u32 = 2;

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    /// The pass waits for compacted history to be swept.
    Waiting(AwaitedSweep),
    Repacking(RepackTask),
    Moving(DefragmentTask),
    /// The pass has ended and waits for `left` more checkpoints.
    AwaitingCheckpoints {
        left: u32,
        checkpoint_started: bool,
        has_moved: bool,
    },
    /// The final truncation is in progress.
    Truncating,
}

#[derive(Debug, Default)]
pub(crate) struct Defragmentation {
    stage: Stage,
    passes_left: u32,
    /// The number of pages in multi-page allocations (runs) that the last pass found.
    run_pages: u64,
    /// Bytes of pages moved since the last checkpoint started.
    moved_bytes: u64,
}

impl Defragmentation {
    /// Whether a finished pass is waiting for checkpoints.
    pub(crate) fn wants_checkpoint(&self) -> bool {
        matches!(self.stage, Stage::AwaitingCheckpoints { left: 1.., .. })
    }

    /// Bytes that the running pass has moved since the last checkpoint started; 0 if no pass is running.
    pub(crate) fn moved_bytes(&self) -> u64 {
        match self.stage {
            Stage::Repacking(_) | Stage::Moving(_) => self.moved_bytes,
            _ => 0,
        }
    }

    /// Records the start of a checkpoint.
    pub(crate) fn checkpoint_begun(&mut self) {
        self.moved_bytes = 0;
        if let Stage::AwaitingCheckpoints {
            checkpoint_started, ..
        } = &mut self.stage
        {
            *checkpoint_started = true;
        }
    }

    /// Records the end of a checkpoint. It counts only if it started after the pass ended.
    pub(crate) fn checkpoint_ended(&mut self) {
        if let Stage::AwaitingCheckpoints {
            left,
            checkpoint_started,
            ..
        } = &mut self.stage
            && std::mem::take(checkpoint_started)
        {
            *left = left.saturating_sub(1);
        }
    }
}

impl<D: Disk> Node<D> {
    /// Starts a defragmentation, which returns unused space in the page file to the file system. Does nothing if one is running.
    pub fn defragment(&mut self) {
        if !self.is_defragmenting() {
            self.defragmentation.passes_left = MAX_PASSES;
            self.defragmentation.run_pages = 0;
            self.begin_pass();
        }
    }

    /// Whether a defragmentation is running.
    #[must_use]
    pub fn is_defragmenting(&self) -> bool {
        !matches!(self.defragmentation.stage, Stage::Idle)
    }

    fn begin_pass(&mut self) {
        self.defragmentation.passes_left -= 1;
        self.store.prefer_low_pages(true);
        self.defragmentation.stage = Stage::Waiting(self.housekeeping.await_all());
    }

    /// Runs the next slice of a defragmentation, if one is due.
    pub(crate) fn advance_defragmentation(
        &mut self,
        now_ms: u64,
        turn: &mut Turn,
    ) -> Result<(), NodeError> {
        match self.defragmentation.stage {
            Stage::Waiting(sweep)
                if self.can_run_background_work() && !self.housekeeping.is_under_way(sweep) =>
            {
                if self.defragmentation.passes_left == MAX_PASSES - 1 {
                    self.store.allow_format(self.agreed_format());
                    self.defragmentation.stage = Stage::Repacking(RepackTask::default());
                } else {
                    self.begin_moving();
                }
                turn.work_left = true;
                Ok(())
            }
            Stage::Repacking(_) | Stage::Moving(_) if self.can_run_background_work() => {
                match self.pages_to_move(PAGES_PER_TURN, now_ms) {
                    Some(pages) if matches!(self.defragmentation.stage, Stage::Repacking(_)) => {
                        self.repack_leaves(pages, turn)
                    }
                    Some(pages) => self.move_pages(pages, turn),
                    None => {
                        turn.work_later = true;
                        Ok(())
                    }
                }
            }
            Stage::AwaitingCheckpoints {
                left: 0, has_moved, ..
            } if self.checkpoints.is_resize_idle() && !self.incoming.is_installing() => {
                if self.store.collect() {
                    turn.work_left = true;
                    return Ok(());
                }
                let current_length = self.store.file_bytes();
                if let Some(length) = self.store.shrink_file() {
                    self.checkpoints.schedule_truncation(current_length, length);
                }
                // Always try a second pass, even if the first moved nothing: the pages that blocked it may be free now.
                let is_first = self.defragmentation.passes_left == MAX_PASSES - 1;
                let needs_another_pass = (has_moved || is_first) && self.store.is_fragmented();
                if needs_another_pass && self.defragmentation.passes_left > 0 {
                    self.begin_pass();
                    turn.work_left = true;
                } else {
                    self.defragmentation.stage = Stage::Truncating;
                }
                Ok(())
            }
            Stage::Truncating if self.checkpoints.is_resize_idle() => {
                self.store.prefer_low_pages(false);
                self.defragmentation.stage = Stage::Idle;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn begin_moving(&mut self) {
        let task = match self.defragmentation.run_pages {
            0 => DefragmentTask::new(&self.store),
            run_pages => DefragmentTask::after(&mut self.store, run_pages),
        };
        self.defragmentation.stage = Stage::Moving(task);
    }

    fn repack_leaves(&mut self, leaves: u32, turn: &mut Turn) -> Result<(), NodeError> {
        let Stage::Repacking(task) = &mut self.defragmentation.stage else {
            return Ok(());
        };
        turn.work_left = true;
        let before = self.store.dirty_bytes();
        // On a full disk, the remaining free pages are needed for deletes and compaction.
        let step = if self.disk_space.is_full() {
            Ok(true)
        } else {
            task.step(&mut self.store, leaves)
        };
        self.defragmentation.moved_bytes += self.store.dirty_bytes().saturating_sub(before);
        self.store.publish();
        match step {
            Ok(false) => {}
            Ok(true) | Err(PageAccessError::NoSpace(_)) => self.begin_moving(),
            Err(PageAccessError::NeedPages(faults)) => self.wait_in_background(faults, turn),
            Err(error) => return Err(NodeError::from_page_error(error)),
        }
        Ok(())
    }

    fn move_pages(&mut self, pages: u32, turn: &mut Turn) -> Result<(), NodeError> {
        let Stage::Moving(task) = &mut self.defragmentation.stage else {
            return Ok(());
        };
        let await_checkpoints = |has_moved| Stage::AwaitingCheckpoints {
            left: CHECKPOINTS_BEFORE_TRUNCATION,
            checkpoint_started: false,
            has_moved,
        };
        let before = self.store.dirty_bytes();
        let step = task.step(&mut self.store, pages);
        self.defragmentation.moved_bytes += self.store.dirty_bytes().saturating_sub(before);
        let can_grow = self.store.space_wanted().is_some() && !self.checkpoints.is_out_of_space();
        let awaits_growth = can_grow && matches!(step, Err(PageAccessError::NoSpace(_)));
        turn.work_left |= !awaits_growth;
        match step {
            Ok(None) => {}
            // The completion of the allocation causes another turn.
            Err(_) if awaits_growth => {}
            Ok(Some(moved)) => {
                self.defragmentation.run_pages = task.run_pages();
                self.defragmentation.stage = await_checkpoints(moved > 0);
            }
            Err(PageAccessError::NeedPages(faults)) => self.wait_in_background(faults, turn),
            // End the pass and keep what it has moved.
            Err(PageAccessError::NoSpace(_)) => {
                self.defragmentation.stage = await_checkpoints(false)
            }
            Err(error) => return Err(NodeError::from_page_error(error)),
        }
        self.store.publish();
        Ok(())
    }
}
