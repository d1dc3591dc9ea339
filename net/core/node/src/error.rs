//! Fatal errors of a node.

use reeve_engine::command::CommandError;
use reeve_engine::disk::DiskError;
use reeve_engine::pages::{Corruption, PageAccessError};
use reeve_engine::wal::{AppendError, WalError};
use reeve_raft::{ConfigurationError, LogReadError, StartError};

/// A fatal error. The node must stop, because continuing could return wrong data or lose acknowledged writes.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The WAL failed or is corrupt.
    #[error("write-ahead log: {0}")]
    Log(#[from] WalError),
    /// Entries read back from the WAL differ from those that were written.
    #[error("write-ahead log: {0}")]
    LogRead(#[from] LogReadError),
    /// Entries that are still needed cannot be read back.
    #[error("write-ahead log: {0}")]
    ReadBack(#[from] reeve_engine::wal::ReadError),
    /// The WAL rejected a record.
    #[error("write-ahead log: {0}")]
    Append(#[from] AppendError),
    /// A page of the store is corrupt.
    #[error("page file: {0}")]
    Damage(Corruption),
    /// A write to the page file failed. Acknowledged writes are safe in the WAL.
    #[error("page file: {0}")]
    PageFile(#[from] DiskError),
    /// Another process has deleted, moved or replaced a file with the member's data.
    #[error(
        "{} was deleted, moved or replaced while this member was using it. If it was moved, put it back. Otherwise rebuild the \
         member, or restore a backup",
        path.display()
    )]
    Lost {
        /// The path at which the file was.
        path: std::path::PathBuf,
    },
    /// A record in the store is invalid.
    #[error("page file: {0}")]
    BadRecord(String),
    /// A committed entry cannot be decoded.
    #[error("entry {index} of the log: {source}")]
    Entry {
        /// Index of the entry.
        index: u64,
        /// The decoding error.
        source: CommandError,
    },
    /// A committed membership change cannot be decoded.
    #[error(
        "entry {index} of the log: a membership change that this release cannot read: {source}"
    )]
    UnreadableChange {
        /// Index of the entry.
        index: u64,
        /// The decoding error.
        source: ConfigurationError,
    },
    /// The cluster uses a command format that this release does not support.
    #[error(
        "the cluster uses command format {agreed}, but this release supports only formats up to {own}: \
         start this member with the release that the other members run"
    )]
    TooOld {
        /// The cluster's command format.
        agreed: u64,
        /// The highest format that this release supports.
        own: u64,
    },
    /// An entry was written by a newer release.
    #[error("entry {index} of the log has unknown kind {kind}: it was written by a newer release")]
    UnknownEntry {
        /// Index of the entry.
        index: u64,
        /// The unknown entry kind.
        kind: u8,
    },
    /// The WAL does not continue from the page file's checkpoint.
    #[error(
        "the WAL holds entries {first} to {last}, but the page file needs the entries from {needed} onward. One of the two was \
             replaced or removed: restore both from the same backup"
    )]
    Gap {
        /// First entry in the WAL.
        first: u64,
        /// Last entry in the WAL.
        last: u64,
        /// First entry that the page file lacks.
        needed: u64,
    },
    /// Raft rejected the recovered state.
    #[error(transparent)]
    Consensus(#[from] StartError),
    /// The Raft configuration in the WAL is invalid.
    #[error("invalid membership in the WAL: {0}")]
    Configuration(#[from] ConfigurationError),
    /// The disk is full at a point where the node cannot wait for space, such as startup.
    #[error(
        "the disk is full and the page file's reserve is exhausted: free space on its file system, then restart"
    )]
    NoSpace,
    /// This member's state has diverged from the majority's.
    #[error(
        "{member:x} found data inconsistency with peers: at entry {index} the majority has the digest \
         {majority:016x}, but this member has a different one. It stops to avoid serving incorrect data"
    )]
    Differs {
        /// This member's ID.
        member: u64,
        /// The index at which the digests were compared.
        index: u64,
        /// The majority's digest at that index.
        majority: u64,
    },
    /// Pages could not be loaded during startup.
    #[error("the store keeps requesting the same pages without making progress")]
    Stuck,
}

impl NodeError {
    /// Converts the stop reason of an operation that cannot wait for pages or space.
    #[must_use]
    pub(crate) fn from_page_error(error: PageAccessError) -> Self {
        match error {
            PageAccessError::Damage(corruption) => NodeError::Damage(*corruption),
            PageAccessError::BadRecord(record) => NodeError::BadRecord(record.to_string()),
            PageAccessError::NoSpace(_) => NodeError::NoSpace,
            PageAccessError::NeedPages(_) => NodeError::Stuck,
        }
    }
}
