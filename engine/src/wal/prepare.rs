//! The next segment, made before it is needed, and the old ones, put away. All of it happens in the
//! background, one disk operation at a time.
//!
//! - *Making* a segment: create `next.spare`, reserve its space, fill it with zeros (so that later
//!   writes overwrite blocks instead of changing the file's metadata), write and flush its identity,
//!   give it its name, flush the directory.
//! - *Retiring* one that is no longer needed: rename it to `<id>.spare`, flush the directory; from
//!   here on it is gone for good. A few are kept for
//! - *recycling*: overwrite the identity of a spare file, give it its name, flush the directory. The
//!   blocks of its earlier life stay: each names the segment it was written for.
//! - *Stocking* a spare file: as making a segment, but for the name, and only while nothing is flushed. A new log
//!   gets the files that it will soon need before its first load, which would have to share the disk with their zeros.
//! - *Removing* one: close, remove, flush the directory.
//!
//! A full disk ends none of this: what can be undone is undone, and the rest waits until it is tried again.
//!
//! The directory is flushed before the next segment is touched, so the segments that are left have no
//! gap, whatever a crash undoes.

use std::mem;
use std::path::{Path, PathBuf};

use super::format::SegmentIdentity;
use super::segments::{SPARE_NAME, Segment, segment_path, spare_path};
use super::zeros::Zeros;
use super::{Identity, WalOptions};
use crate::disk::{
    AlignedBuffer, BLOCK_BYTES, Completion, Disk, DiskError, FileHandle, OpenOptions, Operation,
    Outcome,
};

/// Spare files kept to be recycled. A checkpoint lets go of several segments at once.
const KEPT_SPARES: usize = 6;

/// A segment ready to be written to.
#[derive(Debug)]
pub(super) struct Prepared {
    pub(super) id: u64,
    pub(super) path: PathBuf,
    pub(super) file: FileHandle,
    pub(super) bytes: u64,
    /// Whether the file system has refused direct I/O.
    pub(super) buffered: bool,
}

/// A file of a segment's length whose contents nobody needs.
#[derive(Debug)]
pub(super) struct Spare {
    pub(super) path: PathBuf,
    pub(super) file: FileHandle,
}

/// What a job is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Make,
    Stock,
    Retire,
    Recycle,
    Remove,
    /// Clean up after a disk that was too full.
    Discard,
}

/// The operation a job has under way, or, for `Zero`, is about to start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    MoveAway,
    FlushMove,
    Open,
    Allocate,
    Zero { from: u64 },
    Identify,
    Name,
    FlushName,
    Close,
    Remove,
    FlushRemoval,
}

#[derive(Debug)]
struct Job {
    purpose: Purpose,
    step: Step,
    /// The segment being made or retired, or the number of the spare file being stocked.
    id: u64,
    /// The name it has now.
    path: PathBuf,
    file: Option<FileHandle>,
    buffered: bool,
    /// The operation of the step is under way.
    started: bool,
    /// The disk had no room for the step.
    refused: bool,
}

/// How hurried the background is.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    /// A flush is in flight, whose latency counts.
    pub(super) flushing: bool,
    /// The disk has no room for it.
    pub(super) refused: bool,
    /// Bytes written to the current segment.
    pub(super) filled: u64,
}

/// News from the background.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum News {
    Ready,
    Full,
}

/// Makes, retires, recycles and removes segments.
#[derive(Debug)]
pub(super) struct Preparation {
    directory: PathBuf,
    identity: Identity,
    segment_bytes: u64,
    token: u64,
    job: Option<Job>,
    ready: Option<Prepared>,
    spares: Vec<Spare>,
    /// So many files are made ahead of need, all counted; none any more once the disk was full.
    stock: usize,
    /// The disk was too full for a new segment.
    full: bool,
    pub(super) zeros: Zeros,
    pub(super) made: u64,
    pub(super) recycled: u64,
    pub(super) removed: u64,
}

impl Preparation {
    pub(super) fn new(directory: &Path, options: &WalOptions, token: u64) -> Self {
        Self {
            directory: directory.to_path_buf(),
            identity: options.identity,
            segment_bytes: options.segment_bytes,
            token,
            job: None,
            ready: None,
            spares: Vec::new(),
            stock: options.stock,
            full: false,
            zeros: Zeros::default(),
            made: 0,
            recycled: 0,
            removed: 0,
        }
    }

    /// Whether a job has an operation under way.
    pub(super) fn is_busy(&self) -> bool {
        self.job.as_ref().is_some_and(|job| job.started)
    }

    pub(super) fn is_ready(&self) -> bool {
        self.ready.is_some()
    }

    pub(super) fn is_full(&self) -> bool {
        match &self.job {
            Some(job) => job.refused,
            None => self.full && self.ready.is_none(),
        }
    }

    /// Tries again what the disk had no room for.
    pub(super) fn retry(&mut self) {
        self.full = false;
        if let Some(job) = &mut self.job {
            job.refused = false;
        }
    }

