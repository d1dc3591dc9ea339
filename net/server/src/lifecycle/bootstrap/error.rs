//! Why a member cannot enter its cluster.

use super::discovery::{DiscoveryError, SrvError};
use super::joining::{FetchError, JoinError};
use super::record::RecordError;
use crate::config::InitialClusterError;
use crate::replica::storage::{FatalError, REBUILD};
use std::path::PathBuf;

/// A failure to determine the member's identity.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BootstrapError {
    #[error(transparent)]
    InitialCluster(#[from] InitialClusterError),
    #[error(transparent)]
    Srv(#[from] SrvError),
    #[error("failed to join discovery cluster ({0})")]
    Discovery(#[from] DiscoveryError),
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("{path}: the WAL disappeared during startup")]
    WalDisappeared { path: PathBuf },
    #[error(
        "{error}. If this member has served before, its WAL is lost. {REBUILD}. If it has never served, remove the file"
    )]
    UnreadableRecord { error: RecordError },
    #[error(
        "{error}, and this member has no data, so it would bootstrap an empty cluster. Restore its data directory, or start it \
         again once the other members serve. Nothing was changed"
    )]
    PeerInStandby { error: FetchError },
    #[error(
        "this member has no data, and a peer was restored from a snapshot but has never had a leader. Restore the same snapshot here, \
         or set --initial-cluster-state=existing to copy that peer's data. If this member has served since the restore, either would \
         lose writes: start the other members and run `reeve rebuild` instead"
    )]
    PeerRestored,
    #[error(
        "member {member:x} has already been bootstrapped, but its data is missing, including its votes and acknowledged entries. \
         {REBUILD}. Nothing was changed"
    )]
    AlreadyStarted { member: u64 },
    #[error(
        "member {member:x} was removed from cluster {cluster:x} and cannot rejoin under this ID. If it was rebuilt since, its \
         data has been lost again. {REBUILD}. Nothing was changed"
    )]
    Removed { member: u64, cluster: u64 },
    #[error(
        "the other members of --initial-cluster are already serving as cluster {cluster:x}, and these flags would bootstrap a \
         separate cluster. To join them, run `etcdctl member add` and start this member with --initial-cluster-state=existing and \
         the list that the command prints. If it is already a member, its --initial-cluster or --initial-cluster-token differs \
         from theirs. Nothing was changed"
    )]
    OtherCluster { cluster: u64 },
    #[error(
        "discovery cluster {members} lists different peer URLs for this member: each member needs a unique --name"
    )]
    DuplicateName { members: String },
    #[error("two members of the cluster have the same ID {member:x}")]
    DuplicateId { member: u64 },
    #[error(
        "member {member:x} of cluster {cluster:x} had a WAL, but it is missing, and so is snap/db. The member's votes and \
         acknowledged entries are lost. {REBUILD}. To bootstrap the whole cluster again, remove {path} on every member"
    )]
    Wiped {
        member: u64,
        cluster: u64,
        path: PathBuf,
    },
}

impl From<BootstrapError> for FatalError {
    fn from(error: BootstrapError) -> Self {
        match error {
            BootstrapError::UnreadableRecord { .. }
            | BootstrapError::AlreadyStarted { .. }
            | BootstrapError::Removed { .. }
            | BootstrapError::Wiped { .. } => FatalError::NeedsRepair(error.to_string()),
            _ => FatalError::Other(error.to_string()),
        }
    }
}
