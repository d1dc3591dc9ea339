//! Raft operations that reactors request from the sequencer: membership changes, leadership transfers and progress queries.

use super::Reply;
use crate::replica::failure::Failure;
use reeve_engine::command::Refusal;
use reeve_engine::disk::Disk;
use reeve_node::{MemberChange, Node, ProposalRefusal};
use reeve_raft::{ProposeError, TransferError};

/// A request for Raft that does not append to the log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ConsensusQuery {
    /// Transfer leadership to the member with this ID. The reply only confirms that the transfer has started.
    TransferTo(u64),
    /// Report the replication progress of the member with this ID. Only the leader tracks it.
    Progress(u64),
    /// Report the end of this member's Raft log.
    LastEntry,
}

/// A member's replication progress, as seen by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemberProgress {
    /// The member's last durable index; `None` if it is not in the cluster.
    pub(crate) member: Option<u64>,
    /// The leader's last durable index.
    pub(crate) leader: u64,
}

/// Proposes a membership change. Returns the failure if the node rejects it.
pub(super) fn propose_change<D: Disk>(
    node: &mut Node<D>,
    change: &MemberChange,
) -> Option<Failure> {
    let refusal = match node.change_member(change) {
        Ok(()) => return None,
        Err(ProposalRefusal::TooLarge { .. }) => return Some(Failure::TooLarge),
        Err(ProposalRefusal::AwaitsRoom | ProposalRefusal::NoSpace) => return Some(Failure::Busy),
        Err(ProposalRefusal::Consensus(refusal)) => refusal,
    };
    Some(match refusal {
        ProposeError::Configuration(_) => Refusal::MemberNotFound.into(),
        ProposeError::TooManyUncommitted { .. } => Failure::TooManyRequests,
        ProposeError::NotLeader { .. }
        | ProposeError::Transferring { .. }
        | ProposeError::Leaving
        | ProposeError::ConfigurationPending { .. }
        | ProposeError::TermNotCommitted => Failure::Busy,
    })
}

/// Handles a query synchronously.
pub(super) fn handle_query<D: Disk>(
    node: &mut Node<D>,
    query: ConsensusQuery,
) -> Result<Reply, Failure> {
    match query {
        ConsensusQuery::LastEntry => Ok(Reply::LastEntry(node.consensus().last_point())),
        ConsensusQuery::TransferTo(to) => match node.transfer_leadership(to) {
            // A transfer from the leader to itself succeeds trivially.
            Ok(()) | Err(TransferError::AlreadyLeader { .. }) => Ok(Reply::Begun),
            Err(TransferError::NotLeader { .. }) => Err(Failure::NotLeader),
            Err(TransferError::NotVoter { .. }) => Err(Failure::BadTransferee),
        },
        ConsensusQuery::Progress(member) => {
            let consensus = node.consensus();
            if !consensus.is_leader() {
                return Err(Failure::NotLeader);
            }
            let leader = consensus.durable_index();
            let peer = consensus.peers().find(|peer| peer.member == member);
            let own = (member == consensus.id()).then_some(leader);
            Ok(Reply::Progress(MemberProgress {
                member: peer.map(|peer| peer.matched).or(own),
                leader,
            }))
        }
    }
}
