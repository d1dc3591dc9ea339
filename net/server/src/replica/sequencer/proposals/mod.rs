//! The reactors' commands, from their submission to their result. A command may wait in the scheduler for its share of the Raft
//! log, or be parked until a leader can accept it.

mod over_quota;
mod parked;
mod undelivered;

pub(super) use parked::Proposal;

use super::SlotReply;
use super::reactors::Reactors;
use super::scheduler::{Origin, Scheduler, Write};
use crate::metrics::{DurationHistogram, PutTracePoint, TimedDisk, observe, record_trace_point};
use crate::replica::failure::Failure;
use crate::replica::published::Published;
use parked::ParkedProposals;
use reeve_engine::command::Refusal;
use reeve_node::{Node, ProposalRefusal, Turn};
use reeve_raft::ProposeError;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(super) struct Proposals {
    pub(super) scheduler: Scheduler<Proposal>,
    parked: ParkedProposals,
    /// The parked commands are proposed again before the next turn.
    is_retry_due: bool,
    published: Arc<Published>,
}

impl Proposals {
    pub(super) fn new(
        published: Arc<Published>,
        timeout: Duration,
        election: Duration,
        now: Instant,
    ) -> Self {
        Proposals {
            scheduler: Scheduler::new(timeout, election, now),
            parked: ParkedProposals::new(timeout),
            is_retry_due: false,
            published,
        }
    }

    /// Passes a client's command to the scheduler, and proposes it if it need not wait.
    pub(super) fn schedule(
        &mut self,
        node: &mut Node<TimedDisk>,
        origin: Origin,
        proposal: Proposal,
        now: Instant,
    ) -> Result<(), Failure> {
        let write = Write {
            sequence: proposal.request.sequence,
            arrived_at: now,
            command: proposal,
        };
        let admitted = self.scheduler.submit(origin, write);
        admitted.map_or(Ok(()), |write| self.propose_admitted(node, write, now))
    }

    /// Proposes the queued commands that fit in the scheduler's window. Without a leader, parks all of them.
    pub(super) fn propose_scheduled(
        &mut self,
        node: &mut Node<TimedDisk>,
        reactors: &mut Reactors,
        now: Instant,
    ) {
        while let Some(write) = self.scheduler.next(now) {
            let sequence = write.sequence;
            if let Err(failure) = self.propose_admitted(node, write, now) {
                reactors.reply(sequence, Err(failure));
            }
        }

        while node.consensus().leader().is_none()
            && let Some(write) = self.scheduler.take(now)
        {
            if let Err(failure) = self.parked.park(write.command, write.arrived_at) {
                reactors.reply(write.sequence, Err(failure));
            }
        }
    }

    fn propose_admitted(
        &mut self,
        node: &mut Node<TimedDisk>,
        write: Write<Proposal>,
        now: Instant,
    ) -> Result<(), Failure> {
        let queue_time = now.saturating_duration_since(write.arrived_at);
        observe(DurationHistogram::WriteQueue, queue_time);
        self.propose(node, write.command, write.arrived_at)
            .inspect_err(|_| self.scheduler.cancel(write.sequence))
    }

    /// Proposes a command or, if that is not possible yet, queues (parks) it for a retry. The caller sends any error to the client.
    pub(super) fn propose(
        &mut self,
        node: &mut Node<TimedDisk>,
        proposal: Proposal,
        since: Instant,
    ) -> Result<(), Failure> {
        if node.consensus().leader().is_none() {
            return self.parked.park(proposal, since);
        }

        let is_leader = node.consensus().is_leader();
        // The node consumes the command, even if this member or the leader rejects it. The copy shares its bytes.
        let command = proposal.command.clone();
        let proposed = match proposal.stamp {
            None => node.propose(command),
            Some(stamp) => {
                if !node.propose_stamped(command, stamp) {
                    return Err(Failure::StampRefused);
                }
                Ok(())
            }
        };
        match proposed {
            Ok(()) if is_leader => {}
            Ok(()) => self.parked.forwarded(proposal, since),
            Err(
                ProposalRefusal::AwaitsRoom
                | ProposalRefusal::Consensus(
                    ProposeError::NotLeader { .. }
                    | ProposeError::Transferring { .. }
                    | ProposeError::Leaving,
                ),
            ) => self.parked.park(proposal, since)?,
            Err(ProposalRefusal::TooLarge { .. }) => return Err(Failure::TooLarge),
            Err(ProposalRefusal::NoSpace) => {
                self.published.refused_for_space();
                return Err(Failure::NoSpace);
            }
            Err(_) => return Err(Failure::TooManyRequests),
        }
        Ok(())
    }

