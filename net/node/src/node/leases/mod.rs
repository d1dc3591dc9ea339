//! Questions about leases, which only the leader can answer, asked on any member.
//!
//! A member that does not lead asks the leader by parcel, and asks again when nothing comes or the leader changes. The
//! leader first puts the lease's end off, and then makes sure by a round of heartbeats that it still leads: whoever leads
//! next was elected after that round began, so that it gives the lease its whole life from a later moment on. By then
//! everything of earlier terms is applied too, and a lease that one of them has ended is not said to live.

mod expiry;
mod wire;

pub(super) use expiry::{Expiry, note_lease};
pub(super) use wire::{KIND_LEASE_REQUESTS, KIND_LEASE_RESPONSES};

use crate::node::{Node, Turn};
use crate::parcel::{Parcel, ParcelError, encode_parcel};
use reeve_engine::disk::Disk;
use reeve_engine::lease::Renewal;
use reeve_raft::{MemberId, ReadId};
use std::collections::BTreeMap;

/// Reads of the host have ids below this one; the rounds that confirm leadership have ids from here on.
pub(crate) const FIRST_ROUND: ReadId = 1 << 63;

/// Questions that wait here at most, and at the leader for one member.
const MAX_WAITING: usize = 1 << 16;

/// After so many ticks a question is asked again: it or its answer may be lost.
const RETRY_TICKS: u64 = 3;

/// A question that waits longer than so many election timeouts is forgotten: nobody waits any more.
const EXPIRY_ELECTION_TIMEOUTS: u32 = 20;

/// What a client wants of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseRequest {
    /// That it lives on.
    KeepAlive(i64),
    /// To know how long it lives.
    TimeToLive(i64),
}

impl LeaseRequest {
    fn lease(self) -> i64 {
        match self {
            LeaseRequest::KeepAlive(id) | LeaseRequest::TimeToLive(id) => id,
        }
    }
}

/// What the leader says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseResponse {
    /// It lives on for so many seconds. 0: it does not exist, or its end is committed.
    KeptAlive(i64),
    /// Seconds granted, and seconds left (negative while its end is not committed yet); `None` if it does not exist.
    TimeToLive(Option<(i64, i64)>),
}

/// Too many questions wait already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{MAX_WAITING} lease requests are already pending")]
pub struct TooManyLeaseRequests;

/// Who is to be answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Requester {
    /// A question of this member, by number.
    Here(u64),
    /// One of another member, by the number it has there.
    Peer(MemberId, u64),
}

/// A question that was asked here and is not answered.
#[derive(Debug)]
struct PendingRequest {
    /// The host's name for it.
    name: u64,
    request: LeaseRequest,
    since: u64,
    /// The tick at which the leader was asked last; `None` while it is still to be asked.
    asked: Option<u64>,
}

/// A question that this member answers as leader.
#[derive(Clone, Copy, Debug)]
struct LeaderRequest {
    requester: Requester,
    request: LeaseRequest,
    /// Seconds for which the lease was renewed.
    renewed: Option<i64>,
}

#[derive(Debug)]
pub(crate) struct LeaseRequests {
    open: BTreeMap<u64, PendingRequest>,
    /// Open ones that the leader is still to be asked.
    due: Vec<u64>,
    next_number: u64,
    ticks: u64,
    timeout_ticks: u64,
    /// What is to be looked at with the next turn.
    arrived: Vec<LeaderRequest>,
    /// What waits for a round, by the round's id.
    rounds: BTreeMap<ReadId, Vec<LeaderRequest>>,
    next_round: ReadId,
    /// Keepalives that wait for the end of their lease.
    expiring: BTreeMap<Requester, LeaseRequest>,
    /// Leases have come or gone since `expiring` was looked through.
    has_changed: bool,
    /// Answers that have come by parcel.
    answered: Vec<(u64, LeaseResponse)>,
}

impl LeaseRequests {
    /// Numbers begin with a part that follows from the incarnation, so that a late answer to what an earlier process has
    /// asked is not taken for one to this process.
    pub(crate) fn new(incarnation: u64, election_ticks: u32) -> Self {
        let mixed = incarnation.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        LeaseRequests {
            open: BTreeMap::new(),
            due: Vec::new(),
            next_number: mixed & !u64::from(u32::MAX) | 1,
            ticks: 0,
            timeout_ticks: u64::from(election_ticks.saturating_mul(EXPIRY_ELECTION_TIMEOUTS)),
            arrived: Vec::new(),
            rounds: BTreeMap::new(),
            next_round: FIRST_ROUND,
            expiring: BTreeMap::new(),
            has_changed: false,
            answered: Vec::new(),
        }
    }

    /// A heartbeat interval has passed, on a member that leads or not. One that leads loses no question on its way.
    pub(crate) fn tick(&mut self, leads: bool) {
        self.ticks += 1;
        let oldest = self.ticks.saturating_sub(self.timeout_ticks);
        self.open.retain(|_, open| open.since >= oldest);
        if leads {
            return;
        }
        for (number, open) in &mut self.open {
            let is_late = |asked| self.ticks.saturating_sub(asked) >= RETRY_TICKS;
            if open.asked.is_some_and(is_late) {
                open.asked = None;
                self.due.push(*number);
            }
        }
    }

