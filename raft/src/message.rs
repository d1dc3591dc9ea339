//! The Raft messages between members.

use std::sync::Arc;

use bytes::Bytes;

use crate::configuration::ConfigurationState;
use crate::entry::{Entry, EntryKind, LogPoint};
use crate::{MemberId, ProposalId};

/// Terms and indexes above this are rejected. No cluster reaches them, and arithmetic below this value cannot overflow.
pub const MAX_PLAUSIBLE: u64 = u64::MAX / 4;

/// A message whose term exceeds the recipient's by more than this is rejected. Even with one election per millisecond, a member
/// would have to be away for seven weeks. Without this bound, one message could move the cluster to the maximum term, after which
/// no election is possible.
pub const MAX_TERM_LEAP: u64 = 1 << 32;

/// Snapshots above this index are rejected, so that the log after a snapshot can still grow.
pub(crate) const MAX_SNAPSHOT_INDEX: u64 = MAX_PLAUSIBLE / 2;

/// A message from one member to another. Any message may be lost, duplicated, delayed or reordered. Delivering [`Body::Append`]
/// messages in order saves the leader from probing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Sender.
    pub from: MemberId,
    /// Recipient.
    pub to: MemberId,
    /// The sender's current term. A [`Body::PreVote`] also carries the current term, not the next one.
    pub term: u64,
    /// The content.
    pub body: Body,
}

/// Uniquely identifies one forwarded group of reads, even across restarts.
///
/// If a context were reused, a late response to an earlier request could be mistaken for the response to its retry, as in etcd's
/// issue 20418.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ReadContext {
    /// [`Config::incarnation`](crate::Config::incarnation) of the requesting process.
    pub incarnation: u64,
    /// A counter within that process.
    pub number: u64,
}

/// Whether a heartbeat response is a report, which [follower commit](crate::FollowerCommit) needs for reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Report {
    /// The heartbeat did not ask for one.
    NotRequested,
    /// The sender accepts no offers, or does not know what it committed before its restart.
    Declined,
    /// The commit index covers everything that the sender has ever committed in this term, and the sender accepts offers.
    Given,
}

/// The content of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// Asks whether the recipient would vote for the sender in the next term (thesis, section 9.6).
    PreVote {
        /// End of the sender's log.
        last: LogPoint,
    },
    /// The response to [`Body::PreVote`].
    PreVoteResponse {
        /// The term that the pre-vote was for.
        campaign_term: u64,
        /// Whether the sender would grant its vote.
        granted: bool,
    },
    /// RequestVote (Raft paper, figure 2).
    Vote {
        /// End of the candidate's log.
        last: LogPoint,
        /// Voters must vote even if they have recently heard from the leader, because the leader requested this election or a
        /// quorum has found it to be down.
        transfer: bool,
    },
    /// The response to [`Body::Vote`].
    VoteResponse {
        /// Whether the sender votes for the candidate in this term.
        granted: bool,
    },
    /// AppendEntries (Raft paper, figure 2).
    Append {
        /// The point right before the entries.
        previous: LogPoint,
        /// Consecutive entries, perhaps none. Messages to several peers share them.
        entries: Arc<[Entry]>,
        /// The leader's commit index.
        commit: u64,
    },
    /// The sender's log matches the leader's and is durable up to `index`.
    AppendResponse {
        /// The last index that matches and is durable.
        index: u64,
    },
    /// The sender's log does not contain the `previous` point of a [`Body::Append`].
    AppendRejected {
        /// The index of the `previous` point in the rejected message.
        previous: u64,
        /// The last point of the sender's log that may agree with the leader's.
        hint: LogPoint,
    },
    /// The leader's log is durable up to `index`, and the leader and the recipient are a quorum: see
    /// [`FollowerCommit`](crate::FollowerCommit).
    Offer {
        /// The recipient may commit up to this index, once the entries are durable there too.
        index: u64,
    },
    /// The leader is alive.
    Heartbeat {
        /// The latest ReadIndex round. A response confirms it and all earlier rounds.
        round: u64,
        /// The leader makes offers, and asks for a [`Report`].
        wants_report: bool,
    },
    /// The response to [`Body::Heartbeat`].
    HeartbeatResponse {
        /// The round of the heartbeat.
        round: u64,
        /// The sender's commit index, so that the leader notices when the sender has missed a commit message.
        commit: u64,
        /// The index up to which the sender has verified, in this term, that its log matches the leader's. These entries need not
        /// be durable.
        matched: u64,
        /// Whether `commit` is a report.
        report: Report,
    },
    /// Everything up to this point is committed. There is no response; if this message is lost, the leader notices from the next
    /// heartbeat response.
    Commit {
        /// The index and term of an entry that the leader has already sent to the recipient.
        point: LogPoint,
    },
    /// InstallSnapshot. The application sends the data separately, and steps this message only when the data is complete and
    /// durable.
    Snapshot {
        /// The snapshot's index, term and configuration.
        point: SnapshotPoint,
    },
    /// Start an election now (thesis, section 3.10).
    TimeoutNow,
    /// Requests a read index from the leader (thesis, section 6.4).
    ReadIndex {
        /// Returned in the response.
        context: ReadContext,
        /// The response may have a provisional index.
        accepts_provisional: bool,
    },
    /// The response to [`Body::ReadIndex`].
    ReadIndexResponse {
        /// The context of the request.
        context: ReadContext,
        /// Reads are valid once this index is applied.
        index: u64,
        /// The index is an offer that is not committed yet, and may never be.
        is_provisional: bool,
    },
    /// Proposals that a follower forwards to the leader.
    Propose {
        /// Returned in a rejection.
        id: ProposalId,
        /// The kind of all the entries.
        kind: EntryKind,
        /// Data of each entry.
        data: Vec<Bytes>,
    },
    /// The leader rejected a [`Body::Propose`] and appended none of it.
    ProposeRefused {
        /// The ID of the proposal.
        id: ProposalId,
    },
    /// Tells the recipient that the sender has a newer term.
    NewerTerm,
}

impl Body {
    /// Whether only a leader sends this, in its own term.
    pub(crate) fn is_from_leader(&self) -> bool {
        matches!(
            self,
            Self::Append { .. }
                | Self::Commit { .. }
                | Self::Offer { .. }
                | Self::Heartbeat { .. }
                | Self::Snapshot { .. }
                | Self::TimeoutNow
        )
    }

    /// Whether this is a response to a leader's or candidate's message.
    pub(crate) fn is_response(&self) -> bool {
        matches!(
            self,
            Self::PreVoteResponse { .. }
                | Self::VoteResponse { .. }
                | Self::AppendResponse { .. }
                | Self::AppendRejected { .. }
                | Self::HeartbeatResponse { .. }
                | Self::NewerTerm
        )
    }
}

/// The metadata of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotPoint {
    /// The last entry whose effect the snapshot contains.
    pub point: LogPoint,
    /// The configuration as of that entry.
    pub configuration: ConfigurationState,
}
