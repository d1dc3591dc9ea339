//! Writes an archive. Changes wait in a bounded queue, so a slow destination delays only the archiver.

use super::block::{Block, Header};
use super::catalog::{Catalog, History};
use super::change::{Change, Changes, Position};
use super::cleanup::Cleanup;
use super::consent::Adoption;
use super::error::ArchiveError;
use super::keys::{self, Keys};
use super::marker::Marker;
use super::merge::MAX_FILE_BYTES;
use super::name::{ArchiveFile, HistoryId, Kind};
use super::retention::{Now, own_key};
use super::snapshot::Snapshot;
use super::storage::{self, Storage, blocking};
use crate::{BackupError, Options, Recipients};
use prost::Message as _;
use reeve_api::journalpb::{ClockChange, ClusterLineage};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The archiver stops reading from the cluster while this many compressed bytes wait for the destination.
const MAX_QUEUED_BYTES: usize = 64 << 20;

/// The settings of a backup that [`Options`] lacks.
#[derive(Default)]
pub struct Job {
    /// The keys of `--encrypt-to`.
    pub recipients: Recipients,
    /// The values of `--adopt`.
    pub adoptions: Vec<Adoption>,
    /// The cluster's endpoints.
    pub endpoints: Vec<String>,
}

/// The end of a history, from which an archiver can continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tail {
    /// The history to continue.
    pub history: HistoryId,
    /// Its last position.
    pub position: Position,
}

/// An archive that is open for writing. Its methods may run concurrently on one thread.
pub struct Writer {
    storage: Storage,
    job: Job,
    staging_directory: PathBuf,
    /// Where a snapshot is kept until it is compressed and encrypted.
    download_directory: PathBuf,
    /// The names of empty files. They are stored before any block, so that a drill's files never appear without its record.
    records: RefCell<Vec<String>>,
    queue: RefCell<VecDeque<Block>>,
    queued_bytes: Cell<usize>,
    has_blocks: Notify,
    stored: Cell<Option<Tail>>,
    cleanup: Cleanup,
}

impl Writer {
    /// Opens the destination, and creates the directories for temporary files.
    pub async fn open(options: &Options, job: Job) -> Result<Self, ArchiveError> {
        let endpoint = options.s3_endpoint.as_deref();
        let storage = Storage::open(&options.place, endpoint, &options.s3_region).await?;
        let staging_directory = storage.directory().or(options.work_dir.as_deref());
        let staging_directory = staging_directory.map_or_else(std::env::temp_dir, PathBuf::from);
        let download_directory = options.work_dir.clone();
        let download_directory = download_directory.unwrap_or_else(|| staging_directory.clone());
        for directory in [&staging_directory, &download_directory] {
            let created = reeve_cli::create_private_directory(directory);
            // The archiver must start on a full destination, to delete what has expired.
            if let Err(error) = created.and_then(|()| storage::partial_file(directory))
                && !matches!(
                    error.kind(),
                    ErrorKind::StorageFull | ErrorKind::QuotaExceeded
                )
            {
                return Err(BackupError::file(directory, error).into());
            }
        }
        Ok(Writer {
            storage,
            job,
            staging_directory,
            download_directory,
            records: RefCell::default(),
            queue: RefCell::default(),
            queued_bytes: Cell::new(0),
            has_blocks: Notify::new(),
            stored: Cell::new(None),
            cleanup: Cleanup::new(options.every),
        })
    }

    /// Lists the destination. The catalog includes the records that are still queued.
    pub async fn catalog(&self) -> Result<Catalog, ArchiveError> {
        let queued = self.records.borrow().clone();
        let mut listing = self.storage.list().await?;
        listing.extend(queued.into_iter().map(|name| (name, 0)));
        Ok(Catalog::new(listing))
    }

