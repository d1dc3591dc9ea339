//! Builds a page file from a snapshot stream.

use super::record::StreamRecord;
use super::{StreamHasher, StreamSummary};
use crate::btree::{Store, StoreOptions, TreeId};
use crate::disk::{
    AlignedBuffer, Completion, Disk, DiskError, FileHandle, OpenOptions, Operation, Outcome,
};
use crate::mvcc::{State, append_whole};
use crate::pages::{
    CheckpointJob, EmptyFile, PageAccessError, PageSource, Progress, SpaceRequest, WritePlan,
};
use bytes::{Buf, BytesMut};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The number of records that one step inserts.
const RECORDS_PER_STEP: usize = 256;

/// The number of checkpoints written at the end. With two, both meta pages describe the whole snapshot.
const FINAL_CHECKPOINTS: u8 = 2;

/// The settings of a [`SnapshotBuilder`].
#[derive(Clone, Debug)]
pub struct BuilderOptions {
    /// The options of the resulting store.
    pub store: StoreOptions,
    /// The IDs of the cluster and the member that own the file.
    pub identity: [u64; 2],
    /// Dirty pages are written out when they reach this size.
    pub dirty_bytes: u64,
    /// The approximate number of bytes written per step.
    pub slice_bytes: u64,
    /// The number of bytes written between fsyncs.
    pub sync_bytes: u64,
    /// The maximum number of buffered stream bytes. A single record may exceed it.
    pub input_bytes: usize,
    /// The format whose layouts the new file may use from its first record on. See [`Store::allow_format`].
    pub format: u64,
}

/// Why building the file failed.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// A disk operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The new file cannot be memory-mapped.
    #[error("cannot map {}: {source}", path.display())]
    Unmappable {
        /// The path of the file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A record cannot be inserted, or a page of the new file is corrupt.
    #[error("{}: {stop}", path.display())]
    Stopped {
        /// The path of the file.
        path: PathBuf,
        /// The store's error.
        stop: PageAccessError,
    },
    /// The stream is malformed.
    #[error("the snapshot is malformed at byte {at}: {what}")]
    Malformed {
        /// The offset of the error in the stream.
        at: u64,
        /// A description of the error.
        what: &'static str,
    },
    /// The stream does not match the sender's summary.
    #[error(
        "the snapshot does not match the sender's summary: found {found:?}, expected {expected:?}"
    )]
    Differs {
        /// The summary of the received stream.
        found: Box<StreamSummary>,
        /// The sender's summary.
        expected: Box<StreamSummary>,
    },
    /// The snapshot has a different applied index or term than the sender announced.
    #[error("the snapshot has applied index {found}, but the sender announced {expected}")]
    OtherMoment {
        /// The applied index according to the records.
        found: u64,
        /// The applied index according to the sender.
        expected: u64,
    },
}

/// The status of a builder after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuildStatus {
    /// It waits for the disk.
    Waiting,
    /// It has more work. Step it again.
    Busy,
    /// It waits for more of the stream, or for its end.
    Hungry,
    /// The file is complete and durable.
    Durable,
    /// The build was abandoned, and the file has been removed.
    Gone,
}

/// What a builder does next. Most phases submit one disk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Remove,
    Open,
    Length,
    FirstPage(usize),
    FirstSync,
    Build,
    /// The number of final checkpoints that remain.
    Finish(u8),
    Directory,
    Durable,
    Close,
    Discard,
    Gone,
}

/// Builds a new page file from a stream, next to the page file that is in use. It shares the caller's [`Disk`].
///
/// Call [`SnapshotBuilder::step`] until it returns [`BuildStatus::Hungry`], then [`SnapshotBuilder::feed`]. At the end of the
/// stream, call [`SnapshotBuilder::finish`] with the sender's summary. The options bound its memory.
#[derive(Debug)]
pub struct SnapshotBuilder {
    path: PathBuf,
    token: u64,
    options: BuilderOptions,
    phase: Phase,
    empty_file: Option<EmptyFile>,
    file: Option<FileHandle>,
    store: Option<Store>,
    job: Option<CheckpointJob>,
    /// Whether a disk operation or the job must complete first.
    is_waiting: bool,
    /// The space allocation in flight.
    allocation: Option<SpaceRequest>,
    input: BytesMut,
    /// Tree and key of the last record.
    last: Option<(TreeId, Vec<u8>)>,
    stream_hasher: StreamHasher,
    /// The sender's summary, and the index and term of the snapshot's last entry.
    expected: Option<(StreamSummary, (u64, u64))>,
    failure: Option<DiskError>,
}

