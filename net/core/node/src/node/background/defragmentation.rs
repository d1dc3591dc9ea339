//! Online defragmentation: moves pages towards the start of the page file and truncates its free end.
//!
//! It runs in small steps between other work. Compacted history is removed (swept) first, so that it need not be moved, and the key
//! indexes are repacked. A pass then moves pages, two checkpoints free their old locations, and the file is truncated. Pages that earlier checkpoints still
//! referenced may have blocked some moves, so further passes can follow. After a crash at any point, the file is as the newest
//! checkpoint describes it.

use super::context::Context;
use super::housekeeping::{AwaitedSweep, Housekeeping};
use crate::NodeError;
use reeve_engine::btree::{DefragmentTask, RepackTask, Store};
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

    /// Does nothing if a defragmentation is running.
    pub(crate) fn start(&mut self, housekeeping: &mut Housekeeping, store: &mut Store) {
        if !self.is_running() {
            (self.passes_left, self.run_pages) = (MAX_PASSES, 0);
            self.begin_pass(housekeeping, store);
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        !matches!(self.stage, Stage::Idle)
    }

    fn begin_pass(&mut self, housekeeping: &mut Housekeeping, store: &mut Store) {
        self.passes_left -= 1;
        store.prefer_low_pages(true);
        self.stage = Stage::Waiting(housekeeping.await_all());
    }

    /// Runs the next slice of a defragmentation, if one is due.
    pub(super) fn step(
        &mut self,
        housekeeping: &mut Housekeeping,
        cx: &mut Context<'_>,
    ) -> Result<(), NodeError> {
        match self.stage {
            Stage::Waiting(sweep) if cx.can_run() && !housekeeping.is_under_way(sweep) => {
                if self.passes_left == MAX_PASSES - 1 {
                    let format = cx.storage.pipeline.agreed_format();
                    cx.storage.store.allow_format(format);
                    self.stage = Stage::Repacking(RepackTask::default());
                } else {
                    self.begin_moving(cx);
                }
                cx.turn.work_left = true;
                Ok(())
            }
            Stage::Repacking(_) | Stage::Moving(_) if cx.can_run() => {
                let pages = (cx.checkpoints).pages_to_move(cx.storage, self.moved_bytes, cx.now_ms);
                match pages.map(|pages| pages.min(PAGES_PER_TURN)) {
                    Some(pages) if matches!(self.stage, Stage::Repacking(_)) => {
                        self.repack_leaves(pages, cx)
                    }
                    Some(pages) => self.move_pages(pages, cx),
                    None => {
                        cx.turn.work_later = true;
                        Ok(())
                    }
                }
            }
            Stage::AwaitingCheckpoints {
                left: 0, has_moved, ..
            } if cx.checkpoints.file.is_resize_idle() && !cx.is_installing => {
                if cx.storage.store.collect() {
                    cx.turn.work_left = true;
                    return Ok(());
                }
                let current_length = cx.storage.store.file_bytes();
                if let Some(length) = cx.storage.store.shrink_file() {
                    cx.checkpoints
                        .file
                        .schedule_truncation(current_length, length);
                }
                // Always try a second pass, even if the first moved nothing: the pages that blocked it may be free now.
                let is_first = self.passes_left == MAX_PASSES - 1;
                let needs_another_pass =
                    (has_moved || is_first) && cx.storage.store.is_fragmented();
                if needs_another_pass && self.passes_left > 0 {
                    self.begin_pass(housekeeping, &mut cx.storage.store);
                    cx.turn.work_left = true;
                } else {
                    self.stage = Stage::Truncating;
                }
                Ok(())
            }
            Stage::Truncating if cx.checkpoints.file.is_resize_idle() => {
                cx.storage.store.prefer_low_pages(false);
                self.stage = Stage::Idle;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn begin_moving(&mut self, cx: &mut Context<'_>) {
        let task = match self.run_pages {
            0 => DefragmentTask::new(&cx.storage.store),
            run_pages => DefragmentTask::after(&mut cx.storage.store, run_pages),
        };
        self.stage = Stage::Moving(task);
    }

    fn repack_leaves(&mut self, leaves: u32, cx: &mut Context<'_>) -> Result<(), NodeError> {
        let Stage::Repacking(task) = &mut self.stage else {
            return Ok(());
        };
        cx.turn.work_left = true;
        let before = cx.storage.store.dirty_bytes();
        // On a full disk, the remaining free pages are needed for deletes and compaction.
        let step = if cx.storage.is_disk_full() {
            Ok(true)
        } else {
            task.step(&mut cx.storage.store, leaves)
        };
        self.moved_bytes += cx.storage.store.dirty_bytes().saturating_sub(before);
        cx.storage.store.publish();
        match step {
            Ok(false) => {}
            Ok(true) | Err(PageAccessError::NoSpace(_)) => self.begin_moving(cx),
            Err(PageAccessError::NeedPages(faults)) => cx.wait_for(faults),
            Err(error) => return Err(NodeError::from_page_error(error)),
        }
        Ok(())
    }

    fn move_pages(&mut self, pages: u32, cx: &mut Context<'_>) -> Result<(), NodeError> {
        let Stage::Moving(task) = &mut self.stage else {
            return Ok(());
        };
        let await_checkpoints = |has_moved| Stage::AwaitingCheckpoints {
            left: CHECKPOINTS_BEFORE_TRUNCATION,
            checkpoint_started: false,
            has_moved,
        };
        let before = cx.storage.store.dirty_bytes();
        let step = task.step(&mut cx.storage.store, pages);
        self.moved_bytes += cx.storage.store.dirty_bytes().saturating_sub(before);
        let can_grow =
            cx.storage.store.space_wanted().is_some() && !cx.checkpoints.file.is_out_of_space();
        let awaits_growth = can_grow && matches!(step, Err(PageAccessError::NoSpace(_)));
        cx.turn.work_left |= !awaits_growth;
        match step {
            Ok(None) => {}
            // The completion of the allocation causes another turn.
            Err(_) if awaits_growth => {}
            Ok(Some(moved)) => {
                self.run_pages = task.run_pages();
                self.stage = await_checkpoints(moved > 0);
            }
            Err(PageAccessError::NeedPages(faults)) => cx.wait_for(faults),
            // End the pass and keep what it has moved.
            Err(PageAccessError::NoSpace(_)) => self.stage = await_checkpoints(false),
            Err(error) => return Err(NodeError::from_page_error(error)),
        }
        cx.storage.store.publish();
        Ok(())
    }
}
