//! The errors of a rebuild.

use super::in_use::{InUse, Obstacle};
use crate::config::UrlError;
use crate::lifecycle::bootstrap::discovery::SrvError;
use crate::lifecycle::bootstrap::joining::FetchError;
use crate::runtime::client::ClientError;
use reeve_datadir::DataDirectoryError;
use reeve_datadir::failure::Failure;
use std::path::PathBuf;

const CREDENTIALS_HINT: &str = "If the client ports need other certificates than this member's, pass --cacert, --cert and --key; \
                                if authentication is enabled, pass --user with a user that has the root role";

/// Why a rebuild failed. The data has not been moved unless the message says so.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RebuildError {
    /// The message of the code that validates the flags and loads the files that they name.
    #[error("{0}")]
    Settings(String),
    #[error(transparent)]
    Srv(#[from] SrvError),
    #[error(transparent)]
    Files(#[from] Failure),
    #[error(transparent)]
    Directory(#[from] DataDirectoryError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Unconfirmed(Obstacle),
    #[error(
        "another process is serving as member {0:x}: {1}. If this data directory is a copy, delete it. Otherwise stop the other \
         process first. Nothing was changed"
    )]
    InUse(u64, InUse),
    #[error("failed to get the member list from any other member: {error}")]
    NoPeerResponds { error: FetchError },
    #[error("this member has been removed from its cluster")]
    Removed,
    #[error("cannot move the old data: {error}")]
    Unmovable { error: Failure },
    #[error(
        "not enough free space in {directory}: the new member needs about {needed} MiB in addition to the old data, and {free} \
         MiB are free. Enlarge the volume, or move member/snap/db to another one. Nothing was changed"
    )]
    NoSpace {
        directory: PathBuf,
        needed: u64,
        free: u64,
    },
    #[error(
        "member {member:x} was added to the cluster, but the old data cannot be moved: {error}. Fix that and run the command \
         again"
    )]
    Unfinished { member: u64, error: Failure },
    #[error("error setting up initial cluster: {error}")]
    InitialCluster { error: UrlError },
    #[error(
        "a member can be rebuilt only from other members, and none is known: list them in --initial-cluster (and omit any \
         --discovery flags)"
    )]
    NoKnownPeer,
    #[error(
        "member {member:x} has this member's peer URLs and has started, but the data here belongs to {previous:x}. Check whether \
         it is running elsewhere. If not, move the data directory and any --wal-dir away and run the command again. Nothing was \
         changed"
    )]
    Replaced { member: u64, previous: u64 },
    #[error(
        "the cluster lists member {member:x} with the peer URLs {listed}, but --initial-advertise-peer-urls is {own}"
    )]
    OtherUrls {
        member: u64,
        listed: String,
        own: String,
    },
    #[error(
        "no member of the cluster has the peer URLs {urls}: check --initial-advertise-peer-urls. If the member was already \
         removed, add it as a new member with `etcdctl member add`"
    )]
    NotListed { urls: String },
    #[error(
        "the rebuilt member joins as a learner, but the cluster allows {max_learners} (--max-learners) and already has {count} \
         ({learners}): promote or remove one first, or restart all members with a higher limit. Nothing was changed"
    )]
    TooManyLearners {
        max_learners: u64,
        count: usize,
        learners: String,
    },
    #[error(
        "the cluster adds a member only while {needed} of the {voters} other voters are connected: start, rebuild or remove the \
         missing ones first. Nothing was changed"
    )]
    TooFewVoters { needed: usize, voters: usize },
    #[error(
        "learner {member:x} has not caught up yet, and may be another member's repair. If it will not start, remove it. Nothing \
         was changed"
    )]
    LearnerCatchesUp { member: u64 },
    #[error("another member is starting its repair. Nothing was changed")]
    OtherRepair,
    #[error("failed to check for another member's repair: {error}. Nothing was changed")]
    RepairLock { error: ClientError },
    #[error(
        "the data directory belongs to cluster {other:x}, but the other members belong to cluster {cluster:x}"
    )]
    OtherCluster { other: u64, cluster: u64 },
    #[error(
        "the WAL in {path} belongs to cluster {other:x}, but the other members belong to cluster {cluster:x}. If it is this \
         member's, move it away like the data directory"
    )]
    WalOfOtherCluster {
        path: PathBuf,
        other: u64,
        cluster: u64,
    },
    #[error(
        "a member can be rebuilt only from other members, and no other voter has published client URLs"
    )]
    NoServingVoter,
    #[error("failed to get the member list from a quorum: {error}. {CREDENTIALS_HINT}")]
    MemberList { error: ClientError },
    #[error("the client URLs of cluster {cluster:x} lead to cluster {other:x}")]
    Misrouted { cluster: u64, other: u64 },
    #[error("failed to get the size of the data: {error}. {CREDENTIALS_HINT}")]
    Size { error: ClientError },
    #[error("member {id:x} cannot be removed from the cluster: {error}. {CREDENTIALS_HINT}")]
    Removal { id: u64, error: ClientError },
    #[error(
        "the old member was removed, but the new one cannot be added yet: {error}. Fix that and run the command again"
    )]
    Addition { error: ClientError },
    #[error("the membership is being changed concurrently: run the command again")]
    ConcurrentChange,
    #[error(
        "member {member:x} has just joined with this member's peer URLs: check whether it is running elsewhere"
    )]
    JustJoined { member: u64 },
}

impl RebuildError {
    pub(super) fn of_obstacle(member: u64, obstacle: Obstacle) -> Self {
        match obstacle {
            Obstacle::InUse(evidence) => RebuildError::InUse(member, evidence),
            Obstacle::Unconfirmed { .. } => RebuildError::Unconfirmed(obstacle),
        }
    }

    /// A copy of a running member must not wait, or it would remove the original during that member's next restart.
    pub(crate) fn is_retryable(&self) -> bool {
        !matches!(self, RebuildError::InUse(..))
    }
}
