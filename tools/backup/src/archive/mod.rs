//! The archive of a continuous backup: snapshots, and every change between them. `tools/backup/FORMAT.md` defines the format.
//!
//! A [`Writer`] stores the changes that its caller reads from the cluster. An [`Archive`] reads them back. Neither takes a lock:
//! files are immutable and have unique names, and a file is deleted only after a file that contains it has been stored, or when
//! it has expired. A reader that finds a file missing lists the archive again.

mod backups;
mod block;
mod catalog;
mod change;
mod cleanup;
mod consent;
mod error;
mod keys;
mod lineage;
mod marker;
mod merge;
mod name;
mod reader;
mod retention;
mod selection;
mod snapshot;
mod state;
mod status;
mod storage;
mod succession;
mod times;
mod verify;
mod writer;

#[cfg(test)]
mod archive_test;
#[cfg(test)]
mod cleanup_test;
#[cfg(test)]
mod lineage_test;
#[cfg(test)]
mod verify_test;

pub use crate::schedule::parse_period;
pub use backups::BackupFile;
pub use catalog::{Catalog, Cluster, History, Target};
pub use change::{Change, Position};
pub use consent::Adoption;
pub use error::ArchiveError;
pub use keys::Keys;
pub use marker::Marker;
pub use name::HistoryId;
pub use reader::{Archive, ChangeReader, ReadOptions, S3Options};
pub use snapshot::Snapshot;
pub use status::{Defect, SnapshotBackup, Status};
pub use succession::Succession;
pub use times::{describe_step, describe_time, format_time, parse_time};
pub use verify::Verified;
pub use writer::{Job, Tail, Writer};
