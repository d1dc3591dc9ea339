//! Why a member cannot start or continue, and whether a restart can help.

use super::open::{REBUILD, StorageError};
use reeve_engine::wal::{ReadError, WalError};
use reeve_node::NodeError;
use std::path::Path;

/// A failure that ends the process. The variant decides the exit code; the text is only for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FatalError {
    /// The member's data is corrupt or lost: every restart fails until an operator repairs it.
    #[error("{0}")]
    NeedsRepair(String),
    /// Any other failure.
    #[error("{0}")]
    Other(String),
}

impl FatalError {
    pub(crate) fn needs_repair(&self) -> bool {
        matches!(self, FatalError::NeedsRepair(_))
    }

    /// The failure of a node whose page file is `pages`.
    pub(crate) fn of_node(error: &NodeError, pages: &Path) -> Self {
        match error {
            NodeError::Log(error) => error.into(),
            NodeError::ReadBack(ReadError::Damaged(_)) => {
                FatalError::NeedsRepair(format!("{error}. {REBUILD}"))
            }
            NodeError::Damage(_) | NodeError::BadRecord(_) => {
                FatalError::NeedsRepair(format!("{}: {error}. {REBUILD}", pages.display()))
            }
            error => FatalError::Other(error.to_string()),
        }
    }
}

impl From<String> for FatalError {
    fn from(reason: String) -> Self {
        FatalError::Other(reason)
    }
}

impl From<&WalError> for FatalError {
    fn from(error: &WalError) -> Self {
        match error {
            WalError::Damaged(_) => {
                FatalError::NeedsRepair(format!("write-ahead log: {error}. {REBUILD}"))
            }
            error => FatalError::Other(format!("write-ahead log: {error}")),
        }
    }
}

impl From<StorageError> for FatalError {
    fn from(error: StorageError) -> Self {
        match &error {
            StorageError::Log(error) => error.into(),
            StorageError::Open(_) | StorageError::Damaged { .. } | StorageError::Missing { .. } => {
                FatalError::NeedsRepair(error.to_string())
            }
            StorageError::Unreachable(_)
            | StorageError::Disk(_)
            | StorageError::Unmappable { .. }
            | StorageError::OtherMember { .. } => FatalError::Other(error.to_string()),
        }
    }
}