    /// The spare files and their lengths.
    pub(super) fn spare_files(&self) -> Vec<(FileHandle, u64)> {
        let length = |spare: &Spare| (spare.file, self.segment_bytes);
        self.spares.iter().map(length).collect()
    }

    /// A spare file, which is the caller's from now on.
    pub(super) fn take_spare(&mut self) -> Option<Spare> {
        self.spares.pop()
    }

    /// Removes a spare file, if there is one.
    pub(super) fn give_up_spare(&mut self, disk: &mut dyn Disk) {
        self.stock = 0;
        if let Some(Spare { path, file }) = self.spares.pop() {
            self.begin(Purpose::Remove, Step::Close, 0, path, Some(file), disk);
        }
    }

    /// Removes the spare file that is being stocked, if it waits for the flush in flight.
    pub(super) fn give_up_stocking(&mut self, disk: &mut dyn Disk) {
        let waits = |job: &&mut Job| job.purpose == Purpose::Stock && !job.started;
        if let Some(job) = self.job.as_mut().filter(waits) {
            (job.purpose, job.step) = (Purpose::Remove, Step::Close);
            self.stock = 0;
            self.start_step(disk);
        }
    }

    /// A segment found at start-up that nothing has been written to.
    pub(super) fn adopt(&mut self, prepared: Prepared) {
        self.ready = Some(prepared);
    }

    /// A spare file found at start-up; it comes back if there are enough.
    pub(super) fn adopt_spare(&mut self, spare: Spare) -> Option<Spare> {
        if self.spares.len() >= KEPT_SPARES {
            return Some(spare);
        }
        self.spares.push(spare);
        None
    }

    /// The files held beside the segments in use.
    pub(super) fn files(&self) -> impl Iterator<Item = FileHandle> {
        let ready = self.ready.as_ref().map(|ready| ready.file);
        self.spares.iter().map(|spare| spare.file).chain(ready)
    }

    pub(super) fn take_ready(&mut self) -> Option<Prepared> {
        self.ready.take()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.job.is_none()
    }

    /// Puts away a segment that is no longer needed: as a spare file, if it can be one.
    pub(super) fn put_away(&mut self, segment: Segment, disk: &mut dyn Disk) {
        let keeps = segment.bytes == self.segment_bytes && self.spares.len() < KEPT_SPARES;
        let (purpose, step) = match keeps {
            true => (Purpose::Retire, Step::MoveAway),
            false => (Purpose::Remove, Step::Close),
        };
        self.begin(
            purpose,
            step,
            segment.id,
            segment.path,
            Some(segment.file),
            disk,
        );
    }

    /// Begins to make the next segment, if there is none and it is not known to be impossible.
    pub(super) fn provide(&mut self, id: u64, disk: &mut dyn Disk) {
        if self.job.is_some() || self.ready.is_some() {
            return;
        }
        if let Some(Spare { path, file }) = self.spares.pop() {
            self.begin(Purpose::Recycle, Step::Identify, id, path, Some(file), disk);
        } else if !self.full {
            let path = self.directory.join(SPARE_NAME);
            self.begin(Purpose::Make, Step::Open, id, path, None, disk);
        }
    }

    /// Begins to make a spare file, if there are too few beside so many segments in use, and nothing else is to be done.
    pub(super) fn stock_up(&mut self, segments: usize, disk: &mut dyn Disk) {
        let wanted = self.stock.saturating_sub(segments + 1).min(KEPT_SPARES);
        if self.job.is_some() || self.ready.is_none() || self.spares.len() >= wanted {
            return;
        }
        // No segment gets such a number, so none that is retired wants the name.
        let mut id = u64::MAX;
        let name = |id| spare_path(&self.directory, id);
        while self.spares.iter().any(|spare| spare.path == name(id)) {
            id -= 1;
        }
        let path = self.directory.join(SPARE_NAME);
        self.begin(Purpose::Stock, Step::Open, id, path, None, disk);
    }

    fn begin(
        &mut self,
        purpose: Purpose,
        step: Step,
        id: u64,
        path: PathBuf,
        file: Option<FileHandle>,
        disk: &mut dyn Disk,
    ) {
        assert!(
            self.job.is_none(),
            "the background does one thing at a time"
        );
        self.job = Some(Job {
            purpose,
            step,
            id,
            path,
            file,
            buffered: false,
            started: false,
            refused: false,
        });
        self.start_step(disk);
    }

    /// Goes on with what was put off, if it is time.
    pub(super) fn resume(&mut self, pace: Pace, disk: &mut dyn Disk) {
        let Some(job) = &self.job else { return };
        let is_time = match job.step {
            Step::Zero { .. } if self.ready.is_some() => !pace.flushing,
            // No segment is put away before this job has ended, and the group may wait for that room.
            Step::Zero { .. } if pace.refused => true,
            // Fill at least twice as fast as the log fills the current segment; beyond that, only while
            // nobody waits for a flush.
            Step::Zero { from } => !pace.flushing || from < pace.filled.saturating_mul(2),
            _ => true,
        };
        if !job.started && !job.refused && is_time {
            self.start_step(disk);
        }
    }

