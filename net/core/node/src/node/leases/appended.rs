//! The changes to leases and to the auth state that a leader has appended to its log.
//!
//! A follower can commit and acknowledge an entry before the leader does. Only the leader's log, not its commit index, therefore
//! shows that a change has not been acknowledged.

use crate::{AuthStamp, Planted};
use reeve_engine::command::{AuthCommand, Body, Command, changes_only_keys};
use reeve_raft::{Entry, EntryKind, Raft};
use std::collections::{BTreeMap, VecDeque};

/// The indexes of the entries that grant or revoke one lease; 0 for none.
#[derive(Clone, Copy, Debug, Default)]
struct LeaseChanges {
    last: u64,
    last_revocation: u64,
    /// The last revocation that a grant follows.
    last_replacement: u64,
}

#[derive(Debug, Default)]
pub(crate) struct AppendedChanges {
    /// The last term in which this member has appended an entry as the leader. The other fields describe that term.
    term: u64,
    /// The index of the term's first entry. The entries before it were not inspected, so they may change anything.
    term_start: u64,
    /// The index of the last entry that may change the auth state.
    auth_barrier: u64,
    /// The grants and revocations of each lease, until the last one is applied.
    lease_changes: BTreeMap<i64, LeaseChanges>,
    /// The index and the lease ID of those entries, in log order.
    log_order: VecDeque<(u64, i64)>,
    planted: Planted,
}

impl AppendedChanges {
    pub(super) fn new(planted: Planted) -> Self {
        AppendedChanges {
            planted,
            ..AppendedChanges::default()
        }
    }

    /// Inspects the entries that Raft has appended. Call it before they are written or sent.
    pub(crate) fn note(&mut self, raft: &Raft, entries: &[Entry]) {
        self.forget_through(raft.applied_index());
        if !raft.is_leader() {
            return;
        }

        for entry in entries.iter().filter(|entry| entry.term == raft.term()) {
            if entry.term != self.term {
                *self = AppendedChanges {
                    term: entry.term,
                    term_start: entry.index,
                    auth_barrier: entry.index,
                    ..AppendedChanges::new(self.planted)
                };
            }
            if entry.kind == EntryKind::Command && !changes_only_keys(&entry.data) {
                self.note_command(entry);
            }
        }
    }

    fn note_command(&mut self, entry: &Entry) {
        let (lease, is_grant) = match Command::parse(&entry.data).map(|command| command.body) {
            Ok(Body::LeaseGrant(grant)) => (grant.id, true),
            Ok(Body::LeaseRevoke(revoke)) => (revoke.id, false),
            // A login issues a token, but changes no permission.
            Ok(Body::Auth(AuthCommand::Authenticate { .. })) => return,
            Ok(Body::Auth(_)) | Err(_) => {
                self.auth_barrier = entry.index;
                return;
            }
            Ok(_) => return,
        };

        let changes = self.lease_changes.entry(lease).or_default();
        changes.last = entry.index;
        if is_grant {
            changes.last_replacement = changes.last_revocation;
        } else {
            changes.last_revocation = entry.index;
        }
        self.log_order.push_back((entry.index, lease));
    }

    fn forget_through(&mut self, applied_index: u64) {
        while let Some(&(index, lease)) = self.log_order.front()
            && index <= applied_index
        {
            self.log_order.pop_front();
            if (self.lease_changes.get(&lease)).is_some_and(|changes| changes.last == index) {
                self.lease_changes.remove(&lease);
            }
        }
    }

    /// Whether this member leads, and has seen the start of its term.
    fn is_tracking(&self, raft: &Raft) -> bool {
        raft.is_leader() && raft.term() == self.term
    }

    /// Whether this member leads, and no entry after the stamp may change the auth state.
    pub(crate) fn accepts(&self, raft: &Raft, stamp: AuthStamp) -> bool {
        self.is_tracking(raft)
            && (stamp.0 >= self.auth_barrier || self.planted.ignores_auth_barrier())
    }

    /// Whether this member leads, and has applied every entry of its log that grants or revokes the lease.
    pub(super) fn is_settled(&self, raft: &Raft, lease: i64) -> bool {
        let last_change = self.lease_changes.get(&lease).map(|changes| changes.last);
        let last_change = last_change.filter(|_| !self.planted.ignores_pending_grants());
        self.is_tracking(raft) && last_change.unwrap_or(self.term_start) <= raft.applied_index()
    }

    /// Whether this member leads, and its unapplied entries may revoke the lease and then grant another one with its ID.
    pub(crate) fn may_replace(&self, raft: &Raft, lease: i64) -> bool {
        let changes = self.lease_changes.get(&lease);
        let replacement = changes.map_or(0, |changes| changes.last_replacement);
        self.is_tracking(raft) && replacement.max(self.term_start) > raft.applied_index()
    }
}
