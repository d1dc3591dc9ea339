//! Incoming messages: validation, term handling and dispatch.

use super::Raft;
use super::following::AppendRequest;
use crate::MemberId;
use crate::entry::LogPoint;
use crate::error::StepError;
use crate::message::{Body, MAX_PLAUSIBLE, MAX_SNAPSHOT_INDEX, MAX_TERM_LEAP, Message};
use crate::output::Role;

impl Raft {
    /// Handles a message from a peer.
    ///
    /// # Errors
    /// [`StepError`] for a message that no correct peer sends; it had no effect. Stale messages are not errors.
    pub fn step(&mut self, message: Message) -> Result<(), StepError> {
        check(&message, self.config.id)?;
        if message.term > self.hard.term + MAX_TERM_LEAP {
            return Err(StepError::Malformed {
                from: message.from,
                what: "its term is too far ahead of this member's",
            });
        }
        let Message {
            from, term, body, ..
        } = message;
        if let Body::PreVote { last } = body {
            self.handle_pre_vote(from, term, last);
            return Ok(());
        }
        // A voter that grants a pre-vote need not have reached the candidate's term.
        let may_lag = matches!(body, Body::PreVoteResponse { .. });
        if term < self.hard.term && !may_lag {
            self.step_stale(from, body);
            return Ok(());
        }
        if term > self.hard.term && !self.adopt_term(from, term, &body) {
            return Ok(());
        }
        if body.is_from_leader() {
            self.accept_leader(from, term)?;
        }
        self.dispatch(from, body)
    }

    /// Handles a message's newer term. Returns true if it adopted the term, or false if the message must be ignored.
    fn adopt_term(&mut self, from: MemberId, term: u64, body: &Body) -> bool {
        if matches!(
            body,
            Body::Vote {
                transfer: false,
                ..
            }
        ) && self.has_live_leader()
        {
            return false;
        }
        if self.role == Role::Leader && body.is_response() && !self.configuration.contains(from) {
            return false;
        }
        let saved_timer = (self.election.elapsed, self.election.timeout);
        let lacks_entries =
            matches!(body, Body::Vote { last, .. } if !last.is_up_to_date_with(self.log.last()));
        let keeps_timer = lacks_entries && self.role == Role::Follower;
        self.become_follower(term, None);
        if keeps_timer {
            // Keep the election timer running. Otherwise candidates with stale logs and faster clocks could keep resetting it, and
            // the members that can win would never campaign.
            (self.election.elapsed, self.election.timeout) = saved_timer;
        }
        true
    }

    /// Responds to a message from an earlier term, so that the sender learns the current one.
    fn step_stale(&mut self, from: MemberId, body: Body) {
        match body {
            Body::Append { .. } | Body::Commit { .. } | Body::Heartbeat { .. } => {
                self.send(from, Body::NewerTerm);
            }
            Body::Vote { .. } => self.send(from, Body::VoteResponse { granted: false }),
            Body::Snapshot { point } => {
                // A snapshot holds only committed entries, so a snapshot from a former leader is as valid as one from the current
                // leader.
                self.handle_snapshot(point);
                self.send(from, Body::NewerTerm);
            }
            Body::Propose { id, .. } => self.send(from, Body::ProposeRefused { id }),
            Body::ReadIndexResponse {
                context,
                index,
                is_provisional,
            } => self.handle_read_index_response(context, index, is_provisional),
            Body::ProposeRefused { id } => self.requests.refused.push(id),
            _ => {}
        }
    }

    /// Accepts the sender as the leader of the current term, and resets the election timer.
    fn accept_leader(&mut self, from: MemberId, term: u64) -> Result<(), StepError> {
        match (self.role, self.leader) {
            (Role::Leader, _) => {
                return Err(StepError::TwoLeaders {
                    from,
                    leader: self.config.id,
                    term,
                });
            }
            (_, Some(leader)) if leader != from => {
                return Err(StepError::TwoLeaders { from, leader, term });
            }
            (Role::Follower, Some(_)) => {}
            (Role::Follower, None) => self.set_leader(Some(from)),
            (Role::PreCandidate | Role::Candidate, _) => self.become_follower(term, Some(from)),
        }
        self.election.elapsed = 0;
        Ok(())
    }

