//! The sequencer: the single task that owns the node (Raft, the WAL and the store), and the handles through which the reactors
//! (event loop threads) use it.

mod consensus;
mod defragmentation;
mod event_ring;
#[cfg(test)]
mod event_ring_test;
mod follower_commit;
mod freeze;
mod handle;
#[cfg(test)]
mod handle_test;
mod hash_cache;
mod journal;
mod leadership_transfer;
mod lease_batches;
mod load;
mod measured;
mod member_log;
mod members;
mod memory_watch;
mod oneshot;
mod pager;
#[cfg(test)]
mod pager_test;
mod pages;
mod parked;
mod peers;
mod pending_write;
mod proposals;
mod published;
mod quota;
mod quota_exemption;
mod reactors;
mod read_rounds;
mod scheduler;
mod scrubber;
mod slots;
mod space_alarm;
mod stall;
mod store_reader;
mod task;
mod ticks;
mod timing;
mod tokens;
mod undelivered;
mod watch_filter;
mod write_watch;

pub(crate) use consensus::{ConsensusQuery, MemberProgress};
pub(crate) use event_ring::{EventBatch, EventRing};
pub(crate) use handle::{RequestSettings, SequencerHandle, ServerIdentity};
pub(crate) use journal::system_time_ms;
pub(crate) use member_log::report_own_removal;
pub(crate) use oneshot::oneshot;
pub(crate) use pager::{Lane, Pager};
pub(crate) use published::{NodeStatus, Published};
pub(crate) use store_reader::{StoreReader, StoreReplacements};
pub(crate) use task::{Sequencer, SequencerSetup};
pub(crate) use watch_filter::{KeyPattern, Subscriptions};

use crate::runtime::budget::Charge;
use bytes::Bytes;
use reeve_engine::apply::Applied;
use reeve_engine::command::{Refusal, RequestId};
use reeve_node::{AuthStamp, LeaseRequest, LeaseResponse, MemberChange};
use std::sync::Arc;

/// The watch filter has two to the power of this many slots. A reactor with 100 patterns then gets a false positive in about one of
/// 1,700 lookups.
const FILTER_SLOT_BITS: u32 = 13;

/// A message from a reactor to the sequencer.
#[derive(Debug)]
pub(crate) enum Submission {
    /// Commit and apply a command.
    Propose {
        /// The request ID, which is also encoded in the command.
        request: RequestId,
        /// The encoded command.
        command: Bytes,
        /// Set if the leader must check that the command was authorized against the current auth state.
        stamp: Option<AuthStamp>,
        /// Used for commands of `Priority::Client`. The others are not scheduled.
        origin: scheduler::Origin,
    },
    /// A ReadIndex request. It completes when the store version that readers see is recent enough for linearizable reads.
    Read {
        /// The reactor and its request number; see [`read_id`].
        id: u64,
    },
    /// A lease query or keepalive.
    Lease {
        /// The reactor and slot that wait for the reply.
        sequence: u64,
        query: LeaseQuery,
        /// Dangles once the caller has timed out or was canceled.
        caller: std::sync::Weak<()>,
    },
    /// Commit and apply a membership change. Its request ID contains the reactor and slot.
    ChangeMember(Box<MemberChange>),
    /// A leadership transfer or progress query.
    Consensus {
        /// The reactor and slot that wait for the reply.
        sequence: u64,
        query: ConsensusQuery,
    },
    /// Start defragmenting the page file.
    Defragment {
        /// The reactor and slot that wait for the defragmentation to start.
        sequence: u64,
    },
}

/// A lease request that does not go through the Raft log.
#[derive(Clone, Debug)]
pub(crate) enum LeaseQuery {
    /// A non-empty batch of keepalive or time-to-live requests, which the leader must handle.
    Leader(Vec<LeaseRequest>, Option<AuthStamp>),
    /// List the IDs of all leases on this member.
    List,
    /// List the keys that committed but unapplied entries may attach to these leases.
    PendingKeys(Vec<i64>),
}

/// A message from the sequencer to a reactor.
#[derive(Debug)]
pub(crate) enum ToReactor {
    /// Replies to the reactor's submissions.
    Replies(Vec<SlotReply>),
    /// The ReadIndex requests with these IDs have completed, so their reads may proceed.
    ReadIndexReady(Vec<u64>),
    /// The event ring has new batches for the reactor.
    Events,
    /// A snapshot has replaced the store, so the reactor should release the old one.
    StoreReplaced,
    /// This member has been left behind by the cluster, or no longer is.
    StallChanged,
    /// Users or roles have changed, or authentication was enabled or disabled.
    AuthChanged,
}

/// The number of low bits of a ReadIndex ID that hold the request number. The next 8 bits hold the reactor. The top bit is reserved
/// for the node's own requests.
const READ_NUMBER_BITS: u32 = 55;

/// A flag bit in the request number of a ReadIndex request that only confirms the auth state.
const AUTH_READ: u64 = 1 << (READ_NUMBER_BITS - 1);

/// What a ReadIndex request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadKind {
    /// Every committed entry.
    Linearizable,
    /// Only the committed auth changes.
    AuthState,
}

impl ReadKind {
    fn of(id: u64) -> Self {
        if id & AUTH_READ == 0 {
            ReadKind::Linearizable
        } else {
            ReadKind::AuthState
        }
    }
}

/// The process-wide unique ID of a reactor's ReadIndex request.
pub(crate) fn read_id(reactor: usize, number: u64) -> u64 {
    (reactor as u64) << READ_NUMBER_BITS | number
}

/// Splits a ReadIndex ID into the reactor and the request number.
pub(crate) fn split_read_id(id: u64) -> (usize, u64) {
    let number = id & ((1 << READ_NUMBER_BITS) - 1);
    ((id >> READ_NUMBER_BITS) as usize, number)
}

/// A reply, addressed to a reactor's slot.
#[derive(Debug)]
pub(crate) struct SlotReply {
    /// The reactor and slot that wait for the reply.
    pub(crate) sequence: u64,
    pub(crate) reply: Result<Reply, Failure>,
    /// How long the command took to apply, in milliseconds. Only reported for slow commands.
    pub(crate) apply_duration_ms: u32,
    /// How long the command waited for the scheduler.
    queue_time: Option<std::time::Duration>,
    /// Counts a large response until it has been delivered.
    _memory: Option<Charge>,
}

/// The result of a successful submission.
#[derive(Debug)]
pub(crate) enum Reply {
    /// The command was applied.
    Applied(Applied),
    /// The leader's responses to a batch, in request order.
    Lease(Vec<LeaseResponse>),
    /// The IDs of all leases.
    Leases(Vec<i64>),
    /// The keys that may be about to be attached to leases, if they are known.
    PendingKeys(Option<Vec<bytes::Bytes>>),
    /// The requested operation has started.
    Begun,
    /// A member's replication progress.
    Progress(MemberProgress),
    /// The end of this member's Raft log.
    LastEntry(reeve_raft::LogPoint),
}

/// The result of a proposal.
pub(crate) type Outcome = Result<Applied, Failure>;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_ids_round_trip_and_leave_the_top_bit_free() {
        for (reactor, number) in [(0, 1), (3, 77), (255, (1 << READ_NUMBER_BITS) - 1)] {
            let id = read_id(reactor, number);
            assert_eq!(split_read_id(id), (reactor, number));
            assert_eq!(id >> 63, 0);
        }
    }
}
