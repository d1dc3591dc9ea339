//! Prepares the next segment in advance and disposes of old ones. This runs in the background, one disk operation at a time.
//!
//! - *Make* a segment: create `next.spare`, allocate it, fill it with zeros (so that later writes change no file metadata) unless
//!   the load is heavy, write and fsync its identity, rename it, and fsync the directory.
//! - *Retire* a segment: rename it to `<id>.spare` and fsync the directory. A few such spare files are kept.
//! - *Recycle* a spare file: fill the part that was never written, overwrite its identity, rename it, and fsync the directory. Its
//!   old blocks stay, since each names the segment that it was written for.
//! - *Preallocate* a spare file: like making a segment, but under a spare name and only while no group is in flight. A new WAL
//!   thus gets its files before the first client writes, which would otherwise compete with the zero-filling.
//! - *Remove* a file: close it, unlink it, and fsync the directory.
//! - *Forget* a file that another process has unlinked: close it, and fsync the directory. Another one is made when it is needed.
//!
//! If the next segment is too short for an entry, a longer spare file is preallocated before that segment is removed. The WAL thus
//! never gives up space that it may not get back.
//!
//! Heavy load leaves an unfilled next segment behind. When the groups become small, it is retired, so that recycling fills it. Zeros
//! are thus never written to a file that recovery reads.
//!
//! A full disk is not fatal: the job is rolled back if possible, and otherwise waits to be retried.
//!
//! The directory is fsynced before the next segment is touched, so a crash never leaves a gap in the segment sequence.

use std::cmp::Reverse;
use std::mem;
use std::path::{Path, PathBuf};

use super::format::SegmentIdentity;
use super::job::{Job, Purpose, Spare, Step};
use super::segments::{SPARE_SUFFIX, Segment, segment_path, spare_path};
use super::sizing::{MAX_SPARES, Sizing};
use super::zeros::Zeros;
use super::{Identity, WalOptions};
use crate::disk::{
    AlignedBuffer, BLOCK_BYTES, Completion, Disk, DiskError, FileHandle, OpenOptions, Operation,
    Outcome,
};

/// A segment ready to be written to.
#[derive(Debug)]
pub(super) struct PreparedSegment {
    pub(super) id: u64,
    pub(super) path: PathBuf,
    pub(super) file: FileHandle,
    pub(super) bytes: u64,
    /// See [`Segment::unfilled`].
    pub(super) unfilled: u64,
    /// The file system does not support direct I/O.
    pub(super) buffered: bool,
}

impl PreparedSegment {
    fn into_spare(self) -> Spare {
        Spare {
            path: self.path,
            file: self.file,
            bytes: self.bytes,
            unfilled: self.unfilled,
        }
    }
}

/// The state of the foreground writes, which paces the background work.
#[derive(Debug, Clone, Copy)]
pub(super) struct FlushState {
    /// A group commit is in flight or delayed, and clients are waiting for it.
    pub(super) flushing: bool,
    /// That group is waiting for disk space.
    pub(super) needs_space: bool,
    /// Bytes written to the current segment.
    pub(super) filled: u64,
    /// The length of that segment.
    pub(super) segment_bytes: u64,
}

/// A change in the availability of the next segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PreparationEvent {
    Ready,
    Full,
}

/// Makes, retires, recycles and removes segments.
#[derive(Debug)]
pub(super) struct Preparation {
    directory: PathBuf,
    identity: Identity,
    pub(super) sizing: Sizing,
    token: u64,
    job: Option<Job>,
    ready: Option<PreparedSegment>,
    spares: Vec<Spare>,
    /// Unlinked files that are still open.
    lost: Vec<Spare>,
    /// Total number of files to create in advance. Set to 0 once the disk has been full.
    stock: usize,
    /// The disk was too full for a new segment.
    full: bool,
    pub(super) zeros: Zeros,
    pub(super) made: u64,
    pub(super) recycled: u64,
    pub(super) removed: u64,
}

impl Preparation {
    pub(super) fn new(directory: &Path, options: &WalOptions, sizing: Sizing, token: u64) -> Self {
        Self {
            directory: directory.to_path_buf(),
            identity: options.identity,
            sizing,
            token,
            job: None,
            ready: None,
            spares: Vec::new(),
            lost: Vec::new(),
            stock: options.stock,
            full: false,
            zeros: Zeros::default(),
            made: 0,
            recycled: 0,
            removed: 0,
        }
    }

    /// Whether a job has an operation in flight.
    pub(super) fn is_busy(&self) -> bool {
        self.job.as_ref().is_some_and(|job| job.started)
    }

