//! Follower commit. If the leader and one follower are a quorum, that follower commits an entry as soon as both have it on disk,
//! without waiting for its acknowledgement to reach the leader and for the commit index to come back.
//!
//! The leader *offers* its durable index, and records each offer. A follower may then expose entries that the leader has not yet
//! committed, so a read must cover the offers: see `reading`. `docs/internals/replication.md` has the full argument.

use super::Raft;
use crate::MemberId;
use crate::config::FollowerCommit;
use crate::message::{Body, Report};
use crate::output::PeerPhase;
use crate::planted::PlantedBug;

impl Raft {
    /// Sets this member's part in follower commit. The default is [`FollowerCommit::Off`]. It may change at any time, and may
    /// differ between members: safety does not depend on it.
    pub fn set_follower_commit(&mut self, mode: FollowerCommit) {
        self.follower_commit = mode;
    }

    /// The number of entries that this process has committed on an offer, before the leader's commit index covered them.
    #[must_use]
    pub fn follower_commits(&self) -> u64 {
        self.follower_commits
    }

    /// On a leader, offers the entries that have become durable to each follower that could commit them.
    pub(super) fn make_offers(&mut self) {
        let durable = if self.planted(PlantedBug::OfferBeforeFsync) {
            self.log.last_index()
        } else {
            self.writes.durable_index()
        };
        if self.follower_commit != FollowerCommit::Offer
            || durable <= self.hard.commit
            || self.has_lagging_voter()
        {
            return;
        }

        let mut peers = std::mem::take(&mut self.leading.progress);
        for (&peer, progress) in &mut peers {
            let index = durable.min(progress.next - 1);
            let is_useful = progress.takes_offers
                && progress.phase() == PeerPhase::Replicate
                && index > progress.offered.max(self.hard.commit);
            // Only the leader counts voters, because a follower's configuration may be stale.
            let is_safe =
                self.is_confirmed_by_request(peer) || self.planted(PlantedBug::OfferWithoutQuorum);
            if is_useful && is_safe {
                progress.offered = index;
                self.send(peer, Body::Offer { index });
            }
        }
        self.leading.progress = peers;
    }

    /// Whether a voter responds, but lacks entries that are an election timeout old. If the other follower failed with an offer,
    /// reads would have to wait until this one had caught up. A silent voter does not count: reads would then lack a quorum anyway.
    fn has_lagging_voter(&self) -> bool {
        self.leading.progress.iter().any(|(&peer, progress)| {
            (progress.active || progress.was_active)
                && progress.matched < self.leading.last_at_checks[0]
                && self.configuration.is_voter(peer)
        })
    }

    /// On a leader, the highest index that any member may have committed.
    pub(super) fn exposed_index(&self) -> u64 {
        if self.planted(PlantedBug::ReadIgnoresOffers) {
            return self.hard.commit;
        }
        let peers = self.leading.progress.values();
        peers.fold(self.hard.commit, |index, peer| index.max(peer.offered))
    }

    /// On a leader, whether its heartbeats ask for reports.
    pub(super) fn wants_reports(&self) -> bool {
        self.follower_commit == FollowerCommit::Offer || self.exposed_index() > self.hard.commit
    }

    /// On a leader, handles the commit index in a heartbeat response. `round` is `None` unless the response is a report.
    pub(super) fn handle_report(&mut self, from: MemberId, round: Option<u64>, commit: u64) {
        let Some(progress) = self.leading.progress.get_mut(&from) else {
            return;
        };
        progress.takes_offers = round.is_some();

        if let Some(round) = round {
            progress.reported_round = progress.reported_round.max(round);
            // The follower's acknowledgement of these entries may have been lost.
            let committed = commit.min(progress.offered);
            self.commit_to(committed);
        }
    }

    /// On a leader, whether the commit index covers everything that a follower had committed when `round` began.
    pub(super) fn has_reports_for(&self, round: u64) -> bool {
        let peers = self.leading.progress.values();
        let mut ahead = peers.filter(|peer| peer.offered > self.hard.commit);
        if self.planted(PlantedBug::OneReportEndsRound) {
            return ahead.any(|peer| peer.reported_round >= round);
        }
        ahead.all(|peer| peer.reported_round >= round)
    }

    /// On a follower, responds to a heartbeat.
    pub(super) fn handle_heartbeat(&mut self, from: MemberId, round: u64, wants_report: bool) {
        self.following.expects_offers = wants_report && self.follower_commit != FollowerCommit::Off;

        // An earlier process may have committed the recovered entries of this term on an offer, without writing its commit index.
        let recovered = self.recovered_last;
        let knows_its_commits = recovered.term < self.hard.term
            || recovered.index <= self.hard.commit
            || self.planted(PlantedBug::ReportForgetsRestart);
        let report = if !wants_report {
            Report::NotRequested
        } else if self.following.expects_offers && knows_its_commits {
            Report::Given
        } else {
            Report::Declined
        };

        let response = Body::HeartbeatResponse {
            round,
            commit: self.hard.commit,
            matched: self.following.matched,
            report,
        };
        self.send(from, response);
    }

    /// On a follower, records its leader's offer.
    pub(super) fn handle_offer(&mut self, index: u64) {
        if self.follower_commit != FollowerCommit::Off {
            self.following.offer = self.following.offer.max(index);
        }
    }

    /// On a follower, commits the offered entries that are durable here.
    pub(super) fn commit_offered(&mut self) {
        let durable = if self.planted(PlantedBug::OfferTakenBeforeFsync) {
            self.log.last_index()
        } else {
            self.writes.durable_index()
        };
        let index = self.following.offer.min(durable);
        if index <= self.hard.commit {
            return;
        }

        // Only an entry of this term is known to be the leader's, and may be committed by counting copies (Raft paper, figure 8).
        if self.log.term(index) == Some(self.hard.term) || self.planted(PlantedBug::OfferOfOldTerm)
        {
            self.follower_commits += index - self.hard.commit;
            self.commit_to(index);
        }
    }
}
