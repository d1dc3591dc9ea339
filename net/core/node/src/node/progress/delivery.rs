//! A leader steps down if it hears from a quorum, but its entries or its heartbeats do not reach one. That happens on a link that drops
//! large packets, or if only one of the two connections to a peer works.
//!
//! A heartbeat response says how much the follower has received, durable or not, so slow disks are not mistaken for that. The
//! leader sends queries to a follower that receives nothing, which thereby learns that it lacks entries. The follower responds with
//! a report only if data is arriving although its log does not show that: over a slow link, for a snapshot, or on a full disk.
//! It also responds if it reaches too few voters to elect another leader.
//!
//! A member that has stepped down sends large queries over the bulk lane, and yields in elections until all are answered.
//!
//! The body of a query is padding. A report has no body.

use crate::NodeMessage;
use crate::node::Turn;
use crate::phrases::NO_PROGRESS;
use reeve_raft::{Body, MemberId, Message, Raft};
use std::collections::{BTreeMap, BTreeSet};

pub(in crate::node) const KIND_DELIVERY_QUERY: u8 = 64;
pub(in crate::node) const KIND_DELIVERY_REPORT: u8 = 65;

/// Larger than a jumbo frame.
const PADDING: [u8; 10_000] = [0; 10_000];

/// How long a member that has stepped down waits for a report. Its peers may have been removed.
const MAX_SUSPICION_MS: u64 = 300_000;

/// A follower as its leader sees it.
#[derive(Debug, Default)]
struct Follower {
    /// The last index that it has received.
    received: u64,
    /// The parts of a snapshot that it has accepted.
    parts: u64,
    /// When it last sent any message, and a heartbeat response.
    heard_ms: u64,
    heartbeat_ms: u64,
    /// When it last received something, or needed nothing.
    supplied_ms: u64,
}

/// The voters that this member could not supply when it was the leader.
#[derive(Debug)]
struct Suspicion {
    voters: Vec<MemberId>,
    since_ms: u64,
    next_query_ms: u64,
}

#[derive(Debug, Default)]
pub(in crate::node) struct Delivery {
    election_ms: u64,
    timeout_ms: u64,
    now_ms: u64,
    has_ticked: bool,
    /// The followers in `term`, which this member leads.
    followers: BTreeMap<MemberId, Follower>,
    term: u64,
    suspicion: Option<Suspicion>,
    /// When this member, as a follower, last had data from the leader arriving or waiting.
    arrived_ms: Option<u64>,
    /// When this member, as a follower, last got a query from the leader.
    queried_ms: Option<u64>,
    /// The number of voters, other than the leader, to which the host has no connection.
    pub(in crate::node) unreachable_voters: usize,
    /// The members that get a report in the next turn.
    reports: BTreeSet<MemberId>,
}

impl Delivery {
    pub(super) fn new(election_ms: u64, timeout_ms: u64) -> Self {
        Delivery {
            election_ms,
            timeout_ms,
            ..Delivery::default()
        }
    }

    /// Whether this member has stepped down, and its links are not known to work again.
    pub(super) fn is_suspect(&self) -> bool {
        self.suspicion.is_some()
    }

    pub(super) fn arrived_ms(&self) -> Option<u64> {
        self.arrived_ms
    }

    /// Whether the leader has entries that do not reach this member's log.
    pub(super) fn lacks_entries(&self) -> bool {
        (self.queried_ms).is_some_and(|ms| self.now_ms - ms <= self.timeout_ms)
    }

    /// Whether a follower has sent a message within the election timeout.
    pub(super) fn responds(&self, member: MemberId) -> bool {
        let follower = self.followers.get(&member);
        follower.is_some_and(|follower| self.now_ms - follower.heard_ms <= self.election_ms)
    }

    /// Records a peer's message before Raft handles it.
    pub(in crate::node) fn note_message(&mut self, raft: &Raft, message: &Message) {
        let (from, now_ms) = (message.from, self.now_ms);
        match &message.body {
            // A member that campaigns does not follow this one.
            Body::PreVote { .. } => {}
            _ if message.term != raft.term() => {}
            Body::Append { entries, .. } if !entries.is_empty() => self.note_arrival(raft, from),
            body if raft.is_leader() && raft.configuration().is_voter(from) => {
                let has_returned = !self.responds(from);
                let follower = self.followers.entry(from).or_default();
                follower.heard_ms = now_ms;
                if has_returned {
                    (follower.supplied_ms, follower.heartbeat_ms) = (now_ms, now_ms);
                }
                if let Body::HeartbeatResponse { matched, .. } = *body {
                    follower.heartbeat_ms = now_ms;
                    if std::mem::replace(&mut follower.received, matched) < matched {
                        follower.supplied_ms = now_ms;
                    }
                }
            }
            _ => {}
        }
    }

    /// Records the acknowledgement of a snapshot's parts.
    pub(in crate::node) fn note_parts(&mut self, from: MemberId, parts: u64) {
        if let Some(follower) = self.followers.get_mut(&from)
            && std::mem::replace(&mut follower.parts, parts) < parts
        {
            follower.supplied_ms = self.now_ms;
        }
    }

    /// Records that entries or a snapshot are arriving from a member.
    pub(in crate::node) fn note_arrival(&mut self, raft: &Raft, from: MemberId) {
        if raft.leader() == Some(from) {
            self.arrived_ms = Some(self.now_ms);
        }
    }

