//! The leases as this member sees them. The leader proposes a revoke for each lease whose deadline has passed.
//!
//! Their rate is limited by a cap on unapplied revokes (the window) rather than by a timer. A backlog drains as fast as the cluster
//! commits, and a client's write never queues behind more than one window of revokes. While there is a backlog, each grant adds one
//! revoke to the next batch, so that clients cannot create leases faster than they are revoked.

mod answering;
mod appended;
mod checkpoints;
mod requests;
mod silences;
mod wire;

pub use checkpoints::LeaseCheckpointOptions;
pub use requests::TooManyLeaseRequests;
pub(super) use wire::{
    KIND_LEASE_REQUESTS, KIND_LEASE_RESPONSES, KIND_STAMP_REFUSALS, KIND_STAMPED_LEASE_REQUESTS,
};
pub use wire::{LeaseRequest, LeaseResponse};

use super::internal_commands::InternalCommands;
use super::{CLUSTER_VERSION, Turn};
use crate::NodeOptions;
use crate::apply::{CommandResult, Pipeline};
use crate::lookahead::Lookahead;
use crate::reads::WaitingReads;
use answering::Answering;
use appended::AppendedChanges;
use bytes::Bytes;
use checkpoints::LeaseCheckpoints;
use reeve_engine::apply::Applied;
use reeve_engine::command::{Body, LeaseCheckpoint, LeaseRevoke, RequestId};
use reeve_engine::lease::Lessor;
use reeve_raft::{Raft, Role};
use requests::LeaseRequests;
use std::collections::VecDeque;

/// Revokes proposed in one event loop iteration.
const REVOKES_PER_TURN: usize = 512;

/// Revokes that may be proposed and not yet applied, apart from those that grants have added to the last batch.
const MAX_PENDING_REVOKES: usize = 8 * REVOKES_PER_TURN;

/// Interval between checks for expired leases while there is no backlog (etcd's value).
const CHECK_INTERVAL_MS: u64 = 500;

/// Delay before a revoke that has to wait for pages or for the WAL is tried again.
const RETRY_MS: u64 = 10;

#[derive(Debug)]
pub(super) struct Leases {
    pub(super) lessor: Lessor,
    pub(super) requests: LeaseRequests,
    pub(super) answering: Answering,
    pub(super) appended: AppendedChanges,
    pub(super) checkpoints: LeaseCheckpoints,
    next_check_ms: u64,
    /// Log indexes of the revokes in the window, ascending.
    pending_revokes: VecDeque<u64>,
    /// The leases granted since the last batch, if that batch has left a backlog.
    grants_in_backlog: Option<usize>,
    commands: InternalCommands,
}

impl Leases {
    pub(super) fn new(lessor: Lessor, options: &NodeOptions) -> Self {
        Leases {
            lessor,
            requests: LeaseRequests::new(options.incarnation, options.election_ticks),
            answering: Answering::new(options.election_ticks),
            appended: AppendedChanges::new(options.planted),
            checkpoints: LeaseCheckpoints::new(options),
            next_check_ms: 0,
            pending_revokes: VecDeque::new(),
            grants_in_backlog: None,
            commands: InternalCommands::default(),
        }
    }

    /// Handles a change of the term, the leader or this member's role.
    pub(super) fn follow_leadership(&mut self, role: Role, options: &NodeOptions, now_ms: u64) {
        self.requests.restart();
        self.answering.restart();
        // The revokes in the window may never be applied.
        self.pending_revokes.clear();
        self.grants_in_backlog = None;
        match role {
            Role::Leader if !self.lessor.is_primary() => {
                self.lessor.promote(options.election_ms, now_ms);
            }
            Role::Leader => {}
            _ if options.planted.lets_old_leaders_expire() => {}
            _ => self.lessor.demote(),
        }
        (self.checkpoints).restart(role == Role::Leader, &mut self.lessor, now_ms);
    }

    /// Processes new requests on the leader, or forwards them to it.
    pub(super) fn start_requests(&mut self, raft: &mut Raft, now_ms: u64, turn: &mut Turn) {
        let (requests, answering) = (&mut self.requests, &mut self.answering);
        if requests.is_idle() && answering.is_idle() {
            return;
        }

        requests.deliver_responses(turn);
        if !raft.is_leader() {
            if let Some(leader) = raft.leader() {
                requests.forward(leader, raft.term(), turn);
            }
        } else if self.lessor.is_primary() {
            answering.send_refusals(raft.term(), turn);
            answering.queue_local_requests(raft, &self.appended, requests);
            answering.process(
                raft,
                requests,
                &mut self.lessor,
                &mut self.checkpoints,
                now_ms,
            );
        }
    }

    /// Responds to the requests for which the leadership is confirmed, by the request itself or by a round.
    pub(super) fn answer_requests(
        &mut self,
        raft: &Raft,
        lookahead: &Lookahead,
        reads: &mut WaitingReads,
        now_ms: u64,
        turn: &mut Turn,
    ) {
        let Leases {
            lessor,
            requests,
            answering,
            appended,
            checkpoints,
            ..
        } = self;

        let confirmed =
            answering.take_self_confirmed(raft, lessor, checkpoints, appended, now_ms, turn);
        answering.respond(confirmed, requests, lessor, now_ms, turn);

        let confirmed = answering.take_answerable(raft.applied_index(), lookahead, reads, turn);
        answering.respond(confirmed, requests, lessor, now_ms, turn);
    }

