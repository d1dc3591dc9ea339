//! The ways in which a request to the replica can fail.

use crate::replica::pager::PagerError;
use reeve_engine::command::Refusal;
use std::sync::Arc;

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// The request is invalid, or conflicts with the current state.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The limit of pending proposals is reached. etcd has such a limit too.
    #[error("too many pending requests")]
    TooManyRequests,
    /// A queue that etcd lacks is full. The request had no effect.
    #[error("the member is overloaded")]
    Overloaded,
    /// The request exceeds `--max-request-bytes`, or its command exceeds the maximum size of a log entry.
    #[error("the request is too large")]
    TooLarge,
    /// The space quota is exceeded, or the disk is full.
    #[error("no space is left")]
    NoSpace,
    /// The write would exceed the quota of a prefix. The text names the prefix and the limit.
    #[error("{0}")]
    OverQuota(Arc<str>),
    /// This member is not the leader.
    #[error("this member is not the leader")]
    NotLeader,
    /// The transferee is not a voter.
    #[error("leadership cannot be transferred to that member")]
    BadTransferee,
    /// A conflicting operation is in progress. The request had no effect.
    #[error("another change is in progress")]
    Busy,
    /// The leader has not accepted the request's auth stamp. Confirm the auth state, and authorize the request again.
    #[error("the auth state may have changed")]
    StampRefused,
    /// The request timed out. It may still be applied.
    #[error("request timed out")]
    TimedOut,
    /// The request timed out during a leader change. It may still be applied.
    #[error("request timed out during a leader change")]
    LeaderFailed,
    /// The request timed out, and the connection to the leader or to a quorum was interrupted. It may still be applied.
    #[error("request timed out after the connection to the leader was lost")]
    ConnectionLost,
    /// The request timed out, and there was no leader at any time while it was pending, so it is not in any Raft log.
    #[error("request timed out while there was no leader")]
    Blocked,
    /// The command was applied, but its response was larger than estimated and did not fit in the memory budget.
    #[error("the response was dropped because memory is short")]
    ResponseDropped,
    /// The server is stopping.
    #[error("the server is stopping")]
    Stopped,
    /// Stored data is corrupt.
    #[error("{0}")]
    Corrupt(Arc<str>),
}

impl From<PagerError> for Failure {
    fn from(error: PagerError) -> Self {
        match error {
            PagerError::Corrupt(damage) => Failure::Corrupt(damage.to_string().into()),
            PagerError::Busy => Failure::Overloaded,
            PagerError::Panicked => Failure::TimedOut,
        }
    }
}
