//! Confirms that this member's auth state (users, roles, and whether authentication is enabled) is current, even if the member is
//! behind in applying other entries.
//!
//! A confirmation is a ReadIndex request. It completes once this member has the committed entries up to the read index, and none of
//! the unapplied ones changes the auth state. If the entries do not arrive (a full disk, a snapshot transfer), the member asks the
//! leader for its applied index and auth state. When the leader is at or past the read index and has the same auth state, no entry
//! in between changes any permission, so the confirmation completes too.
//!
//! The request has no body. The response is the applied index (u64), the auth revision (u64) and the auth-enabled flag (u8),
//! little-endian.

use crate::apply::Pipeline;
use crate::lookahead::Lookahead;
use crate::node::Turn;
use crate::node_message::NodeMessageError;
use crate::reads::WaitingReads;
use bytes::{Buf, BufMut, BytesMut};
use reeve_engine::auth::AuthState;
use reeve_raft::{MemberId, Raft, ReadId, ReadReady};
use std::collections::BTreeSet;

pub(super) const KIND_AUTH_STATE_REQUEST: u8 = 48;
pub(super) const KIND_AUTH_STATE_RESPONSE: u8 = 49;

const RESPONSE_BYTES: usize = 17;

/// The pending auth state confirmations.
#[derive(Debug, Default)]
pub(super) struct AuthConfirmations {
    /// Confirmations that wait for their read index.
    awaiting_read_index: BTreeSet<ReadId>,
    /// Confirmations that have their read index.
    awaiting_apply: WaitingReads,
    /// The lowest read index that a confirmation was waiting for at the previous tick.
    lowest_index_at_last_tick: Option<u64>,
    /// A confirmation has been waiting for `lowest_index_at_last_tick` to be applied for a whole tick.
    is_stalled: bool,
    /// The auth state that readers currently see.
    published: AuthState,
    /// The highest applied index that a leader has reported, with its auth state.
    leader_report: Option<(u64, AuthState)>,
    /// Members that wait for a response.
    requesters: BTreeSet<MemberId>,
}

impl AuthConfirmations {
    /// Moves the confirmations out of `reads`, which have just received their read index.
    pub(super) fn take_from(&mut self, reads: &mut Vec<ReadReady>) {
        if !self.awaiting_read_index.is_empty() {
            let confirmation_reads =
                reads.extract_if(.., |read| self.awaiting_read_index.remove(&read.id));
            self.awaiting_apply.await_index(confirmation_reads);
        }
    }

    /// Whether the next confirmation waits for an entry after `index`.
    pub(super) fn waits_beyond(&self, index: u64) -> bool {
        self.awaiting_apply.first_index() > Some(index)
    }

    /// Detects, once per heartbeat interval, whether applying has stalled.
    pub(super) fn tick(&mut self) {
        let index = self.awaiting_apply.first_index();
        self.is_stalled = index.is_some() && index == self.lowest_index_at_last_tick;
        self.lowest_index_at_last_tick = index;
    }

    /// Adds a confirmation whose read index was requested.
    pub(super) fn add(&mut self, id: ReadId) {
        self.awaiting_read_index.insert(id);
    }

    /// Whether the leader has reported an auth change after `applied_index`.
    pub(super) fn is_outdated(&self, applied_index: u64) -> bool {
        (self.leader_report)
            .is_some_and(|(index, state)| index > applied_index && state != self.published)
    }

    /// Whether the leader's report can complete a confirmation that waits for an entry after `index`.
    pub(super) fn has_report_beyond(&self, index: u64) -> bool {
        (self.leader_report).is_some_and(|(reported, _)| reported > index)
    }

    /// Completes the confirmations that are ready, and sends requests and responses.
    pub(super) fn advance(
        &mut self,
        raft: &Raft,
        pipeline: &Pipeline,
        lookahead: &Lookahead,
        turn: &mut Turn,
    ) {
        let applier = pipeline.applier();
        if !pipeline.is_dirty() {
            self.published = applier.auth();
        }
        let confirmed = match self.leader_report {
            Some((index, state)) if state == self.published => index,
            _ => 0,
        };
        let confirmed = confirmed.max(lookahead.auth_unchanged_until());
        self.awaiting_apply.take_ready(confirmed, &mut turn.reads);
        if std::mem::take(&mut self.is_stalled)
            && !raft.is_leader()
            && let Some(leader) = raft.leader()
        {
            turn.send(leader, KIND_AUTH_STATE_REQUEST, &[]);
        }
        while let Some(member) = self.requesters.pop_first() {
            let body = encode_response(applier.state().applied_index, applier.auth());
            turn.send(member, KIND_AUTH_STATE_RESPONSE, &body);
        }
    }

    /// Queues a peer's request. The response states a fact about the committed log, so this member need not confirm that it is the
    /// leader.
    pub(super) fn handle_request(&mut self, raft: &Raft, from: MemberId) {
        if raft.configuration().contains(from) {
            self.requesters.insert(from);
        }
    }

    pub(super) fn handle_response(&mut self, body: &[u8]) -> Result<(), NodeMessageError> {
        let (index, state) = decode_response(body)?;
        let leader_report = &mut self.leader_report;
        if leader_report.is_none_or(|(known, _)| known < index) {
            *leader_report = Some((index, state));
        }
        Ok(())
    }
}

fn encode_response(applied: u64, state: AuthState) -> BytesMut {
    let mut body = BytesMut::with_capacity(RESPONSE_BYTES);
    body.put_u64_le(applied);
    body.put_u64_le(state.revision);
    body.put_u8(state.enabled.into());
    body
}

fn decode_response(mut body: &[u8]) -> Result<(u64, AuthState), NodeMessageError> {
    if body.len() != RESPONSE_BYTES {
        return Err(NodeMessageError::Malformed(
            "wrong length for an auth state",
        ));
    }
    let (applied, revision) = (body.get_u64_le(), body.get_u64_le());
    let enabled = body.get_u8() != 0;
    Ok((applied, AuthState { enabled, revision }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_round_trips_and_a_truncated_one_is_rejected() {
        let state = AuthState {
            enabled: true,
            revision: 7,
        };
        let body = encode_response(9, state);
        assert_eq!(decode_response(&body), Ok((9, state)));
        for length in 0..body.len() {
            assert!(decode_response(&body[..length]).is_err());
        }
    }
}