    pub(in crate::node) fn handle_query(&mut self, raft: &Raft, from: MemberId, padding: &[u8]) {
        if raft.leader() == Some(from) && padding.is_empty() {
            self.queried_ms = Some(self.now_ms);
        }
        let is_recent = |ms| self.now_ms - ms <= self.timeout_ms / 3;
        let voters = raft.configuration().voters().len();
        let can_elect = voters.saturating_sub(1 + self.unreachable_voters) > voters / 2;
        let keeps_leader =
            raft.leader() == Some(from) && (self.arrived_ms.is_some_and(is_recent) || !can_elect);
        if keeps_leader || (!padding.is_empty() && raft.configuration().contains(from)) {
            self.reports.insert(from);
        }
    }

    pub(in crate::node) fn handle_report(&mut self, from: MemberId) {
        if let Some(follower) = self.followers.get_mut(&from) {
            follower.supplied_ms = self.now_ms;
        }
        (self.suspicion).take_if(|suspicion| {
            suspicion.voters.retain(|voter| *voter != from);
            suspicion.voters.is_empty()
        });
    }

    pub(super) fn tick(
        &mut self,
        now_ms: u64,
        raft: &Raft,
        holds_entries: bool,
        awaits_snapshot: impl Fn(MemberId) -> bool,
    ) {
        (self.now_ms, self.has_ticked) = (now_ms, true);
        if holds_entries {
            self.arrived_ms = Some(now_ms);
        }
        if std::mem::replace(&mut self.term, raft.term()) != raft.term() || !raft.is_leader() {
            self.followers.clear();
        }
        let last = raft.last_point().index;
        (self.suspicion).take_if(|suspicion| now_ms - suspicion.since_ms > MAX_SUSPICION_MS);
        for peer in raft.peers() {
            if let Some(follower) = self.followers.get_mut(&peer.member) {
                let is_syncing = follower.received > peer.matched;
                if is_syncing || peer.matched == last || awaits_snapshot(peer.member) {
                    follower.supplied_ms = now_ms;
                }
            }
        }
    }

    /// Sends the due queries and reports, and steps down if necessary. Returns whether it has stepped down.
    pub(super) fn act(&mut self, raft: &mut Raft, turn: &mut Turn) -> bool {
        while let Some(member) = self.reports.pop_first() {
            turn.send(member, KIND_DELIVERY_REPORT, &[]);
        }
        if !std::mem::take(&mut self.has_ticked) {
            return false;
        }
        self.test_links(turn);
        if !raft.is_leader() || raft.term() != self.term {
            return false;
        }
        for (voter, follower) in self.responding_voters(raft) {
            if self.now_ms - follower.supplied_ms >= self.timeout_ms / 3 {
                turn.send(voter, KIND_DELIVERY_QUERY, &[]);
            }
        }
        let voters = self.missing_for_quorum(raft);
        let Some(first) = voters.first() else {
            return false;
        };
        turn.warn(format!(
            "{NO_PROGRESS}: only some of its messages reach member {first:x}; stepping down. Check the network, \
             including the MTU"
        ));
        // A follower that gets no heartbeats still acknowledges its entries.
        let logs = raft
            .peers()
            .filter(|peer| !peer.learner)
            .filter_map(|peer| {
                let follower = self.followers.get(&peer.member);
                let follower = follower.filter(|_| self.responds(peer.member))?;
                Some((follower.received.max(peer.matched), peer.member))
            });
        let successor = logs.max().map(|(_, member)| member);
        raft.step_down(successor);
        self.suspicion = Some(Suspicion {
            voters,
            since_ms: self.now_ms,
            next_query_ms: self.now_ms + self.timeout_ms,
        });
        true
    }

    fn test_links(&mut self, turn: &mut Turn) {
        if let Some(suspicion) = &mut self.suspicion
            && self.now_ms >= suspicion.next_query_ms
        {
            suspicion.next_query_ms = self.now_ms + self.timeout_ms;
            let query = |to: &MemberId| NodeMessage {
                bulk: true,
                ..NodeMessage::new(*to, KIND_DELIVERY_QUERY, &PADDING)
            };
            turn.node_messages
                .extend(suspicion.voters.iter().map(query));
        }
    }

    fn responding_voters(&self, raft: &Raft) -> impl Iterator<Item = (MemberId, &Follower)> {
        let followers = self.followers.iter().map(|(id, follower)| (*id, follower));
        followers.filter(|(id, _)| raft.configuration().is_voter(*id) && self.responds(*id))
    }

    /// The voters that respond but have lacked entries or heartbeats for the timeout, if there is a quorum only with them.
    fn missing_for_quorum(&self, raft: &Raft) -> Vec<MemberId> {
        let mut missing = Vec::new();
        let mut supplied = usize::from(raft.configuration().is_voter(raft.id()));
        for (member, follower) in self.responding_voters(raft) {
            if self.now_ms - follower.supplied_ms.min(follower.heartbeat_ms) >= self.timeout_ms {
                missing.push(member);
            } else {
                supplied += 1;
            }
        }
        let quorum = raft.configuration().voters().len() / 2 + 1;
        if supplied >= quorum || supplied + missing.len() < quorum {
            missing.clear();
        }
        missing
    }
}
