//! Raft operations that reactors request from the sequencer: membership changes, leadership transfers and progress queries.

use super::handle::SequencerHandle;
use super::slots::{Ticket, Waiter};
use super::{Failure, Reply, Submission};
use crate::runtime::reactor::Priority;
use reeve_engine::command::{Refusal, RequestId};
use reeve_engine::disk::Disk;
use reeve_node::{MemberAction, MemberChange, Node, ProposalRefusal};
use reeve_raft::{LogPoint, ProposeError, TransferError};
use std::time::Instant;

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

impl SequencerHandle {
    /// Proposes a membership change and waits until it is applied on this member.
    ///
    /// # Errors
    /// [`Failure::Refused`] if the change is invalid. [`Failure::Busy`] if another change is in progress or there is no leader; the
    /// change is then not in the log.
    pub(crate) async fn change_member(
        &self,
        member: u64,
        action: MemberAction,
    ) -> Result<(), Failure> {
        let reply = self.submit(|sequence| {
            let request = RequestId {
                member: self.identity.request_nonce,
                sequence,
            };
            Submission::ChangeMember(Box::new(MemberChange {
                member,
                request,
                action,
            }))
        });
        reply.await.map(drop)
    }

    /// Starts a leadership transfer.
    ///
    /// # Errors
    /// [`Failure::NotLeader`] or [`Failure::BadTransferee`].
    pub(crate) async fn transfer_leadership(&self, to: u64) -> Result<(), Failure> {
        self.query(ConsensusQuery::TransferTo(to)).await.map(drop)
    }

    /// Returns a member's replication progress.
    ///
    /// # Errors
    /// [`Failure::NotLeader`].
    pub(crate) async fn learner_progress(&self, member: u64) -> Result<MemberProgress, Failure> {
        match self.query(ConsensusQuery::Progress(member)).await? {
            Reply::Progress(progress) => Ok(progress),
            _ => unreachable!("a progress query must get a progress reply"),
        }
    }

    /// Returns the term and index of the last entry in this member's Raft log. Needs no leader.
    pub(crate) async fn last_entry(&self) -> Result<LogPoint, Failure> {
        match self.query(ConsensusQuery::LastEntry).await? {
            Reply::LastEntry(entry) => Ok(entry),
            _ => unreachable!("a query for the last entry must get that entry"),
        }
    }

    async fn query(&self, query: ConsensusQuery) -> Result<Reply, Failure> {
        self.submit(|sequence| Submission::Consensus { sequence, query })
            .await
    }

    /// Reserves a reply slot, sends the submission and waits for the reply.
    pub(super) async fn submit(
        &self,
        submission: impl FnOnce(u64) -> Submission,
    ) -> Result<Reply, Failure> {
        self.published.check_serving()?;
        let (sender, receiver) = super::oneshot::oneshot();
        let waiter: Waiter = Box::new(move |reply| sender.send(reply));
        let ticket = self.reserve(waiter, 0, Instant::now());
        let Ok(ticket) = ticket else {
            return Err(Failure::TooManyRequests);
        };
        let submission = submission(self.sequence(ticket));
        if self.send(Priority::System, submission).is_err() {
            self.abandon(ticket, Failure::TooManyRequests);
        }
        receiver.await.unwrap_or(Err(Failure::Stopped))
    }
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

impl SequencerHandle {
    /// The sequence number that routes a reply to this reactor and the ticket's slot.
    fn sequence(&self, ticket: Ticket) -> u64 {
        ticket.pack(self.reactor())
    }
}