    /// A lease has come or gone.
    pub(crate) fn changed(&mut self) {
        self.has_changed = true;
    }

    /// Whether there are questions that the leader is still to be asked.
    pub(crate) fn are_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Whether anybody waits for the end of a lease.
    pub(crate) fn awaits_revoke(&self) -> bool {
        !self.expiring.is_empty()
    }

    /// Leadership has changed: whoever leads now is asked anew, also if it is this member.
    pub(crate) fn restart(&mut self) {
        self.arrived.clear();
        self.rounds.clear();
        self.expiring.clear();
        for open in self.open.values_mut() {
            open.asked = None;
        }
        self.due = self.open.keys().copied().collect();
    }

    /// How many questions of one peer this leader works on.
    fn count_of(&self, member: MemberId) -> usize {
        let asked = self.rounds.values().flatten().chain(&self.arrived);
        let requesters = asked
            .map(|asked| &asked.requester)
            .chain(self.expiring.keys());
        requesters
            .filter(|requester| matches!(requester, Requester::Peer(peer, _) if *peer == member))
            .count()
    }

    /// Takes a question of the host in.
    fn add(&mut self, name: u64, request: LeaseRequest) {
        let number = self.next_number;
        self.next_number += 1;
        let open = PendingRequest {
            name,
            request,
            since: self.ticks,
            asked: None,
        };
        self.open.insert(number, open);
        self.due.push(number);
    }

    /// The questions that are to be asked now; they count as asked.
    fn take_due(&mut self) -> Vec<(u64, LeaseRequest)> {
        let mut taken = Vec::new();
        for number in std::mem::take(&mut self.due) {
            // It may be answered or forgotten by now.
            if let Some(open) = self.open.get_mut(&number) {
                open.asked = Some(self.ticks);
                taken.push((number, open.request));
            }
        }
        taken
    }

    /// The questions asked here that this member, now leader, has not looked at.
    fn take_own(&mut self) {
        for (number, request) in self.take_due() {
            self.arrived.push(LeaderRequest {
                requester: Requester::Here(number),
                request,
                renewed: None,
            });
        }
    }
}

impl<D: Disk> Node<D> {
    /// Asks something about a lease. The answer comes in [`Turn::lease_answers`] under `name`, the host's own; it never
    /// comes if no leader can be reached, or if the end of the lease cannot be committed, so the host gives up after some
    /// time.
    ///
    /// # Errors
    /// Too many questions wait already.
    pub fn submit_lease_request(
        &mut self,
        name: u64,
        request: LeaseRequest,
    ) -> Result<(), TooManyLeaseRequests> {
        let requests = &mut self.lease_requests;
        if requests.open.len() >= MAX_WAITING {
            return Err(TooManyLeaseRequests);
        }
        requests.add(name, request);
        Ok(())
    }

    /// Begins with what has been asked since the last turn, or asks the leader.
    pub(crate) fn start_lease_requests(&mut self, now_ms: u64, turn: &mut Turn) {
        self.deliver_lease_responses(turn);
        if !self.raft.is_leader() {
            if let Some(leader) = self.raft.leader() {
                self.forward_lease_requests(leader, turn);
            }
        } else if self.lessor.is_primary() {
            self.lease_requests.take_own();
            self.process_lease_requests(now_ms);
        }
    }

    fn forward_lease_requests(&mut self, leader: MemberId, turn: &mut Turn) {
        let term = self.raft.term();
        let due = self.lease_requests.take_due();
        for requests in due.chunks(wire::MAX_PER_PARCEL) {
            turn.parcels.push(Parcel {
                to: leader,
                bulk: false,
                bytes: encode_parcel(KIND_LEASE_REQUESTS, &wire::encode_requests(term, requests)),
            });
        }
    }

    /// Puts the ends of leases off, and begins a round for all that may then be answered.
    fn process_lease_requests(&mut self, now_ms: u64) {
        let mut asked = std::mem::take(&mut self.lease_requests.arrived);
        if std::mem::take(&mut self.lease_requests.has_changed) {
            let expiring = std::mem::take(&mut self.lease_requests.expiring);
            asked.extend(
                expiring
                    .into_iter()
                    .map(|(requester, request)| LeaderRequest {
                        requester,
                        request,
                        renewed: None,
                    }),
            );
        }
        if asked.is_empty() {
            return;
        }
        let mut group = Vec::new();
        for mut request in asked {
            let renewal = match request.request {
                LeaseRequest::KeepAlive(id) => self.lessor.renew(id, now_ms),
                LeaseRequest::TimeToLive(_) => Renewal::Unknown,
            };
            request.renewed = match renewal {
                Renewal::Renewed(ttl) => Some(ttl),
                Renewal::Unknown | Renewal::NotPrimary => None,
                Renewal::Expired => {
                    let LeaderRequest {
                        requester, request, ..
                    } = request;
                    self.lease_requests.expiring.insert(requester, request);
                    continue;
                }
            };
            group.push(request);
        }
        if group.is_empty() {
            return;
        }
        let id = self.lease_requests.next_round;
        if self.raft.read_index(id).is_ok() {
            self.lease_requests.next_round += 1;
            self.lease_requests.rounds.insert(id, group);
        } else {
            self.lease_requests.arrived = group;
        }
    }

