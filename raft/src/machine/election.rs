//! Timers, campaigns and votes.

use super::{Election, LeaderState, Raft};
use crate::MemberId;
use crate::config::Config;
use crate::entry::{EntryKind, LogPoint};
use crate::message::{Body, MAX_PLAUSIBLE};
use crate::output::Role;
use crate::planted::PlantedBug;
use crate::progress::Progress;
use crate::quorum::{self, Tally};
use crate::random::Random;

/// A member that yields campaigns this many election timeouts later than the others.
const YIELDED_TIMEOUTS: u32 = 2;

impl Election {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            random: Random::new(config.seed),
            elapsed: 0,
            heartbeat_elapsed: 0,
            timeout: 0,
            votes: std::collections::BTreeMap::new(),
            transfer: false,
            is_early_pre_vote: false,
            yields: false,
        }
    }
}

/// The kind of campaign to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Campaign {
    /// Run a pre-vote first.
    PreVote,
    /// Start an election in a new term.
    Election,
    /// Start an election in a new term, in which voters vote even if they have recently heard from the leader.
    Transfer,
}

impl Raft {
    /// Advances the timers by one tick. If the process was paused, the application should drop the missed ticks instead of
    /// delivering them late.
    pub fn tick(&mut self) {
        self.election.elapsed = self.election.elapsed.saturating_add(1);
        self.expire_held_messages();
        self.reads.tick(self.config.election_ticks);
        self.repeat_forwarded_reads();
        if self.role == Role::Leader {
            self.tick_leader();
        } else if self.election.elapsed >= self.election.timeout {
            let delay = u32::from(self.election.yields) * YIELDED_TIMEOUTS;
            let overdue = self.election.elapsed - self.election.timeout;
            if self.may_campaign() && overdue >= delay * self.config.election_ticks {
                self.campaign_now();
            } else {
                self.set_leader(None);
            }
        } else if self.role == Role::PreCandidate
            && self
                .election
                .elapsed
                .is_multiple_of(self.config.heartbeat_ticks)
        {
            // Repeat the pre-vote request: a voter may have refused only because it heard from the old leader more recently than
            // this member. If only this member's log can win, waiting for the next timeout could double the failover time.
            self.ask_for_votes();
        }
    }

    fn tick_leader(&mut self) {
        if self.election.elapsed >= self.config.election_ticks {
            self.election.elapsed = 0;
            if !self.quorum_is_active() {
                self.become_follower(self.hard.term, None);
                return;
            }
        }
        if let Some(transfer) = &mut self.leading.transfer {
            transfer.elapsed += 1;
            if transfer.elapsed >= self.config.election_ticks {
                self.leading.transfer = None;
            }
        }
        self.election.heartbeat_elapsed += 1;
        if self.election.heartbeat_elapsed >= self.config.heartbeat_ticks {
            self.election.heartbeat_elapsed = 0;
            self.send_heartbeats();
        }
    }

    /// Starts an election without waiting for the timeout, for example at startup. Has no effect on a leader or a learner, or
    /// while a committed configuration entry is unapplied.
    pub fn campaign(&mut self) {
        if self.role != Role::Leader {
            self.campaign_now();
        }
    }

    /// Sets whether this member leaves the leadership to others, for example because its disk hangs. It then declines transfers,
    /// and campaigns only if no other member has won for two more election timeouts. It still votes.
    pub fn yield_elections(&mut self, yields: bool) {
        self.election.yields = yields;
    }

    /// Makes a leader a follower at once. Unlike the target of a transfer, `successor` is asked to start an election even if it
    /// lacks entries. The entries that are not committed may then be lost.
    pub fn step_down(&mut self, successor: Option<MemberId>) {
        if self.role != Role::Leader {
            return;
        }
        if let Some(successor) = successor.filter(|to| self.leading.progress.contains_key(to)) {
            self.send(successor, Body::TimeoutNow);
        }
        self.become_follower(self.hard.term, None);
    }

    /// The application has evidence that a peer's process is gone: its connections closed and a new one was
    /// refused. If that peer is the leader, this member stops following it and starts a pre-vote
    /// without waiting for the election timeout.
    ///
    /// A wrong report is safe. The pre-vote fails unless a quorum has lost the leader too, and the next
    /// heartbeat ends it. The election timer keeps running, so failover is never later than without
    /// the report. Has no effect without [`Config::pre_vote`], where a campaign would depose a healthy
    /// leader.
    pub fn peer_down(&mut self, peer: MemberId) {
        let follows_peer = self.role == Role::Follower && self.leader == Some(peer);
        if !follows_peer || !self.config.pre_vote {
            return;
        }
        self.set_leader(None);
        if self.election.yields {
            return;
        }
        let timer = (self.election.elapsed, self.election.timeout);
        self.start_campaign(Campaign::PreVote);
        if self.role == Role::PreCandidate {
            (self.election.elapsed, self.election.timeout) = timer;
            self.election.is_early_pre_vote = true;
        }
    }

