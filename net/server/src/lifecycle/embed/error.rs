//! The errors of an embedded member.

use crate::replica::storage::FatalError;
use crate::runtime::transport::BindError;
use std::time::Duration;

/// Why an embedded member has not started, or has stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting is invalid, or is not available to an embedded member.
    #[error("invalid configuration: {0}")]
    Config(String),
    /// Another socket is listening on this address.
    #[error(
        "listen {0}: address already in use. Stop the process that listens there, or choose another port"
    )]
    AddressInUse(String),
    /// The member has failed. It can be started again once the cause is fixed.
    #[error("{0}")]
    Failed(String),
    /// The member's data is corrupt or lost, so a restart cannot help.
    #[error("{0}")]
    NeedsRepair(String),
    /// The member was removed from its cluster.
    #[error("the member was removed from its cluster")]
    Removed,
    /// The member has not become ready in this time.
    #[error(
        "the member is not ready after {0:?}: check that a majority of its cluster is running and reachable"
    )]
    Timeout(Duration),
    /// The member has been stopped.
    #[error("the member has been stopped")]
    Stopped,
    /// A [`Cluster`](super::Cluster) has no member with this index.
    #[error("the cluster has no member with index {0}")]
    NoSuchMember(usize),
}

impl From<BindError> for Error {
    fn from(error: BindError) -> Self {
        match error {
            BindError::InUse { address } => Error::AddressInUse(address.to_string()),
            error => Error::Failed(error.to_string()),
        }
    }
}

impl From<FatalError> for Error {
    fn from(error: FatalError) -> Self {
        match error {
            FatalError::Other(reason) => Error::Failed(reason),
            FatalError::Corrupt(reason) | FatalError::NeedsRepair(reason) => {
                Error::NeedsRepair(reason)
            }
            FatalError::Stopped(_) => Error::Stopped,
        }
    }
}