    /// Queues the records that the catalog lacks for a history's cluster, which must have responded after the listing.
    pub fn record_lineage(
        &self,
        catalog: &Catalog,
        history: HistoryId,
        lineage: &ClusterLineage,
        now_ms: i64,
    ) {
        let key = own_key(catalog, history);
        let names = catalog.missing_records(key, lineage, &self.job.adoptions, now_ms);
        self.records.borrow_mut().extend(names);
    }

    /// Stores the queued records without waiting for the next block.
    pub async fn store_records(&self) -> Result<(), ArchiveError> {
        let names = self.records.borrow().clone();
        self.storage.mark(names.clone()).await?;
        self.records.borrow_mut().retain(|own| !names.contains(own));
        Ok(())
    }

    /// The end of the last stored file of changes of each history that is not forked, oldest history first.
    pub fn tails(catalog: &Catalog) -> Vec<Tail> {
        let tails = catalog.histories.iter().filter_map(|history| {
            let ends = history.changes.iter().map(|file| file.end);
            let position = ends.max_by_key(Position::order)?;
            (!history.is_forked).then_some(Tail {
                history: history.id,
                position,
            })
        });
        tails.collect()
    }

    /// Compares this writer's keys with those of a history's newest files.
    pub async fn compare_keys(&self, history: &History) -> Result<Keys, ArchiveError> {
        keys::compare(&self.storage, history, &self.job.recipients).await
    }

    /// True once after another archiver has stopped writing with other keys. This writer's keys then need a snapshot.
    pub fn take_end_of_other_keys(&self, now: Instant) -> bool {
        self.cleanup.other_keys.take_end(now)
    }

    /// Verifies the checksums of a history's newest snapshot, for [`Writer::intact_snapshot`].
    pub async fn check_last_snapshot(&self, history: Option<&History>) -> Result<(), ArchiveError> {
        let checked = self.cleanup.check_last_snapshot(&self.storage, history);
        checked.await
    }

    /// The position of a history's newest snapshot, unless that or a later file is missing or corrupt.
    pub fn intact_snapshot(&self, history: &History) -> Option<Position> {
        let last = history.snapshots.last()?;
        (!self.cleanup.is_broken(history)).then_some(last.end)
    }

    /// Queues the changes from `tail` to `end`. Without changes, this records that there were none.
    /// With a `clock_change`, `end` must be the entry after `tail`, and have the time after the change.
    pub fn append(
        &self,
        tail: Tail,
        end: Position,
        changes: Vec<Change>,
        clock_change: Option<ClockChange>,
    ) -> Result<(), ArchiveError> {
        let mut header = Header::of_changes(tail.history, tail.position, end);
        header.clock_change = clock_change;
        let contents = Changes { changes }.encode_to_vec();
        let block = Block::encode(header, &contents, &self.job.recipients);
        let block = block.map_err(|error| BackupError::file(&self.staging_directory, error))?;
        self.queued_bytes.update(|bytes| bytes + block.bytes.len());
        self.cleanup.other_keys.observe_written(&block.header);
        self.queue.borrow_mut().push_back(block);
        self.has_blocks.notify_one();
        Ok(())
    }

    /// Whether the queue of changes to store has reached its size limit.
    pub fn is_full(&self) -> bool {
        self.queued_bytes.get() >= MAX_QUEUED_BYTES
    }

    /// Whether all queued changes have been stored.
    pub fn is_flushed(&self) -> bool {
        self.queue.borrow().is_empty()
    }

    /// The end of the changes that this writer has stored.
    pub fn stored(&self) -> Option<Tail> {
        self.stored.get()
    }

    /// Waits for queued blocks and stores them as one file. After a failure they stay queued.
    pub async fn store_next(&self) -> Result<(), ArchiveError> {
        let (file, bytes, count) = loop {
            match self.next_file() {
                Some(next) => break next,
                None => self.has_blocks.notified().await,
            }
        };
        self.store_records().await?;
        let length = bytes.len();
        self.storage.write(file.to_string(), bytes.into()).await?;
        self.queue.borrow_mut().drain(..count);
        self.queued_bytes.set(self.queued_bytes.get() - length);
        self.stored.set(Some(Tail {
            history: file.history,
            position: file.end,
        }));
        Ok(())
    }

