//! Commands that wait to be proposed again.
//!
//! A command may be retried only if no leader can have accepted it: there is no leader, a leadership transfer is in progress, the
//! page file must grow first, or the leader has rejected the command. If a leader may have accepted a command, its outcome is
//! unknown until it is applied, so it is never proposed again.
//!
//! A command with an auth stamp is never parked. Its handler has to confirm the auth state first, and then proposes it again.

use crate::replica::failure::Failure;
use crate::runtime::planted::{Bug, is_planted};
use bytes::Bytes;
use reeve_engine::command::RequestId;
use reeve_node::AuthStamp;
use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

/// An encoded command and the request that waits for its result.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) request: RequestId,
    pub(crate) command: Bytes,
    pub(crate) stamp: Option<AuthStamp>,
}

/// The waiting commands. Their number is bounded by the reactors' reply slots.
#[derive(Debug)]
pub(super) struct ParkedProposals {
    timeout: Duration,
    waiting: VecDeque<(Proposal, Instant)>,
    /// Commands forwarded to the leader, by sequence number.
    forwarded: HashMap<u64, (Proposal, Instant)>,
}

impl ParkedProposals {
    /// Commands are dropped after `timeout`, by which time their clients have received a timeout error.
    pub(super) fn new(timeout: Duration) -> Self {
        ParkedProposals {
            timeout,
            waiting: VecDeque::new(),
            forwarded: HashMap::new(),
        }
    }

    /// Queues a command for a later attempt. Fails if it has a stamp.
    pub(super) fn park(&mut self, mut proposal: Proposal, since: Instant) -> Result<(), Failure> {
        if proposal.stamp.take().is_some() && !is_planted(Bug::RetriedWithoutStamp) {
            return Err(Failure::StampRefused);
        }
        self.waiting.push_back((proposal, since));
        Ok(())
    }

    /// Remembers a forwarded command, in case the leader rejects it.
    pub(super) fn forwarded(&mut self, proposal: Proposal, since: Instant) {
        self.forwarded
            .insert(proposal.request.sequence, (proposal, since));
    }

    /// Parks a forwarded command after the leader has rejected it. If no such command was forwarded, the leader has rejected a
    /// membership change, which its caller retries after [`Failure::Busy`].
    pub(super) fn refused(&mut self, request: RequestId) -> Result<(), Failure> {
        let forwarded = self.forwarded.remove(&request.sequence);
        let (proposal, since) = forwarded.ok_or(Failure::Busy)?;
        self.park(proposal, since)
    }

    /// Forgets a command that was applied.
    pub(super) fn applied(&mut self, sequence: u64) {
        if !self.forwarded.is_empty() {
            self.forwarded.remove(&sequence);
        }
    }

    /// Removes all queued commands, to propose them again.
    pub(super) fn take(&mut self) -> VecDeque<(Proposal, Instant)> {
        std::mem::take(&mut self.waiting)
    }

    /// Whether no command is queued.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Drops the commands whose requests have timed out.
    pub(super) fn expire(&mut self, now: Instant) {
        let fresh = |since: Instant| now.saturating_duration_since(since) < self.timeout;
        self.waiting.retain(|(_, since)| fresh(*since));
        self.forwarded.retain(|_, (_, since)| fresh(*since));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(sequence: u64) -> RequestId {
        RequestId {
            member: 1,
            sequence,
        }
    }

    #[test]
    fn only_rejected_commands_without_a_stamp_are_proposed_again() {
        let mut parked = ParkedProposals::new(Duration::from_secs(7));
        let now = Instant::now();
        for sequence in 1..=4 {
            let proposal = Proposal {
                request: request(sequence),
                command: Bytes::new(),
                stamp: (sequence == 4).then_some(AuthStamp(9)),
            };
            parked.forwarded(proposal, now);
        }
        parked.applied(1);
        assert_eq!(parked.refused(request(1)), Err(Failure::Busy));
        assert_eq!(parked.refused(request(2)), Ok(()));
        assert_eq!(parked.refused(request(2)), Err(Failure::Busy));
        assert_eq!(parked.refused(request(4)), Err(Failure::StampRefused));
        let again = parked.take();
        let again = again.iter().map(|(proposal, _)| proposal.request);
        assert_eq!(Vec::from_iter(again), [request(2)]);

        parked.expire(now + Duration::from_secs(7));
        assert_eq!(parked.refused(request(3)), Err(Failure::Busy));
        assert!(parked.is_empty());
    }
}
