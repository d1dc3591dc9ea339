//! The state of a background job on one segment file. The module `prepare` runs these jobs.

use std::path::{Path, PathBuf};

use super::segments::SPARE_NAME;
use crate::disk::FileHandle;

/// An unused segment file that can be recycled.
#[derive(Debug)]
pub(super) struct Spare {
    pub(super) path: PathBuf,
    pub(super) file: FileHandle,
    pub(super) bytes: u64,
    /// See [`Segment::unfilled`](super::segments::Segment::unfilled).
    pub(super) unfilled: u64,
}

/// The kind of job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Make,
    Preallocate,
    Retire,
    Recycle,
    Remove,
    /// Remove an incomplete file after the disk was full.
    Discard,
    /// Close a file that another process has unlinked. Its name may be another file's by now.
    Forget,
}

/// A job's current operation. A `Zero` step may still be waiting to start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    RenameToSpare,
    SyncSpareName,
    Open,
    Allocate,
    Zero { from: u64 },
    WriteIdentity,
    RenameToSegment,
    SyncSegmentName,
    Close,
    Remove,
    SyncRemoval,
}

#[derive(Debug)]
pub(super) struct Job {
    pub(super) purpose: Purpose,
    pub(super) step: Step,
    /// The ID of the segment being made or retired, or of the spare file being preallocated.
    pub(super) id: u64,
    /// The file's current path.
    pub(super) path: PathBuf,
    pub(super) file: Option<FileHandle>,
    /// The file's length.
    pub(super) bytes: u64,
    /// See [`Segment::unfilled`](super::segments::Segment::unfilled).
    pub(super) unfilled: u64,
    pub(super) buffered: bool,
    /// The step's operation is in flight.
    pub(super) started: bool,
    /// The step failed because the disk was full.
    pub(super) needs_space: bool,
}

impl Job {
    /// A job that creates a file in `directory`.
    pub(super) fn create(purpose: Purpose, id: u64, directory: &Path, bytes: u64) -> Self {
        Self {
            purpose,
            step: Step::Open,
            id,
            path: directory.join(SPARE_NAME),
            file: None,
            bytes,
            unfilled: bytes,
            buffered: false,
            started: false,
            needs_space: false,
        }
    }

    /// A job on an open file.
    pub(super) fn on(spare: Spare, purpose: Purpose, step: Step, id: u64) -> Self {
        Self {
            purpose,
            step,
            id,
            path: spare.path,
            file: Some(spare.file),
            bytes: spare.bytes,
            unfilled: spare.unfilled,
            buffered: false,
            started: false,
            needs_space: false,
        }
    }

    pub(super) fn remove(file: Spare) -> Self {
        Self::on(file, Purpose::Remove, Step::Close, 0)
    }
}
