//! Completes everything that waits for a read index: linearizable reads, lease requests and auth confirmations.

use super::Turn;
use super::auth_state::AuthConfirmations;
use super::leases::Leases;
use crate::Planted;
use crate::apply::Pipeline;
use crate::lookahead::Lookahead;
use crate::reads::WaitingReads;
use bytes::Bytes;
use reeve_raft::{Raft, ReadId, ReadReady};

/// The most keys that [`Reads::pending_lease_keys`] returns.
const MAX_PENDING_KEYS: usize = 4096;

/// The ID of the reads that the node sends only to learn the leader's commit index.
pub(super) const PROBE: ReadId = ReadId::MAX;

#[derive(Debug, Default)]
pub(super) struct Reads {
    waiting: WaitingReads,
    lookahead: Lookahead,
    pub(super) auth: AuthConfirmations,
    indexes_received: u64,
    highest_index: u64,
}

impl Reads {
    /// The number of reads that have received their read index so far.
    pub(super) fn indexes_received(&self) -> u64 {
        self.indexes_received
    }

    /// The highest read index so far.
    pub(super) fn highest_index(&self) -> u64 {
        self.highest_index
    }

    /// Takes the reads that have just received their read index.
    pub(super) fn take_from(&mut self, reads: &mut Vec<ReadReady>, leases: &mut Leases) {
        self.indexes_received += reads.len() as u64;
        let indexes = reads.iter().map(|read| read.index);
        self.highest_index = indexes.fold(self.highest_index, u64::max);
        reads.retain(|read| read.id != PROBE);
        self.auth.take_from(reads);
        leases.answering.take_from(reads);
        self.waiting.await_index(reads.drain(..));
    }

    /// The ready reads include the ReadIndex rounds of lease requests, which `answer_requests` must then remove before the host sees
    /// them. Both `answer_requests` and `advance` rely on the scan of the unpublished entries.
    pub(super) fn complete(
        &mut self,
        raft: &Raft,
        pipeline: &Pipeline,
        leases: &mut Leases,
        planted: Planted,
        now_ms: u64,
        turn: &mut Turn,
    ) {
        let applied = raft.applied_index();
        let readable_index = if planted.reads_before_applied() {
            u64::MAX
        } else {
            applied
        };
        let Reads {
            waiting,
            lookahead,
            auth,
            ..
        } = self;
        waiting.take_ready(readable_index, &mut turn.reads);
        lookahead.published(applied);
        let scanned = lookahead.scanned();
        if leases.answering.waits_beyond(scanned) || auth.waits_beyond(scanned) {
            turn.work_left |= lookahead.scan(pipeline.unpublished_after(scanned));
        }
        leases.answer_requests(raft, lookahead, waiting, now_ms, turn);
        auth.advance(raft, pipeline, lookahead, turn);
    }

    /// The keys that unpublished entries may attach to these leases; `None` if they are unknown or too many.
    pub(super) fn pending_lease_keys(&self, leases: &[i64]) -> Option<Vec<Bytes>> {
        if self.auth.has_report_beyond(self.lookahead.scanned()) {
            return None;
        }
        let keys = leases.iter().flat_map(|id| self.lookahead.attachments(*id));
        let keys: Vec<Bytes> = keys.take(MAX_PENDING_KEYS + 1).cloned().collect();
        (keys.len() <= MAX_PENDING_KEYS).then_some(keys)
    }

    /// Asserts the invariants that hold between turns.
    pub(super) fn check_invariants(&self) {
        self.lookahead.check_invariants();
    }
}
