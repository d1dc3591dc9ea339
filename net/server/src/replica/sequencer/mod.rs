//! The sequencer: the single task that owns the node (Raft, the WAL and the store), and the handles through which the reactors
//! (event loop threads) use it.

mod consensus;
mod follower_commit;
mod handle;
mod leadership_transfer;
mod lease_batches;
mod members;
mod memory_watch;
mod monitors;
mod pages;
mod peers;
mod proposals;
mod reactors;
mod scheduler;
mod settings;
mod task;
mod timing;
mod tokens;

pub(crate) use consensus::{ConsensusQuery, MemberProgress};
pub(crate) use handle::{Recipients, RequestSettings, SequencerHandle, ServerIdentity};
pub(crate) use members::report_own_removal;
pub(crate) use task::{Sequencer, SequencerSetup};

use crate::replica::failure::Failure;
use crate::runtime::budget::Charge;
use bytes::Bytes;
use reeve_engine::apply::Applied;
use reeve_engine::command::RequestId;
use reeve_node::{AuthStamp, LeaseRequest, LeaseResponse, MemberChange};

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
    /// Several submissions, in order. None is a batch.
    Batch(Vec<Submission>),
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
