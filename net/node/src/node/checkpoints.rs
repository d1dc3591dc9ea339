//! From the changed pages in memory to the page file: checkpoints, room in the file ahead of need, and the end of the log
//! that no checkpoint needs any more.
//!
//! All of it happens in slices, one a turn, and through the node's own disk: under the simulator a crash can come between
//! any two of them.

mod policy;
mod schedule;

pub use policy::CheckpointReason;

use super::pace::Slice;
use crate::NodeError;
use crate::node::{Node, Turn};
use reeve_engine::btree::Store;
use reeve_engine::disk::{Completion, Disk, DiskError, FileHandle, Operation};
use reeve_engine::pages::{CheckpointJob, Progress, SpaceRequest, WritePlan};
use reeve_engine::wal::{Record, SnapshotPoint, Space, Statistics, Wal};

/// The highest byte of the tokens of operations on the page file; the log has 1.
const OWNER: u64 = 2;
/// Writes and flushes of a checkpoint.
const TOKEN_JOB: u64 = OWNER << 56 | 1;
/// Allocation of room.
const TOKEN_RESIZE: u64 = OWNER << 56 | 2;

/// Page images that the store takes back from a checkpoint in one turn.
const IMAGES_PER_TURN: usize = 1024;

/// Milliseconds after which a disk that was full is asked again.
const RETRY_MS: u64 = 1000;

/// Bytes by which the page file becomes shorter at once. While the kernel is at it, no flush of the log begins.
pub(super) const SHRINK_STEP_BYTES: u64 = 8 << 20;

/// Room in the page file for pages to come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileSpace {
    Sufficient,
    /// The disk has been asked for more, and whether it had refused before.
    Growing(SpaceRequest, bool),
    /// It has been asked for so many pages more that a command waits for. A refusal of these does not make the disk full.
    GrowingOnDemand(SpaceRequest, u64),
    /// What a refused request may have taken all the same goes back. A disk that counts as full is asked again at this time.
    Releasing(Option<u64>),
    /// The disk is full. It is asked again at this time, in milliseconds.
    Refused(u64),
    /// The file becomes shorter, piece by piece: to the first of these lengths now, to the second in the end.
    Shrinking(u64, u64),
    /// It has the first of these lengths, and is to have the second.
    ShrinkPending(u64, u64),
}

/// Room for what a write-out overwrites. It is there, unless the file system takes new room for that, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OverwriteSpace {
    Sufficient,
    /// The disk was full. The write-out begins again at this time, in milliseconds.
    Refused(u64),
    /// It has begun again, and has not ended.
    Retrying,
}

#[derive(Debug)]
pub(crate) struct Checkpoints {
    file: FileHandle,
    job: Option<CheckpointJob>,
    /// The job has to hear of what it has submitted before it can go on.
    waits_for_disk: bool,
    overwrite_space: OverwriteSpace,
    file_space: FileSpace,
    /// So many pages that a command waited for were refused. Until this time, in milliseconds, no more are asked for.
    denied_growth: Option<(u64, u64)>,
    /// Who waits for room may ask again.
    has_resize_finished: bool,
    /// When the log is asked to try again to make its next segment.
    log_retry_ms: u64,
    /// The last checkpoint to begin holds what the one before holds: no further one brings pages back.
    is_repeated: bool,
    /// What the log had written when the last checkpoint began.
    wal_at_last: Statistics,
    /// Bytes that the log had more than the page file at the start, until a checkpoint with all of them begins. Otherwise a member
    /// that is killed again and again would have ever more to apply.
    replayed_bytes: u64,
    /// Since when a checkpoint is due that cannot begin, as more is applied than this member's log has durable.
    ahead_since_ms: Option<u64>,
    /// The last entry of the log, and since when it is the last.
    quiet_since: (u64, u64),
    /// Whether that was long ago when it was last looked at.
    was_quiet: bool,
}

