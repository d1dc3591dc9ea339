//! The errors of operations on a member's files, with etcdutl's exit codes.

use reeve_bbolt::FileError;
use std::fmt::Display;
use std::path::{Path, PathBuf};

/// The error of an operation on a data directory or a snapshot file.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The arguments are inconsistent.
    #[error("{0}")]
    Arguments(String),
    /// The member list of the new cluster is invalid.
    #[error("{0}")]
    Members(String),
    /// The source cluster is unreachable, or its data or responses cannot be used.
    #[error("{0}")]
    Source(String),
    /// The output format is not supported.
    #[error("{0} not supported as output format")]
    Format(&'static str),
    /// A file is not a snapshot, or is corrupt.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: FileError,
    },
    /// The hash at the end of a snapshot does not match its contents. The message starts like etcdutl's.
    #[error("expected sha256 {expected}, got {actual}: the snapshot {} is corrupt", path.display())]
    Hash {
        /// The snapshot.
        path: PathBuf,
        /// The stored hash, in hexadecimal.
        expected: String,
        /// The hash of the contents, in hexadecimal.
        actual: String,
    },
    /// Any other error, with the file or directory that it concerns.
    #[error("{}: {what}", path.display())]
    At {
        /// The file or directory.
        path: PathBuf,
        /// The problem and, if known, how to fix it.
        what: String,
    },
}

impl Failure {
    /// An error about a file or directory.
    pub fn at(path: &Path, what: impl Display) -> Self {
        let what = what.to_string();
        // The engine's errors may already start with the path; do not repeat it.
        let path_prefix = format!("{}: ", path.display());
        Failure::At {
            path: reeve_engine::disk::shown_path(path),
            what: what.strip_prefix(&path_prefix).unwrap_or(&what).to_owned(),
        }
    }

    /// The exit code.
    #[must_use]
    pub fn code(&self) -> u8 {
        match self {
            Failure::Arguments(_) => 128,
            Failure::Format(_) => 4,
            Failure::Members(_)
            | Failure::Source(_)
            | Failure::File { .. }
            | Failure::Hash { .. }
            | Failure::At { .. } => 1,
        }
    }
}
