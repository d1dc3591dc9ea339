//! This member's lease keepalive and TTL requests, from their submission to their response. Any member accepts them, but only the
//! leader can answer (see `answering`).
//!
//! A follower forwards requests in node messages (peer messages outside Raft), and resends them after a timeout or a leader change.

use super::wire::{
    self, KIND_LEASE_REQUESTS, KIND_STAMPED_LEASE_REQUESTS, LeaseRequest, LeaseResponse,
};
use crate::AuthStamp;
use crate::node::Turn;
use crate::node_message::NodeMessageError;
use reeve_raft::MemberId;
use std::collections::BTreeMap;

/// Maximum number of pending local requests, and of requests that the leader holds per peer.
pub(super) const MAX_WAITING: usize = 1 << 16;

/// Ticks after which a request is resent, because it or its response may have been lost.
const RETRY_TICKS: u64 = 3;

/// A request is dropped after this many election timeouts, because its client has timed out by then.
const EXPIRY_ELECTION_TIMEOUTS: u32 = 20;

/// Too many lease requests are pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{MAX_WAITING} lease requests are already pending")]
pub struct TooManyLeaseRequests;

/// A local request that has no response yet.
#[derive(Debug)]
struct PendingRequest {
    /// The host's ID for the request.
    host_request_id: u64,
    request: LeaseRequest,
    stamp: Option<AuthStamp>,
    submitted_at_tick: u64,
    /// The tick at which the request was last sent to the leader; `None` while it waits to be sent.
    sent_at_tick: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct LeaseRequests {
    outstanding: BTreeMap<u64, PendingRequest>,
    /// Pending requests that wait to be sent to the leader.
    unsent: Vec<u64>,
    next_number: u64,
    ticks: u64,
    timeout_ticks: u64,
    /// Responses received from the leader.
    leader_responses: Vec<(u64, LeaseResponse)>,
    /// The host's IDs of the requests that were refused for their stamps.
    refused: Vec<u64>,
}

impl LeaseRequests {
    /// The upper half of each request number derives from the incarnation, so that a late response meant for an earlier process is
    /// ignored.
    pub(crate) fn new(incarnation: u64, election_ticks: u32) -> Self {
        let mixed = incarnation.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        LeaseRequests {
            outstanding: BTreeMap::new(),
            unsent: Vec::new(),
            next_number: mixed & !u64::from(u32::MAX) | 1,
            ticks: 0,
            timeout_ticks: u64::from(election_ticks.saturating_mul(EXPIRY_ELECTION_TIMEOUTS)),
            leader_responses: Vec::new(),
            refused: Vec::new(),
        }
    }

    /// Expires old requests and schedules resends. A leader never resends, because its own requests cannot be lost.
    pub(crate) fn tick(&mut self, leads: bool) {
        self.ticks += 1;
        let oldest = self.ticks.saturating_sub(self.timeout_ticks);
        self.outstanding
            .retain(|_, outstanding| outstanding.submitted_at_tick >= oldest);
        if leads {
            return;
        }
        for (number, outstanding) in &mut self.outstanding {
            let is_late = |sent_at| self.ticks.saturating_sub(sent_at) >= RETRY_TICKS;
            if outstanding.sent_at_tick.is_some_and(is_late) {
                outstanding.sent_at_tick = None;
                self.unsent.push(*number);
            }
        }
    }

    /// Drops the local requests whose host IDs are no longer awaited.
    pub(crate) fn retain(&mut self, is_awaited: impl Fn(u64) -> bool) {
        (self.outstanding).retain(|_, outstanding| is_awaited(outstanding.host_request_id));
    }

    /// Whether a request has had no response for so long that it was resent.
    pub(crate) fn is_overdue(&self) -> bool {
        let oldest = self.outstanding.first_key_value();
        oldest.is_some_and(|(_, oldest)| self.ticks - oldest.submitted_at_tick >= RETRY_TICKS)
    }

    /// Takes the host's IDs of the requests that were refused for their stamps.
    pub(crate) fn take_refused(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.refused)
    }

    /// Adds a local request.
    pub(crate) fn submit(
        &mut self,
        host_request_id: u64,
        request: LeaseRequest,
        stamp: Option<AuthStamp>,
    ) -> Result<(), TooManyLeaseRequests> {
        if self.outstanding.len() >= MAX_WAITING {
            return Err(TooManyLeaseRequests);
        }
        let number = self.next_number;
        self.next_number += 1;
        let outstanding = PendingRequest {
            host_request_id,
            request,
            stamp,
            submitted_at_tick: self.ticks,
            sent_at_tick: None,
        };
        self.outstanding.insert(number, outstanding);
        self.unsent.push(number);
        Ok(())
    }