    /// Whether the next segment exists and has the required length.
    pub(super) fn is_ready(&self) -> bool {
        self.ready_bytes() >= Some(self.sizing.required)
    }

    pub(super) fn ready_bytes(&self) -> Option<u64> {
        self.ready.as_ref().map(|ready| ready.bytes)
    }

    pub(super) fn is_full(&self) -> bool {
        match &self.job {
            Some(job) => job.needs_space,
            None => self.full && !self.is_ready(),
        }
    }

    /// Allows retrying the work that failed on a full disk.
    pub(super) fn retry(&mut self) {
        self.full = false;
        self.sizing.required = 0;
        if let Some(job) = &mut self.job {
            job.needs_space = false;
        }
    }

    /// The spare files and their lengths.
    pub(super) fn spare_files(&self) -> Vec<(FileHandle, u64)> {
        let length = |spare: &Spare| (spare.file, spare.bytes);
        self.spares.iter().map(length).collect()
    }

    /// Takes ownership of a spare file.
    pub(super) fn take_spare(&mut self) -> Option<Spare> {
        self.spares.pop()
    }

    /// Removes a spare file, if there is one.
    pub(super) fn remove_spare(&mut self, disk: &mut dyn Disk) {
        self.stock = 0;
        if let Some(spare) = self.spares.pop() {
            self.begin(Job::remove(spare), disk);
        }
    }

    /// Removes a spare file that the current load does not need, if there is one and no job is running.
    pub(super) fn remove_surplus_spare(&mut self, disk: &mut dyn Disk) {
        if self.job.is_some() || !self.is_ready() || !self.sizing.may_shrink() {
            return;
        }
        let has_other_length = |spare: &Spare| spare.bytes != self.sizing.preferred;
        let excess = (self.spares.len() > self.sizing.max_spares).then_some(0);
        if let Some(at) = self.spares.iter().position(has_other_length).or(excess) {
            let spare = self.spares.remove(at);
            self.begin(Job::remove(spare), disk);
        }
    }

    /// Removes the spare file being preallocated, if its job is paused because a group is in flight.
    pub(super) fn cancel_preallocation(&mut self, disk: &mut dyn Disk) {
        let is_waiting = |job: &&mut Job| job.purpose == Purpose::Preallocate && !job.started;
        if let Some(job) = self.job.as_mut().filter(is_waiting) {
            (job.purpose, job.step) = (Purpose::Remove, Step::Close);
            self.stock = 0;
            self.start_step(disk);
        }
    }

    /// Uses an empty segment found during recovery as the next segment.
    pub(super) fn adopt(&mut self, prepared: PreparedSegment) {
        self.ready = Some(prepared);
    }

    /// Keeps a spare file found during recovery. Returns it if there are enough already.
    pub(super) fn adopt_spare(&mut self, spare: Spare) -> Option<Spare> {
        if self.spares.len() >= MAX_SPARES {
            return Some(spare);
        }
        self.spares.push(spare);
        None
    }

    /// The open files other than the segments in use.
    pub(super) fn files(&self) -> impl Iterator<Item = FileHandle> {
        let ready = self.ready.as_ref().map(|ready| ready.file);
        let spares = self.spares.iter().chain(&self.lost);
        spares.map(|spare| spare.file).chain(ready)
    }

    /// Gives up a file that another process has unlinked. Returns false if it is not one of those that hold no records.
    pub(super) fn give_up(&mut self, file: FileHandle) -> bool {
        let ready = self.ready.take_if(|ready| ready.file == file);
        self.lost.extend(ready.map(PreparedSegment::into_spare));
        self.lost
            .extend(self.spares.extract_if(.., |spare| spare.file == file));

        // The file of a running job fails its rename, or is reported again when the job has ended.
        let is_in_job = self.job.as_ref().is_some_and(|job| job.file == Some(file));
        is_in_job || self.lost.iter().any(|lost| lost.file == file)
    }

    /// Starts closing a file that was given up, if no job is running.
    pub(super) fn forget_lost(&mut self, disk: &mut dyn Disk) {
        if self.job.is_none()
            && let Some(lost) = self.lost.pop()
        {
            self.begin(Job::on(lost, Purpose::Forget, Step::Close, 0), disk);
        }
    }

    pub(super) fn take_ready(&mut self) -> Option<PreparedSegment> {
        self.ready.take()
    }

