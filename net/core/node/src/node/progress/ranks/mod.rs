//! Leader ranks: a leader hands over to a voter of a better (lower) rank that has stayed fit. Elections ignore the ranks.
//!
//! A follower with a rank above 0 announces it to its leader. A leader that has such a rank, or knows of one, queries all voters,
//! and each reports its rank and whether it is fit. A cluster without ranks therefore exchanges none of these messages.
//!
//! A leader tells all voters of a planned transfer. From these notices, every member computes the same `backoff`, which keeps
//! leadership from circling, and the target of an operator's transfer learns that it must keep the leadership.

mod backoff;
mod wire;

pub(in crate::node) use wire::{KIND_RANK_QUERY, KIND_RANK_REPORT, KIND_TRANSFER_NOTICE};

use crate::node::Turn;
use crate::{NodeMessage, NodeMessageError};
use backoff::Backoffs;
use reeve_raft::{MemberId, PeerStatus, Raft, TransferError};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use wire::{Notice, Purpose, Query, Report};

/// The interval between a leader's queries, and between a follower's announcements.
const POLL_INTERVAL_MS: u64 = 500;

/// A member is fit after this long without a fault.
const PROBATION_MS: u64 = 10_000;

/// The target of an operator's transfer keeps the leadership for this long, whatever its rank.
const HOLD_MS: u64 = 600_000;

/// Why a leader does not hand over to a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The voter does not respond to queries.
    NoReport,
    /// It is shutting down.
    ShuttingDown,
    /// Its disk is full.
    DiskFull,
    /// Its disk or links are faulty.
    Faulty,
    /// It lacks entries, or has not applied them.
    Behind,
    /// It has no connection to a voter that the leader reaches.
    Disconnected,
    /// It is reading its store into the page cache.
    WarmingUp,
    /// Its start or its last fault is too recent.
    Probation,
    /// It did not keep the leadership after the last hand-over.
    Backoff,
    /// An operator has chosen the current leader.
    Moved,
}

impl Obstacle {
    /// The label in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Obstacle::NoReport => "no-report",
            Obstacle::ShuttingDown => "shutting-down",
            Obstacle::DiskFull => "disk-full",
            Obstacle::Faulty => "faulty",
            Obstacle::Behind => "behind",
            Obstacle::Disconnected => "disconnected",
            Obstacle::WarmingUp => "warming-up",
            Obstacle::Probation => "probation",
            Obstacle::Backoff => "backoff",
            Obstacle::Moved => "move-leader",
        }
    }
}

/// A voter that has, or may have, a better rank than the leader, but cannot take over yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandoverWait {
    /// The voter.
    pub member: MemberId,
    /// What the leader waits for.
    pub obstacle: Obstacle,
    /// The remaining time, if the leader knows it.
    pub remaining_ms: Option<u64>,
}

/// A voter's last report in this term.
#[derive(Clone, Copy, Debug)]
struct Standing {
    report: Report,
    received_ms: u64,
}

/// What this member knows about the current term.
#[derive(Debug, Default)]
struct Term {
    number: u64,
    /// The first tick with a leader.
    led_since_ms: Option<u64>,
    standings: BTreeMap<MemberId, Standing>,
    /// Whether the leader has queried this member.
    is_queried: bool,
    next_poll_ms: u64,
}

/// What the host has reported about this member.
#[derive(Debug, Default)]
pub(in crate::node) struct Host {
    pub(in crate::node) rank: u32,
    pub(in crate::node) is_warming_up: bool,
    /// The voters, other than the leader, to which it has no connection.
    pub(in crate::node) unreachable_voters: Vec<MemberId>,
    is_shutting_down: bool,
}

#[derive(Debug, Default)]
pub(in crate::node) struct Ranks {
    pub(in crate::node) host: Host,
    now_ms: u64,
    timeout_ms: u64,
    has_ticked: bool,
    /// Whether any peer has sent a message about ranks since the start.
    has_ranked_peers: bool,
    term: Term,
    /// The index that a fit voter has stored and applied.
    required_index: u64,
    fault: Option<Obstacle>,
    /// `None` during a fault, and before the first leader.
    healthy_since_ms: Option<u64>,
    leader_seen_ms: Option<u64>,
    backoffs: Backoffs,
    /// The term in which this member keeps the leadership for an operator, and until when.
    hold: Option<(u64, u64)>,
    /// When the last planned transfer began.
    noticed_ms: Option<u64>,
    outbox: Vec<NodeMessage>,
}

