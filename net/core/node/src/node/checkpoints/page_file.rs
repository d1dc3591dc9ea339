//! The I/O on the page file: the running write-out, growth and truncation, and their retries on a full disk.

use crate::NodeError;
use crate::node::Turn;
use crate::node::storage::Storage;
use reeve_engine::btree::Store;
use reeve_engine::disk::{Completion, Disk, DiskError, FileHandle, Operation};
use reeve_engine::pages::{CheckpointJob, Progress, SpaceRequest, WritePlan};
use reeve_engine::wal::Space;

/// The top byte of the I/O tokens for the page file. The WAL uses 1.
const TOKEN_TAG: u64 = 2;
/// Writes and fsyncs of a write-out.
const TOKEN_JOB: u64 = TOKEN_TAG << 56 | 1;
/// Allocation and truncation of the file.
const TOKEN_RESIZE: u64 = TOKEN_TAG << 56 | 2;

/// The number of written pages whose memory the store releases per turn after a write-out has finished.
const PAGES_RELEASED_PER_TURN: usize = 1024;

/// Delay before an operation is retried on a full disk.
pub(super) const RETRY_MS: u64 = 1000;

/// Bytes by which the page file is truncated in one step. A WAL fsync cannot start during a truncation.
pub(super) const SHRINK_STEP_BYTES: u64 = 8 << 20;

/// The state of resizing the page file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileSpace {
    Sufficient,
    /// An allocation is in flight. The flag is set if the previous allocation failed.
    Growing(SpaceRequest, bool),
    /// An allocation of this many pages for a waiting command is in flight. Its failure does not mark the disk as full.
    GrowingOnDemand(SpaceRequest, u64),
    /// The file is being truncated to release whatever a failed allocation left behind. Holds the retry time if the disk counts as
    /// full.
    Releasing(Option<u64>),
    /// The disk is full. Holds the retry time in milliseconds.
    Refused(u64),
    /// A truncation step is in flight. Holds the length after this step and the final length.
    Shrinking(u64, u64),
    /// The file waits for its next truncation step. Holds the current and the final length.
    ShrinkPending(u64, u64),
}

/// Whether a write-out can overwrite pages that are already allocated. That can fail only on copy-on-write file systems, where an
/// overwrite needs new space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OverwriteSpace {
    Sufficient,
    /// The disk was full. Holds the time in milliseconds at which the write-out restarts.
    Refused(u64),
    /// The write-out has restarted and not finished yet.
    Retrying,
}

/// How much a turn may write to the page file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slice {
    /// Approximate number of bytes.
    pub(super) bytes: u64,
    /// Bytes between fsyncs.
    pub(super) sync_bytes: u64,
    /// The bytes that even the smallest write counts as.
    pub(super) min_charge: u64,
    /// Whether the checkpoint must finish soon to keep the replay after a crash short.
    pub(super) is_urgent: bool,
}

#[derive(Debug)]
pub(crate) struct PageFile {
    file: FileHandle,
    job: Option<CheckpointJob>,
    /// Since this time, the job cannot continue until submitted I/O completes.
    waits_since_ms: Option<u64>,
    /// The total of those waits for the running or last job. Unlike the job's duration, it does not include throttling.
    pub(super) waited_ms: u64,
    overwrite_space: OverwriteSpace,
    file_space: FileSpace,
    /// After an on-demand growth has failed: the earliest retry time in milliseconds, and the number of pages that were denied.
    denied_growth: Option<(u64, u64)>,
    /// A resize has finished, so commands that wait for space may be retried.
    has_resize_finished: bool,
    /// Pages that a waiting command lacks. The file is grown by this much at the end of the turn.
    requested_pages: u64,
    /// Since the last tick, a command was deferred until a checkpoint frees pages.
    pub(super) awaits_checkpoint: bool,
}

impl PageFile {
    pub(super) fn new(file: FileHandle) -> Self {
        PageFile {
            file,
            job: None,
            waits_since_ms: None,
            waited_ms: 0,
            overwrite_space: OverwriteSpace::Sufficient,
            file_space: FileSpace::Sufficient,
            denied_growth: None,
            has_resize_finished: false,
            requested_pages: 0,
            awaits_checkpoint: false,
        }
    }

    /// Switches to another file and returns the old one, which must have no I/O in flight.
    pub(super) fn replace(&mut self, file: FileHandle) -> FileHandle {
        assert!(self.is_idle(), "the old file still has I/O in flight");
        let old = std::mem::replace(&mut self.file, file);
        self.file_space = FileSpace::Sufficient;
        old
    }

    /// The written and the total bytes of the running write-out.
    pub(super) fn progress(&self) -> Option<(u64, u64)> {
        let job = self.job.as_ref()?;
        Some((job.written_bytes(), job.total_bytes()))
    }

