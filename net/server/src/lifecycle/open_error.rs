//! The error that ends the startup of a member.

use crate::replica::storage::FatalError;

/// Why a member cannot start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// Startup failed, with this message for the operator.
    #[error("{0}")]
    Refused(String),
    /// The member's data is corrupt or lost: a restart cannot help.
    #[error("{0}")]
    NeedsRepair(String),
    /// This signal arrived while the member was waiting for its peers.
    #[error("stopped by signal {0}")]
    Stopped(i32),
}

impl From<String> for OpenError {
    fn from(why: String) -> Self {
        OpenError::Refused(why)
    }
}

impl From<FatalError> for OpenError {
    fn from(error: FatalError) -> Self {
        match error {
            FatalError::Stopped(signal) => OpenError::Stopped(signal),
            FatalError::Corrupt(reason) | FatalError::NeedsRepair(reason) => {
                OpenError::NeedsRepair(reason)
            }
            FatalError::Other(reason) => OpenError::Refused(reason),
        }
    }
}
