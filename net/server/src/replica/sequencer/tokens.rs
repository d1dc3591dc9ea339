//! Keeps this member's simple tokens in step with the applied entries.

use super::ReadKind;
use crate::metrics::TimedDisk;
use crate::replica::auth::Authentication;
use crate::runtime::planted::{Bug, is_planted};
use reeve_engine::auth::TokenChange;
use reeve_node::{Node, Turn};
use std::sync::Arc;
use std::time::Instant;

pub(super) struct Tokens {
    authentication: Arc<Authentication>,
    /// This process has applied everything that was committed before it started.
    pub(super) has_caught_up: bool,
}

impl Tokens {
    pub(super) fn new(authentication: Arc<Authentication>) -> Self {
        Tokens {
            authentication,
            has_caught_up: false,
        }
    }

    /// Applies this turn's changes to the simple tokens. Changes are ignored while the member catches up after a start:
    /// Authenticate entries from the WAL or from the leader are of unknown age, and their tokens may have expired long ago.
    pub(super) fn update(&mut self, node: &Node<TimedDisk>, turn: &mut Turn, now: Instant) {
        for change in turn.token_changes.drain(..) {
            if self.has_caught_up || is_planted(Bug::TokenReplayed) {
                self.authentication.apply(change, now);
            }
        }
        if !self.has_caught_up && node.status().auth.enabled {
            let committed = node.consensus().commit_index();
            self.authentication.miss_through(committed);
        }

        // A completed linearizable read proves that the member has caught up. The member runs such a read before it serves
        // clients, and for every Authenticate request.
        let is_linearizable = |id: &u64| ReadKind::of(*id) == ReadKind::Linearizable;
        self.has_caught_up = self.has_caught_up
            || node.consensus().local_reads_valid()
            || turn.reads.iter().any(is_linearizable);
    }

    /// Revokes all tokens after a snapshot was installed, because the entries that it skipped may have revoked some.
    pub(super) fn revoke_all(&self, committed: u64) {
        self.authentication.miss_through(committed);
        self.authentication
            .apply(TokenChange::AllRevoked, Instant::now());
    }
}
