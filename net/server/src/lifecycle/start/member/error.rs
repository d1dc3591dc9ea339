//! The errors between the opening of the data directory and the first client.

use crate::config::IgnoredPassword;
use crate::replica::storage::FatalError;
use reeve_datadir::failure::Failure;
use std::io;

/// Why the setup of a reactor has failed.
#[derive(Debug, thiserror::Error)]
pub(in crate::lifecycle::start) enum SetupError {
    #[error(transparent)]
    Node(#[from] FatalError),
    /// A read of the store has failed.
    #[error("{0}")]
    Failed(String),
    #[error("{0}")]
    RootPassword(String),
    #[error(transparent)]
    IgnoredPassword(#[from] IgnoredPassword),
    #[error("cannot serve metrics: {error}")]
    Metrics { error: io::Error },
    #[error("failed to record --force-new-cluster in the data directory: {error}")]
    ForceMarker { error: Failure },
    #[error("failed to start the sequencer: {error}")]
    Sequencer { error: io::Error },
}

impl From<SetupError> for FatalError {
    fn from(error: SetupError) -> Self {
        match error {
            SetupError::Node(error) => error,
            error => FatalError::other(error),
        }
    }
}
