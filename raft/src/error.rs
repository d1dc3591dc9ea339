//! The errors of the Raft core.

use crate::MemberId;

/// An invalid configuration or configuration change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigurationError {
    /// The ID 0 is reserved to mean "no member".
    #[error("member id 0 is not allowed")]
    ZeroId,
    /// A member is listed twice, or is added although it already exists.
    #[error("member {member:x} is already in the configuration")]
    Repeated {
        /// The duplicated ID.
        member: MemberId,
    },
    /// The member to remove or update does not exist.
    #[error("member {member:x} is not in the configuration")]
    Unknown {
        /// The unknown ID.
        member: MemberId,
    },
    /// No voter would remain.
    #[error("the configuration has no voter")]
    NoVoter,
    /// The bytes are not a valid encoding.
    #[error("malformed configuration bytes")]
    Malformed,
}

/// The application passed invalid arguments to [`Raft::new`](crate::Raft::new).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// A field of [`Config`](crate::Config) is out of its range.
    #[error("raft configuration: {0}")]
    Config(&'static str),
    /// The recovered state is inconsistent, because of corruption or a bug in the application.
    #[error("recovered raft state: {0}")]
    Recovered(&'static str),
}

/// Why a proposal was rejected. Nothing was appended to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This member is not the leader, and only the leader appends entries.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<MemberId>,
    },
    /// A leadership transfer is in progress; retry shortly.
    #[error("leadership is being transferred to {to:x}")]
    Transferring {
        /// The target of the transfer.
        to: MemberId,
    },
    /// The leader is being removed from the cluster and appends nothing more; retry with the next leader.
    #[error("the leader is leaving the cluster")]
    Leaving,
    /// Too many bytes are waiting for the quorum, for the leader's own disk, or for the application to apply them.
    #[error(
        "the leader has a backlog of {bytes} bytes of entries to commit, fsync or apply; the limit is {limit}"
    )]
    TooManyUncommitted {
        /// The current size of this backlog in bytes.
        bytes: u64,
        /// [`Config::max_uncommitted_bytes`](crate::Config::max_uncommitted_bytes).
        limit: u64,
    },
    /// A configuration change is in the log and not yet applied.
    #[error("configuration change at index {index} is not yet applied")]
    ConfigurationPending {
        /// The index of the change, or an upper bound on it.
        index: u64,
    },
    /// A new leader changes the configuration only after it has committed an entry of its term.
    #[error("no entry of the current term is committed yet")]
    TermNotCommitted,
    /// The change is invalid for the current configuration.
    #[error(transparent)]
    Configuration(#[from] ConfigurationError),
}

/// Why a read was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The number of pending reads has reached [`Config::max_waiting_reads`](crate::Config::max_waiting_reads).
    #[error("{limit} reads are already waiting")]
    TooMany {
        /// The limit.
        limit: usize,
    },
}

/// Why a leadership transfer was not started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// Only the leader can transfer leadership.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<MemberId>,
    },
    /// The target is not a voter.
    #[error("member {to:x} is not a voter")]
    NotVoter {
        /// The target.
        to: MemberId,
    },
    /// The target is already the leader.
    #[error("member {to:x} is already the leader")]
    AlreadyLeader {
        /// The target.
        to: MemberId,
    },
}

/// An invalid message, which a correct peer would never send. It is dropped without effect. The fault is in the peer, the
/// connection or the addressing, never in this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// The message is addressed to another member.
    #[error("message is addressed to member {to:x}")]
    WrongRecipient {
        /// The addressee.
        to: MemberId,
    },
    /// The message has fields that contradict each other or are out of range.
    #[error("malformed message from {from:x}: {what}")]
    Malformed {
        /// The sender.
        from: MemberId,
        /// The rule that the message breaks.
        what: &'static str,
    },
    /// The sender claims to be the leader of a term that already has one, which is impossible among correct members.
    #[error("{from:x} claims to lead term {term}, whose leader is {leader:x}")]
    TwoLeaders {
        /// The sender.
        from: MemberId,
        /// The leader as this member knows it.
        leader: MemberId,
        /// The term in which both members claim to be the leader.
        term: u64,
    },
    /// The peer's log contradicts entries that are committed here, so one of the two members has lost or corrupted data.
    #[error("log of {from:x} contradicts this member's log at index {index}")]
    Contradiction {
        /// The sender.
        from: MemberId,
        /// The first index that differs.
        index: u64,
    },
}

/// The entries that the application read back from its log are not the requested ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the entry read from storage at index {index} does not match the Raft log")]
pub struct LogReadError {
    /// The first index that does not match.
    pub index: u64,
}
