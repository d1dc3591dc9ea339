//! Lease keepalive and TTL requests. Any member accepts them, but only the leader can answer.
//!
//! A follower forwards requests in node messages (peer messages outside Raft), and resends them after a timeout or a leader change.
//! The leader first renews the lease and then confirms its leadership with a ReadIndex round. Any later leader is elected after
//! that round began and gives every lease its full TTL again, so the renewal survives a leader change. A response reflects all entries
//! up to the round's read index, so a lease that one of them revokes is not reported as alive. A request waits for those entries
//! to be applied only if one of them grants or revokes its lease.
//!
//! If the leader and the sender are a quorum, the request itself confirms the leadership, as for a follower's read. The leader then
//! responds without a round, unless it has yet to apply a grant or revocation of the lease.
//!
//! A renewal of a lease with a checkpoint first waits for its reset (see `checkpoints`).
//!
//! A renewal that its client has given up on must not extend the lease. The host withdraws it, and `silences` covers the copies that
//! were already on their way.
//!
//! A request with an [`AuthStamp`] is served only by a leader that accepts the stamp. Otherwise it is refused and has no effect.

use super::appended::AppendedChanges;
use super::checkpoints::LeaseCheckpoints;
use super::silences::Silences;
use super::wire::{
    self, KIND_LEASE_REQUESTS, KIND_LEASE_RESPONSES, KIND_STAMP_REFUSALS,
    KIND_STAMPED_LEASE_REQUESTS, LeaseRequest, LeaseResponse,
};
use crate::AuthStamp;
use crate::lookahead::Lookahead;
use crate::node::Turn;
use crate::node_message::NodeMessageError;
use crate::reads::WaitingReads;
use reeve_engine::lease::{Lessor, Renewal};
use reeve_raft::{MemberId, Raft, ReadId, ReadReady};
use std::collections::{BTreeMap, VecDeque};

/// The first ID of the ReadIndex rounds for lease requests. The host's own read IDs must be below this value.
pub(crate) const FIRST_ROUND: ReadId = 1 << 63;

/// Maximum number of pending local requests, and of requests that the leader holds per peer.
const MAX_WAITING: usize = 1 << 16;

/// Ticks after which a request is resent, because it or its response may have been lost.
const RETRY_TICKS: u64 = 3;

/// A request is dropped after this many election timeouts, because its client has timed out by then.
const EXPIRY_ELECTION_TIMEOUTS: u32 = 20;

/// Too many lease requests are pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{MAX_WAITING} lease requests are already pending")]
pub struct TooManyLeaseRequests;

/// Where a request came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Requester {
    /// This member, with the request's number.
    Local(u64),
    /// A peer, with the request's number on that peer.
    Peer(MemberId, u64),
}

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

/// A request that this member handles as the leader.
#[derive(Clone, Copy, Debug)]
struct LeaderRequest {
    requester: Requester,
    request: LeaseRequest,
    /// The TTL in seconds, if the lease was renewed.
    renewed: Option<i64>,
}

