//! Why a member cannot start or continue, and whether a restart can help.

use super::open::{REBUILD, StorageError, intact_file_advice};
use reeve_datadir::failure::Failure;
use reeve_datadir::{Reason, Refusal};
use reeve_engine::wal::{ReadError, WalError};
use reeve_node::NodeError;
use std::path::Path;

/// A failure that ends the process. The variant decides the exit code; the text is only for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FatalError {
    /// The member's own data has failed a checksum, or a quorum has a different digest. Only this allows self-repair.
    #[error("{0}")]
    Corrupt(String),
    /// The member's data is lost or in doubt: every restart fails until an operator repairs it.
    #[error("{0}")]
    NeedsRepair(String),
    /// This signal arrived while the member was waiting for its peers.
    #[error("stopped by signal {0}")]
    Stopped(i32),
    /// Any other failure.
    #[error("{0}")]
    Other(String),
}

impl FatalError {
    /// A failure that says nothing about the member's data.
    pub(crate) fn other(error: impl std::error::Error) -> Self {
        FatalError::Other(error.to_string())
    }

    pub(crate) fn needs_repair(&self) -> bool {
        matches!(self, FatalError::Corrupt(_) | FatalError::NeedsRepair(_))
    }

    /// The failure of a node whose page file is `pages`.
    pub(crate) fn of_node(error: &NodeError, pages: &Path) -> Self {
        match error {
            // The text of this error claims that nothing was changed, which holds only while the WAL is being opened.
            NodeError::Log(WalError::Damaged(corruption)) => {
                FatalError::Corrupt(format!("write-ahead log: {corruption}. {REBUILD}"))
            }
            NodeError::Log(error) => error.into(),
            NodeError::ReadBack(ReadError::Damaged(_)) => {
                FatalError::Corrupt(format!("{error}. {REBUILD}"))
            }
            NodeError::Damage(_) | NodeError::BadRecord(_) => {
                FatalError::Corrupt(format!("{}: {error}. {REBUILD}", pages.display()))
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

impl From<Failure> for FatalError {
    fn from(failure: Failure) -> Self {
        FatalError::Other(failure.to_string())
    }
}

impl From<Refusal> for FatalError {
    fn from(refusal: Refusal) -> Self {
        let text = refusal.to_string();
        match refusal {
            Refusal::At(_, Reason::Diverged(_)) => FatalError::Corrupt(text),
            Refusal::Directory(_)
            | Refusal::At(_, Reason::Restoring | Reason::WalOfOtherRestore(_)) => {
                FatalError::Other(text)
            }
            Refusal::At(..) => FatalError::NeedsRepair(text),
        }
    }
}

impl From<&WalError> for FatalError {
    fn from(error: &WalError) -> Self {
        match error {
            WalError::Damaged(_) => {
                FatalError::Corrupt(format!("write-ahead log: {error}. {REBUILD}"))
            }
            error => FatalError::Other(format!("write-ahead log: {error}")),
        }
    }
}

impl From<StorageError> for FatalError {
    fn from(error: StorageError) -> Self {
        match &error {
            StorageError::Log(error) => error.into(),
            StorageError::Open(cause) if intact_file_advice(cause).is_some() => {
                FatalError::Other(error.to_string())
            }
            StorageError::Open(_) | StorageError::Damaged { .. } => {
                FatalError::Corrupt(error.to_string())
            }
            StorageError::Missing { .. } => FatalError::NeedsRepair(error.to_string()),
            StorageError::Unreachable(_)
            | StorageError::Disk(_)
            | StorageError::Unmappable { .. }
            | StorageError::OtherMember { .. } => FatalError::Other(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_engine::disk::{Action, DiskError};
    use reeve_engine::pages::{MetaError, OpenError};

    #[test]
    fn only_a_corrupt_page_file_needs_repair() {
        let path = || "pages".into();
        let error = MetaError::Unknown {
            version: 9,
            features: 0,
            cipher: 0,
        };
        let (first, second) = (MetaError::Checksum, MetaError::Checksum);
        for (cause, is_corrupt) in [
            (
                OpenError::Unknown {
                    path: path(),
                    slot: 0,
                    error,
                },
                false,
            ),
            (
                DiskError::NoSpace {
                    action: Action::Open,
                    path: path(),
                }
                .into(),
                false,
            ),
            (
                OpenError::NoCheckpoint {
                    path: path(),
                    first,
                    second,
                },
                true,
            ),
        ] {
            let error = FatalError::from(StorageError::Open(cause));
            assert_eq!(error.needs_repair(), is_corrupt, "{error}");
            assert_eq!(error.to_string().contains(REBUILD), is_corrupt, "{error}");
        }
    }

    #[test]
    fn corruption_that_a_running_node_finds_does_not_claim_unchanged_files() {
        let corruption = reeve_engine::wal::Corruption {
            path: "segment".into(),
            offset: 0,
            what: "bad checksum".to_owned(),
        };
        let cause = NodeError::Log(WalError::Damaged(corruption));
        let error = FatalError::of_node(&cause, Path::new("db"));
        assert!(error.needs_repair());
        assert!(!error.to_string().contains("changed"), "{error}");
    }
}