    /// Takes the next segment if it can hold `bytes` bytes. If it is too short, a longer one is prepared.
    pub(super) fn take_ready_for(
        &mut self,
        bytes: u64,
        disk: &dyn Disk,
    ) -> Option<PreparedSegment> {
        let bytes = bytes.min(self.sizing.longest);
        // The periodic scan would be too late for the records that are about to be written to the file.
        if let Some(ready) = self.ready.as_ref().filter(|ready| ready.bytes >= bytes)
            && disk
                .namespace()
                .is_some_and(|names| names.is_lost(ready.file))
        {
            self.give_up(ready.file);
        }

        let ready = self.ready.take_if(|ready| ready.bytes >= bytes);
        match &ready {
            Some(ready) if ready.bytes >= self.sizing.required => self.sizing.required = 0,
            None if bytes > self.sizing.shortest || self.ready.is_some() => {
                self.sizing.require(bytes);
            }
            _ => {}
        }
        ready
    }

    pub(super) fn is_idle(&self) -> bool {
        self.job.is_none()
    }

    /// Retires a segment that is no longer needed: keeps it as a spare if possible, and removes it otherwise.
    pub(super) fn retire(&mut self, segment: Segment, disk: &mut dyn Disk) {
        let spare = Spare {
            unfilled: segment.unfilled.min(segment.bytes_left()),
            path: segment.path,
            file: segment.file,
            bytes: segment.bytes,
        };
        let job = if self.sizing.is_usable(spare.bytes) && self.spares.len() < MAX_SPARES {
            Job::on(spare, Purpose::Retire, Step::RenameToSpare, segment.id)
        } else {
            Job::remove(spare)
        };
        self.begin(job, disk);
    }

    /// Whether the next segment is ready and has no unfilled part.
    pub(super) fn is_ready_and_filled(&self) -> bool {
        self.ready.as_ref().is_some_and(|ready| ready.unfilled == 0)
    }

    /// Retires the next segment if it should be filled, and that can end before the `left` bytes of the current one are used.
    pub(super) fn retire_unfilled(&mut self, left: u64, disk: &mut dyn Disk) {
        let is_due = self.job.is_none() && self.sizing.may_shrink();
        let zeros = &self.zeros;
        let should_fill = |ready: &mut PreparedSegment| zeros.should_fill(ready.unfilled, left);
        if is_due && let Some(ready) = self.ready.take_if(should_fill) {
            // The segment's ID is used again, so the spare file must not be named after it.
            let (spare, id) = (ready.into_spare(), self.unused_spare_id());
            self.begin(
                Job::on(spare, Purpose::Retire, Step::RenameToSpare, id),
                disk,
            );
        }
    }

    /// Starts preparing the next segment, unless one is ready or the disk is known to be full.
    pub(super) fn prepare_next(&mut self, id: u64, disk: &mut dyn Disk) {
        if self.job.is_some() || self.is_ready() {
            return;
        }
        let best = (0..self.spares.len())
            .filter(|at| self.sizing.may_recycle(self.spares[*at].bytes))
            .max_by_key(|at| Reverse(self.spares[*at].unfilled));
        let job = match (best, self.ready.take_if(|_| best.is_some())) {
            (Some(at), None) => {
                let spare = self.spares.remove(at);
                // Zeros would delay a waiting entry, and may fail on a full disk.
                let step = if self.sizing.may_shrink() {
                    self.fill_step(spare.bytes, spare.unfilled)
                } else {
                    Step::WriteIdentity
                };
                Job::on(spare, Purpose::Recycle, step, id)
            }
            (_, Some(too_short)) => Job::remove(too_short.into_spare()),
            (None, None) if self.full => return,
            (None, None) if self.ready.is_some() => self.preallocation(),
            (None, None) => {
                let bytes = self.sizing.next_length();
                Job::create(Purpose::Make, id, &self.directory, bytes)
            }
        };
        self.begin(job, disk);
    }

    /// Starts preallocating a spare file if no job is running and there are too few files. `segments` is the number in use.
    pub(super) fn preallocate_spare(&mut self, segments: usize, disk: &mut dyn Disk) {
        let wanted = self.stock.saturating_sub(segments + 1).min(MAX_SPARES);
        if self.job.is_none() && self.ready.is_some() && self.spares.len() < wanted {
            self.begin(self.preallocation(), disk);
        }
    }

    /// An ID that no segment reaches, so that the name cannot collide with that of a retired segment.
    fn unused_spare_id(&self) -> u64 {
        let mut id = u64::MAX;
        let name = |id| spare_path(&self.directory, id);
        while self.spares.iter().any(|spare| spare.path == name(id)) {
            id -= 1;
        }
        id
    }

    fn preallocation(&self) -> Job {
        let (id, bytes) = (self.unused_spare_id(), self.sizing.next_length());
        Job::create(Purpose::Preallocate, id, &self.directory, bytes)
    }