    /// The file for the first queued blocks, its contents, and the number of blocks.
    fn next_file(&self) -> Option<(ArchiveFile, Vec<u8>, usize)> {
        let queue = self.queue.borrow();
        let first = queue.front()?;
        let (history, mut end) = (first.header.history(), first.header.end);
        let (mut bytes, mut count) = (first.bytes.to_vec(), 1);
        for block in queue.iter().skip(1) {
            let continues = block.header.history() == history
                && block.header.start == Some(end)
                && first.header.clock_change.is_none()
                && block.header.clock_change.is_none();
            if !continues || (bytes.len() + block.bytes.len()) as u64 > MAX_FILE_BYTES {
                break;
            }
            bytes.extend_from_slice(&block.bytes);
            (end, count) = (block.header.end, count + 1);
        }
        let mut file = ArchiveFile::new(history, Kind::Changes, first.header.start_index(), end);
        file.clock_change = first.header.clock_change;
        Some((file, bytes, count))
    }

    /// A file without a name for downloading a snapshot, so that unencrypted data never outlives the process.
    pub fn staging_file(&self) -> Result<File, ArchiveError> {
        let file = tempfile::tempfile_in(&self.download_directory);
        Ok(file.map_err(|error| BackupError::file(&self.download_directory, error))?)
    }

    /// Checks a downloaded snapshot, and returns it with its Raft index and revision.
    pub async fn check_snapshot(file: File) -> Result<(Snapshot, Position), ArchiveError> {
        let check = move || {
            let snapshot = Snapshot::open(&file)?;
            let position = snapshot.position()?;
            Ok((snapshot, position))
        };
        blocking(check).await
    }

    /// Encodes the snapshot, and stores it at this position of a history.
    pub async fn store_snapshot(&self, snapshot: Snapshot, at: Tail) -> Result<(), ArchiveError> {
        let (directory, recipients) = (self.staging_directory.clone(), self.job.recipients.clone());
        let encode = move || {
            storage::remove_abandoned_files(&directory);
            let mut file = storage::partial_file(&directory)?;
            snapshot.encode(at.history, at.position, &recipients, &mut file)?;
            Ok(file)
        };
        let file = blocking(encode)
            .await
            .map_err(|error| BackupError::file(&self.staging_directory, error))?;
        let name = ArchiveFile::new(at.history, Kind::Snapshot, 0, at.position);
        self.storage.write_file(name.to_string(), file).await?;
        Ok(())
    }

    /// Stores the file that records `marker`.
    pub async fn store_marker(&self, marker: Marker) -> Result<(), ArchiveError> {
        Ok(self.storage.mark(vec![marker.to_string()]).await?)
    }

    /// Deletes the files that are older than `retention`, and writes nothing.
    pub async fn free_space(&self, now: Tail, retention: Duration) -> Result<(), ArchiveError> {
        let directory = self.staging_directory.clone();
        blocking(move || storage::remove_abandoned_files(&directory)).await;
        let catalog = self.catalog().await?;
        let now = Now::read(now.history, now.position.time_ms);
        let deleted = &mut BTreeSet::new();
        self.cleanup
            .expire(&self.storage, &catalog, now, retention, deleted)
            .await
    }

    /// Merges small files, and deletes those that are older than `retention`.
    pub async fn merge_and_expire(
        &self,
        catalog: &Catalog,
        now: Tail,
        retention: Duration,
    ) -> Result<(), ArchiveError> {
        let now = Now::read(now.history, now.position.time_ms);
        self.cleanup
            .run(&self.storage, catalog, now, retention)
            .await
    }
}