    fn dispatch(&mut self, from: MemberId, body: Body) -> Result<(), StepError> {
        match body {
            Body::PreVote { .. } => unreachable!("pre-votes must not reach dispatch"),
            Body::PreVoteResponse {
                campaign_term,
                granted,
            } => {
                if self.role == Role::PreCandidate && campaign_term == self.hard.term + 1 {
                    self.count_vote(from, granted);
                }
            }
            Body::Vote { last, .. } => self.handle_vote(from, last),
            Body::VoteResponse { granted } => {
                // No vote request is sent before the term is durable, so a response that arrives before then is spurious.
                if self.role == Role::Candidate && self.writes.is_term_durable() {
                    self.count_vote(from, granted);
                }
            }
            Body::Append {
                previous,
                entries,
                commit,
            } => {
                return self.handle_append(
                    from,
                    AppendRequest {
                        previous,
                        entries: &entries,
                        commit,
                    },
                );
            }
            Body::Offer { index } => self.handle_offer(index),
            Body::Heartbeat {
                round,
                wants_report,
            } => self.handle_heartbeat(from, round, wants_report),
            Body::Commit { point } => {
                if self.log.term(point.index) == Some(point.term) {
                    self.commit_to(point.index);
                }
            }
            Body::Snapshot { point } => self.handle_snapshot(point),
            Body::TimeoutNow => self.handle_timeout_now(),
            Body::ReadIndex {
                context,
                accepts_provisional,
            } => self.handle_read_index(from, context, accepts_provisional),
            Body::ReadIndexResponse {
                context,
                index,
                is_provisional,
            } => self.handle_read_index_response(context, index, is_provisional),
            Body::Propose { id, kind, data } => self.handle_proposal(from, id, kind, data),
            Body::ProposeRefused { id } => self.requests.refused.push(id),
            Body::NewerTerm => {}
            Body::AppendResponse { .. }
            | Body::AppendRejected { .. }
            | Body::HeartbeatResponse { .. } => return self.handle_follower_response(from, &body),
        }
        Ok(())
    }

    fn handle_follower_response(&mut self, from: MemberId, body: &Body) -> Result<(), StepError> {
        if self.role != Role::Leader {
            return Ok(());
        }
        if let Some(progress) = self.leading.progress.get_mut(&from) {
            progress.active = true;
        }
        match *body {
            Body::AppendResponse { index } => self.handle_acknowledgement(from, index),
            Body::AppendRejected { previous, hint } => {
                self.handle_rejection(from, previous, hint);
                Ok(())
            }
            Body::HeartbeatResponse {
                round,
                commit,
                matched,
                report,
            } => {
                self.handle_heartbeat_response(from, round, commit, matched, report);
                Ok(())
            }
            _ => unreachable!("the message is not a response to a leader"),
        }
    }
}

/// Rejects messages that no correct peer sends, before any state changes.
fn check(message: &Message, own_id: MemberId) -> Result<(), StepError> {
    let from = message.from;
    let malformed = |what| Err(StepError::Malformed { from, what });
    if message.to != own_id {
        return Err(StepError::WrongRecipient { to: message.to });
    }
    if from == 0 || from == own_id {
        return malformed("invalid sender ID");
    }
    if message.term == 0 || message.term > MAX_PLAUSIBLE {
        // Term 0 has no leader and no vote. Only the first pre-vote of a new cluster uses it.
        if message.term != 0 || !is_possible_in_term_0(&message.body) {
            return malformed("term out of range");
        }
    }
    match &message.body {
        Body::Append {
            previous,
            entries,
            commit,
        } => {
            if previous.index > MAX_PLAUSIBLE || *commit > MAX_PLAUSIBLE {
                return malformed("index out of range");
            }
            if !is_valid_point(*previous) || previous.term > message.term {
                return malformed("invalid previous index or term");
            }
            let mut before = *previous;
            for entry in entries.iter() {
                if entry.index != before.index + 1 {
                    return malformed("entry indexes are not contiguous");
                }
                if entry.term < before.term || entry.term > message.term || entry.term == 0 {
                    return malformed("an entry has an invalid term");
                }
                before = entry.point();
            }
        }
        Body::Snapshot { point: snapshot }
            if snapshot.point.index == 0
                || snapshot.point.index > MAX_SNAPSHOT_INDEX
                || !is_valid_point(snapshot.point)
                || snapshot.point.term > message.term =>
        {
            return malformed("invalid snapshot index or term");
        }
        Body::AppendRejected { previous, .. } if *previous > MAX_PLAUSIBLE => {
            return malformed("index out of range");
        }
        Body::ReadIndexResponse { index, .. } if *index > MAX_PLAUSIBLE => {
            return malformed("index out of range");
        }
        Body::Commit { point } if !is_valid_point(*point) => {
            return malformed("invalid commit index or term");
        }
        Body::Propose {
            kind: crate::EntryKind::Empty,
            ..
        } => return malformed("invalid entry kind in a proposal"),
        _ => {}
    }
    Ok(())
}

/// Only the empty log ends at index 0 and in term 0.
fn is_valid_point(point: LogPoint) -> bool {
    (point.index == 0) == (point.term == 0)
}

fn is_possible_in_term_0(body: &Body) -> bool {
    matches!(body, Body::PreVote { .. } | Body::PreVoteResponse { .. })
}
