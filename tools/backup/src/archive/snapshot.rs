//! A snapshot in a local file, and its conversion to and from blocks.

use super::block::{Block, BlockReader, Header};
use super::change::Position;
use super::error::{ArchiveError, FileProblem};
use super::name::{ArchiveFile, HistoryId};
use super::storage::Storage;
use crate::check::{self, FileSource, corrupt};
use crate::{BackupError, Identities, Recipients};
use bytes::Bytes;
use prost::Message as _;
use reeve_api::leasepb::Lease;
use reeve_api::mvccpb::KeyValue;
use reeve_bbolt::Database;
use reeve_bbolt::schema::{self, RevisionKey};
use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write};

/// The bytes of the snapshot in each block.
const BLOCK_BYTES: u64 = 4 << 20;

/// A snapshot in etcd's format whose SHA-256, which the member computed, has been checked.
pub struct Snapshot(Database<FileSource>);

impl Snapshot {
    pub(super) fn open(file: &File) -> Result<Self, BackupError> {
        check::open(file, corrupt).map(Snapshot)
    }

    pub(super) fn each(
        &self,
        bucket: &str,
        mut visit: impl FnMut(&[u8], &[u8]) -> Option<()>,
    ) -> Result<(), BackupError> {
        let found = self.0.bucket(bucket.as_bytes()).map_err(corrupt)?;
        let found = found.ok_or_else(|| corrupt(format!("it has no {bucket} bucket")))?;
        let mut records = self.0.records(found);
        while let Some(record) = records.next().map_err(corrupt)? {
            visit(record.key, record.value).ok_or_else(|| {
                corrupt(format!("a record in the {bucket} bucket cannot be read"))
            })?;
        }
        Ok(())
    }

    /// Visits every put and delete in revision order. A delete has version 0.
    pub fn each_version(&self, mut visit: impl FnMut(KeyValue)) -> Result<(), BackupError> {
        self.each(schema::KEY, |key, value| {
            let revision = RevisionKey::decode(key)?;
            let kv = KeyValue::decode(Bytes::copy_from_slice(value)).ok()?;
            let version = if revision.is_tombstone { 0 } else { kv.version };
            // The marker of --bump-revision has no key.
            if !kv.key.is_empty() {
                visit(KeyValue {
                    mod_revision: revision.main,
                    version,
                    ..kv
                });
            }
            Some(())
        })
    }

    pub(super) fn each_lease(&self, mut visit: impl FnMut(Lease)) -> Result<(), BackupError> {
        self.each(schema::LEASE, |_, value| {
            Lease::decode(value).ok().map(&mut visit)
        })
    }

    /// The Raft index and the revision of the snapshot. This reads, and so checks, the whole history.
    pub(super) fn position(&self) -> Result<Position, BackupError> {
        check::summarize(&self.0).map(|summary| Position {
            index: summary.raft_index,
            revision: summary.revision,
            ..Position::default()
        })
    }

    /// Writes the snapshot as blocks.
    pub(super) fn encode(
        &self,
        history: HistoryId,
        position: Position,
        recipients: &Recipients,
        output: &mut impl Write,
    ) -> io::Result<()> {
        let FileSource { file, length } = self.0.source();
        let (mut file, mut contents) = (file, Vec::new());
        file.rewind()?;
        let header = Header::of_snapshot(history, position, *length);
        while file.take(BLOCK_BYTES).read_to_end(&mut contents)? > 0 {
            output.write_all(&Block::encode(header, &contents, recipients)?.bytes)?;
            contents.clear();
        }
        Ok(())
    }

    /// Reads an archived snapshot into `output`, replacing its contents.
    pub(super) async fn fetch(
        storage: &Storage,
        file: ArchiveFile,
        identities: &Identities,
        mut output: &File,
    ) -> Result<Self, ArchiveError> {
        let local =
            |error| BackupError::Snapshot(format!("failed to write a temporary copy: {error}"));
        output.set_len(0).map_err(local)?;
        output.rewind().map_err(local)?;
        let mut blocks = BlockReader::new(storage, file);
        let (mut written, mut expected) = (0, 0);
        while let Some(block) = blocks.next().await? {
            let contents = block
                .contents(identities)
                .map_err(|problem| blocks.error(problem))?;
            output.write_all(&contents).map_err(local)?;
            (written, expected) = (written + contents.len() as u64, block.header.snapshot_bytes);
        }
        if written < expected {
            return Err(blocks.error(FileProblem::Truncated));
        }
        Snapshot::open(output).map_err(|error| blocks.error(FileProblem::corrupt(error)))
    }
}