impl Ranks {
    pub(super) fn new(rank: u32, timeout_ms: u64) -> Self {
        let mut ranks = Ranks {
            timeout_ms,
            ..Ranks::default()
        };
        ranks.host.rank = rank;
        ranks
    }

    fn is_cluster_ranked(&self) -> bool {
        self.host.rank > 0 || self.has_ranked_peers
    }

    /// On a leader, whether any voter has a rank above 0.
    fn has_ranked_voter(&self) -> bool {
        let mut standings = self.term.standings.values();
        self.host.rank > 0 || standings.any(|standing| standing.report.rank > 0)
    }

    /// Whether this member must decline transfers. It passes the leadership on only once, at the beginning of its shutdown.
    pub(super) fn declines_transfers(&self) -> bool {
        self.host.is_shutting_down && self.is_cluster_ranked()
    }

    /// Whether a planned transfer has just begun, so that a moment without a leader is no outage.
    pub(in crate::node) fn expects_new_leader(&self) -> bool {
        (self.noticed_ms).is_some_and(|ms| self.now_ms - ms < self.timeout_ms)
    }

    pub(super) fn tick(
        &mut self,
        now_ms: u64,
        raft: &Raft,
        fault: Option<Obstacle>,
        required_index: u64,
    ) {
        (self.now_ms, self.has_ticked) = (now_ms, true);
        (self.fault, self.required_index) = (fault, required_index);
        self.follow_term(raft);

        if let Some(leader) = raft.leader() {
            self.leader_seen_ms = Some(now_ms);
            let since_ms = *self.term.led_since_ms.get_or_insert(now_ms);
            self.backoffs.note_tenure(leader, now_ms - since_ms);
        }

        // A failover is not this member's fault, but a longer time without a leader means that it was cut off.
        let is_attached = (self.leader_seen_ms).is_some_and(|ms| now_ms - ms < 2 * self.timeout_ms);
        let is_healthy = is_attached && fault.is_none();
        self.healthy_since_ms = is_healthy.then(|| self.healthy_since_ms.unwrap_or(now_ms));
    }

    fn follow_term(&mut self, raft: &Raft) {
        if self.term.number != raft.term() {
            self.term = Term {
                number: raft.term(),
                ..Term::default()
            };
        }
        let is_voter = |member| raft.configuration().is_voter(member);
        self.term.standings.retain(|member, _| is_voter(*member));
    }

    pub(in crate::node) fn begin_shutdown(&mut self, raft: &mut Raft) {
        self.host.is_shutting_down = true;
        if !self.declines_transfers() {
            return;
        }
        raft.yield_elections(true);
        if let Some(leader) = raft.leader().filter(|_| !raft.is_leader()) {
            self.send_report(leader, Some(Obstacle::ShuttingDown));
        }
    }

    pub(in crate::node) fn handle_message(
        &mut self,
        raft: &Raft,
        from: MemberId,
        kind: u8,
        body: &[u8],
    ) -> Result<(), NodeMessageError> {
        if !raft.configuration().contains(from) {
            return Ok(());
        }
        self.follow_term(raft);

        match kind {
            KIND_RANK_QUERY => {
                let obstacle = self.own_obstacle(raft, &Query::decode(body)?);
                self.term.is_queried |= raft.leader() == Some(from);
                self.send_report(from, obstacle);
            }
            KIND_RANK_REPORT => {
                let standing = Standing {
                    report: Report::decode(body)?,
                    received_ms: self.now_ms,
                };
                self.term.standings.insert(from, standing);
            }
            _ => self.note_transfer(raft, from, Notice::decode(body)?),
        }
        self.has_ranked_peers = true;
        Ok(())
    }

    fn send_report(&mut self, to: MemberId, obstacle: Option<Obstacle>) {
        let rank = self.host.rank;
        self.outbox.push(Report { rank, obstacle }.to_message(to));
    }