impl Checkpoints {
    pub(crate) fn new(file: FileHandle, replayed_bytes: u64) -> Self {
        Checkpoints {
            file,
            job: None,
            waits_for_disk: false,
            overwrite_space: OverwriteSpace::Sufficient,
            file_space: FileSpace::Sufficient,
            denied_growth: None,
            has_resize_finished: false,
            log_retry_ms: 0,
            is_repeated: false,
            wal_at_last: Statistics::default(),
            replayed_bytes,
            ahead_since_ms: None,
            quiet_since: (0, 0),
            was_quiet: false,
        }
    }

    /// Goes on with another file; nothing may be under way in the old one, which is given back.
    pub(crate) fn replace_file(&mut self, file: FileHandle) -> FileHandle {
        assert!(self.is_idle(), "no I/O is in flight on the old file");
        let old = std::mem::replace(&mut self.file, file);
        self.file_space = FileSpace::Sufficient;
        self.is_repeated = false;
        old
    }

    /// Bytes that the write-out under way has written, and that it has to write in all.
    pub(super) fn progress(&self) -> Option<(u64, u64)> {
        let job = self.job.as_ref()?;
        Some((job.written_bytes(), job.total_bytes()))
    }

    /// Whether nothing is under way in the file.
    pub(crate) fn is_idle(&self) -> bool {
        self.job.is_none() && !self.is_changing_length()
    }

    fn is_changing_length(&self) -> bool {
        matches!(
            self.file_space,
            FileSpace::Growing(..)
                | FileSpace::GrowingOnDemand(..)
                | FileSpace::Releasing(_)
                | FileSpace::Shrinking(..)
        )
    }

    /// Whether no change of the file's length is under way.
    pub(crate) fn is_length_settled(&self) -> bool {
        !self.is_changing_length() && !matches!(self.file_space, FileSpace::ShrinkPending(..))
    }

    /// Has the file, which is `present` bytes long, end at `length` bytes.
    pub(crate) fn cut(&mut self, present: u64, length: u64) {
        assert!(self.is_length_settled(), "one change at a time");
        self.file_space = FileSpace::ShrinkPending(present, length);
    }

    /// Whether a completion with this token is of the page file.
    pub(crate) fn owns(token: u64) -> bool {
        token >> 56 == OWNER
    }

    /// Whether the disk has refused room that the page file wants.
    pub(crate) fn is_out_of_space(&self) -> bool {
        matches!(
            self.file_space,
            FileSpace::Refused(_) | FileSpace::Growing(_, true) | FileSpace::Releasing(Some(_))
        ) || self.overwrite_space != OverwriteSpace::Sufficient
    }

    /// Whether the disk may have room for so many pages more that a command waits for.
    pub(crate) fn may_grow_by(&self, pages: u64) -> bool {
        !self.is_out_of_space()
            && self
                .denied_growth
                .is_none_or(|(_, refused)| pages < refused)
    }

    /// Takes note that so many pages were refused, which a command waits for.
    fn deny_growth(&mut self, pages: u64, now_ms: u64) {
        self.denied_growth = Some((now_ms + RETRY_MS, pages));
    }

    /// Whether the file is to become shorter, and nothing is under way for that.
    pub(crate) fn awaits_shrink(&self) -> bool {
        matches!(self.file_space, FileSpace::ShrinkPending(..))
    }

    /// Some file systems keep what a request took before it was refused. It goes back: the log needs room, too.
    fn release_partial_allocation(&self, store: &Store, disk: &mut impl Disk) {
        let (file, length) = (self.file, store.file_bytes().max(store.occupied_bytes()));
        disk.submit(TOKEN_RESIZE, Operation::Truncate { file, length });
    }

