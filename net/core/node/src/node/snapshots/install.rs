//! Installs the file of a received snapshot: records it in the WAL, and renames it.

use super::page_files;
use crate::NodeError;
use reeve_engine::btree::Store;
use reeve_engine::disk::{Disk, FileHandle, Operation};
use reeve_engine::lease::Lessor;
use reeve_engine::wal::{Position, Record, SnapshotPoint as LogSnapshotPoint, Wal};
use reeve_raft::SnapshotPoint;
use std::path::Path;

/// The top byte of the I/O tokens for snapshots. The WAL uses 1, and the page file 2.
const TOKEN_TAG: u64 = 3;
/// Operations of the builder.
pub(super) const TOKEN_BUILDER: u64 = TOKEN_TAG << 56 | 1;
/// Renaming the new file over the old one.
pub(super) const TOKEN_RENAME: u64 = TOKEN_TAG << 56 | 2;
/// Closing the old file.
pub(crate) const TOKEN_CLOSE: u64 = TOKEN_TAG << 56 | 3;

/// Whether an I/O token belongs to a snapshot's file.
pub(crate) fn owns(token: u64) -> bool {
    token >> 56 == TOKEN_TAG
}

/// The progress of an installation.
#[derive(Debug)]
pub(super) struct Installation {
    /// The WAL position of the snapshot's record.
    pub(super) position: Position,
    /// The remaining disk operations of the rename, in reverse order.
    rename_steps: Vec<Operation>,
    /// A disk operation of the rename is in flight.
    pub(super) rename_in_flight: bool,
}

/// The contents of a snapshot whose file has become the page file.
#[derive(Debug)]
pub(crate) struct Installed {
    pub(crate) store: Store,
    pub(crate) file: FileHandle,
    pub(crate) lessor: Lessor,
}

impl Installation {
    /// Appends the WAL record, which discards all entries, of a snapshot that will be renamed from `path` to `pages`.
    pub(super) fn begin(
        wal: &mut Wal,
        point: &SnapshotPoint,
        path: &Path,
        pages: &Path,
    ) -> Result<Self, NodeError> {
        wal.append(Record::SnapshotPoint(LogSnapshotPoint {
            index: point.point.index,
            term: point.point.term,
            data: page_files::record_of(path),
        }))?;
        let steps = page_files::rename_steps(pages, path.to_path_buf());
        Ok(Installation {
            // The store has no configuration row until an entry changes the membership, so the WAL records it too.
            position: wal.append(Record::Configuration(point.configuration.to_bytes()))?,
            rename_steps: steps.into_iter().rev().collect(),
            rename_in_flight: false,
        })
    }

    /// Continues the rename, which may start once the WAL record is durable. Returns whether it is complete.
    pub(super) fn rename(&mut self, disk: &mut impl Disk) -> bool {
        if !self.rename_in_flight
            && let Some(operation) = self.rename_steps.pop()
        {
            self.rename_in_flight = true;
            disk.submit(TOKEN_RENAME, operation);
        }
        !self.rename_in_flight
    }
}