    fn campaign_now(&mut self) {
        self.start_campaign(if self.config.pre_vote {
            Campaign::PreVote
        } else {
            Campaign::Election
        });
    }

    /// Starts an election immediately if this member is the only voter.
    pub(super) fn campaign_if_alone(&mut self) {
        if self.is_alone() && matches!(self.role, Role::Follower | Role::PreCandidate) {
            self.start_campaign(Campaign::Election);
        }
    }

    /// Whether this member is the only voter.
    pub(super) fn is_alone(&self) -> bool {
        self.configuration.voters() == [self.config.id]
    }

    /// Whether this member may campaign. It must not if its configuration could be out of date by more than one change, which is
    /// possible because, as in etcd, a configuration takes effect only when it is applied.
    fn may_campaign(&self) -> bool {
        let unapplied = self
            .apply
            .first_configuration()
            .is_some_and(|at| at <= self.hard.commit);
        // Peers would reject a term above `MAX_PLAUSIBLE`, and so would this member at its next startup.
        let has_next_term = self.hard.term < MAX_PLAUSIBLE;
        self.configuration.is_voter(self.config.id)
            && !unapplied
            && self.apply.installing.is_none()
            && has_next_term
    }

    pub(super) fn start_campaign(&mut self, campaign: Campaign) {
        assert!(self.role != Role::Leader, "a leader must not campaign");
        if !self.may_campaign() {
            return;
        }
        self.election.elapsed = 0;
        self.randomize_election_timeout();
        self.set_leader(None);
        self.election.votes.clear();
        self.election.transfer = campaign == Campaign::Transfer;
        self.election.is_early_pre_vote = false;
        if campaign == Campaign::PreVote && !self.is_alone() {
            self.role = Role::PreCandidate;
            self.ask_for_votes();
            self.count_vote(self.config.id, true);
        } else {
            self.role = Role::Candidate;
            self.enter_term(self.hard.term + 1);
            self.hard.vote = Some(self.config.id);
            self.ask_for_votes();
        }
    }

    fn ask_for_votes(&mut self) {
        let last = self.log.last();
        let transfer = self.election.transfer;
        let body = match self.role {
            Role::PreCandidate => Body::PreVote { last },
            _ => Body::Vote { last, transfer },
        };
        let own_id = self.config.id;
        let voters = self.configuration.voters().to_vec();
        for voter in voters.into_iter().filter(|&voter| voter != own_id) {
            self.send(voter, body.clone());
        }
    }

    /// Counts a voter's response. This member's own vote counts once it is durable.
    pub(super) fn count_vote(&mut self, voter: MemberId, granted: bool) {
        if !self.configuration.is_voter(voter) {
            return;
        }
        match self.role {
            // Pre-vote requests are repeated, and the latest response counts.
            Role::PreCandidate => self.election.votes.insert(voter, granted),
            _ => Some(*self.election.votes.entry(voter).or_insert(granted)),
        };
        let votes = &self.election.votes;
        let tally = quorum::tally(
            self.configuration
                .voters()
                .iter()
                .map(|id| votes.get(id).copied()),
        );
        match (tally, self.role) {
            (Tally::Pending, _) => {}
            // A voter may hear from the old leader again after granting the pre-vote, and would then ignore a normal vote request.
            // The new term deposes that leader anyway, so the cluster would have no leader for a whole election timeout. Voters do
            // not ignore a transfer campaign.
            (Tally::Won, Role::PreCandidate) if self.election.is_early_pre_vote => {
                self.start_campaign(Campaign::Transfer);
            }
            (Tally::Won, Role::PreCandidate) => self.start_campaign(Campaign::Election),
            (Tally::Won, _) => self.become_leader(),
            // A lost pre-vote does not disrupt the cluster, so keep repeating the request until the timeout.
            (Tally::Lost, Role::PreCandidate) => {}
            (Tally::Lost, _) => {
                self.become_follower(self.hard.term, None);
                self.shorten_election_timeout();
            }
        }
        if self.role == Role::Candidate && !granted {
            self.shorten_election_timeout();
        }
    }

    /// Schedules the next campaign soon, at a new random time, because the current one is likely to end in a split vote. This is
    /// done only with pre-vote, which keeps the extra campaigns from raising the term needlessly.
    fn shorten_election_timeout(&mut self) {
        if self.config.pre_vote {
            let short_timeout = 1 + self
                .election
                .random
                .below(self.config.election_ticks.div_ceil(2));
            let timeout = self.election.elapsed.saturating_add(short_timeout);
            self.election.timeout = self.election.timeout.min(timeout);
        }
    }

