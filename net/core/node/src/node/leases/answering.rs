//! The leader's handling of lease keepalive and TTL requests, its own and those of its peers.
//!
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
//! A request with an [`AuthStamp`](crate::AuthStamp) is served only by a leader that accepts the stamp. Otherwise it is refused
//! and has no effect.

use super::appended::AppendedChanges;
use super::checkpoints::LeaseCheckpoints;
use super::requests::{LeaseRequests, MAX_WAITING};
use super::silences::Silences;
use super::wire::{
    self, KIND_LEASE_RESPONSES, KIND_STAMP_REFUSALS, KIND_STAMPED_LEASE_REQUESTS, LeaseRequest,
    LeaseResponse,
};
use crate::lookahead::Lookahead;
use crate::node::Turn;
use crate::node_message::NodeMessageError;
use crate::reads::WaitingReads;
use reeve_engine::lease::{Lessor, Renewal};
use reeve_raft::{MemberId, Raft, ReadId, ReadReady};
use std::collections::{BTreeMap, VecDeque};

/// The first ID of the ReadIndex rounds for lease requests. The host's own read IDs must be below this value.
const FIRST_ROUND: ReadId = 1 << 63;

/// Where a request came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Requester {
    /// This member, with the request's number.
    Local(u64),
    /// A peer, with the request's number on that peer.
    Peer(MemberId, u64),
}

/// A request that this member handles as the leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaderRequest {
    requester: Requester,
    request: LeaseRequest,
    /// The TTL in seconds, if the lease was renewed.
    renewed: Option<i64>,
}

#[derive(Debug)]
pub(crate) struct Answering {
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
    /// The peers that wait for a message with refusals, and the numbers of their refused requests.
    refusals: BTreeMap<MemberId, Vec<u64>>,
    silences: Silences,
}

impl Answering {
    pub(super) fn new(election_ticks: u32) -> Self {
        Answering {
            leader_queue: Vec::new(),
            self_confirmed: Vec::new(),
            rounds: BTreeMap::new(),
            confirmed: VecDeque::new(),
            next_round: FIRST_ROUND,
            blocked: BTreeMap::new(),
            has_changed: false,
            refusals: BTreeMap::new(),
            silences: Silences::new(election_ticks),
        }
    }

    pub(crate) fn tick(&mut self) {
        self.silences.tick();
    }

    /// Records that a peer's message has arrived.
    pub(crate) fn note_message(&mut self, raft: &Raft, from: MemberId) {
        if raft.is_leader() {
            self.silences.note_message(from);
        }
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

    /// Whether a request waits for an entry to be applied.
    pub(crate) fn has_blocked(&self) -> bool {
        !self.blocked.is_empty()
    }

    /// Whether no request waits to be processed or refused.
    pub(super) fn is_idle(&self) -> bool {
        self.leader_queue.is_empty() && self.refusals.is_empty() && !self.has_changed
    }

    /// Drops all requests after a change of the leadership. Their senders pass them to the new leader.
    pub(super) fn restart(&mut self) {
        self.leader_queue.clear();
        self.self_confirmed.clear();
        self.refusals.clear();
        self.rounds.clear();
        self.confirmed.clear();
        self.blocked.clear();
        self.silences.restart();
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

        if stamp.is_some_and(|stamp| !appended.accepts(raft, stamp)) {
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

    /// Tells the peers which of their requests were refused.
    pub(super) fn send_refusals(&mut self, term: u64, turn: &mut Turn) {
        for (to, numbers) in std::mem::take(&mut self.refusals) {
            turn.send(
                to,
                KIND_STAMP_REFUSALS,
                &wire::encode_refusals(term, &numbers),
            );
        }
    }

    /// Queues the due local requests for this member, which is the leader.
    pub(super) fn queue_local_requests(
        &mut self,
        raft: &Raft,
        appended: &AppendedChanges,
        local: &mut LeaseRequests,
    ) {
        for (number, request, stamp) in local.take_unsent() {
            if stamp.is_some_and(|stamp| !appended.accepts(raft, stamp)) {
                local.refuse(number);
                continue;
            }
            self.leader_queue.push(LeaderRequest {
                requester: Requester::Local(number),
                request,
                renewed: None,
            });
        }
    }

    /// Renews leases, and starts one ReadIndex round for all requests that can then be answered.
    pub(super) fn process(
        &mut self,
        raft: &mut Raft,
        local: &LeaseRequests,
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

        let is_awaited = |pending: &LeaderRequest| match pending.requester {
            Requester::Local(number) => local.is_pending(number),
            Requester::Peer(..) => true,
        };
        let group: Vec<LeaderRequest> = (pending.into_iter().filter(is_awaited))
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

    /// Renews the lease of a keepalive. Returns the request, unless it has to wait for an entry.
    fn renew(
        &mut self,
        lessor: &mut Lessor,
        checkpoints: &mut LeaseCheckpoints,
        pending: LeaderRequest,
        now_ms: u64,
    ) -> Option<LeaderRequest> {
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

    /// Takes the peers' requests that need no round, and renews their leases.
    /// Call it after applying, because a client's first renewal can arrive together
    /// with the acknowledgement that commits its grant.
    pub(super) fn take_self_confirmed(
        &mut self,
        raft: &Raft,
        lessor: &mut Lessor,
        checkpoints: &mut LeaseCheckpoints,
        appended: &AppendedChanges,
        now_ms: u64,
        turn: &mut Turn,
    ) -> Vec<LeaderRequest> {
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
        answerable
    }

    /// Takes the requests whose response no unapplied entry can change. Removes the completed lease rounds from the turn's reads.
    pub(super) fn take_answerable(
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

    pub(super) fn respond(
        &mut self,
        answerable: Vec<LeaderRequest>,
        local: &mut LeaseRequests,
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
                Requester::Local(number) => local.complete(number, response, turn),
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

    /// Asserts the invariants that hold between turns.
    pub(super) fn check_invariants(&self) {
        debug_assert!(
            self.rounds
                .last_key_value()
                .is_none_or(|(id, _)| *id < self.next_round),
            "round IDs must not be reused"
        );
    }
}