impl SnapshotBuilder {
    /// Creates a builder for `path`, replacing any existing file. All its disk operations carry `token`.
    #[must_use]
    pub fn new(path: PathBuf, token: u64, options: BuilderOptions) -> Self {
        SnapshotBuilder {
            path,
            token,
            empty_file: Some(EmptyFile::new(options.identity)),
            options,
            phase: Phase::Remove,
            file: None,
            store: None,
            job: None,
            is_waiting: false,
            allocation: None,
            input: BytesMut::new(),
            last: None,
            stream_hasher: StreamHasher::default(),
            expected: None,
            failure: None,
        }
    }

    /// The path of the new file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The store built so far, once the file exists.
    #[must_use]
    pub fn store(&self) -> Option<&Store> {
        self.store.as_ref()
    }

    /// Buffers the next bytes of the stream. To bound memory, call this only while [`Self::needs_input`] is true.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// Whether more of the stream may be fed.
    #[must_use]
    pub fn needs_input(&self) -> bool {
        let expects_input = self.phase == Phase::Build && self.expected.is_none();
        expects_input && (self.input.len() < self.options.input_bytes || self.lacks_input())
    }

    fn lacks_input(&self) -> bool {
        matches!(StreamRecord::decode(&self.input), Ok(None))
    }

    /// Marks the end of the stream, which must match `expected`. `applied` is the index and term of its last entry.
    pub fn finish(&mut self, expected: StreamSummary, applied: (u64, u64)) {
        self.expected = Some((expected, applied));
    }

    /// Abandons the build. The file is removed once pending operations have completed. Keep calling [`SnapshotBuilder::step`] until
    /// it returns [`BuildStatus::Gone`].
    pub fn abandon(&mut self) {
        if let Some(job) = &mut self.job {
            job.abandon();
        }
        if !matches!(self.phase, Phase::Close | Phase::Discard | Phase::Gone) {
            self.phase = Phase::Close;
        }
    }

    /// Returns the store and its file if the build is [`BuildStatus::Durable`].
    #[must_use]
    pub fn into_store(self) -> Option<(Store, FileHandle)> {
        (self.phase == Phase::Durable).then_some(())?;
        self.store.zip(self.file)
    }

    /// Handles the completion of a disk operation with this builder's token.
    pub fn on_completion(&mut self, completion: Completion) {
        self.is_waiting = false;
        if let Some(job) = &mut self.job {
            job.on_completion(completion);
            return;
        }
        match completion.result {
            Ok(Outcome::Opened { file, .. }) => self.file = Some(file),
            Ok(_) => {
                if let (Some(request), Some(store)) = (self.allocation.take(), &mut self.store) {
                    store.space_granted(request);
                }
            }
            Err(DiskError::NotFound { .. }) if self.phase == Phase::Open => {}
            Err(error) => self.failure = Some(error),
        }
    }

    /// Runs one step. `source` opens the new file for reading.
    ///
    /// # Errors
    /// [`BuildError`]. The caller should then abandon the build.
    pub fn step(
        &mut self,
        disk: &mut impl Disk,
        source: &mut dyn FnMut(&Path) -> io::Result<Box<dyn PageSource>>,
    ) -> Result<BuildStatus, BuildError> {
        if self.is_waiting {
            return Ok(BuildStatus::Waiting);
        }
        if self.job.is_some() {
            return self.continue_job(disk);
        }
        let failure = self.failure.take();
        match self.phase {
            Phase::Gone => return Ok(BuildStatus::Gone),
            // Ignore cleanup errors. A leftover file is removed at the next start.
            Phase::Close | Phase::Discard => {}
            _ => failure.map_or(Ok(()), Err)?,
        }
        match self.phase {
            Phase::Build => return self.build(disk),
            Phase::Durable => return Ok(BuildStatus::Durable),
            Phase::Finish(0) => self.phase = Phase::Directory,
            Phase::Finish(left) => {
                self.phase = Phase::Finish(left - 1);
                self.begin_checkpoint();
                return Ok(BuildStatus::Busy);
            }
            _ => {}
        }
        let operation = self.next_operation(source)?;
        if let Some(operation) = operation {
            self.is_waiting = true;
            disk.submit(self.token, operation);
            return Ok(BuildStatus::Waiting);
        }
        Ok(BuildStatus::Busy)
    }