    /// Takes the requests that are due and marks them as sent.
    pub(super) fn take_unsent(&mut self) -> Vec<(u64, LeaseRequest, Option<AuthStamp>)> {
        let mut taken = Vec::new();
        for number in std::mem::take(&mut self.unsent) {
            // The request may have been answered or have expired.
            if let Some(outstanding) = self.outstanding.get_mut(&number) {
                outstanding.sent_at_tick = Some(self.ticks);
                taken.push((number, outstanding.request, outstanding.stamp));
            }
        }
        taken
    }

    /// Whether a request still waits for its response.
    pub(super) fn is_pending(&self, number: u64) -> bool {
        self.outstanding.contains_key(&number)
    }

    /// Whether requests wait to be sent to the leader.
    pub(crate) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Whether there is nothing to send or to deliver.
    pub(super) fn is_idle(&self) -> bool {
        self.unsent.is_empty() && self.leader_responses.is_empty()
    }

    /// Schedules all pending requests for the new leader, which may be this member.
    pub(super) fn restart(&mut self) {
        for outstanding in self.outstanding.values_mut() {
            outstanding.sent_at_tick = None;
        }
        self.unsent = self.outstanding.keys().copied().collect();
    }

    /// Sends the due requests to the leader of `term`.
    pub(super) fn forward(&mut self, leader: MemberId, term: u64, turn: &mut Turn) {
        let mut by_stamp: BTreeMap<Option<AuthStamp>, Vec<_>> = BTreeMap::new();
        for (number, request, stamp) in self.take_unsent() {
            by_stamp.entry(stamp).or_default().push((number, request));
        }

        for (stamp, requests) in by_stamp {
            for requests in requests.chunks(wire::MAX_PER_MESSAGE) {
                if let Some(stamp) = stamp {
                    let body = wire::encode_stamped_requests(stamp, term, requests);
                    turn.send(leader, KIND_STAMPED_LEASE_REQUESTS, &body);
                } else {
                    let body = wire::encode_requests(term, requests);
                    turn.send(leader, KIND_LEASE_REQUESTS, &body);
                }
            }
        }
    }

    pub(super) fn refuse(&mut self, number: u64) {
        let refused = self.outstanding.remove(&number);
        self.refused
            .extend(refused.map(|refused| refused.host_request_id));
    }

    pub(super) fn complete(&mut self, number: u64, response: LeaseResponse, turn: &mut Turn) {
        if let Some(outstanding) = self.outstanding.remove(&number) {
            turn.lease_responses
                .push((outstanding.host_request_id, response));
        }
    }

    /// Handles the leader's refusals of stamps.
    pub(crate) fn handle_refusals(&mut self, bytes: &[u8]) -> Result<(), NodeMessageError> {
        let (_, numbers) = wire::decode_refusals(bytes)?;
        numbers.into_iter().for_each(|number| self.refuse(number));
        Ok(())
    }

    /// Queues the leader's responses for the next turn.
    pub(crate) fn handle_responses(&mut self, bytes: &[u8]) -> Result<(), NodeMessageError> {
        let responses = wire::decode_responses(bytes)?;
        self.leader_responses.extend(responses);
        Ok(())
    }

    /// Passes the responses received from the leader to the host.
    pub(super) fn deliver_responses(&mut self, turn: &mut Turn) {
        for (number, response) in std::mem::take(&mut self.leader_responses) {
            self.complete(number, response, turn);
        }
    }

    /// Asserts the invariants that hold between turns.
    pub(super) fn check_invariants(&self) {
        debug_assert!(
            self.outstanding.len() <= MAX_WAITING,
            "pending lease requests must be bounded"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_resent_after_a_leader_change_or_a_timeout() {
        let mut requests = LeaseRequests::new(3, 10);
        requests
            .submit(1, LeaseRequest::KeepAlive(5), None)
            .unwrap();
        assert_eq!(requests.take_unsent().len(), 1);
        assert_eq!(requests.take_unsent().len(), 0);
        requests.restart();
        assert_eq!(requests.take_unsent().len(), 1);
        for _ in 0..RETRY_TICKS {
            assert_eq!(requests.take_unsent().len(), 0);
            requests.tick(false);
        }
        assert_eq!(requests.take_unsent().len(), 1);
        for _ in 0..RETRY_TICKS {
            requests.tick(true);
        }
        assert_eq!(requests.take_unsent().len(), 0, "a leader must not resend");
        for _ in 0..200 {
            requests.tick(false);
        }
        assert!(
            requests.outstanding.is_empty(),
            "the request must have expired"
        );
        assert!(requests.take_unsent().is_empty());
    }
}