    /// Why this member is not fit to lead, if it is not.
    fn own_obstacle(&self, raft: &Raft, query: &Query) -> Option<Obstacle> {
        let host = &self.host;
        let is_behind = raft.durable_index().min(raft.applied_index()) < query.required_index;
        let mut unreachable = host.unreachable_voters.iter();
        let is_disconnected = unreachable.any(|voter| query.responding_voters.contains(voter));
        let is_proven = (self.healthy_since_ms).is_some_and(|ms| self.now_ms - ms >= PROBATION_MS);

        (host.is_shutting_down.then_some(Obstacle::ShuttingDown))
            .or(self.fault)
            .or(is_behind.then_some(Obstacle::Behind))
            .or(is_disconnected.then_some(Obstacle::Disconnected))
            .or(host.is_warming_up.then_some(Obstacle::WarmingUp))
            .or((!is_proven).then_some(Obstacle::Probation))
    }

    /// Sends the due messages, and hands over if a better voter is fit. Returns whether Raft has new output.
    pub(super) fn act(
        &mut self,
        raft: &mut Raft,
        responds: impl Fn(MemberId) -> bool,
        turn: &mut Turn,
    ) -> bool {
        let mut has_begun = false;
        if std::mem::take(&mut self.has_ticked) && self.term.number == raft.term() {
            self.poll(raft, responds);
            has_begun = self.hand_over(raft, turn);
        }
        self.flush(turn);
        has_begun
    }

    pub(in crate::node) fn flush(&mut self, turn: &mut Turn) {
        turn.node_messages.append(&mut self.outbox);
    }

    /// Queries the voters, or announces this member's rank to a leader that has not asked for it.
    fn poll(&mut self, raft: &Raft, responds: impl Fn(MemberId) -> bool) {
        let Some(leader) = raft.leader() else {
            return;
        };
        if self.now_ms < self.term.next_poll_ms || !self.has_ranked_voter() {
            return;
        }
        self.term.next_poll_ms = self.now_ms + POLL_INTERVAL_MS;

        if raft.is_leader() {
            let query = Query {
                required_index: self.required_index,
                responding_voters: other_voters(raft).filter(|id| responds(*id)).collect(),
            };
            (self.outbox).extend(other_voters(raft).map(|to| query.to_message(to)));
        } else if !self.term.is_queried && raft.configuration().is_voter(raft.id()) {
            self.send_report(leader, Some(Obstacle::NoReport));
        }
    }

    fn hand_over(&mut self, raft: &mut Raft, turn: &mut Turn) -> bool {
        if raft.transferring_to().is_some() || self.host.is_shutting_down {
            return false;
        }
        let best = (self.better_voters(raft))
            .filter(|peer| self.wait_for(peer.member).is_none())
            .min_by_key(|peer| (self.rank_of(peer.member), Reverse(peer.matched)));
        let Some(to) = best.map(|peer| peer.member) else {
            return false;
        };

        turn.info(format!(
            "transferring leadership to member {to:x}, whose leader rank {} is better than this member's {}",
            self.rank_of(to),
            self.host.rank
        ));
        let attempt = self.backoffs.attempts(to).saturating_add(1);
        self.transfer(raft, to, Purpose::Rank { attempt }).is_ok()
    }

    /// Transfers the leadership at the host's request: for a shutdown, and otherwise for an operator.
    pub(in crate::node) fn transfer_on_request(
        &mut self,
        raft: &mut Raft,
        to: MemberId,
    ) -> Result<(), TransferError> {
        if self.host.is_shutting_down {
            return self.transfer(raft, to, Purpose::Shutdown);
        }
        if raft.is_leader() && to == raft.id() {
            self.hold = Some((raft.term(), self.now_ms + HOLD_MS));
        }
        self.transfer(raft, to, Purpose::Operator)
    }

    fn transfer(
        &mut self,
        raft: &mut Raft,
        to: MemberId,
        purpose: Purpose,
    ) -> Result<(), TransferError> {
        raft.transfer_leadership(to)?;
        if self.is_cluster_ranked() {
            let notice = Notice {
                term: raft.term(),
                transferee: to,
                purpose,
            };
            (self.outbox).extend(other_voters(raft).map(|voter| notice.to_message(voter)));
            self.note_transfer(raft, raft.id(), notice);
        }
        Ok(())
    }