    /// Records an applied command, if it has granted or revoked a lease.
    pub(super) fn note_applied(&mut self, result: &CommandResult, now_ms: u64, turn: &mut Turn) {
        match result.outcome {
            Ok(Applied::LeaseGranted { id, ttl, .. }) => {
                self.lessor.granted(id, ttl, now_ms);
                self.grants_in_backlog = self.grants_in_backlog.map(|grants| grants + 1);
            }
            Ok(Applied::LeaseRevoked { id, .. }) => {
                turn.leases_revoked += 1;
                // The revoke of an expired lease has no request ID.
                let has_expired = result.request == RequestId::default();
                turn.leases_expired += u64::from(has_expired && self.lessor.is_primary());
                self.lessor.revoked(id);
            }
            _ => return,
        }
        self.answering.changed();
        turn.work_left |= self.answering.has_blocked();
    }

    /// Records the published lease checkpoints, after the grants and revocations.
    pub(super) fn note_published(
        &mut self,
        pipeline: &mut Pipeline,
        is_term_applied: bool,
        now_ms: u64,
        turn: &mut Turn,
    ) {
        let lessor = &mut self.lessor;
        for LeaseCheckpoint { id, seconds } in pipeline.take_lease_checkpoints() {
            lessor.set_stored_checkpoint(id, seconds);
        }

        let index = pipeline.applier().state().applied_index;
        if (self.checkpoints).note_applied(index, is_term_applied, lessor, now_ms) {
            self.answering.changed();
            turn.work_left |= self.answering.has_blocked();
        }
    }

    /// The command with the next batch of checkpoints, if any are due. Resets come first, because renewals wait for them.
    pub(super) fn due_checkpoints(
        &mut self,
        raft: &Raft,
        may_scan: bool,
        now_ms: u64,
    ) -> Option<(Bytes, Vec<LeaseCheckpoint>)> {
        let batch = if may_scan && self.checkpoints.can_scan(now_ms) {
            let is_settled = |id| self.appended.is_settled(raft, id);
            self.checkpoints.scan(&self.lessor, is_settled, now_ms)
        } else {
            self.checkpoints.due_resets()
        };
        if batch.is_empty() {
            return None;
        }
        let command = (self.commands).encode_lease_checkpoints(CLUSTER_VERSION, &batch);
        Some((command, batch))
    }

    /// Whether a check for expired leases is due and the window has space for another batch.
    pub(super) fn can_expire_more(&mut self, applied_index: u64, now_ms: u64) -> bool {
        if now_ms < self.next_check_ms || !self.lessor.is_primary() {
            return false;
        }
        let pending = &mut self.pending_revokes;
        pending.drain(..pending.partition_point(|index| *index <= applied_index));
        pending.len() + REVOKES_PER_TURN <= MAX_PENDING_REVOKES
    }

    /// Takes the next batch of expired leases. Report the revoke of each as proposed or as rejected.
    pub(super) fn take_expired(&mut self, applied_index: u64, now_ms: u64) -> Vec<i64> {
        let mut expired = Vec::new();
        if self.can_expire_more(applied_index, now_ms) {
            let limit = REVOKES_PER_TURN + self.grants_in_backlog.unwrap_or(0);
            self.lessor.expired(now_ms, limit, &mut expired);
            let has_backlog = expired.len() == limit;
            self.grants_in_backlog = has_backlog.then_some(0);
            self.next_check_ms = now_ms + if has_backlog { 0 } else { CHECK_INTERVAL_MS };
        }
        expired
    }

    /// The revoke of an expired lease. It has no effect if it is committed in another term, whose leader may have renewed the lease.
    pub(super) fn encode_revoke(&mut self, id: i64, expired_in_term: u64) -> Bytes {
        self.commands.encode(&Body::LeaseRevoke(LeaseRevoke {
            id,
            expired_in_term,
        }))
    }

    pub(super) fn revoke_proposed(&mut self, index: u64) {
        self.pending_revokes.push_back(index);
    }

    /// Schedules another attempt, which comes soon if the cause is transient.
    pub(super) fn revoke_rejected(&mut self, id: i64, is_transient: bool, now_ms: u64) {
        self.lessor.retry_later(id, now_ms);
        self.grants_in_backlog = None;
        self.next_check_ms = now_ms
            + if is_transient {
                RETRY_MS
            } else {
                CHECK_INTERVAL_MS
            };
    }

    /// Asserts the invariants that hold between turns.
    pub(super) fn check_invariants(&self) {
        self.requests.check_invariants();
        self.answering.check_invariants();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::storage::testing::options;
    use reeve_engine::lease::LessorOptions;

    #[test]
    fn a_backlog_of_expired_leases_fills_the_window_and_then_waits_for_applying() {
        let mut lessor = Lessor::new(LessorOptions {
            minimum_ttl: 1,
            retry_ms: 3000,
        });
        for id in 1..=2 * MAX_PENDING_REVOKES as i64 {
            lessor.granted(id, 1, 0);
        }
        let (mut leases, now_ms) = (Leases::new(lessor, &options()), 1_000_000);
        assert_eq!(leases.take_expired(0, now_ms), [], "only a leader expires");
        leases.follow_leadership(Role::Leader, &options(), 0);
        let mut last_index = 0;
        for _ in 0..20 {
            for _ in leases.take_expired(0, now_ms) {
                last_index += 1;
                leases.revoke_proposed(last_index);
            }
        }
        assert_eq!(last_index, MAX_PENDING_REVOKES as u64);
        let batch = leases.take_expired(REVOKES_PER_TURN as u64, now_ms);
        assert_eq!(batch.len(), REVOKES_PER_TURN);
    }
}
