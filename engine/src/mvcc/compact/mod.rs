//! Physical compaction: reclaiming the space of compacted history.
//!
//! A compaction at revision C discards every change that is superseded by a later change of the same key at or before C. It also
//! discards every tombstone before C. A tombstone at exactly C stays, as in etcd since 3.5.16. [`superseded`] finds these changes
//! by scanning from the previous compaction up to C.
//!
//! The discarded changes are scattered across the history, so removing them individually would copy one page for each. Instead they
//! are listed as *dead rows* ([`dead_rows`]). The history is divided into *stretches* of 1,024 revisions, and a stretch's dead rows
//! are removed together once they make up at least half of it ([`sweep`]).
//!
//! Each member proceeds at its own pace. No response depends on a member's progress, because reads check the compacted revision and
//! ignore which rows are still stored.

mod dead_rows;
mod page_batch;
mod superseded;
mod sweep;

pub(crate) use dead_rows::DeadRowLookup;
pub(super) use superseded::change_bytes;

use super::revision::Revision;
use super::state::{CompactionProgress, State};
use crate::btree::{TreeId, View};
use crate::pages::Outcome;
use crate::rows::{Budget, Step, Writer};
use page_batch::PageBatch;
use superseded::SupersededScan;
use sweep::Sweep;

/// How many of the dead rows a compaction removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SweepMode {
    /// Only those that are cheap to remove: in stretches that are at least half dead.
    Worthwhile,
    /// All of them, the cheap ones first. Used when the member is idle or short of space.
    Everything,
}

/// Reclaims the space of compacted history, in slices (bounded steps) between batches of commands.
///
/// Its progress is saved in the store, so the task can be dropped at any time. A new task resumes from there, also after a restart.
#[derive(Debug, Default)]
pub struct CompactTask {
    progress: Option<CompactionProgress>,
    /// The progress as last saved in the store.
    saved: Option<CompactionProgress>,
    superseded: SupersededScan,
    sweep: Sweep,
    /// Changes discarded since the last call of `take_compacted_count`.
    compacted_count: u64,
    /// Bytes of history scanned since the last call of `take_scanned_bytes`.
    scanned_bytes: u64,
    dead_bytes: u64,
}

impl CompactTask {
    /// Creates a task. It loads its progress in the first step.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether there are compacted revisions that have not been scanned yet.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn is_due(view: &impl View) -> Outcome<bool> {
        let state = State::load(view)?;
        Ok(CompactionProgress::load(view)?.finished < state.compacted)
    }

    /// Whether earlier compactions have left dead rows, which only [`SweepMode::Everything`] removes.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn has_dead_rows(view: &impl View) -> Outcome<bool> {
        Ok(view.cursor(TreeId::Dead).first()?.is_some())
    }

    /// Returns the number of changes discarded since the last call, and resets it.
    pub fn take_compacted_count(&mut self) -> u64 {
        std::mem::take(&mut self.compacted_count)
    }

    /// Returns the approximate bytes of history scanned since the last call, and resets them.
    pub fn take_scanned_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.scanned_bytes)
    }

    /// The approximate size of the dead rows that the finished task has left.
    #[must_use]
    pub fn dead_bytes(&self) -> u64 {
        self.dead_bytes
    }

    /// Runs one slice: as much of the work as `budget` allows. The task is done when it has reclaimed as much up to `compacted` as
    /// `sweep_mode` asks for, and then returns whether dead rows remain. Readers see its changes after the store's next
    /// publication.
    ///
    /// Dead rows are removed only after the scan has reached `compacted`, so a caller that keeps raising it frees no space.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt.
    pub fn step<W: Writer>(
        &mut self,
        store: &mut W,
        compacted: i64,
        sweep_mode: SweepMode,
        budget: &mut Budget,
    ) -> Outcome<Step<bool>> {
        let mut progress = match self.progress {
            Some(progress) => progress,
            None => {
                let progress = CompactionProgress::load(store)?;
                self.saved = Some(progress);
                self.superseded = SupersededScan::from(progress.next);
                progress
            }
        };
        let outcome = self.work(store, &mut progress, compacted, sweep_mode, budget);
        self.progress = Some(progress);
        // The position is saved last. If that fails, some work is repeated, which is safe: listing and removing rows are
        // idempotent.
        if self.saved != self.progress {
            progress.save(store)?;
            self.saved = self.progress;
        }
        outcome.map_err(PageBatch::limit)
    }

    fn work<W: Writer>(
        &mut self,
        store: &mut W,
        progress: &mut CompactionProgress,
        compacted: i64,
        sweep_mode: SweepMode,
        budget: &mut Budget,
    ) -> Outcome<Step<bool>> {
        loop {
            if progress.finished == progress.target {
                if progress.finished >= compacted {
                    let Step::Done(left) = self.sweep.step(store, sweep_mode, budget)? else {
                        return Ok(Step::Yield);
                    };
                    self.dead_bytes = left.unwrap_or(0);
                    return Ok(Step::Done(left.is_some()));
                }
                // Each scan has a fixed target. It starts at the previous compaction's revision, whose tombstones had to be kept
                // until now.
                progress.target = compacted;
                progress.next = Revision::new(progress.finished.max(0), 0);
                self.superseded = SupersededScan::from(progress.next);
                // The scan will add dead rows, which makes the sweep's cached list stale.
                self.sweep = Sweep::default();
            }

            let step = self.superseded.step(store, progress.target, budget);
            self.scanned_bytes += self.superseded.take_scanned_bytes();
            let Step::Done(round) = step? else {
                return Ok(Step::Yield);
            };

            self.compacted_count += round.count;
            progress.next = round.next;
            if round.has_reached_target {
                progress.finished = progress.target;
            }
            self.superseded = SupersededScan::from(progress.next);
        }
    }
}
