//! Writes dirty pages to the page file, and grows and shrinks that file.
//!
//! A *write-out* is a job that writes dirty pages. It is one of:
//!
//! - a checkpoint;
//! - an early write-back of *settled* pages, which are dirty but unlikely to change again;
//! - a *spill*, which frees memory when no checkpoint is possible, as in the middle of a large entry.
//!
//! A write-out runs in bounded steps (*slices*), one per turn. Its I/O goes through the node's `Disk`, so the simulator can crash
//! the node between any two slices.

mod pace;
mod page_file;
mod policy;
mod schedule;

pub(super) use page_file::{PageFile, Slice};
pub(super) use schedule::Activity;

use super::storage::Storage;
use super::{CheckpointOptions, Turn};
use crate::{ApplyWait, NodeError, Planted};
use pace::WritePace;
use page_file::RETRY_MS;
use policy::Due;
use reeve_engine::btree::Store;
use reeve_engine::disk::{Disk, FileHandle};
use reeve_engine::wal::{Space, Wal};
use schedule::Schedule;

#[derive(Debug)]
pub(crate) struct Checkpoints {
    options: CheckpointOptions,
    planted: Planted,
    pub(super) file: PageFile,
    pub(super) schedule: Schedule,
    pace: WritePace,
    /// When the WAL next retries allocating a segment.
    wal_retry_ms: u64,
    /// The applied index when a write-out last interrupted an entry's page loads.
    interrupted_index: Option<u64>,
    /// The last checkpoint was due only because of the time.
    is_timed: bool,
}

impl Checkpoints {
    pub(super) fn new(
        options: CheckpointOptions,
        planted: Planted,
        file: FileHandle,
        replayed_bytes: u64,
    ) -> Self {
        Checkpoints {
            options,
            planted,
            file: PageFile::new(file),
            schedule: Schedule::new(options, replayed_bytes),
            pace: WritePace::new(options),
            wal_retry_ms: 0,
            interrupted_index: None,
            is_timed: false,
        }
    }

    /// Switches to another file and returns the old one, which must have no I/O in flight.
    pub(super) fn replace_file(&mut self, file: FileHandle) -> FileHandle {
        self.schedule.file_replaced();
        self.file.replace(file)
    }

    /// Changes the thresholds that bound the memory of dirty pages. Those of the WAL stay.
    pub(super) fn set_dirty_bytes(&mut self, dirty_bytes: u64) {
        let sizes = CheckpointOptions::for_dirty_bytes(dirty_bytes);
        self.options = CheckpointOptions {
            dirty_bytes,
            dirty_limit: sizes.dirty_limit,
            settled_bytes: sizes.settled_bytes,
            ..self.options
        };
        self.schedule.set_options(self.options);
        self.pace.set_options(self.options);
    }

    pub(super) fn dirty_limit(&self) -> u64 {
        self.options.dirty_limit
    }

    pub(super) fn is_timed(&self) -> bool {
        self.is_timed
    }

    /// Asks for a checkpoint that frees pages, until the next tick. Returns false if none can be written, or if it would not help.
    pub(super) fn request_free_pages(&mut self, storage: &Storage) -> bool {
        let can_help = !self.file.is_write_blocked()
            && (self.file.has_job() || self.schedule.would_checkpoint_help(storage));
        self.file.awaits_checkpoint |= can_help;
        can_help
    }

    /// Clears the request for free pages. A waiting command renews it when it is retried, unless its client has given up.
    pub(super) fn tick(&mut self) {
        self.file.awaits_checkpoint = false;
    }

    /// Why applying must pause until pages or the WAL have been written, if it must.
    pub(super) fn apply_wait(&self, storage: &Storage, now_ms: u64) -> Option<ApplyWait> {
        if storage.store.dirty_bytes() >= self.options.dirty_limit {
            Some(ApplyWait::DirtyPages)
        } else if self.pace.awaits_write_back(storage, &self.file) {
            Some(ApplyWait::WriteBack)
        } else if self.is_regaining_pages(storage) {
            Some(ApplyWait::FreePages)
        } else if self.schedule.awaits_wal(storage, now_ms) && !self.file.has_job() {
            Some(ApplyWait::Wal)
        } else {
            None
        }
    }