    /// Takes the end of an operation on the page file.
    pub(crate) fn on_completion(
        &mut self,
        completion: Completion,
        store: &mut Store,
        disk: &mut impl Disk,
        now_ms: u64,
    ) -> Result<(), NodeError> {
        if completion.token == TOKEN_JOB {
            let Some(job) = &mut self.job else {
                unreachable!("a job is kept until all its I/O has completed")
            };
            job.on_completion(completion);
            self.waits_for_disk = false;
            return Ok(());
        }
        self.file_space = match (self.file_space, completion.result) {
            (FileSpace::Growing(request, _) | FileSpace::GrowingOnDemand(request, _), Ok(_)) => {
                store.space_granted(request);
                FileSpace::Sufficient
            }
            (FileSpace::Growing(..), Err(DiskError::NoSpace { .. })) => {
                // The first time it was asked for much at once: there may be room for less.
                let is_full = store.space_refused();
                self.release_partial_allocation(store, disk);
                FileSpace::Releasing(is_full.then_some(now_ms + RETRY_MS))
            }
            (FileSpace::GrowingOnDemand(_, pages), Err(DiskError::NoSpace { .. })) => {
                if store.space_refused() {
                    self.deny_growth(pages, now_ms);
                }
                self.release_partial_allocation(store, disk);
                FileSpace::Releasing(None)
            }
            (FileSpace::Releasing(again_at), Ok(_) | Err(DiskError::NoSpace { .. })) => {
                again_at.map_or(FileSpace::Sufficient, FileSpace::Refused)
            }
            (FileSpace::Shrinking(now, end), Ok(_)) if now > end => {
                FileSpace::ShrinkPending(now, end)
            }
            // Some file systems need room for that, too. A file that stays longer does no harm.
            (FileSpace::Shrinking(..), Ok(_) | Err(DiskError::NoSpace { .. })) => {
                FileSpace::Sufficient
            }
            (_, Err(error)) => return Err(error.into()),
            _ => unreachable!("no resize was requested"),
        };
        self.has_resize_finished |= !self.is_changing_length();
        Ok(())
    }

    /// Has the log ask a disk that was full again.
    fn retry_wal_allocation(&mut self, wal: &mut Wal, now_ms: u64) {
        if wal.space() == Space::Full && now_ms >= self.log_retry_ms {
            self.log_retry_ms = now_ms + RETRY_MS;
            wal.retry_space();
        }
    }

    /// Asks for room if it runs low, and asks a disk that was full again. While it is not, commands may wait for `requested_pages` pages.
    /// Otherwise the file becomes shorter, if it is to and may.
    fn resize_file(
        &mut self,
        store: &mut Store,
        disk: &mut impl Disk,
        (requested_pages, may_shrink): (u64, bool),
        now_ms: u64,
    ) {
        self.denied_growth = self
            .denied_growth
            .filter(|(until_ms, _)| now_ms < *until_ms);
        match self.file_space {
            _ if self.is_changing_length() => return,
            FileSpace::Refused(at) if now_ms < at => return,
            _ => {}
        }
        let needed = store.space_wanted();
        let is_on_demand = needed.is_none() && self.may_grow_by(requested_pages);
        let wanted = needed.or_else(|| store.space_for(requested_pages).filter(|_| is_on_demand));
        if let FileSpace::ShrinkPending(present, end) = self.file_space
            && wanted.is_none()
        {
            if !may_shrink {
                return;
            }
            let length = present.saturating_sub(SHRINK_STEP_BYTES).max(end);
            self.file_space = FileSpace::Shrinking(length, end);
            let file = self.file;
            return disk.submit(TOKEN_RESIZE, Operation::Truncate { file, length });
        }
        if let (FileSpace::ShrinkPending(present, end), Some(request)) = (self.file_space, wanted)
            && request.offset + request.length <= present
        {
            // What was to be given back next is still there.
            store.space_granted(request);
            self.file_space =
                FileSpace::ShrinkPending(present, end.max(request.offset + request.length));
            self.has_resize_finished = true;
            return;
        }
        let Some(request) = wanted else {
            // Nothing is wanted either when the file is as long as it can become.
            if requested_pages > 0 {
                self.deny_growth(requested_pages, now_ms);
                self.has_resize_finished = true;
            }
            self.file_space = if store.is_short_of_space() {
                FileSpace::Refused(now_ms + RETRY_MS)
            } else {
                FileSpace::Sufficient
            };
            return;
        };
        self.file_space = if is_on_demand {
            FileSpace::GrowingOnDemand(request, requested_pages)
        } else {
            FileSpace::Growing(request, matches!(self.file_space, FileSpace::Refused(_)))
        };
        let (file, offset, length) = (self.file, request.offset, request.length);
        let operation = Operation::Allocate {
            file,
            offset,
            length,
        };
        disk.submit(TOKEN_RESIZE, operation);
    }
}