    fn begin(&mut self, job: Job, disk: &mut dyn Disk) {
        assert!(self.job.is_none(), "another background job is running");
        self.job = Some(job);
        self.start_step(disk);
    }

    /// Resumes a deferred step if pacing allows it.
    pub(super) fn resume(&mut self, flush_state: FlushState, disk: &mut dyn Disk) {
        let Some(job) = &self.job else { return };
        let is_due = match job.step {
            Step::Zero { .. } if self.is_ready() => !flush_state.flushing,
            // An entry is waiting for this file.
            Step::Zero { .. } if self.sizing.required > 0 => true,
            // No segment can be retired until this job ends, and the in-flight group may be waiting for the space of such a
            // segment. So do not wait for the group.
            Step::Zero { .. } if flush_state.needs_space => true,
            // Write zeros at least twice as fast as the current segment fills. Once the zeros are ahead of that pace, write them
            // only while no group is in flight.
            Step::Zero { from } => {
                let growth = job.bytes.div_ceil(flush_state.segment_bytes.max(1));
                !flush_state.flushing || from < flush_state.filled.saturating_mul(2 * growth)
            }
            _ => true,
        };
        if !job.started && !job.needs_space && is_due {
            self.start_step(disk);
        }
    }

    fn start_step(&mut self, disk: &mut dyn Disk) {
        let Some(job) = &mut self.job else { return };
        job.started = true;
        let path = job.path.clone();
        let overwrites = matches!(job.step, Step::Zero { .. } | Step::WriteIdentity);
        assert!(
            !overwrites || path.to_string_lossy().ends_with(SPARE_SUFFIX),
            "{} would be overwritten while recovery reads it",
            path.display()
        );
        let operation = match (job.step, job.file) {
            (Step::RenameToSpare, _) => Operation::Rename {
                from: path,
                to: spare_path(&self.directory, job.id),
            },
            (Step::SyncSpareName | Step::SyncSegmentName | Step::SyncRemoval, _) => {
                Operation::SyncDirectory {
                    path: self.directory.clone(),
                }
            }
            (Step::Open, _) => {
                let options = OpenOptions::read_write().create_new().direct();
                Operation::Open { path, options }
            }
            (Step::RenameToSegment, _) => Operation::Rename {
                from: path,
                to: segment_path(&self.directory, job.id),
            },
            (Step::Remove, _) => Operation::Remove { path },
            (_, None) => unreachable!("this step requires an open file"),
            (Step::Close, Some(file)) => Operation::Close { file },
            (Step::Allocate, Some(file)) => Operation::Allocate {
                file,
                offset: 0,
                length: job.bytes,
            },
            (Step::Zero { from }, Some(file)) => Operation::Write {
                file,
                offset: from,
                buffer: self.zeros.take_piece(job.bytes - from),
            },
            (Step::WriteIdentity, Some(file)) => {
                let mut buffer = AlignedBuffer::zeroed(BLOCK_BYTES);
                let identity = SegmentIdentity {
                    identity: self.identity,
                    segment: job.id,
                    segment_bytes: job.bytes,
                };
                identity.encode(&mut buffer);
                Operation::WriteDurable {
                    file,
                    offset: 0,
                    buffer,
                }
            }
        };
        disk.submit(self.token, operation);
    }

    /// Handles the current step's completion and starts the next step.
    ///
    /// # Errors
    /// Any failure other than a full disk or the loss of the job's file. Background work stops in that case.
    pub(super) fn on_completion(
        &mut self,
        completion: Completion,
        flush_state: FlushState,
        disk: &mut dyn Disk,
    ) -> Result<Option<PreparationEvent>, DiskError> {
        let Some(mut job) = self.job.take() else {
            return Ok(None);
        };
        job.started = false;
        let step = job.step;
        match completion.result {
            Ok(Outcome::Opened { file, direct, .. }) => {
                job.file = Some(file);
                job.buffered = !direct;
            }
            // The allocation already wrote the zeros.
            Ok(Outcome::Zeroed) => job.unfilled = 0,
            Ok(_) => {}
            // A failed close still closes the file.
            Err(_) if step == Step::Close => {}
            Err(DiskError::NotFound { .. }) if step == Step::Remove => {}
            Err(DiskError::NotFound { .. })
                if matches!(step, Step::RenameToSpare | Step::RenameToSegment) =>
            {
                (job.purpose, job.step) = (Purpose::Forget, Step::Close);
                self.begin(job, disk);
                return Ok(None);
            }
            Err(error) if error.is_no_space() => return Ok(self.no_space(job, disk)),
            Err(error) => return Err(error),
        }
        if let Step::Zero { .. } = step {
            self.zeros.keep(completion.buffer);
        }
        let Some(next) = self.next_step(&mut job) else {
            return Ok(self.finish(job));
        };
        job.step = next;
        self.job = Some(job);
        match next {
            Step::Zero { .. } => self.resume(flush_state, disk),
            _ => self.start_step(disk),
        }
        Ok(None)
    }