#[derive(Debug)]
pub(crate) struct LeaseRequests {
    outstanding: BTreeMap<u64, PendingRequest>,
    /// Pending requests that wait to be sent to the leader.
    unsent: Vec<u64>,
    next_number: u64,
    ticks: u64,
    timeout_ticks: u64,
    /// Requests for the leader to process in the next turn.
    leader_queue: Vec<LeaderRequest>,
    /// Requests that have confirmed the leadership themselves. The next turn answers them after it has applied entries.
    self_confirmed: Vec<LeaderRequest>,
    /// Requests that wait for a ReadIndex round, by the round's ID.
    rounds: BTreeMap<ReadId, Vec<LeaderRequest>>,
    /// The rounds that have their read index and have not been checked against the unapplied entries, oldest first.
    confirmed: VecDeque<ReadReady>,
    next_round: ReadId,
    /// Requests that wait for an entry to be applied: the revoke of an expired lease, or one that concerns its checkpoint.
    blocked: BTreeMap<Requester, LeaseRequest>,
    /// Such an entry may have been applied since `blocked` was last checked.
    has_changed: bool,
    /// Responses received from the leader.
    leader_responses: Vec<(u64, LeaseResponse)>,
    /// The last term whose leader is known to check stamps.
    stamp_term: u64,
    /// The next turn asks the leader whether it checks stamps.
    is_stamp_query_due: bool,
    /// The peers that wait for a message with refusals, and the numbers of their refused requests.
    refusals: BTreeMap<MemberId, Vec<u64>>,
    /// The host's IDs of the refused local requests.
    refused: Vec<u64>,
    silences: Silences,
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
            leader_queue: Vec::new(),
            self_confirmed: Vec::new(),
            rounds: BTreeMap::new(),
            confirmed: VecDeque::new(),
            next_round: FIRST_ROUND,
            blocked: BTreeMap::new(),
            has_changed: false,
            leader_responses: Vec::new(),
            stamp_term: 0,
            is_stamp_query_due: false,
            refusals: BTreeMap::new(),
            refused: Vec::new(),
            silences: Silences::new(election_ticks),
        }
    }

    /// Expires old requests and schedules resends. A leader never resends, because its own requests cannot be lost.
    pub(crate) fn tick(&mut self, leads: bool) {
        self.ticks += 1;
        self.silences.tick();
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

    /// Records that a peer's message has arrived.
    pub(crate) fn note_message(&mut self, raft: &Raft, from: MemberId) {
        if raft.is_leader() {
            self.silences.note_message(from);
        }
    }

    /// Whether a request has had no response for so long that it was resent.
    pub(crate) fn is_overdue(&self) -> bool {
        let oldest = self.outstanding.first_key_value();
        oldest.is_some_and(|(_, oldest)| self.ticks - oldest.submitted_at_tick >= RETRY_TICKS)
    }

    /// Whether this follower's leader is known to check stamps. If not, the next turn asks it.
    pub(crate) fn may_send_stamps(&mut self, raft: &Raft) -> bool {
        let is_known = self.stamp_term == raft.term();
        self.is_stamp_query_due |= !is_known;
        is_known
    }

    /// Takes the host's IDs of the requests that were refused for their stamps.
    pub(crate) fn take_refused(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.refused)
    }

    /// Moves the lease rounds out of `reads`, which have just received their read index.
    pub(crate) fn take_from(&mut self, reads: &mut Vec<ReadReady>) {
        let rounds = reads.extract_if(.., |read| read.id >= FIRST_ROUND);
        self.confirmed.extend(rounds);
    }

    /// Whether a round waits for an entry after `index`.
    pub(crate) fn waits_beyond(&self, index: u64) -> bool {
        self.confirmed.iter().any(|round| round.index > index)
    }

    /// Records that an entry about leases was applied.
    pub(crate) fn changed(&mut self) {
        self.has_changed = true;
    }

    /// Whether messages wait to be sent to the leader.
    pub(crate) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty() || self.is_stamp_query_due
    }

    /// Whether a request waits for an entry to be applied.
    pub(crate) fn has_blocked(&self) -> bool {
        !self.blocked.is_empty()
    }

    /// Schedules all pending requests for the new leader, which may be this member.
    pub(crate) fn restart(&mut self) {
        self.is_stamp_query_due = true;
        self.leader_queue.clear();
        self.self_confirmed.clear();
        self.refusals.clear();
        self.rounds.clear();
        self.confirmed.clear();
        self.blocked.clear();
        self.silences.restart();
        for outstanding in self.outstanding.values_mut() {
            outstanding.sent_at_tick = None;
        }
        self.unsent = self.outstanding.keys().copied().collect();
    }

    /// The number of one peer's requests that this leader holds.
    fn count_of(&self, member: MemberId) -> usize {
        let pending = self.rounds.values().flatten().chain(&self.leader_queue);
        let requesters = pending
            .chain(&self.self_confirmed)
            .map(|pending| &pending.requester)
            .chain(self.blocked.keys());
        requesters
            .filter(|requester| matches!(requester, Requester::Peer(peer, _) if *peer == member))
            .count()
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
    fn take_unsent(&mut self) -> Vec<(u64, LeaseRequest, Option<AuthStamp>)> {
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

    /// Queues the due local requests for this member, which is the leader.
    fn queue_local_requests(&mut self, raft: &Raft, appended: &AppendedChanges) {
        for (number, request, stamp) in self.take_unsent() {
            if stamp.is_some_and(|stamp| !appended.accepts(raft, stamp)) {
                self.refuse(number);
                continue;
            }
            self.leader_queue.push(LeaderRequest {
                requester: Requester::Local(number),
                request,
                renewed: None,
            });
        }
    }

    /// Asserts the invariants that hold between turns.
    pub(crate) fn check_invariants(&self) {
        debug_assert!(
            self.outstanding.len() <= MAX_WAITING,
            "pending lease requests must be bounded"
        );
        debug_assert!(
            self.rounds
                .last_key_value()
                .is_none_or(|(id, _)| *id < self.next_round),
            "round IDs must not be reused"
        );
    }

    /// Processes new requests on the leader, or forwards them to it.
    pub(crate) fn start(
        &mut self,
        raft: &mut Raft,
        lessor: &mut Lessor,
        checkpoints: &mut LeaseCheckpoints,
        appended: &AppendedChanges,
        now_ms: u64,
        turn: &mut Turn,
    ) {
        if self.is_idle() {
            return;
        }

        self.deliver_responses(turn);
        if !raft.is_leader() {
            if let Some(leader) = raft.leader() {
                self.forward(leader, raft, turn);
            }
        } else if lessor.is_primary() {
            for (to, numbers) in std::mem::take(&mut self.refusals) {
                let body = wire::encode_refusals(raft.term(), &numbers);
                turn.send(to, KIND_STAMP_REFUSALS, &body);
            }
            self.queue_local_requests(raft, appended);
            self.process(raft, lessor, checkpoints, now_ms);
        }
        self.is_stamp_query_due = false;
    }

    /// Whether [`Self::start`] has nothing to do, as in most turns.
    fn is_idle(&self) -> bool {
        self.leader_responses.is_empty()
            && self.unsent.is_empty()
            && self.leader_queue.is_empty()
            && self.refusals.is_empty()
            && !self.is_stamp_query_due
            && !self.has_changed
    }

    fn forward(&mut self, leader: MemberId, raft: &Raft, turn: &mut Turn) {
        let mut by_stamp: BTreeMap<Option<AuthStamp>, Vec<_>> = BTreeMap::new();
        for (number, request, stamp) in self.take_unsent() {
            if stamp.is_none() || self.may_send_stamps(raft) {
                by_stamp.entry(stamp).or_default().push((number, request));
            } else {
                self.refuse(number);
            }
        }

        let term = raft.term();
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
        if self.is_stamp_query_due {
            let body = wire::encode_requests(term, &[]);
            turn.send(leader, KIND_LEASE_REQUESTS, &body);
        }
    }

    /// Renews leases, and starts one ReadIndex round for all requests that can then be answered.
    fn process(
        &mut self,
        raft: &mut Raft,
        lessor: &mut Lessor,
        checkpoints: &mut LeaseCheckpoints,
        now_ms: u64,
    ) {
        let mut pending = std::mem::take(&mut self.leader_queue);
        if std::mem::take(&mut self.has_changed) {
            let blocked = std::mem::take(&mut self.blocked);
            pending.extend(
                blocked
                    .into_iter()
                    .map(|(requester, request)| LeaderRequest {
                        requester,
                        request,
                        renewed: None,
                    }),
            );
        }
        let group: Vec<LeaderRequest> = (pending.into_iter())
            .filter_map(|request| self.renew(lessor, checkpoints, request, now_ms))
            .collect();
        if group.is_empty() {
            return;
        }
        let id = self.next_round;
        if raft.read_index(id).is_ok() {
            self.next_round += 1;
            self.rounds.insert(id, group);
        } else {
            self.leader_queue = group;
        }
    }

    /// Renews the lease of a keepalive. Returns the request, unless it was withdrawn or has to wait for an entry.
    fn renew(
        &mut self,
        lessor: &mut Lessor,
        checkpoints: &mut LeaseCheckpoints,
        pending: LeaderRequest,
        now_ms: u64,
    ) -> Option<LeaderRequest> {
        if let Requester::Local(number) = pending.requester
            && !self.outstanding.contains_key(&number)
        {
            return None;
        }

        let (renewed, is_blocked) = match pending.request {
            LeaseRequest::KeepAlive(id) => match lessor.renew(id, now_ms) {
                Renewal::Renewed(ttl) => (Some(ttl), !checkpoints.admit_renewal(lessor, id)),
                Renewal::Unknown | Renewal::NotPrimary => (None, false),
                Renewal::Expired => (None, true),
            },
            LeaseRequest::TimeToLive(id) => (None, checkpoints.is_deadline_unknown(lessor, id)),
        };
        if is_blocked {
            self.blocked.insert(pending.requester, pending.request);
            return None;
        }
        Some(LeaderRequest { renewed, ..pending })
    }

    /// Responds to the requests that need no round. Call it after applying, because a client's first renewal can arrive together
    /// with the acknowledgement that commits its grant.
    pub(crate) fn answer_confirmed(
        &mut self,
        raft: &Raft,
        lessor: &mut Lessor,
        checkpoints: &mut LeaseCheckpoints,
        appended: &AppendedChanges,
        now_ms: u64,
        turn: &mut Turn,
    ) {
        let mut answerable = Vec::new();
        for pending in std::mem::take(&mut self.self_confirmed) {
            if appended.is_settled(raft, pending.request.lease()) {
                answerable.extend(self.renew(lessor, checkpoints, pending, now_ms));
            } else {
                // The change may never be committed. The round's read index shows whether the request must wait for it.
                self.leader_queue.push(pending);
                turn.work_left = true;
            }
        }
        self.respond(answerable, lessor, now_ms, turn);
    }

    /// Takes the requests whose response no unapplied entry can change. Removes the completed lease rounds from the turn's reads.
    fn take_answerable(
        &mut self,
        applied_index: u64,
        lookahead: &Lookahead,
        reads: &mut WaitingReads,
        turn: &mut Turn,
    ) -> Vec<LeaderRequest> {
        let mut answerable = Vec::new();
        for id in turn.reads.extract_if(.., |id| *id >= FIRST_ROUND) {
            // Rounds started before a leader change have been discarded.
            answerable.extend(self.rounds.remove(&id).into_iter().flatten());
        }
        while !self.confirmed.is_empty()
            && self.confirmed[0].index <= lookahead.scanned()
            && let Some(round) = self.confirmed.pop_front()
        {
            let mut group = self.rounds.remove(&round.id).unwrap_or_default();
            let is_applied = round.index <= applied_index;
            answerable.extend(group.extract_if(.., |pending| {
                is_applied || !lookahead.changes_lease(pending.request.lease())
            }));
            if !group.is_empty() {
                self.rounds.insert(round.id, group);
                reads.await_index(std::iter::once(round));
            }
        }
        answerable
    }

    /// Responds to the requests of the completed lease rounds.
    pub(crate) fn end_rounds(
        &mut self,
        applied_index: u64,
        lessor: &Lessor,
        lookahead: &Lookahead,
        reads: &mut WaitingReads,
        now_ms: u64,
        turn: &mut Turn,
    ) {
        let answerable = self.take_answerable(applied_index, lookahead, reads, turn);
        self.respond(answerable, lessor, now_ms, turn);
    }

    fn respond(
        &mut self,
        answerable: Vec<LeaderRequest>,
        lessor: &Lessor,
        now_ms: u64,
        turn: &mut Turn,
    ) {
        if answerable.is_empty() {
            return;
        }

        let mut responses: BTreeMap<MemberId, Vec<(u64, LeaseResponse)>> = BTreeMap::new();
        for pending in answerable {
            let Some(response) = self.response(lessor, pending, now_ms) else {
                turn.work_left = true;
                continue;
            };
            match pending.requester {
                Requester::Local(number) => self.complete(number, response, turn),
                Requester::Peer(member, number) => {
                    responses
                        .entry(member)
                        .or_default()
                        .push((number, response));
                }
            }
        }
        for (to, responses) in responses {
            for responses in responses.chunks(wire::MAX_PER_MESSAGE) {
                turn.send(to, KIND_LEASE_RESPONSES, &wire::encode_responses(responses));
            }
        }
    }

    /// The response to a request, now that leadership is confirmed. `None` if the request was queued again.
    fn response(
        &mut self,
        lessor: &Lessor,
        pending: LeaderRequest,
        now_ms: u64,
    ) -> Option<LeaseResponse> {
        let id = pending.request.lease();
        match pending.request {
            LeaseRequest::KeepAlive(_) if !lessor.contains(id) => Some(LeaseResponse::KeptAlive(0)),
            LeaseRequest::KeepAlive(_) => match pending.renewed {
                Some(ttl) if lessor.granted_ttl(id) == Some(ttl) => {
                    Some(LeaseResponse::KeptAlive(ttl))
                }
                // The lease was granted only after the renewal attempt, which may have met an earlier lease with this ID.
                _ => {
                    self.leader_queue.push(pending);
                    None
                }
            },
            LeaseRequest::TimeToLive(_) => {
                let granted = lessor.granted_ttl(id);
                let ttls = granted.zip(lessor.remaining_ttl(id, now_ms));
                Some(LeaseResponse::TimeToLive(ttls))
            }
        }
    }

    fn refuse(&mut self, number: u64) {
        let refused = self.outstanding.remove(&number);
        self.refused
            .extend(refused.map(|refused| refused.host_request_id));
    }

    fn complete(&mut self, number: u64, response: LeaseResponse, turn: &mut Turn) {
        if let Some(outstanding) = self.outstanding.remove(&number) {
            turn.lease_responses_mut()
                .push((outstanding.host_request_id, response));
        }
    }

    /// Queues a peer's requests. Those that this member cannot answer are dropped, and the peer resends them.
    pub(crate) fn handle_requests(
        &mut self,
        raft: &Raft,
        appended: &AppendedChanges,
        from: MemberId,
        kind: u8,
        mut bytes: &[u8],
    ) -> Result<(), NodeMessageError> {
        let stamp = (kind == KIND_STAMPED_LEASE_REQUESTS).then(|| wire::take_stamp(&mut bytes));
        let stamp = stamp.transpose()?;
        let (term, requests) = wire::decode_requests(bytes)?;
        if !raft.is_leader() || raft.term() != term || !raft.configuration().contains(from) {
            return Ok(());
        }

        if requests.is_empty() || stamp.is_some_and(|stamp| !appended.accepts(raft, stamp)) {
            let numbers = requests.iter().map(|(number, _)| *number);
            self.refusals.entry(from).or_default().extend(numbers);
            return Ok(());
        }

        self.silences.note_message(from);
        let is_draining = self.silences.is_draining(from);
        let mut free_slots = MAX_WAITING.saturating_sub(self.count_of(from));
        let queue = if raft.is_confirmed_by_request(from) {
            &mut self.self_confirmed
        } else {
            &mut self.leader_queue
        };
        for (number, request) in requests {
            let requester = Requester::Peer(from, number);
            let may_be_abandoned = is_draining && matches!(request, LeaseRequest::KeepAlive(_));
            // A resent request may already be waiting for the revoke.
            if free_slots > 0 && !may_be_abandoned && !self.blocked.contains_key(&requester) {
                free_slots -= 1;
                queue.push(LeaderRequest {
                    requester,
                    request,
                    renewed: None,
                });
            }
        }
        Ok(())
    }

    /// Handles a leader's refusals, which also show that it checks stamps.
    pub(crate) fn handle_refusals(&mut self, bytes: &[u8]) -> Result<(), NodeMessageError> {
        let (term, numbers) = wire::decode_refusals(bytes)?;
        self.stamp_term = self.stamp_term.max(term);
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
    fn deliver_responses(&mut self, turn: &mut Turn) {
        for (number, response) in std::mem::take(&mut self.leader_responses) {
            self.complete(number, response, turn);
        }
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