impl<D: Disk> Node<D> {
    /// Whether so many pages wait to be written that applying has to wait.
    pub(crate) fn is_over_dirty_limit(&self) -> bool {
        self.store.dirty_bytes() >= self.options.checkpoints.dirty_limit
    }

    /// Whether so many pages wait to be written that work which can wait has to: clients must never meet
    /// [`Node::is_over_dirty_limit`] because of it.
    pub(crate) fn is_over_background_dirty_limit(&self) -> bool {
        let options = &self.options.checkpoints;
        self.store.dirty_bytes() >= options.dirty_limit.midpoint(options.dirty_bytes)
    }

    /// Whether the disk is full and the room is used that is kept for what frees space. That copies pages, too, and what
    /// it leaves comes back when two further checkpoints are complete: these must not wait until much has changed.
    pub(crate) fn is_short_of_pages(&self) -> bool {
        self.checkpoints.is_out_of_space() && self.store.is_short_of_space()
    }

    /// Whether a checkpoint is under way whose end brings pages back that are short. One that waits for room may wait for
    /// long: what frees space goes on meanwhile.
    pub(crate) fn is_regaining_pages(&self) -> bool {
        self.is_short_of_pages()
            && self.checkpoints.job.is_some()
            && !matches!(self.checkpoints.overwrite_space, OverwriteSpace::Refused(_))
            && !self.pipeline.is_inside_entry()
    }

    /// Whether anything has changed since the last checkpoint began.
    fn has_changed_since_checkpoint(&self) -> bool {
        self.store.dirty_bytes() > 0 || self.entries_since_checkpoint() > 0
    }

    /// Whether a further checkpoint brings anything back: it holds what the last one lacks, or makes the one before the same
    /// as the last.
    fn would_checkpoint_help(&self) -> bool {
        self.has_changed_since_checkpoint() || !self.checkpoints.is_repeated
    }

    /// Whether a checkpoint that can be written may bring pages back.
    pub(crate) fn can_regain_pages(&self) -> bool {
        let is_held_up = matches!(self.checkpoints.overwrite_space, OverwriteSpace::Refused(_));
        !is_held_up && (self.checkpoints.job.is_some() || self.would_checkpoint_help())
    }

    /// Goes on with what has to reach the page file.
    pub(crate) fn write_out(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        // What the file in use holds is of no use any more once a snapshot is being installed.
        let is_installing = self.incoming.is_installing();
        if is_installing && matches!(self.checkpoints.overwrite_space, OverwriteSpace::Refused(_)) {
            self.checkpoints.job = None;
            self.checkpoints.overwrite_space = OverwriteSpace::Sufficient;
        }
        if !is_installing && self.checkpoints.job.is_none() {
            self.start_due_job(now_ms, turn);
        }
        let slice = self.slice(now_ms);
        self.continue_write_out(now_ms, slice, turn)?;
        // The record of a snapshot may wait for it.
        self.checkpoints.retry_wal_allocation(&mut self.wal, now_ms);
        if is_installing {
            return Ok(());
        }
        let wanted = (
            self.admission.take_growth_request(),
            self.may_shrink(now_ms, turn),
        );
        self.checkpoints
            .resize_file(&mut self.store, &mut self.disk, wanted, now_ms);
        let has_resize_finished = std::mem::take(&mut self.checkpoints.has_resize_finished);
        self.wake_waiters(has_resize_finished, turn);
        self.update_disk_full(turn);
        self.report_space(now_ms, turn);
        Ok(())
    }

