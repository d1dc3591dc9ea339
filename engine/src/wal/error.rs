//! WAL errors and recovery notices.

use std::fmt;
use std::path::PathBuf;

use crate::disk::DiskError;

use super::Identity;

/// Corruption in a WAL segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Corruption {
    /// The corrupt file.
    pub path: PathBuf,
    /// The byte offset in the file.
    pub offset: u64,
    /// Description of the problem.
    pub what: String,
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} is corrupt at byte {}: {}",
            self.path.display(),
            self.offset,
            self.what
        )
    }
}

/// Why the WAL cannot be opened or cannot continue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WalError {
    /// An I/O error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Acknowledged records are corrupt. Nothing has been changed on disk. Restore the file from a copy or, in a cluster, replace
    /// the member.
    #[error("{0}; nothing was changed")]
    Damaged(Corruption),
    /// The WAL belongs to another member or cluster.
    #[error(
        "{} belongs to member {:x} of cluster {:x}, not to member {:x} of cluster {:x}",
        path.display(), found.member_id, found.cluster_id, expected.member_id, expected.cluster_id
    )]
    WrongIdentity {
        /// The segment.
        path: PathBuf,
        /// The identity in the segment.
        found: Identity,
        /// The expected identity.
        expected: Identity,
    },
    /// The WAL uses a format from a newer release.
    #[error("{} was written by a newer release: {what}", path.display())]
    Newer {
        /// The segment.
        path: PathBuf,
        /// The unsupported feature.
        what: String,
    },
    /// The directory contains a `.wal` file that is not one of this engine's segments.
    #[error("{} is not a segment of this WAL; the directory was not modified", path.display())]
    Foreign {
        /// The file.
        path: PathBuf,
    },
    /// An option is out of range.
    #[error("{0}")]
    BadOption(String),
    /// The requested entries have been truncated.
    #[error("the entries from {from} have been truncated; the log begins at {first}")]
    Truncated {
        /// The first index requested.
        from: u64,
        /// The first index in the log.
        first: u64,
    },
    /// An earlier write or fsync failed. The WAL accepts nothing until it is reopened.
    #[error("the WAL has stopped after an earlier failure: {0}")]
    Poisoned(Box<WalError>),
}

/// Why a record was rejected. Except for `Poisoned`, the WAL is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// An earlier write or fsync failed.
    #[error("the WAL has stopped after an earlier failure: {0}")]
    Poisoned(Box<WalError>),
    /// The record does not fit in a segment.
    #[error("a record of {size} bytes exceeds the WAL's limit of {limit}")]
    TooLarge {
        /// Size of the record's data in bytes.
        size: usize,
        /// The largest size allowed.
        limit: usize,
    },
    /// The entry would leave a gap, or is below the first index.
    #[error("entry {index} is not contiguous with the log, which holds {first} to {last}")]
    Disconnected {
        /// The rejected index.
        index: u64,
        /// First index in the log.
        first: u64,
        /// Last index in the log.
        last: u64,
    },
    /// An entry would replace an entry that is already included in the latest snapshot.
    #[error("entry {index} would replace one that the snapshot at {snapshot} includes")]
    Settled {
        /// The rejected index.
        index: u64,
        /// The snapshot point's index.
        snapshot: u64,
    },
    /// An entry's term is below its predecessor's.
    #[error("entry {index} has term {term}, below its predecessor's {previous}")]
    TermBackwards {
        /// The rejected index.
        index: u64,
        /// Its term.
        term: u64,
        /// The term of the entry before it.
        previous: u64,
    },
}

/// A recovery event that should be logged for the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// The last group (the records of one fsync) was incomplete, because the process or machine stopped while writing it. Recovery
    /// has truncated that group, which was never acknowledged.
    TornTail {
        /// The segment.
        path: PathBuf,
        /// Start of the truncated range.
        from: u64,
        /// End of the last block that held part of the lost group.
        to: u64,
        /// The lost group's number.
        group: u64,
        /// The last remaining entry.
        last_index: u64,
    },
    /// The WAL does not end with a seal, the record that marks a clean shutdown or an idle WAL. The process was killed or the
    /// machine stopped while the WAL was open.
    NotSealed {
        /// The last durable group.
        group: u64,
    },
    /// Recovery removed an incomplete segment file, which was left by an interruption while the file was being prepared.
    RemovedSpare {
        /// The file.
        path: PathBuf,
    },
    /// The file system does not support direct I/O, so the WAL uses the page cache.
    Buffered {
        /// The segment.
        path: PathBuf,
    },
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TornTail {
                path,
                from,
                to,
                group,
                last_index,
            } => write!(
                f,
                "truncated the torn tail of the WAL: {}, bytes {from} to {to}, group {group}; it was never \
                 acknowledged; the last entry is {last_index}",
                path.display()
            ),
            Self::NotSealed { group } => {
                write!(
                    f,
                    "the WAL was not closed cleanly; its last durable group is {group}"
                )
            }
            Self::RemovedSpare { path } => {
                write!(f, "removed the incomplete WAL segment {}", path.display())
            }
            Self::Buffered { path } => write!(
                f,
                "the file system of {} does not support direct I/O; writing through the page cache",
                path.display()
            ),
        }
    }
}
