//! The reasons for which a node drops a peer's message.

use crate::{NodeMessageError, ProposalRefusal};
use reeve_engine::command::CommandError;
use reeve_raft::{MemberId, StepError};

/// Why a peer's message was dropped without effect. The fault is in the peer or the connection, never in this member.
#[derive(Debug, thiserror::Error)]
pub enum StepRefusal {
    /// The message's sender field does not match its connection.
    #[error("message from member {from:x} claims to be from member {named:x}")]
    Sender {
        /// The member that the connection belongs to.
        from: MemberId,
        /// The sender named in the message.
        named: MemberId,
    },
    /// Raft rejected the message as invalid: a correct peer would never send it.
    #[error(transparent)]
    Consensus(#[from] StepError),
    /// A forwarded command cannot be decoded, so no member could apply it.
    #[error("member {from:x} forwarded an invalid command: {source}")]
    Command {
        /// The sender.
        from: MemberId,
        /// The decoding error.
        source: CommandError,
    },
    /// A node message cannot be decoded.
    #[error("member {from:x} sent an invalid node message: {source}")]
    NodeMessage {
        /// The sender.
        from: MemberId,
        /// The decoding error.
        source: NodeMessageError,
    },
    /// A forwarded membership change cannot be decoded, so no member could apply it.
    #[error("member {from:x} forwarded an invalid membership change")]
    Change {
        /// The sender.
        from: MemberId,
    },
    /// An entry or a forwarded proposal is too large for this member's WAL.
    #[error("member {from:x} sent an entry that does not fit in the WAL: {source}")]
    Size {
        /// The sender.
        from: MemberId,
        /// The size and the limit.
        source: ProposalRefusal,
    },
    /// A Raft snapshot message arrived. Snapshots must be sent as node messages.
    #[error("member {from:x} sent a snapshot as a Raft message instead of as node messages")]
    Snapshot {
        /// The sender.
        from: MemberId,
    },
}