    /// Starts a checkpoint if the policy asks for one, or else an early write-back if enough pages have settled.
    fn start_due_job(&mut self, now_ms: u64, turn: &mut Turn) {
        self.update_idle(now_ms);
        let reason = self.due_checkpoint(now_ms);
        // A checkpoint that only replaces a write-back is optional: if it cannot start now, the write-back runs.
        let is_required = reason.is_some_and(|reason| reason != CheckpointReason::WriteBack);
        self.track_wal_lag(is_required, now_ms, turn);
        if let Some(reason) = reason
            && self.begin_write_out()
        {
            if self
                .checkpoints
                .job
                .as_ref()
                .is_some_and(CheckpointJob::is_checkpoint)
            {
                turn.measured.note_checkpoint(reason);
            }
        } else if !is_required
            && self.store.settled_bytes() >= self.options.checkpoints.settled_bytes
        {
            self.checkpoints.job = self.store.begin_advance(self.write_plan());
            self.checkpoints.waits_for_disk = false;
        }
        if self.checkpoints.job.is_some() {
            self.begin_pace();
        }
    }

    /// Whether nothing was appended to the log for a while.
    pub(crate) fn is_quiet(&self) -> bool {
        self.checkpoints.was_quiet && self.checkpoints.quiet_since.0 == self.wal.last_index()
    }

    /// The entries that the newest checkpoint lacks.
    fn entries_since_checkpoint(&self) -> u64 {
        let applied = self.pipeline.applier().state().applied_index;
        applied - self.store.newest_checkpoint().applied_index
    }

    /// Whether something waits for what a checkpoint brings back.
    pub(super) fn awaits_written_pages(&self) -> bool {
        self.is_disk_full
            || self.wal.space() == Space::Full
            || self.is_short_of_pages()
            || self.admission.awaits_checkpoint()
    }

    fn write_plan(&self) -> WritePlan {
        WritePlan {
            file: self.checkpoints.file,
            token: TOKEN_JOB,
            sync_bytes: self.options.checkpoints.sync_bytes,
        }
    }

    /// What one turn writes when it need not wait: the more is left, the less others are spared.
    pub(super) fn largest_slice(&self) -> Slice {
        let options = &self.options.checkpoints;
        let is_urgent = self.is_checkpoint_urgent();
        let bytes = match self.store.dirty_bytes() {
            _ if is_urgent || self.is_over_background_dirty_limit() => options.slice_bytes * 8,
            dirty if dirty >= options.dirty_bytes => options.slice_bytes * 4,
            _ => options.slice_bytes,
        };
        Slice {
            bytes,
            sync_bytes: options.sync_bytes,
            is_urgent,
        }
    }

    /// Begins a checkpoint; or, in the midst of an entry that changes more than memory should hold, writes its pages
    /// without one.
    fn begin_write_out(&mut self) -> bool {
        let options = &self.options.checkpoints;
        let plan = self.write_plan();
        let state = self.pipeline.applier().state();
        // What the page file holds must be durable in this member's own log too: its end is where replaying begins.
        let is_whole = !self.pipeline.is_inside_entry()
            && !self.pipeline.is_dirty()
            && (state.applied_index <= self.wal.durable_index()
                || self.options.planted.checkpoints_ahead());
        let applied = (state.applied_index, state.applied_term);
        let is_repeated = !self.has_changed_since_checkpoint();
        let job = if is_whole {
            self.store.begin_checkpoint(applied, plan)
        } else if self.store.dirty_bytes() >= options.dirty_limit {
            self.store.begin_spill(plan)
        } else {
            None
        };
        if is_whole && job.is_some() {
            self.checkpoints.wal_at_last = self.wal.statistics();
            self.checkpoints.replayed_bytes -= self.replayed_bytes();
            self.checkpoints.is_repeated = is_repeated;
            self.defragmentation.checkpoint_begun();
            self.housekeeping.checkpoint_begun();
        }
        self.checkpoints.waits_for_disk = false;
        self.checkpoints.job = job;
        self.checkpoints.job.is_some()
    }

