//! Requests that are not commands: membership changes, leadership transfers, and queries of leases and progress.

use super::SequencerHandle;
use super::waiter::Waiter;
use crate::replica::failure::Failure;
use crate::replica::sequencer::{ConsensusQuery, LeaseQuery, MemberProgress, Reply, Submission};
use crate::runtime::oneshot::oneshot;
use crate::runtime::reactor::Priority;
use reeve_engine::command::RequestId;
use reeve_node::{MemberAction, MemberChange};
use reeve_raft::LogPoint;
use std::sync::Arc;
use std::time::Instant;

impl SequencerHandle {
    /// Sends a lease query to the sequencer and waits for the reply. Dropping the future withdraws the query.
    pub(crate) async fn query_leases(&self, query: LeaseQuery) -> Result<Reply, Failure> {
        self.published.check_serving()?;
        let (sender, receiver) = oneshot();
        let waiter = Waiter::Query(Box::new(move |reply| sender.send(reply)));
        let Ok(ticket) = self.reserve(waiter, 0, Instant::now()) else {
            return Err(Failure::Overloaded);
        };
        let sequence = ticket.pack(self.reactor);
        let waiting = Arc::new(());
        let submission = Submission::Lease {
            sequence,
            query,
            caller: Arc::downgrade(&waiting),
        };
        if self.send(Priority::System, submission).is_err() {
            self.abandon(ticket, Failure::Overloaded);
        }
        receiver.await.unwrap_or(Err(Failure::Stopped))
    }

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
        let (sender, receiver) = oneshot();
        let waiter = Waiter::Query(Box::new(move |reply| sender.send(reply)));
        let ticket = self.reserve(waiter, 0, Instant::now());
        let Ok(ticket) = ticket else {
            return Err(Failure::TooManyRequests);
        };
        let submission = submission(ticket.pack(self.reactor));
        if self.send(Priority::System, submission).is_err() {
            self.abandon(ticket, Failure::TooManyRequests);
        }
        receiver.await.unwrap_or(Err(Failure::Stopped))
    }
}
