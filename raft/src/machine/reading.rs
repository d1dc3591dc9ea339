//! Linearizable reads: ReadIndex rounds, and forwarding from followers.

use super::Raft;
use crate::error::ReadError;
use crate::message::{Body, ReadContext};
use crate::output::Role;
use crate::planted::PlantedBug;
use crate::quorum;
use crate::reads::Reader;
use crate::{MemberId, ReadId};

impl Raft {
    /// Requests the read index for a linearizable read, on any member. It appears in [`Output::reads`](crate::Output::reads) once a
    /// leader is reachable. The application chooses the IDs. A read cannot be cancelled; the application ignores a result that it
    /// no longer needs.
    ///
    /// # Errors
    /// [`ReadError::TooMany`].
    pub fn read_index(&mut self, id: ReadId) -> Result<(), ReadError> {
        let limit = self.config.max_waiting_reads;
        if self.reads.len() >= limit {
            return Err(ReadError::TooMany { limit });
        }
        self.reads.add(Reader::Local(id));
        Ok(())
    }

    /// Whether the state machine may serve linearizable reads without a read index. That holds if this member is the only voter and
    /// has applied an entry of its term, because its state machine then contains every acknowledged write.
    #[must_use]
    pub fn local_reads_valid(&self) -> bool {
        self.is_alone()
            && self.role == Role::Leader
            && self.apply.applied >= self.leading.term_start
    }

    /// Starts one heartbeat round for all waiting reads, unless the maximum number of rounds is already in flight.
    pub(super) fn serve_reads(&mut self) {
        // A confirmed round may have been waiting for the commit index.
        if self.reads.oldest_round().is_some() {
            self.confirm_rounds();
        }

        if !self.reads.has_waiting() || !self.is_term_committed() {
            return;
        }
        if self.is_alone() || self.planted(PlantedBug::StaleReadIndex) {
            let readers = self.reads.take_waiting();
            self.respond_to_readers(readers, self.hard.commit);
        } else if self.reads.can_begin() {
            self.reads.begin(self.exposed_index());
            self.send_heartbeats();
        }
    }

    /// Ends the rounds that a majority has confirmed, and whose read index is known to be committed.
    pub(super) fn confirm_rounds(&mut self) {
        let own_id = self.config.id;
        let progress = &self.leading.progress;
        let scratch = &mut self.leading.scratch;
        scratch.clear();
        scratch.extend(
            self.configuration
                .voters()
                .iter()
                .map(|voter| match progress.get(voter) {
                    Some(progress) => progress.round,
                    None if *voter == own_id => u64::MAX,
                    None => 0,
                }),
        );
        let confirmed = quorum::quorum_value(scratch);

        while self.may_end_round(confirmed)
            && let Some(round) = self.reads.finish()
        {
            self.respond_to_readers(round.readers, round.exposed.min(self.hard.commit));
        }
    }

    /// Whether the oldest round may end. The reports make reads independent of the followers' fsyncs, which may hang.
    fn may_end_round(&self, confirmed: u64) -> bool {
        self.reads.oldest_round().is_some_and(|round| {
            round.number <= confirmed
                && (round.exposed <= self.hard.commit || self.has_reports_for(round.number))
        })
    }

    fn respond_to_readers(&mut self, readers: impl IntoIterator<Item = Reader>, index: u64) {
        for reader in readers {
            match reader {
                Reader::Local(_) => self.reads.complete_local(reader, index),
                Reader::Peer(member, context) => {
                    let response = Body::ReadIndexResponse {
                        context,
                        index,
                        is_provisional: false,
                    };
                    self.send(member, response);
                }
            }
        }
    }

    /// Forwards the waiting reads to the leader.
    pub(super) fn forward_reads(&mut self) {
        let (Role::Follower, Some(leader)) = (self.role, self.leader) else {
            return;
        };
        if self.reads.can_forward() {
            let number = self.reads.forward();
            self.request_read_index(leader, number, self.following.expects_offers);
        }
    }

    fn request_read_index(&mut self, leader: MemberId, number: u64, accepts_provisional: bool) {
        let context = ReadContext {
            incarnation: self.config.incarnation,
            number,
        };
        let request = Body::ReadIndex {
            context,
            accepts_provisional,
        };
        self.send(leader, request);
    }

    /// Repeats the requests that have had no response for three heartbeat intervals, because a reconnection loses messages. A request
    /// keeps its number, so a response that is only late still counts. A provisional index may never be committed, so a request that
    /// has one is repeated at once, and no repetition accepts another.
    pub(super) fn repeat_forwarded_reads(&mut self) {
        let (Role::Follower, Some(leader)) = (self.role, self.leader) else {
            return;
        };
        let interval = self.config.heartbeat_ticks.saturating_mul(3);
        for number in self.reads.overdue(interval) {
            self.request_read_index(leader, number, false);
        }
    }

    pub(super) fn handle_read_index(
        &mut self,
        from: MemberId,
        context: ReadContext,
        accepts_provisional: bool,
    ) {
        if self.role != Role::Leader || !self.configuration.contains(from) {
            return;
        }

        let index = self.exposed_index();
        let is_provisional = index > self.hard.commit;
        if self.is_confirmed_by_request(from) && (accepts_provisional || !is_provisional) {
            let response = Body::ReadIndexResponse {
                context,
                index,
                is_provisional,
            };
            self.send(from, response);
        } else if self.reads.len() < self.config.max_waiting_reads {
            self.reads.add(Reader::Peer(from, context));
        }
    }

    /// Whether a ReadIndex request of the current term from `peer` makes the heartbeat round unnecessary.
    ///
    /// A round proves that each member of a quorum was still in this term at some time after the reads arrived, so that no later
    /// leader can have committed anything before then. The request proves that for `peer`, which sent it after its reads arrived,
    /// and handling it proves that for the leader. `docs/internals/replication.md` has the full argument.
    #[must_use]
    pub fn is_confirmed_by_request(&self, peer: MemberId) -> bool {
        let configuration = &self.configuration;
        let is_quorum = configuration.is_voter(self.config.id)
            && configuration.is_voter(peer)
            && quorum::majority(configuration.voters().len()) <= 2;
        self.is_term_committed()
            && self.apply.first_configuration().is_none()
            && (is_quorum || self.planted(PlantedBug::ReadConfirmedByMinority))
    }

    pub(super) fn handle_read_index_response(
        &mut self,
        context: ReadContext,
        index: u64,
        is_provisional: bool,
    ) {
        if context.incarnation != self.config.incarnation {
            return;
        }

        if is_provisional && !self.planted(PlantedBug::ProvisionalIndexReleased) {
            self.reads.hold_until(context.number, index);
        } else {
            self.reads.handle_response(context.number, index);
        }
    }

    /// Hands out the provisional read indexes that are now committed. The application never sees the others, whose entries could be
    /// lost in an election.
    pub(super) fn release_provisional_reads(&mut self) {
        while let Some((number, index)) = self.reads.held_up_to(self.hard.commit) {
            self.reads.handle_response(number, index);
        }
    }
}