    fn continue_write_out(
        &mut self,
        now_ms: u64,
        slice: Slice,
        turn: &mut Turn,
    ) -> Result<(), NodeError> {
        let checkpoints = &mut self.checkpoints;
        if checkpoints.waits_for_disk {
            return Ok(());
        }
        let Some(job) = &mut checkpoints.job else {
            return Ok(());
        };
        if let OverwriteSpace::Refused(at) = checkpoints.overwrite_space {
            if now_ms < at {
                return Ok(());
            }
            job.begin_again();
            checkpoints.overwrite_space = OverwriteSpace::Retrying;
        }
        let before = job.written_bytes();
        job.sync_after(slice.sync_bytes);
        if slice.is_urgent {
            job.hurry();
        }
        let progress = job.step(&mut self.disk, slice.bytes);
        self.pace.spend(job.written_bytes().saturating_sub(before));
        match progress {
            Progress::Waiting => checkpoints.waits_for_disk = true,
            Progress::Paced if slice.bytes == 0 => turn.work_later = true,
            Progress::Paced => turn.work_left = true,
            Progress::Finished if job.is_out_of_space() => {
                checkpoints.overwrite_space = OverwriteSpace::Refused(now_ms + RETRY_MS);
                // Applying may have waited for its end.
                turn.work_left = true;
            }
            // Clients wait while the store takes the images back.
            Progress::Finished if !self.store.take_back(job, IMAGES_PER_TURN) => {
                turn.work_left = true;
            }
            Progress::Finished => {
                checkpoints.overwrite_space = OverwriteSpace::Sufficient;
                self.end_write_out()?;
                // Applying may have waited for this.
                turn.work_left = true;
            }
        }
        Ok(())
    }

    fn end_write_out(&mut self) -> Result<(), NodeError> {
        let Some(job) = self.checkpoints.job.take() else {
            unreachable!("the caller has seen the job end")
        };
        let written = self.store.finish_write_out(job)?;
        if written.checkpoint.is_none() {
            return Ok(());
        }
        self.defragmentation.checkpoint_ended();
        // The log goes on from the older checkpoint, should the newer one not be readable.
        let kept = self.store.oldest_checkpoint();
        if kept.applied_index > self.wal.snapshot_point().index {
            self.wal.append(Record::SnapshotPoint(SnapshotPoint {
                index: kept.applied_index,
                term: kept.applied_term,
                data: bytes::Bytes::new(),
            }))?;
            self.truncate_log();
        }
        Ok(())
    }

    /// Up to where the log may end behind a checkpoint: other members may need a part of what this one does not.
    pub(crate) fn log_floor(&self, checkpoint: u64) -> u64 {
        let options = &self.options.checkpoints;
        let is_short = self.is_disk_full || self.wal.file_bytes() > options.keep_bytes;
        let floor = if self.is_alone() || is_short {
            checkpoint
        } else {
            checkpoint.saturating_sub(options.keep_entries)
        };
        self.floor_for_snapshots(floor)
    }

    /// Writes a last checkpoint, so that the next start has nothing to replay, unless the disk is too full. Blocks.
    pub(crate) fn checkpoint_and_wait(
        &mut self,
        now_ms: u64,
        turn: &mut Turn,
    ) -> Result<(), NodeError> {
        self.finish_job(now_ms, turn)?;
        let is_due = !self.incoming.is_installing() && self.entries_since_checkpoint() > 0;
        if self.checkpoints.job.is_none() && is_due && self.begin_write_out() {
            self.finish_job(now_ms, turn)?;
        }
        Ok(())
    }

    fn finish_job(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        let is_refused =
            |state: &Checkpoints| matches!(state.overwrite_space, OverwriteSpace::Refused(_));
        while self.checkpoints.job.is_some() && !is_refused(&self.checkpoints) {
            if self.checkpoints.waits_for_disk {
                self.wait_for_disk(now_ms)?;
            }
            let slice = self.largest_slice();
            self.continue_write_out(now_ms, slice, turn)?;
        }
        Ok(())
    }
}