    /// The node may now accept the commands that it has rejected.
    pub(super) fn node_became_ready(&mut self) {
        self.is_retry_due |= !self.parked.is_empty();
    }

    /// The leader has changed. The commands in the old leader's log may never be applied, and the new leader may accept the parked
    /// commands.
    pub(super) fn leadership_changed(&mut self) {
        self.scheduler.abandon_all();
        self.is_retry_due = true;
    }

    /// Whether [`retry_if_due`](Self::retry_if_due) needs another turn.
    pub(super) fn is_retry_due(&self) -> bool {
        self.is_retry_due
    }

    /// Retries the parked commands if the node has become ready or the leader has changed since the last call.
    pub(super) fn retry_if_due(&mut self, node: &mut Node<TimedDisk>, reactors: &mut Reactors) {
        if std::mem::take(&mut self.is_retry_due) {
            self.retry_parked(node, reactors);
        }
    }

    /// Retries the parked commands if there is a leader.
    pub(super) fn retry_parked(&mut self, node: &mut Node<TimedDisk>, reactors: &mut Reactors) {
        if self.parked.is_empty() || node.consensus().leader().is_none() {
            return;
        }
        for (proposal, since) in self.parked.take() {
            let sequence = proposal.request.sequence;
            if let Err(failure) = self.propose(node, proposal, since) {
                reactors.reply(sequence, Err(failure));
            }
        }
    }

    /// Parks the forwarded commands that the leader has rejected.
    pub(super) fn park_refused(&mut self, turn: &mut Turn, reactors: &mut Reactors) {
        for request in std::mem::take(&mut turn.refused) {
            if let Err(failure) = self.parked.refused(request) {
                self.scheduler.cancel(request.sequence);
                reactors.reply(request.sequence, Err(failure));
            }
        }
    }

    /// Queues the replies to the commands that were applied in this turn, and frees their share of the scheduler's window.
    pub(super) fn complete(
        &mut self,
        node: &mut Node<TimedDisk>,
        turn: &mut Turn,
        reactors: &mut Reactors,
    ) {
        // A result can end the scheduler's round, which must count the other members' commands that were applied with it.
        let (count, bytes) = node.take_foreign_commands();
        self.scheduler.record_foreign_entries(count, bytes);

        let now = Instant::now();
        for result in turn.results.drain(..) {
            let sequence = result.request.sequence;
            record_trace_point(PutTracePoint::Applied);
            self.parked.applied(sequence);
            let queue_time = self.scheduler.complete(sequence, now);

            let (reply, _memory) = match (result.outcome, result.exceeded_quota) {
                (Err(Refusal::OverQuota { unit, .. }), Some(quota)) => {
                    (Err(over_quota::failure(&quota, unit)), None)
                }
                (outcome, _) => undelivered::reply(outcome),
            };
            reactors.queue_reply(SlotReply {
                sequence,
                reply,
                apply_duration_ms: u32::try_from(result.took_ms).unwrap_or(u32::MAX),
                queue_time,
                _memory,
            });
        }
    }

    /// Drops the commands whose requests have timed out. Call this on every tick.
    pub(super) fn expire(&mut self, now: Instant) {
        self.scheduler.expire(now);
        self.parked.expire(now);
    }
}