    /// Whether the file has no write-out or resize in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.job.is_none() && !self.is_changing_length()
    }

    pub(super) fn has_job(&self) -> bool {
        self.job.is_some()
    }

    /// Whether the running write-out is a checkpoint.
    pub(crate) fn is_checkpointing(&self) -> bool {
        self.job.as_ref().is_some_and(CheckpointJob::is_checkpoint)
    }

    /// Whether the running write-out is waiting for its retry on a full disk.
    pub(super) fn is_write_blocked(&self) -> bool {
        matches!(self.overwrite_space, OverwriteSpace::Refused(_))
    }

    /// Whether a write-out is running and not blocked by a full disk.
    pub(crate) fn is_writing(&self) -> bool {
        self.has_job() && !self.is_write_blocked()
    }

    pub(crate) fn waits_for_disk(&self) -> bool {
        self.waits_since_ms.is_some()
    }

    /// Starts the write-out that `begin` returns, if any. None may be running.
    pub(super) fn start(
        &mut self,
        sync_bytes: u64,
        begin: impl FnOnce(WritePlan) -> Option<CheckpointJob>,
    ) {
        self.waited_ms = 0;
        self.job = begin(WritePlan {
            file: self.file,
            token: TOKEN_JOB,
            sync_bytes,
        });
    }

    /// Drops a write-out that is waiting for its retry.
    pub(super) fn abandon_blocked_job(&mut self) {
        if self.is_write_blocked() {
            (self.job, self.overwrite_space) = (None, OverwriteSpace::Sufficient);
        }
    }

    /// Writes a slice. Returns the bytes that it counts as, and whether a checkpoint has ended.
    pub(super) fn write(
        &mut self,
        slice: Slice,
        store: &mut Store,
        disk: &mut impl Disk,
        now_ms: u64,
        turn: &mut Turn,
    ) -> Result<(u64, bool), NodeError> {
        let (Some(job), None) = (&mut self.job, self.waits_since_ms) else {
            return Ok((0, false));
        };
        if let OverwriteSpace::Refused(at) = self.overwrite_space {
            if now_ms < at {
                return Ok((0, false));
            }
            job.restart();
            self.overwrite_space = OverwriteSpace::Retrying;
        }

        let before = job.charged_bytes();
        job.charge_at_least(slice.min_charge);
        job.sync_after(slice.sync_bytes);
        if slice.is_urgent {
            job.raise_queue_depth();
        }
        let progress = job.step(disk, slice.bytes);
        let charged = job.charged_bytes() - before;

        match progress {
            Progress::Waiting => self.waits_since_ms = Some(now_ms),
            Progress::Paced if slice.bytes == 0 => turn.work_later = true,
            Progress::Paced => turn.work_left = true,
            Progress::Finished if job.is_out_of_space() => {
                self.overwrite_space = OverwriteSpace::Refused(now_ms + RETRY_MS);
                // Applying may have been waiting for the write-out to end.
                turn.work_left = true;
            }
            // Releasing the written pages blocks clients, so it is done in slices.
            Progress::Finished if !store.release_written(job, PAGES_RELEASED_PER_TURN) => {
                turn.work_left = true;
            }
            Progress::Finished => {
                self.overwrite_space = OverwriteSpace::Sufficient;
                // Applying may have been waiting for the write-out to end.
                turn.work_left = true;
                if let Some(job) = self.job.take() {
                    return Ok((charged, store.finish_write_out(job)?.checkpoint.is_some()));
                }
            }
        }
        Ok((charged, false))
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

    /// Whether no resize is in flight or pending.
    pub(crate) fn is_resize_idle(&self) -> bool {
        !self.is_changing_length() && !matches!(self.file_space, FileSpace::ShrinkPending(..))
    }

    /// Schedules the truncation of the file from `current` to `length` bytes.
    pub(crate) fn schedule_truncation(&mut self, current: u64, length: u64) {
        assert!(self.is_resize_idle(), "a resize is already in progress");
        self.file_space = FileSpace::ShrinkPending(current, length);
    }

    /// Whether an I/O token belongs to the page file.
    pub(crate) fn owns(token: u64) -> bool {
        token >> 56 == TOKEN_TAG
    }

    /// Whether the disk is too full for the page file to grow or be written.
    pub(crate) fn is_out_of_space(&self) -> bool {
        matches!(
            self.file_space,
            FileSpace::Refused(_) | FileSpace::Growing(_, true) | FileSpace::Releasing(Some(_))
        ) || self.overwrite_space != OverwriteSpace::Sufficient
    }

    /// Whether growing the file by `pages` for a waiting command may succeed.
    fn may_grow_by(&self, pages: u64) -> bool {
        !self.is_out_of_space()
            && self
                .denied_growth
                .is_none_or(|(_, refused)| pages < refused)
    }

    /// Has the file grow by at least `pages` at the end of the turn. Returns false if that cannot succeed.
    pub(crate) fn request_growth(&mut self, pages: u64) -> bool {
        let may_grow = self.may_grow_by(pages);
        if may_grow {
            self.requested_pages = self.requested_pages.max(pages);
        }
        may_grow
    }

    /// Whether the disk is full and the store is using its reserve. Deletes and compactions copy pages too, and the old pages are
    /// freed only two checkpoints later, so checkpoints must not wait for their usual triggers.
    pub(crate) fn is_short_of_pages(&self, store: &Store) -> bool {
        self.is_out_of_space() && store.is_short_of_space()
    }

    /// Whether something waits for a checkpoint to free space.
    pub(super) fn awaits_written_pages(&self, storage: &Storage) -> bool {
        storage.is_disk_full()
            || storage.wal.space() == Space::Full
            || self.is_short_of_pages(&storage.store)
            || self.awaits_checkpoint
    }

    /// Whether a resize has finished since the last call.
    pub(super) fn take_resize_finished(&mut self) -> bool {
        std::mem::take(&mut self.has_resize_finished)
    }

    /// Records that growing the file by `pages` for a waiting command failed.
    fn deny_growth(&mut self, pages: u64, now_ms: u64) {
        self.denied_growth = Some((now_ms + RETRY_MS, pages));
    }

    /// Whether the next truncation step can be submitted.
    pub(crate) fn awaits_shrink(&self) -> bool {
        matches!(self.file_space, FileSpace::ShrinkPending(..))
    }

    /// Truncates the file after a failed allocation. Some file systems keep the partial allocation, and the WAL needs that space.
    fn release_partial_allocation(&self, store: &Store, disk: &mut impl Disk) {
        let (file, length) = (self.file, store.file_bytes().max(store.occupied_bytes()));
        disk.submit(TOKEN_RESIZE, Operation::Truncate { file, length });
    }

    /// Handles the completion of an operation on the page file.
    pub(crate) fn on_completion(
        &mut self,
        completion: Completion,
        store: &mut Store,
        disk: &mut impl Disk,
        now_ms: u64,
    ) -> Result<(), NodeError> {
        if completion.token == TOKEN_JOB {
            let Some(job) = &mut self.job else {
                unreachable!("I/O completion without a running write-out")
            };
            job.on_completion(completion);
            self.waited_ms += now_ms.saturating_sub(self.waits_since_ms.take().unwrap_or(now_ms));
            return Ok(());
        }
        self.file_space = match (self.file_space, completion.result) {
            (FileSpace::Growing(request, _) | FileSpace::GrowingOnDemand(request, _), Ok(_)) => {
                store.space_granted(request);
                FileSpace::Sufficient
            }
            (FileSpace::Growing(..), Err(DiskError::NoSpace { .. })) => {
                // The first allocation attempt is large. A smaller one may still succeed.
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
            // On some file systems truncation needs space too. A longer file is harmless.
            (FileSpace::Shrinking(..), Ok(_) | Err(DiskError::NoSpace { .. })) => {
                FileSpace::Sufficient
            }
            (_, Err(error)) => return Err(error.into()),
            _ => unreachable!("resize completion without a pending resize"),
        };
        self.has_resize_finished |= !self.is_changing_length();
        Ok(())
    }

    /// Grows the file if free pages run low, or if commands wait for space. On a full disk, the growth is
    /// retried periodically. If no growth is needed, continues a pending truncation.
    pub(super) fn resize(
        &mut self,
        store: &mut Store,
        disk: &mut impl Disk,
        may_shrink: bool,
        now_ms: u64,
    ) {
        let requested_pages = std::mem::take(&mut self.requested_pages);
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
        if let FileSpace::ShrinkPending(current, end) = self.file_space
            && wanted.is_none()
        {
            if !may_shrink {
                return;
            }
            let length = current.saturating_sub(SHRINK_STEP_BYTES).max(end);
            self.file_space = FileSpace::Shrinking(length, end);
            let file = self.file;
            return disk.submit(TOKEN_RESIZE, Operation::Truncate { file, length });
        }
        if let (FileSpace::ShrinkPending(current, end), Some(request)) = (self.file_space, wanted)
            && request.offset + request.length <= current
        {
            // The requested range has not been truncated yet, so it needs no allocation.
            store.space_granted(request);
            self.file_space =
                FileSpace::ShrinkPending(current, end.max(request.offset + request.length));
            self.has_resize_finished = true;
            return;
        }
        let Some(request) = wanted else {
            // The store also requests no growth when the file has reached its maximum size.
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

    /// Asserts the invariants that hold between turns.
    pub(crate) fn check_invariants(&self) {
        debug_assert!(
            self.job.is_some() || !self.waits_for_disk(),
            "only a running write-out can wait for the disk"
        );
        debug_assert!(
            self.job.is_some() || self.overwrite_space == OverwriteSpace::Sufficient,
            "a write-out that ran out of space must be kept for its retry"
        );
    }
}
