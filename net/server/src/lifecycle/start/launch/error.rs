//! The errors of a launch.

use crate::replica::storage::FatalError;
use crate::runtime::reactor::ReactorError;
use crate::runtime::transport::BindError;

/// Why a launch has failed. Unlike the released [`LaunchError`], it tells corrupt or lost data from other failures of a setup.
#[derive(Debug, thiserror::Error)]
pub(in crate::lifecycle::start) enum LaunchFailure {
    #[error("{0}")]
    Credentials(String),
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error(transparent)]
    Reactor(#[from] ReactorError),
    #[error(transparent)]
    Setup(FatalError),
}

impl From<LaunchFailure> for FatalError {
    fn from(failure: LaunchFailure) -> Self {
        match failure {
            LaunchFailure::Setup(error) => error,
            failure => FatalError::other(failure),
        }
    }
}

/// Why the server failed to start. Each message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    /// The certificates, keys or CAs of the client ports cannot be loaded.
    #[error("{0}")]
    Credentials(String),
    /// A listener cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// A reactor cannot be started.
    #[error(transparent)]
    Reactor(#[from] ReactorError),
    /// The setup of a reactor failed.
    #[error("{0}")]
    Setup(String),
}

impl From<LaunchFailure> for LaunchError {
    fn from(failure: LaunchFailure) -> Self {
        match failure {
            LaunchFailure::Credentials(reason) => LaunchError::Credentials(reason),
            LaunchFailure::Bind(error) => LaunchError::Bind(error),
            LaunchFailure::Reactor(error) => LaunchError::Reactor(error),
            LaunchFailure::Setup(error) => LaunchError::Setup(error.to_string()),
        }
    }
}
