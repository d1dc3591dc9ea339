//! The core's output: the work that the application must perform.

use std::fmt;

use crate::entry::Entry;
use crate::message::{Message, SnapshotPoint};
use crate::{MemberId, ProposalId, ReadId};

/// The state that must survive a crash besides the log (Raft paper, figure 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// Latest term seen.
    pub term: u64,
    /// The candidate that this member voted for in that term.
    pub vote: Option<MemberId>,
    /// The commit index, capped at the last log index that earlier storage writes have persisted. After a crash, the recovered
    /// value may be lower than the last one in memory.
    pub commit: u64,
}

/// A member's Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Runs a pre-vote.
    PreCandidate,
    /// Requests votes.
    Candidate,
    /// Is the leader of its term.
    Leader,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Follower => "follower",
            Self::PreCandidate => "pre-candidate",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
        })
    }
}

/// This member's view of the current leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// Current term.
    pub term: u64,
    /// The leader of that term, once known.
    pub leader: Option<MemberId>,
    /// This member's role.
    pub role: Role,
}

/// A read may be served once `index` is applied here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadReady {
    /// As given to [`Raft::read_index`](crate::Raft::read_index).
    pub id: ReadId,
    /// The read index.
    pub index: u64,
}

/// The purpose for which entries are read back from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogReadPurpose {
    /// To apply them to this member's state machine.
    Apply,
    /// To send them to a lagging peer.
    Peer(MemberId),
}

/// A request to read entries back from the log and pass them to [`Raft::entries_read`](crate::Raft::entries_read). At most one
/// request per purpose is outstanding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRead {
    /// Must be passed back with the entries.
    pub purpose: LogReadPurpose,
    /// The first index to return.
    pub first: u64,
    /// The highest index that may be returned.
    pub last: u64,
    /// The size limit, as counted by [`Entry::size`]. The first entry is returned whatever its size.
    pub max_bytes: u64,
}

/// The work for the application, filled by [`Raft::drain`](crate::Raft::drain). Pass the same value each time, so that its buffers
/// are reused. The [crate documentation](crate) lists the obligations for each field.
#[derive(Debug, Default)]
pub struct Output {
    /// The sequence number of this storage write, if there is one. Persist `hard_state`, `install` and `entries` in that order,
    /// after all earlier writes. Then pass the number to [`Raft::persisted`](crate::Raft::persisted).
    pub write: Option<u64>,
    /// New hard state to write.
    pub hard_state: Option<HardState>,
    /// A received snapshot to install: it supersedes the whole log and the state machine.
    pub install: Option<SnapshotPoint>,
    /// Entries to write. The first one supersedes everything at its index and above.
    pub entries: Vec<Entry>,
    /// Messages that may be sent now. Everything that they depend on is already durable.
    pub messages: Vec<Message>,
    /// Committed entries to apply, in order, each once.
    pub committed: Vec<Entry>,
    /// Reads whose index is known.
    pub reads: Vec<ReadReady>,
    /// Forwarded proposals that the leader refused.
    pub refused: Vec<ProposalId>,
    /// Entries to read back.
    pub log_reads: Vec<LogRead>,
    /// Peers that need a snapshot: answer each with
    /// [`Raft::send_snapshot`](crate::Raft::send_snapshot) or
    /// [`Raft::snapshot_failed`](crate::Raft::snapshot_failed).
    pub snapshots_needed: Vec<MemberId>,
    /// Set when term, leader or role has changed.
    pub leadership: Option<Leadership>,
}

impl Output {
    /// Whether there is nothing to do.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.write.is_none()
            && self.messages.is_empty()
            && self.committed.is_empty()
            && self.reads.is_empty()
            && self.refused.is_empty()
            && self.log_reads.is_empty()
            && self.snapshots_needed.is_empty()
            && self.leadership.is_none()
    }

    pub(crate) fn clear(&mut self) {
        self.write = None;
        self.hard_state = None;
        self.install = None;
        self.entries.clear();
        self.messages.clear();
        self.committed.clear();
        self.reads.clear();
        self.refused.clear();
        self.log_reads.clear();
        self.snapshots_needed.clear();
        self.leadership = None;
    }
}

/// The replication state of one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerPhase {
    /// Looking for the point where the logs agree, one message at a time.
    Probe,
    /// Pipelining appends without waiting for responses.
    Replicate,
    /// Waiting for a snapshot to be made, sent or installed.
    Snapshot {
        /// The index of the snapshot, once known. Keep the log after this index until the peer has caught up.
        index: Option<u64>,
    },
}

/// A leader's view of one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// The peer.
    pub member: MemberId,
    /// Whether the peer is a learner.
    pub learner: bool,
    /// The last index that is known to match the leader's log and to be durable on the peer.
    pub matched: u64,
    /// Next index to be sent.
    pub next: u64,
    /// The replication state.
    pub phase: PeerPhase,
    /// Whether the peer has responded since the last quorum check.
    pub active: bool,
    /// Bytes sent and not yet acknowledged.
    pub inflight_bytes: u64,
}
