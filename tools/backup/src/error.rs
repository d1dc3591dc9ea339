//! Backup errors.

use std::io;
use std::path::{Path, PathBuf};

/// Why a backup failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The snapshot was stored, but its member could not confirm that it was current.
    #[error(
        "the snapshot may lack acknowledged writes: {doubt}. It was saved at {path}. To accept such a snapshot, pass --allow-stale"
    )]
    Stale {
        /// The file's path or URL.
        path: String,
        /// The reason.
        doubt: String,
    },
    /// The snapshot could not be fetched from the cluster.
    #[error("failed to fetch a snapshot: {0}")]
    Snapshot(String),
    /// The snapshot is corrupt, so it is discarded.
    #[error("the snapshot cannot be restored: {0}")]
    Damaged(String),
    /// A file system operation failed.
    #[error("{}: {source}", path.display())]
    File {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// Another process holds the lock on this directory.
    #[error("another backup process holds the lock on {}", .0.display())]
    Busy(PathBuf),
    /// A flag or environment variable is invalid.
    #[error("{0}")]
    Settings(String),
    /// A request to S3 failed.
    #[error("S3: {0}")]
    Bucket(String),
}

impl BackupError {
    pub(crate) fn file(path: &Path, source: io::Error) -> Self {
        BackupError::File {
            path: path.to_owned(),
            source,
        }
    }
}
