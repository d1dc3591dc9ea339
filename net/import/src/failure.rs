//! What goes wrong, with etcdutl's exit codes.

use reeve_bbolt::FileError;
use std::fmt::Display;
use std::path::{Path, PathBuf};

/// Why a command has failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The arguments make no sense together.
    #[error("{0}")]
    Arguments(String),
    /// The members of the new cluster make no sense.
    #[error("{0}")]
    Members(String),
    /// The cluster that is taken over does not answer, or refuses.
    #[error("{0}")]
    Source(String),
    /// There is no such form of output.
    #[error("{0} not supported as output format")]
    Format(&'static str),
    /// A file is no snapshot, or damaged.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        source: FileError,
    },
    /// Anything else, with the file or directory that it is about.
    #[error("{}: {what}", path.display())]
    At {
        /// The file or directory.
        path: PathBuf,
        /// What is wrong, and what to do.
        what: String,
    },
}

impl Failure {
    /// An error about a file or directory.
    pub fn at(path: &Path, what: impl Display) -> Self {
        let what = what.to_string();
        // The engine's errors may name the file themselves.
        let named = format!("{}: ", path.display());
        Failure::At {
            path: path.to_path_buf(),
            what: what.strip_prefix(&named).unwrap_or(&what).to_owned(),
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
            | Failure::At { .. } => 1,
        }
    }
}