    /// The next step for a file of `bytes` bytes whose last `unfilled` bytes were never written.
    fn fill_step(&self, bytes: u64, unfilled: u64) -> Step {
        // A WAL that is not elastic keeps its files, and may use them under any load.
        if unfilled > 0 && (self.zeros.is_worthwhile() || !self.sizing.is_elastic()) {
            let from = bytes - unfilled;
            Step::Zero { from }
        } else {
            Step::WriteIdentity
        }
    }

    fn next_step(&self, job: &mut Job) -> Option<Step> {
        Some(match job.step {
            Step::RenameToSpare => {
                job.path = spare_path(&self.directory, job.id);
                Step::SyncSpareName
            }
            Step::Open => Step::Allocate,
            Step::Allocate => self.fill_step(job.bytes, job.unfilled),
            Step::Zero { .. } => {
                job.unfilled -= self.zeros.last_piece();
                self.fill_step(job.bytes, job.unfilled)
            }
            Step::WriteIdentity if job.purpose == Purpose::Preallocate => Step::RenameToSpare,
            Step::WriteIdentity => Step::RenameToSegment,
            Step::RenameToSegment => {
                job.path = segment_path(&self.directory, job.id);
                Step::SyncSegmentName
            }
            Step::Close if job.purpose == Purpose::Forget => Step::SyncRemoval,
            Step::Close => Step::Remove,
            Step::Remove => Step::SyncRemoval,
            Step::SyncSpareName | Step::SyncSegmentName | Step::SyncRemoval => return None,
        })
    }

    fn finish(&mut self, job: Job) -> Option<PreparationEvent> {
        self.zeros.keep(None);
        let Job {
            purpose,
            id,
            path,
            file,
            bytes,
            unfilled,
            buffered,
            ..
        } = job;
        match (purpose, file) {
            (Purpose::Make | Purpose::Recycle, Some(file)) => {
                let made = purpose == Purpose::Make;
                *(if made {
                    &mut self.made
                } else {
                    &mut self.recycled
                }) += 1;
                self.full = false;
                self.sizing.is_space_short &= !made;
                self.ready = Some(PreparedSegment {
                    id,
                    path,
                    file,
                    bytes,
                    unfilled,
                    buffered,
                });
                Some(PreparationEvent::Ready)
            }
            (Purpose::Retire | Purpose::Preallocate, Some(file)) => {
                self.made += u64::from(purpose == Purpose::Preallocate);
                self.spares.push(Spare {
                    path,
                    file,
                    bytes,
                    unfilled,
                });
                None
            }
            (Purpose::Discard, _) => {
                // Before the disk counts as full, try a shorter file or a spare of another length.
                let was_space_short = mem::replace(&mut self.sizing.is_space_short, true);
                if self.sizing.is_elastic() && !was_space_short {
                    return None;
                }
                let was_reported = mem::replace(&mut self.full, true);
                (!was_reported).then_some(PreparationEvent::Full)
            }
            _ => {
                self.removed += 1;
                None
            }
        }
    }

    /// Handles a full disk: rolls the job back, or leaves it waiting for a retry.
    fn no_space(&mut self, mut job: Job, disk: &mut dyn Disk) -> Option<PreparationEvent> {
        self.stock = 0;
        (job.purpose, job.step) = match (job.purpose, job.step) {
            (Purpose::Preallocate, Step::Open) if self.is_ready() => return None,
            (Purpose::Make | Purpose::Preallocate, Step::Open) => {
                (self.full, self.sizing.is_space_short) = (true, true);
                return Some(PreparationEvent::Full);
            }
            // The rename failed, so the segment still has its old name and can be removed instead.
            (Purpose::Retire, Step::RenameToSpare) => (Purpose::Remove, Step::Close),
            (Purpose::Make | Purpose::Preallocate | Purpose::Recycle, _) => {
                (Purpose::Discard, Step::Close)
            }
            // Segments must be removed in order, so this job has to wait rather than be skipped.
            (Purpose::Retire | Purpose::Remove | Purpose::Discard | Purpose::Forget, _) => {
                job.needs_space = true;
                self.job = Some(job);
                return Some(PreparationEvent::Full);
            }
        };
        self.job = Some(job);
        self.start_step(disk);
        None
    }
}