    fn note_transfer(&mut self, raft: &Raft, from: MemberId, notice: Notice) {
        let (to, next_term) = (notice.transferee, notice.term.saturating_add(1));
        self.noticed_ms = Some(self.now_ms);
        self.backoffs.refund(from, notice.term);

        match notice.purpose {
            Purpose::Rank { attempt } if raft.configuration().is_voter(to) => {
                self.backoffs.charge(to, attempt, next_term, self.now_ms);
            }
            Purpose::Operator if to == raft.id() => {
                self.hold = Some((next_term, self.now_ms + HOLD_MS));
            }
            _ => {}
        }
    }

    /// A voter that has not reported counts as having the default rank.
    fn rank_of(&self, member: MemberId) -> u32 {
        let standing = self.term.standings.get(&member);
        standing.map_or(0, |standing| standing.report.rank)
    }

    fn better_voters<'a>(&'a self, raft: &'a Raft) -> impl Iterator<Item = PeerStatus> + 'a {
        (raft.peers()).filter(|peer| !peer.learner && self.rank_of(peer.member) < self.host.rank)
    }

    /// An election timeout can be shorter than the interval between two reports.
    fn is_stale(&self, standing: &Standing) -> bool {
        self.now_ms - standing.received_ms > self.timeout_ms.max(2 * POLL_INTERVAL_MS)
    }

    /// What the voter itself has recently reported.
    fn reported_obstacle(&self, member: MemberId) -> Option<Obstacle> {
        let standing = self.term.standings.get(&member);
        let standing = standing.filter(|standing| !self.is_stale(standing));
        standing.map_or(Some(Obstacle::NoReport), |standing| {
            standing.report.obstacle
        })
    }

    fn wait_for(&self, member: MemberId) -> Option<HandoverWait> {
        let timed = |obstacle, until_ms: u64| {
            (self.now_ms < until_ms).then(|| (obstacle, Some(until_ms - self.now_ms)))
        };
        let hold = self.hold.filter(|(term, _)| *term == self.term.number);

        let (obstacle, remaining_ms) = hold
            .and_then(|(_, until_ms)| timed(Obstacle::Moved, until_ms))
            .or_else(|| Some((self.reported_obstacle(member)?, None)))
            .or_else(|| timed(Obstacle::Backoff, self.backoffs.until_ms(member)))?;
        Some(HandoverWait {
            member,
            obstacle,
            remaining_ms,
        })
    }

    /// On a leader, why each voter of a better rank does not lead.
    pub(in crate::node) fn waits(&self, raft: &Raft) -> Vec<HandoverWait> {
        let better = self.better_voters(raft);
        better
            .filter_map(|peer| self.wait_for(peer.member))
            .collect()
    }

    /// The order in which a leader that must leave prefers its successors; lower is better. It cannot wait, so a voter that has
    /// only just started counts with its rank. Without ranks, all voters are equal.
    pub(in crate::node) fn successor_order(&self, peer: &PeerStatus) -> u64 {
        if !self.has_ranked_voter() {
            return 0;
        }

        // A voter may not have been queried yet, so only one that has stopped reporting is unwell.
        let standing = self.term.standings.get(&peer.member);
        let has_gone_silent = standing.is_some_and(|standing| self.is_stale(standing));
        let is_unwell = has_gone_silent
            || matches!(
                self.reported_obstacle(peer.member),
                Some(
                    Obstacle::ShuttingDown
                        | Obstacle::DiskFull
                        | Obstacle::Faulty
                        | Obstacle::Behind
                )
            );
        let has_failed = self.now_ms < self.backoffs.until_ms(peer.member);
        if is_unwell || has_failed || peer.matched < self.required_index {
            u64::MAX
        } else {
            self.rank_of(peer.member).into()
        }
    }
}

/// Empty unless this member leads.
fn other_voters(raft: &Raft) -> impl Iterator<Item = MemberId> {
    let voters = raft.peers().filter(|peer| !peer.learner);
    voters.map(|peer| peer.member)
}