    fn start_step(&mut self, disk: &mut dyn Disk) {
        let Some(job) = &mut self.job else { return };
        job.started = true;
        let path = job.path.clone();
        let operation = match (job.step, job.file) {
            (Step::MoveAway, _) => Operation::Rename {
                from: path,
                to: spare_path(&self.directory, job.id),
            },
            (Step::FlushMove | Step::FlushName | Step::FlushRemoval, _) => {
                Operation::SyncDirectory {
                    path: self.directory.clone(),
                }
            }
            (Step::Open, _) => {
                let options = OpenOptions::read_write().create_new().direct();
                Operation::Open { path, options }
            }
            (Step::Name, _) => Operation::Rename {
                from: path,
                to: segment_path(&self.directory, job.id),
            },
            (Step::Remove, _) => Operation::Remove { path },
            (_, None) => unreachable!("this step works on an open file"),
            (Step::Close, Some(file)) => Operation::Close { file },
            (Step::Allocate, Some(file)) => Operation::Allocate {
                file,
                offset: 0,
                length: self.segment_bytes,
            },
            (Step::Zero { from }, Some(file)) => Operation::Write {
                file,
                offset: from,
                buffer: self.zeros.take_piece(self.segment_bytes - from),
            },
            (Step::Identify, Some(file)) => {
                let mut buffer = AlignedBuffer::zeroed(BLOCK_BYTES);
                let identity = SegmentIdentity {
                    identity: self.identity,
                    segment: job.id,
                    segment_bytes: self.segment_bytes,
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

    /// Takes the end of the step under way and starts the next.
    ///
    /// # Errors
    /// A failure other than a full disk. The background has stopped then.
    pub(super) fn on_completion(
        &mut self,
        completion: Completion,
        pace: Pace,
        disk: &mut dyn Disk,
    ) -> Result<Option<News>, DiskError> {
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
            // The zeros are there already.
            Ok(Outcome::Zeroed) => {
                job.step = Step::Zero {
                    from: self.segment_bytes,
                }
            }
            Ok(_) => {}
            // The file is closed all the same.
            Err(_) if step == Step::Close => {}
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
            Step::Zero { .. } => self.resume(pace, disk),
            _ => self.start_step(disk),
        }
        Ok(None)
    }

    fn next_step(&self, job: &mut Job) -> Option<Step> {
        Some(match job.step {
            Step::MoveAway => {
                job.path = spare_path(&self.directory, job.id);
                Step::FlushMove
            }
            Step::Open => Step::Allocate,
            Step::Allocate => Step::Zero { from: 0 },
            Step::Zero { from } => {
                let from = from + self.zeros.last_piece();
                if from < self.segment_bytes {
                    Step::Zero { from }
                } else {
                    Step::Identify
                }
            }
            Step::Identify if job.purpose == Purpose::Stock => Step::MoveAway,
            Step::Identify => Step::Name,
            Step::Name => {
                job.path = segment_path(&self.directory, job.id);
                Step::FlushName
            }
            Step::Close => Step::Remove,
            Step::Remove => Step::FlushRemoval,
            Step::FlushMove | Step::FlushName | Step::FlushRemoval => return None,
        })
    }

    fn finish(&mut self, job: Job) -> Option<News> {
        self.zeros.keep(None);
        let Job {
            purpose,
            id,
            path,
            file,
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
                let bytes = self.segment_bytes;
                self.ready = Some(Prepared {
                    id,
                    path,
                    file,
                    bytes,
                    buffered,
                });
                Some(News::Ready)
            }
            (Purpose::Retire | Purpose::Stock, Some(file)) => {
                self.made += u64::from(purpose == Purpose::Stock);
                self.spares.push(Spare { path, file });
                None
            }
            (Purpose::Discard, _) => {
                let told = mem::replace(&mut self.full, true);
                (!told).then_some(News::Full)
            }
            _ => {
                self.removed += 1;
                None
            }
        }
    }

    /// The disk is full: cleans up what the job has begun, or waits.
    fn no_space(&mut self, mut job: Job, disk: &mut dyn Disk) -> Option<News> {
        self.stock = 0;
        (job.purpose, job.step) = match (job.purpose, job.step) {
            (Purpose::Stock, Step::Open) => return None,
            (Purpose::Make, Step::Open) => {
                self.full = true;
                return Some(News::Full);
            }
            // The segment has its old name, or both: it can at least be removed.
            (Purpose::Retire, Step::MoveAway) => (Purpose::Remove, Step::Close),
            (Purpose::Make | Purpose::Stock | Purpose::Recycle, _) => {
                (Purpose::Discard, Step::Close)
            }
            // Segments go in their order, so the next one cannot be put away before this one.
            (Purpose::Retire | Purpose::Remove | Purpose::Discard, _) => {
                job.refused = true;
                self.job = Some(job);
                return Some(News::Full);
            }
        };
        self.job = Some(job);
        self.start_step(disk);
        None
    }
}
