//! Interleaves a large range delete with the entries after it. [`BackgroundDelete`] decides which entries may overtake it.

use super::{Limits, Pause, Pipeline};
use crate::NodeError;
use bytes::Bytes;
use reeve_engine::apply::BackgroundDelete;
use reeve_engine::btree::Store;
use reeve_engine::mvcc::{Budget, Events, SpaceEstimate};
use reeve_engine::pages::Outcome;
use reeve_raft::EntryKind;

/// How large range deletes run in the background. See [`Node::delete_in_background`](crate::Node::delete_in_background).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackgroundDeleteOptions {
    /// The keys that are deleted per turn. A delete moves to the background after its first turn.
    pub keys_per_turn: u32,
    /// The pause between two such turns. Simulations use it to make small deletes last.
    pub pause_ms: u64,
}

impl Default for BackgroundDeleteOptions {
    fn default() -> Self {
        Self {
            keys_per_turn: 1024,
            pause_ms: 0,
        }
    }
}

/// The delete that runs in the background.
#[derive(Debug)]
pub(super) struct RunningDelete {
    work: BackgroundDelete,
    options: BackgroundDeleteOptions,
    command: Bytes,
    started_ms: u64,
    resume_ms: u64,
    needed_pages: Option<u64>,
    /// The unpublished events up to the delete's revision.
    events: Events,
}

impl RunningDelete {
    /// Whether pages may be spent on overtaking. No checkpoint can free any before the delete ends.
    fn leaves_spare_pages(&self, store: &Store, limits: &Limits) -> bool {
        let spare = self
            .needed_pages
            .and_then(|needed| store.free_pages().checked_sub(needed));
        spare.is_some_and(|spare| spare >= limits.estimate_threshold_pages)
    }
}

impl Pipeline {
    /// Whether a delete runs in the background.
    pub(crate) fn has_background_delete(&self) -> bool {
        self.background.is_some()
    }

    /// The free pages that the background delete may still need.
    pub(crate) fn background_pages(&self) -> u64 {
        self.background
            .as_ref()
            .and_then(|delete| delete.needed_pages)
            .unwrap_or(0)
    }

    /// Whether [`Pipeline::background_pages`] is not known yet.
    pub(crate) fn awaits_background_estimate(&self) -> bool {
        self.background
            .as_ref()
            .is_some_and(|delete| delete.needed_pages.is_none())
    }

    /// Estimates the space for the background delete, unless that is done. Nothing overtakes the delete until then.
    pub(crate) fn estimate_background(&mut self, store: &Store) -> Outcome<()> {
        if let Some(delete) = &mut self.background
            && delete.needed_pages.is_none()
        {
            delete.needed_pages = Some(SpaceEstimate::try_free_before(store, &delete.command)?);
        }
        Ok(())
    }

    /// Whether readers may see revisions whose watch events have not been returned yet.
    pub(crate) fn delays_events(&self) -> bool {
        self.background.is_some() || self.delete_events.is_some()
    }

    /// Takes the revision of a finished background delete, and the unpublished events up to that revision.
    pub(crate) fn take_delete_events(&mut self) -> Option<(i64, Events)> {
        self.delete_events.take()
    }

    /// Moves the current entry to the background, if it is a suitable delete and space is not short.
    pub(super) fn move_to_background(
        &mut self,
        store: &mut Store,
        limits: &Limits,
        events: &mut Events,
    ) {
        if let Some(options) = limits.background_deletes
            && !self.delays_events()
            && store.free_pages() >= limits.estimate_threshold_pages
            && let Some(work) = BackgroundDelete::begin(&mut self.current, &mut self.applier, store)
        {
            self.background = Some(Box::new(RunningDelete {
                work,
                options,
                command: self.current_command.clone(),
                started_ms: self.current_since_ms,
                resume_ms: limits.now_ms + options.pause_ms,
                needed_pages: None,
                events: std::mem::take(events),
            }));
            self.has_yielded = false;
            self.dirty = true;
        }
    }

    /// Why the next entry cannot overtake the background delete now, if there are both.
    pub(super) fn overtaking_pause(
        &self,
        store: &Store,
        limits: &Limits,
    ) -> Result<Option<Pause>, NodeError> {
        let (Some(delete), Some(next)) = (&self.background, self.entries.front()) else {
            return Ok(None);
        };
        let is_admitted = match next.kind {
            _ if !delete.leaves_spare_pages(store, limits) => Ok(false),
            EntryKind::Command => delete.work.admits(&self.applier, store, &next.data),
            EntryKind::Empty => Ok(true),
            EntryKind::Configuration => Ok(false),
        };
        match is_admitted {
            Ok(is_admitted) => Ok((!is_admitted).then_some(Pause::Idle)),
            Err(error) => Pause::from_page_error(error).map(Some),
        }
    }

    /// Runs one slice of the background delete. Returns `None` if no slice is due.
    pub(crate) fn continue_background(
        &mut self,
        store: &mut Store,
        now_ms: u64,
    ) -> Result<Option<Pause>, NodeError> {
        let Some(mut delete) = self.background.take_if(|delete| delete.resume_ms <= now_ms) else {
            return Ok(None);
        };
        delete.resume_ms = now_ms + delete.options.pause_ms;
        // A transaction spends one unit on resuming its operation.
        let budget = &mut Budget::new(delete.options.keys_per_turn.max(1).saturating_add(1));
        let free_pages = store.free_pages();
        let note = |index, digest| self.recent_digests.note(index, digest);
        let step = delete
            .work
            .step(&mut self.applier, store, budget, &mut delete.events, note);
        let Ok(Some(applied)) = step else {
            let used = free_pages.saturating_sub(store.free_pages());
            delete.needed_pages = delete.needed_pages.map(|pages| pages.saturating_sub(used));
            self.background = Some(delete);
            return step
                .map_or_else(Pause::from_page_error, |_| Ok(Pause::Budget))
                .map(Some);
        };
        let took_ms = now_ms.saturating_sub(delete.started_ms);
        self.note_duration(&delete.command, took_ms);
        let task = delete.work.task();
        self.record_result((task.request(), task.name()), Ok(applied), took_ms)?;
        self.delete_events = Some((delete.work.revision(), delete.events));
        Ok(Some(Pause::Budget))
    }
}