    /// Moves to a newer term, clearing the vote and the messages held back in the old term.
    fn enter_term(&mut self, term: u64) {
        assert!(term > self.hard.term, "the term must increase");
        self.hard.term = term;
        self.hard.vote = None;
        self.writes.term_changed();
        self.held_messages.clear();
        self.reads.restart();
        let ended = std::mem::take(&mut self.following);
        if self.planted(PlantedBug::OfferSurvivesTerm) {
            self.following.offer = ended.offer;
        }
    }

    /// Follows `leader`, or waits for one, in `term`.
    pub(super) fn become_follower(&mut self, term: u64, leader: Option<MemberId>) {
        if term > self.hard.term {
            self.enter_term(term);
        }
        self.role = Role::Follower;
        self.set_leader(leader);
        self.leading = LeaderState::default();
        self.election.elapsed = 0;
        self.election.votes.clear();
        self.randomize_election_timeout();
    }

    fn become_leader(&mut self) {
        assert!(
            self.role == Role::Candidate,
            "only a candidate may become leader"
        );
        assert!(
            self.hard.vote == Some(self.config.id),
            "a leader must have voted for itself"
        );
        assert!(
            self.writes.is_term_durable(),
            "a leader's term must be durable"
        );
        self.role = Role::Leader;
        self.set_leader(Some(self.config.id));
        self.election.elapsed = 0;
        self.election.heartbeat_elapsed = 0;
        self.election.votes.clear();
        let next = self.log.last_index() + 1;
        self.leading = LeaderState {
            term_start: next,
            last_at_checks: [next - 1; 2],
            ..LeaderState::default()
        };
        let own_id = self.config.id;
        for member in self
            .configuration
            .members()
            .filter(|&member| member != own_id)
        {
            self.leading.progress.insert(member, Progress::new(next));
        }
        // The next drain sends this entry to all peers, which also serves as a heartbeat.
        self.append(EntryKind::Empty, bytes::Bytes::new());
    }

    /// Sets the leader. A change restarts all pending reads.
    pub(super) fn set_leader(&mut self, leader: Option<MemberId>) {
        if self.leader != leader {
            self.leader = leader;
            self.reads.restart();
        }
    }

    pub(super) fn randomize_election_timeout(&mut self) {
        let election = self.config.election_ticks;
        self.election.timeout = election + self.election.random.below(election);
    }

    /// Whether this member must withhold its vote because it considers the current leader alive (thesis, section 4.2.3).
    pub(super) fn has_live_leader(&self) -> bool {
        let is_leader_alive =
            self.leader.is_some() && self.election.elapsed < self.config.election_ticks;
        self.role == Role::Leader || is_leader_alive
    }

    pub(super) fn handle_pre_vote(&mut self, from: MemberId, term: u64, last: LogPoint) {
        let campaign_term = term + 1;
        let own_last = self.log.last();
        let mut granted = campaign_term > self.hard.term
            && last.is_up_to_date_with(own_last)
            && !self.has_live_leader();
        // All followers learn of a leader's crash at the same moment, so no random timeout separates their campaigns. To avoid a
        // split vote, the member with the more up-to-date log takes priority, and with equal logs the one with the lower ID.
        if self.role == Role::PreCandidate
            && self.election.is_early_pre_vote
            && term == self.hard.term
        {
            granted &= last != own_last || from < self.config.id;
            if granted {
                self.role = Role::Follower;
                self.election.votes.clear();
            } else if self.election.votes.get(&from) != Some(&true) {
                // The other pre-candidate may have rejected this member's request before it noticed that the leader is down.
                self.repeat_pre_vote(from);
            }
        }
        self.send(
            from,
            Body::PreVoteResponse {
                campaign_term,
                granted,
            },
        );
    }

    /// Repeats the pre-vote request to a pre-candidate of lower priority. Priority is a total order, so that member grants the
    /// request and never replies with a request of its own.
    fn repeat_pre_vote(&mut self, rival: MemberId) {
        if self.configuration.is_voter(rival) {
            let last = self.log.last();
            self.send(rival, Body::PreVote { last });
        }
    }

    pub(super) fn handle_vote(&mut self, from: MemberId, last: LogPoint) {
        let can_vote = self.hard.vote.is_none() && self.leader.is_none();
        let granted =
            (can_vote || self.hard.vote == Some(from)) && last.is_up_to_date_with(self.log.last());
        if granted {
            self.election.elapsed = 0;
            if self.hard.vote.is_none() {
                self.hard.vote = Some(from);
                self.writes.term_changed();
            }
        }
        self.send(from, Body::VoteResponse { granted });
    }

    /// The leader is transferring leadership to this member.
    pub(super) fn handle_timeout_now(&mut self) {
        if self.configuration.is_voter(self.config.id) && !self.election.yields {
            self.start_campaign(Campaign::Transfer);
        }
    }
}