    /// Takes the rounds out of the reads that are ready, and answers what has waited for them.
    pub(crate) fn end_lease_rounds(&mut self, now_ms: u64, turn: &mut Turn) {
        let ended: Vec<ReadId> = turn.reads.extract_if(.., |id| *id >= FIRST_ROUND).collect();
        let mut answers: BTreeMap<MemberId, Vec<(u64, LeaseResponse)>> = BTreeMap::new();
        for id in ended {
            // A round of an earlier leadership is not known any more.
            let group = self.lease_requests.rounds.remove(&id);
            for asked in group.into_iter().flatten() {
                let Some(answer) = self.lease_response(asked, now_ms) else {
                    turn.work_left = true;
                    continue;
                };
                match asked.requester {
                    Requester::Here(number) => self.complete_lease_request(number, answer, turn),
                    Requester::Peer(member, number) => {
                        answers.entry(member).or_default().push((number, answer));
                    }
                }
            }
        }
        for (to, answers) in answers {
            for answers in answers.chunks(wire::MAX_PER_PARCEL) {
                turn.parcels.push(Parcel {
                    to,
                    bulk: false,
                    bytes: encode_parcel(KIND_LEASE_RESPONSES, &wire::encode_responses(answers)),
                });
            }
        }
    }

    /// What may be answered now that this member is known to have led. `None` if the question needs another look.
    fn lease_response(&mut self, asked: LeaderRequest, now_ms: u64) -> Option<LeaseResponse> {
        let id = asked.request.lease();
        match asked.request {
            LeaseRequest::KeepAlive(_) if !self.lessor.contains(id) => {
                Some(LeaseResponse::KeptAlive(0))
            }
            LeaseRequest::KeepAlive(_) => match asked.renewed {
                Some(ttl) => Some(LeaseResponse::KeptAlive(ttl)),
                // It was granted in the meantime.
                None => {
                    self.lease_requests.arrived.push(asked);
                    None
                }
            },
            LeaseRequest::TimeToLive(_) => {
                let granted = self.lessor.granted_ttl(id);
                let times = granted.zip(self.lessor.remaining_ttl(id, now_ms));
                Some(LeaseResponse::TimeToLive(times))
            }
        }
    }

    fn complete_lease_request(&mut self, number: u64, answer: LeaseResponse, turn: &mut Turn) {
        if let Some(open) = self.lease_requests.open.remove(&number) {
            turn.lease_answers.push((open.name, answer));
        }
    }

    /// Takes questions of another member. Those that this member cannot answer are dropped: they will be asked again.
    pub(crate) fn handle_lease_requests(
        &mut self,
        from: MemberId,
        bytes: &[u8],
    ) -> Result<(), ParcelError> {
        let (term, requests) = wire::decode_requests(bytes)?;
        if !self.raft.is_leader()
            || self.raft.term() != term
            || !self.raft.configuration().contains(from)
        {
            return Ok(());
        }
        let mut room = MAX_WAITING.saturating_sub(self.lease_requests.count_of(from));
        for (number, request) in requests {
            let requester = Requester::Peer(from, number);
            // It may be asked again while it waits for the lease's end.
            if room > 0 && !self.lease_requests.expiring.contains_key(&requester) {
                room -= 1;
                self.lease_requests.arrived.push(LeaderRequest {
                    requester,
                    request,
                    renewed: None,
                });
            }
        }
        Ok(())
    }

    /// Takes the leader's answers; they come out of the next turn.
    pub(crate) fn handle_lease_responses(&mut self, bytes: &[u8]) -> Result<(), ParcelError> {
        let answers = wire::decode_responses(bytes)?;
        self.lease_requests.answered.extend(answers);
        Ok(())
    }

    /// Gives out the answers that have come by parcel.
    fn deliver_lease_responses(&mut self, turn: &mut Turn) {
        for (number, answer) in std::mem::take(&mut self.lease_requests.answered) {
            self.complete_lease_request(number, answer, turn);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_resent_after_a_leader_change_or_a_timeout() {
        let mut requests = LeaseRequests::new(3, 10);
        requests.add(1, LeaseRequest::KeepAlive(5));
        assert_eq!(requests.take_due().len(), 1);
        assert_eq!(requests.take_due().len(), 0);
        requests.restart();
        assert_eq!(requests.take_due().len(), 1);
        for _ in 0..RETRY_TICKS {
            assert_eq!(requests.take_due().len(), 0);
            requests.tick(false);
        }
        assert_eq!(requests.take_due().len(), 1);
        for _ in 0..RETRY_TICKS {
            requests.tick(true);
        }
        assert_eq!(requests.take_due().len(), 0, "a leader does not resend");
        for _ in 0..200 {
            requests.tick(false);
        }
        assert!(requests.open.is_empty(), "the request has expired");
        assert!(requests.take_due().is_empty());
    }
}