    /// Returns the operation of the current phase, and advances to the phase that follows its completion.
    fn next_operation(
        &mut self,
        source: &mut dyn FnMut(&Path) -> io::Result<Box<dyn PageSource>>,
    ) -> Result<Option<Operation>, BuildError> {
        let path = self.path.clone();
        let (operation, next) = match self.phase {
            Phase::Remove => (Operation::Remove { path }, Phase::Open),
            Phase::Open => {
                let options = OpenOptions::read_write().create_new();
                (Operation::Open { path, options }, Phase::Length)
            }
            Phase::Directory => {
                let path = path.parent().unwrap_or(Path::new("/")).to_path_buf();
                (Operation::SyncDirectory { path }, Phase::Durable)
            }
            Phase::Discard => (Operation::Remove { path }, Phase::Gone),
            Phase::Close => {
                self.phase = Phase::Discard;
                // Drop the store before closing its file.
                self.store = None;
                return Ok(self.file.take().map(|file| Operation::Close { file }));
            }
            Phase::Length | Phase::FirstPage(_) | Phase::FirstSync => {
                return self.next_initial_write(source);
            }
            Phase::Build | Phase::Finish(_) | Phase::Durable | Phase::Gone => return Ok(None),
        };
        self.phase = next;
        Ok(Some(operation))
    }

    /// Returns the next operation that initializes the empty file.
    fn next_initial_write(
        &mut self,
        source: &mut dyn FnMut(&Path) -> io::Result<Box<dyn PageSource>>,
    ) -> Result<Option<Operation>, BuildError> {
        let (Some(file), Some(empty_file)) = (self.file, &self.empty_file) else {
            unreachable!("the new page file must be open and still empty")
        };
        if self.phase == Phase::Length {
            self.phase = Phase::FirstPage(0);
            // Allocate the whole range to avoid holes. Some pages are not written now, but later checkpoints write them.
            let (offset, length) = (0, empty_file.bytes());
            return Ok(Some(Operation::Allocate {
                file,
                offset,
                length,
            }));
        }
        if let Phase::FirstPage(number) = self.phase {
            if let Some((offset, bytes)) = empty_file.page(number) {
                self.phase = Phase::FirstPage(number + 1);
                let buffer = AlignedBuffer::copy_of(bytes);
                return Ok(Some(Operation::Write {
                    file,
                    offset,
                    buffer,
                }));
            }
            self.phase = Phase::FirstSync;
            return Ok(Some(Operation::Sync { file }));
        }
        let source = source(&self.path).map_err(|source| BuildError::Unmappable {
            path: self.path.clone(),
            source,
        })?;
        if let Some(empty_file) = self.empty_file.take() {
            let mut store = Store::of_empty_file(empty_file, source, &self.options.store);
            store.use_reserve(true);
            store.allow_format(self.options.format);
            self.store = Some(store);
        }
        self.phase = Phase::Build;
        Ok(None)
    }

