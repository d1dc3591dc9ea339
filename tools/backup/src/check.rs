//! Verifies that a snapshot can be restored: its hash matches, every record is readable, and it contains etcd's key bucket.

use crate::BackupError;
use aws_lc_rs::digest::{Context, SHA256};
use prost::Message as _;
use reeve_api::journalpb::ClusterLineage;
use reeve_api::mvccpb::KeyValue;
use reeve_bbolt::schema::{
    CONSISTENT_INDEX, KEY, LINEAGE, META, RevisionKey, SCHEDULED_COMPACTION,
};
use reeve_bbolt::{Database, HASH_BYTES, Source};
use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::FileExt as _;

/// The size of the read buffer for hashing.
const CHUNK_BYTES: u64 = 1 << 20;

/// A summary of a verified snapshot.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    /// The last revision.
    pub(crate) revision: i64,
    pub(crate) raft_index: u64,
    pub(crate) changes: u64,
    pub(crate) bytes: u64,
    pub(crate) lineage: ClusterLineage,
}

pub(crate) struct FileSource {
    pub(crate) file: File,
    pub(crate) length: u64,
}

impl Source for FileSource {
    fn length(&self) -> u64 {
        self.length
    }

    fn read(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(into, offset)
    }
}

/// Opens a snapshot if it ends with the SHA-256 of the preceding bytes.
pub(crate) fn open(
    file: &File,
    io_error: impl Fn(io::Error) -> BackupError,
) -> Result<Database<FileSource>, BackupError> {
    let file = file.try_clone().map_err(&io_error)?;
    let length = file.metadata().map_err(&io_error)?.len();
    if !hash_matches(&file, length).map_err(&io_error)? {
        return Err(corrupt("SHA-256 mismatch"));
    }
    Database::open(FileSource { file, length }).map_err(corrupt)
}

/// Reads, and so checks, every record.
pub(crate) fn summarize(database: &Database<FileSource>) -> Result<Summary, BackupError> {
    let mut summary = Summary {
        revision: 1,
        bytes: database.source().length,
        ..Summary::default()
    };
    let mut buckets = database.buckets();
    let mut has_history = false;
    while let Some(bucket) = buckets.next().map_err(corrupt)? {
        let is_history = bucket.key == KEY.as_bytes();
        let is_meta = bucket.key == META.as_bytes();
        has_history |= is_history;
        let records = bucket
            .bucket()
            .ok_or_else(|| corrupt("a bucket cannot be read"))?;
        let mut records = database.records(records);
        while let Some(record) = records.next().map_err(corrupt)? {
            if is_history {
                let revision = RevisionKey::decode(record.key);
                let revision = revision.ok_or_else(|| corrupt("a revision cannot be read"))?;
                KeyValue::decode(record.value)
                    .map_err(|_| corrupt("a key-value cannot be read"))?;
                summary.revision = summary.revision.max(revision.main);
                summary.changes += 1;
            } else if is_meta && record.key == SCHEDULED_COMPACTION {
                // A compaction can remove the last revision if that is a delete.
                let compacted =
                    RevisionKey::decode(record.value).map_or(0, |revision| revision.main);
                summary.revision = summary.revision.max(compacted);
            } else if is_meta && record.key == CONSISTENT_INDEX {
                summary.raft_index = u64::from_be_bytes(record.value.try_into().map_err(corrupt)?);
            } else if is_meta && record.key == LINEAGE {
                summary.lineage = ClusterLineage::decode(record.value)
                    .map_err(|_| corrupt("the cluster's lineage cannot be read"))?;
            }
        }
    }
    if has_history {
        Ok(summary)
    } else {
        Err(corrupt("it has no key bucket"))
    }
}

/// The last revision of a snapshot, found without reading its history.
pub(crate) fn revision(file: &File) -> Result<i64, BackupError> {
    let file = file.try_clone().map_err(corrupt)?;
    let length = file.metadata().map_err(corrupt)?.len();
    let database = Database::open(FileSource { file, length }).map_err(corrupt)?;
    let decode = |bytes: &[u8]| RevisionKey::decode(bytes).map_or(0, |revision| revision.main);

    let mut revision = 1;
    if let Some(history) = database.bucket(KEY.as_bytes()).map_err(corrupt)? {
        let last = database.records(history).last_key().map_err(corrupt)?;
        revision = revision.max(last.map_or(0, |key| decode(&key)));
    }

    // A compaction can remove the last revision if that is a delete.
    if let Some(meta) = database.bucket(META.as_bytes()).map_err(corrupt)? {
        let mut records = database.records(meta);
        while let Some(record) = records.next().map_err(corrupt)? {
            if record.key == SCHEDULED_COMPACTION {
                revision = revision.max(decode(record.value));
            }
        }
    }
    Ok(revision)
}

pub(crate) fn corrupt(what: impl ToString) -> BackupError {
    BackupError::Damaged(what.to_string())
}

fn hash_matches(mut file: &File, length: u64) -> io::Result<bool> {
    file.rewind()?;
    let mut body = file.take(length.saturating_sub(HASH_BYTES));
    let mut digest = Context::new(&SHA256);
    let mut chunk = Vec::new();
    while (&mut body).take(CHUNK_BYTES).read_to_end(&mut chunk)? > 0 {
        digest.update(&chunk);
        chunk.clear();
    }
    let mut expected = Vec::new();
    file.read_to_end(&mut expected)?;
    Ok(digest.finish().as_ref() == expected)
}