    /// Whether background work must pause until pages have been written.
    pub(super) fn blocks_background_work(&self, storage: &Storage) -> bool {
        storage.store.dirty_bytes() >= policy::background_dirty_limit(&self.options)
            || self.is_regaining_pages(storage)
    }

    /// Whether free pages are scarce and the running checkpoint will free some. A checkpoint that is itself out of space does not
    /// count: it may be blocked for a long time, and work that frees space must continue meanwhile.
    fn is_regaining_pages(&self, storage: &Storage) -> bool {
        self.file.is_short_of_pages(&storage.store)
            && self.file.is_writing()
            && !storage.pipeline.is_inside_entry()
    }

    /// Whether a full sweep that has copied `swept_bytes` has to wait for a checkpoint to start. On a full disk the sweep frees
    /// space, so it must not wait for a checkpoint that may be impossible to write.
    pub(super) fn blocks_sweep(&self, storage: &Storage, swept_bytes: u64) -> bool {
        let (used, unsettled) = (storage.store.used_bytes(), storage.store.unsettled_bytes());
        !self.file.awaits_written_pages(storage)
            && swept_bytes >= policy::sweep_limit(&self.options, used, unsettled)
    }

    /// The number of pages that defragmentation may visit now, if it has moved `moved_bytes` since the last checkpoint started.
    /// While clients write, it is throttled, because moved pages have to be written and because puts wait while it runs.
    pub(super) fn pages_to_move(
        &mut self,
        storage: &Storage,
        moved_bytes: u64,
        now_ms: u64,
    ) -> Option<u32> {
        if !self.pace.should_throttle(storage, &self.file, now_ms) {
            Some(u32::MAX)
        } else if moved_bytes >= policy::move_limit(&self.options) {
            None
        } else {
            self.pace.pages_to_move(now_ms)
        }
    }

    /// Starts a write-out if one is due and none is running. Returns whether a checkpoint has started.
    pub(super) fn start_if_due(
        &mut self,
        storage: &mut Storage,
        activity: &Activity,
        now_ms: u64,
        turn: &mut Turn,
    ) -> bool {
        if activity.is_installing {
            // The current file is obsolete.
            self.file.abandon_blocked_job();
            return false;
        }
        // Starting a write-out discards the page loads in progress. The retried operation may dirty enough pages for another
        // write-out and then miss the same page again, so each entry's loads are discarded at most once.
        let index = Some(storage.state().applied_index);
        if self.file.has_job() || (activity.waits_for_pages && self.interrupted_index == index) {
            return false;
        }
        self.start_due_job(storage, activity, now_ms, turn);
        if self.file.has_job() {
            self.pace.begin(storage, &self.file, &self.schedule);
            if activity.waits_for_pages {
                self.interrupted_index = index;
            }
        }
        self.file.is_checkpointing()
    }

    /// Starts a checkpoint if the policy asks for one, or else an early write-back if enough pages have settled.
    fn start_due_job(
        &mut self,
        storage: &mut Storage,
        activity: &Activity,
        now_ms: u64,
        turn: &mut Turn,
    ) {
        self.schedule.observe(storage, now_ms);
        let is_throttled = self.pace.should_throttle(storage, &self.file, now_ms);
        let due = (self.schedule).due(storage, &self.file, activity, is_throttled, now_ms);
        let is_required = due.is_some_and(Due::is_required);
        (self.schedule).track_wal_lag(storage, due, now_ms, turn);
        if let Some(due) = due
            && self.start_checkpoint(storage, now_ms)
        {
            turn.measured.note_checkpoint(due.reason);
            self.is_timed = due.is_timed;
        }
        let has_settled = storage.store.settled_bytes() >= self.options.settled_bytes;
        if has_settled && !is_required && !self.file.has_job() {
            let begin = |plan| storage.store.begin_write_back(plan);
            self.file.start(self.options.sync_bytes, begin);
        }
    }