    /// Inserts buffered records into the trees.
    fn build(&mut self, disk: &mut impl Disk) -> Result<BuildStatus, BuildError> {
        let (Some(store), Some(file)) = (&mut self.store, self.file) else {
            unreachable!("the new page file must be open")
        };
        store.unpin();
        for _ in 0..RECORDS_PER_STEP {
            if store.dirty_bytes() >= self.options.dirty_bytes {
                self.begin_checkpoint();
                return Ok(BuildStatus::Busy);
            }
            if let Some(request) = store.space_wanted() {
                let (offset, length) = (request.offset, request.length);
                let operation = Operation::Allocate {
                    file,
                    offset,
                    length,
                };
                (self.allocation, self.is_waiting) = (Some(request), true);
                disk.submit(self.token, operation);
                return Ok(BuildStatus::Waiting);
            }
            let at = self.stream_hasher.bytes;
            let decoded = StreamRecord::decode(&self.input);
            let decoded = decoded.map_err(|what| BuildError::Malformed { at, what })?;
            let Some((record, length)) = decoded else {
                return self.end_of_input();
            };
            if let Some((tree, key)) = &self.last
                && (*tree, key.as_slice()) >= (record.tree, record.key)
            {
                let what = "a record is out of order";
                return Err(BuildError::Malformed { at, what });
            }
            let StreamRecord {
                tree,
                live,
                key,
                inline,
                blob,
            } = record;
            let inserted = match tree {
                TreeId::Revisions => append_whole(store, key, (inline, live), blob),
                _ => store.insert(tree, key, inline, blob, live),
            };
            if let Err(stop) = inserted {
                resolve(store, stop).map_err(|stop| BuildError::Stopped {
                    path: self.path.clone(),
                    stop,
                })?;
                return Ok(BuildStatus::Busy);
            }
            self.stream_hasher.add(tree, &self.input[..length]);
            let mut last = self.last.take().map_or_else(Vec::new, |(_, key)| key);
            last.clear();
            last.extend_from_slice(key);
            self.last = Some((tree, last));
            self.input.advance(length);
        }
        Ok(BuildStatus::Busy)
    }

    /// Handles an input buffer without a complete record: asks for more, or verifies the finished stream.
    fn end_of_input(&mut self) -> Result<BuildStatus, BuildError> {
        let Some((expected, applied)) = self.expected else {
            return Ok(BuildStatus::Hungry);
        };
        if !self.input.is_empty() {
            return Err(BuildError::Malformed {
                at: self.stream_hasher.bytes,
                what: "the last record is truncated",
            });
        }
        let found = self.stream_hasher.summary();
        if found != expected {
            return Err(BuildError::Differs {
                found: Box::new(found),
                expected: Box::new(expected),
            });
        }
        let Some(store) = &mut self.store else {
            unreachable!("the new page file must be open")
        };
        match State::load(store) {
            Ok(state) if (state.applied_index, state.applied_term) == applied => {}
            Ok(state) => {
                return Err(BuildError::OtherMoment {
                    found: state.applied_index,
                    expected: applied.0,
                });
            }
            Err(stop) => {
                resolve(store, stop).map_err(|stop| BuildError::Stopped {
                    path: self.path.clone(),
                    stop,
                })?;
                return Ok(BuildStatus::Busy);
            }
        }
        self.phase = Phase::Finish(FINAL_CHECKPOINTS);
        Ok(BuildStatus::Busy)
    }

    /// Only the final checkpoints record the applied index, because the file is unusable before then.
    fn begin_checkpoint(&mut self) {
        let (Some(store), Some(file)) = (&mut self.store, self.file) else {
            unreachable!("the new page file must be open")
        };
        let plan = WritePlan {
            file,
            token: self.token,
            sync_bytes: self.options.sync_bytes,
        };
        let applied = match (self.phase, self.expected) {
            (Phase::Finish(_), Some((_, applied))) => applied,
            _ => (0, 0),
        };
        store.publish();
        self.job = store.begin_checkpoint(applied, plan);
    }

    fn continue_job(&mut self, disk: &mut impl Disk) -> Result<BuildStatus, BuildError> {
        let Some(job) = &mut self.job else {
            unreachable!("a write job must be in progress")
        };
        match job.step(disk, self.options.slice_bytes) {
            Progress::Waiting => {
                self.is_waiting = true;
                Ok(BuildStatus::Waiting)
            }
            Progress::Paced => Ok(BuildStatus::Busy),
            Progress::Finished => {
                let is_wanted = matches!(self.phase, Phase::Build | Phase::Finish(_));
                if let (Some(job), Some(store), true) =
                    (self.job.take(), &mut self.store, is_wanted)
                {
                    store.finish_write_out(job)?;
                }
                Ok(BuildStatus::Busy)
            }
        }
    }
}

/// Loads the pages or waits for the space that an operation on the new store needs, and returns any other error. Blocking is
/// acceptable, because any missing page was written moments ago.
fn resolve(store: &mut Store, error: PageAccessError) -> Result<(), PageAccessError> {
    match error {
        PageAccessError::NeedPages(faults) => {
            store.unpin();
            let space = Arc::clone(store.space());
            Ok(space.load_pages(&faults)?)
        }
        PageAccessError::NoSpace(_) if store.space_wanted().is_some() => Ok(()),
        error => Err(error),
    }
}
