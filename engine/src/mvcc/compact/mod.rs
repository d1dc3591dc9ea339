//! Giving back the space of compacted history.
//!
//! A compaction at revision C lets go of every change up to C that a later change up to C of the
//! same key has superseded, and of every tombstone before C. (A tombstone at exactly C stays, as in
//! etcd since 3.5.16.) Those are found by walking over the changes from the compaction before up to
//! C ([`superseded`]).
//!
//! They lie all over the history, and to remove each of them by itself would copy a page for every one. So
//! they are noted ([`dead_rows`]), and removed together where much of a stretch of history is dead ([`sweep`]).
//!
//! How far a member has got is its own affair. Nothing that it answers depends on it: reads look at
//! the compacted revision, never at what happens to be still there.

mod dead_rows;
mod superseded;
mod sweep;

pub(crate) use dead_rows::DeadRowLookup;

use super::revision::Revision;
use super::state::{CompactionProgress, State};
use crate::btree::{TreeId, View};
use crate::pages::Outcome;
use crate::rows::{Budget, Step, Writer};
use superseded::Superseded;
use sweep::Sweep;

/// How much of what may go does go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Thoroughness {
    /// What costs little: where half of a stretch of history is dead.
    Worthwhile,
    /// All of it, what costs little first: when there is time, or space is short.
    Everything,
}

/// Gives back the space of compacted history, in slices, between batches of commands.
///
/// Its progress lies in the store, so that it may be dropped at any time and a new one made; after a
/// restart it goes on by itself.
#[derive(Debug, Default)]
pub struct CompactTask {
    progress: Option<CompactionProgress>,
    /// What the store holds of the progress.
    saved: Option<CompactionProgress>,
    superseded: Superseded,
    sweep: Sweep,
    /// Changes that were let go of since somebody has asked.
    compacted_count: u64,
}

impl CompactTask {
    /// A task that knows nothing yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether there are changes that a compaction has not looked at.
    ///
    /// # Errors
    /// [`Stop`](crate::pages::Stop).
    pub fn is_due(view: &impl View) -> Outcome<bool> {
        let state = State::load(view)?;
        Ok(CompactionProgress::load(view)?.finished < state.compacted)
    }

    /// Whether earlier compactions have left behind what only [`Thoroughness::Everything`] gives back.
    ///
    /// # Errors
    /// [`Stop`](crate::pages::Stop).
    pub fn has_dead_rows(view: &impl View) -> Outcome<bool> {
        Ok(view.cursor(TreeId::Dead).first()?.is_some())
    }

    /// Takes the number of changes that were let go of since the last time.
    pub fn take_compacted_count(&mut self) -> u64 {
        std::mem::take(&mut self.compacted_count)
    }

    /// Goes on; done when what may go up to the compacted revision, as far as it should, has gone. Tells
    /// whether some is left. What it did is part of the next published root.
    ///
    /// # Errors
    /// [`Stop`](crate::pages::Stop).
    pub fn step<W: Writer>(
        &mut self,
        store: &mut W,
        compacted: i64,
        thoroughness: Thoroughness,
        budget: &mut Budget,
    ) -> Outcome<Step<bool>> {
        let mut progress = match self.progress {
            Some(progress) => progress,
            None => {
                let progress = CompactionProgress::load(store)?;
                self.saved = Some(progress);
                self.superseded = Superseded::from(progress.next);
                progress
            }
        };
        let outcome = self.work(store, &mut progress, compacted, thoroughness, budget);
        self.progress = Some(progress);
        // The position is saved last. If that fails it lags behind, which does no harm: what was
        // noted or removed may be so again.
        if self.saved != self.progress {
            progress.save(store)?;
            self.saved = self.progress;
        }
        outcome
    }

    fn work<W: Writer>(
        &mut self,
        store: &mut W,
        progress: &mut CompactionProgress,
        compacted: i64,
        thoroughness: Thoroughness,
        budget: &mut Budget,
    ) -> Outcome<Step<bool>> {
        loop {
            if progress.finished == progress.target {
                if progress.finished >= compacted {
                    return self.sweep.step(store, thoroughness, budget);
                }
                // Each walk has a fixed target, and begins with the revision of the one before,
                // whose tombstones had to stay till now.
                progress.target = compacted;
                progress.next = Revision::new(progress.finished.max(0), 0);
                self.superseded = Superseded::from(progress.next);
                // What it knows of a stretch will not be all.
                self.sweep = Sweep::default();
            }
            if !self.superseded.find(store, progress.target, budget)?
                || !self.superseded.discard(store, budget)?
            {
                return Ok(Step::Yield);
            }
            self.compacted_count += self.superseded.count();
            progress.next = self.superseded.next();
            if self.superseded.reached_target() {
                progress.finished = progress.target;
            }
            self.superseded = Superseded::from(progress.next);
        }
    }
}