    /// Starts the checkpoint of a clean shutdown, so that the next startup has nothing to replay. Returns whether it has started.
    pub(super) fn start_final(&mut self, storage: &mut Storage, now_ms: u64) -> bool {
        if storage.entries_since_checkpoint() == 0 {
            return false;
        }
        self.is_timed = false;
        !self.file.has_job() && self.start_checkpoint(storage, now_ms)
    }

    /// Starts a checkpoint if the state is consistent. If it is not, as in the middle of a very large entry, spills the dirty pages
    /// once they exceed the limit. Returns whether a checkpoint has started.
    fn start_checkpoint(&mut self, storage: &mut Storage, now_ms: u64) -> bool {
        let state = storage.state();
        // A checkpoint may hold only entries that are durable in this member's WAL, because the replay after a restart continues
        // from the checkpoint's index.
        let is_consistent = storage.is_published()
            && (state.applied_index <= storage.wal.durable_index()
                || self.planted.checkpoints_ahead());
        let has_changed = storage.has_changed_since_checkpoint();
        let (store, sync_bytes) = (&mut storage.store, self.options.sync_bytes);
        if is_consistent {
            let applied = (state.applied_index, state.applied_term);
            (self.file).start(sync_bytes, |plan| store.begin_checkpoint(applied, plan));
        } else if store.dirty_bytes() >= self.options.dirty_limit {
            self.file.start(sync_bytes, |plan| store.begin_spill(plan));
        }
        if self.file.is_checkpointing() {
            self.schedule.started(storage, has_changed, now_ms);
        }
        self.file.is_checkpointing()
    }

    /// The slice for this turn.
    pub(super) fn slice(&mut self, storage: &Storage, activity: &Activity, now_ms: u64) -> Slice {
        (self.pace).slice(storage, &self.file, &self.schedule, activity, now_ms)
    }

    /// The slice without throttling.
    pub(super) fn largest_slice(&self, storage: &Storage) -> Slice {
        self.pace.largest_slice(storage, &self.file, &self.schedule)
    }

    /// Writes a slice of the running write-out. Returns whether a checkpoint has ended.
    pub(super) fn write(
        &mut self,
        slice: Slice,
        store: &mut Store,
        disk: &mut impl Disk,
        now_ms: u64,
        turn: &mut Turn,
    ) -> Result<bool, NodeError> {
        let (charged_bytes, has_ended) = self.file.write(slice, store, disk, now_ms, turn)?;
        self.pace.spend(charged_bytes);
        if has_ended {
            self.schedule.ended(self.file.waited_ms);
        }
        Ok(has_ended)
    }

    /// Grows or truncates the file as needed. Returns whether a resize has finished since the last call.
    pub(super) fn resize(
        &mut self,
        storage: &mut Storage,
        disk: &mut impl Disk,
        now_ms: u64,
        turn: &mut Turn,
    ) -> bool {
        let may_shrink = self.pace.may_shrink(storage, &self.file, now_ms, turn);
        (self.file).resize(&mut storage.store, disk, may_shrink, now_ms);
        self.file.take_resize_finished()
    }

    /// Makes the WAL retry its segment allocation on a full disk.
    pub(super) fn retry_wal_allocation(&mut self, wal: &mut Wal, now_ms: u64) {
        if wal.space() == Space::Full && now_ms >= self.wal_retry_ms {
            self.wal_retry_ms = now_ms + RETRY_MS;
            wal.retry_space();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::storage::testing;

    #[test]
    fn a_request_for_free_pages_lasts_until_the_next_tick_and_starts_a_checkpoint() {
        let (mut storage, file, _disk) = testing::empty();
        let mut checkpoints =
            Checkpoints::new(CheckpointOptions::default(), Planted::default(), file, 0);
        let (activity, turn) = (Activity::default(), &mut Turn::default());
        assert!(checkpoints.request_free_pages(&storage));
        checkpoints.tick();
        assert!(!checkpoints.start_if_due(&mut storage, &activity, 0, turn));

        assert!(checkpoints.request_free_pages(&storage));
        let installing = Activity {
            is_installing: true,
            ..activity
        };
        assert!(!checkpoints.start_if_due(&mut storage, &installing, 0, turn));
        assert!(checkpoints.start_if_due(&mut storage, &activity, 0, turn));
    }
}
