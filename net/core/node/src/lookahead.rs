//! Finds the changes to leases and to the auth state among the entries that are committed but not yet published.
//!
//! One entry can take seconds to apply. A request that depends only on one lease, or only on users and roles, need not wait for
//! its read index if no entry up to that index changes them: the published state is then the same as the state at the read index.

use bytes::Bytes;
use reeve_engine::command::{AuthCommand, Body, Command, Operation, Put, Txn};
use reeve_raft::{Entry, EntryKind};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The number of entries that one event loop iteration scans.
const ENTRIES_PER_TURN: usize = 256;

/// The effects of the scanned entries that are not yet published.
#[derive(Debug, Default)]
pub(crate) struct Lookahead {
    /// Every entry up to this index is published or scanned.
    scanned: u64,
    /// The indexes of the entries that may change the auth state, ascending.
    auth_changes: VecDeque<u64>,
    /// The lease ID and index of each grant and revocation.
    lease_changes: BTreeSet<(i64, u64)>,
    /// The keys that an entry may attach to a lease, by lease ID and index.
    attachments: BTreeMap<(i64, u64), Vec<Bytes>>,
    /// The keys of `lease_changes` and `attachments` in log order.
    log_order: VecDeque<(i64, u64)>,
}

impl Lookahead {
    /// Forgets the entries up to `index`, which are now published.
    pub(crate) fn published(&mut self, index: u64) {
        self.scanned = self.scanned.max(index);
        let auth_changes = &mut self.auth_changes;
        auth_changes.drain(..auth_changes.partition_point(|change| *change <= index));
        let count = self.log_order.partition_point(|(_, at)| *at <= index);
        for key in self.log_order.drain(..count) {
            self.lease_changes.remove(&key);
            self.attachments.remove(&key);
        }
    }

    /// The index up to which all effects are known.
    pub(crate) fn scanned(&self) -> u64 {
        self.scanned
    }

    /// Scans a bounded number of the committed entries after [`Self::scanned`]. Returns true if more may be left.
    pub(crate) fn scan<'e>(&mut self, entries: impl Iterator<Item = &'e Entry>) -> bool {
        let before = self.scanned;
        for entry in entries.take(ENTRIES_PER_TURN) {
            if entry.index != self.scanned + 1 {
                break;
            }
            if entry.kind == EntryKind::Command {
                // The member stops when it reaches a command that it cannot read.
                let Ok(command) = Command::parse(&entry.data) else {
                    break;
                };
                self.note_command(entry, &command.body);
            }
            self.scanned = entry.index;
        }
        self.scanned - before == ENTRIES_PER_TURN as u64
    }

    fn note_command(&mut self, entry: &Entry, body: &Body<'_>) {
        match body {
            Body::Put(put) => self.note_put(entry, put),
            Body::Txn(txn) => self.note_txn(entry, txn),
            Body::LeaseGrant(grant) => self.note_lease_change((grant.id, entry.index)),
            Body::LeaseRevoke(revoke) => self.note_lease_change((revoke.id, entry.index)),
            // A login issues a token, but changes no permission.
            Body::Auth(AuthCommand::Authenticate { .. }) => {}
            Body::Auth(_) => self.auth_changes.push_back(entry.index),
            Body::DeleteRange(_)
            | Body::Compact(_)
            | Body::MemberAttributes(_)
            | Body::Quota(_)
            | Body::ClusterVersion(_)
            | Body::LeaseCheckpoints(_)
            | Body::Settings(_)
            | Body::Downgrade(_)
            | Body::Alarm(_) => {}
        }
    }

    fn note_lease_change(&mut self, key: (i64, u64)) {
        self.lease_changes.insert(key);
        self.log_order.push_back(key);
    }

    fn note_txn(&mut self, entry: &Entry, txn: &Txn<'_>) {
        for operation in txn.success.iter().chain(&txn.failure) {
            match operation {
                Operation::Put(put) => self.note_put(entry, put),
                Operation::Txn(nested) => self.note_txn(entry, nested),
                Operation::Range(_) | Operation::DeleteRange(_) | Operation::Unset => {}
            }
        }
    }

    fn note_put(&mut self, entry: &Entry, put: &Put<'_>) {
        if put.lease != 0 {
            let key = (put.lease, entry.index);
            let keys = self.attachments.entry(key).or_default();
            keys.push(entry.data.slice_ref(put.key));
            self.log_order.push_back(key);
        }
    }

    /// The highest index at which the auth state is known to equal the published one.
    pub(crate) fn auth_unchanged_until(&self) -> u64 {
        let first_change = self.auth_changes.front();
        first_change.map_or(self.scanned, |index| index - 1)
    }

    /// Whether a scanned entry grants or revokes the lease.
    pub(crate) fn changes_lease(&self, id: i64) -> bool {
        let mut changes = self.lease_changes.range((id, 0)..=(id, u64::MAX));
        changes.next().is_some()
    }

    /// The keys that the scanned entries may attach to the lease.
    pub(crate) fn attachments(&self, id: i64) -> impl Iterator<Item = &Bytes> {
        let entries = self.attachments.range((id, 0)..=(id, u64::MAX));
        entries.flat_map(|(_, keys)| keys)
    }

    /// Asserts the invariants that hold between turns.
    pub(crate) fn check_invariants(&self) {
        debug_assert!(
            self.auth_changes
                .back()
                .is_none_or(|index| *index <= self.scanned),
            "auth changes must come from scanned entries"
        );
        debug_assert!(
            self.log_order.is_empty()
                == (self.lease_changes.is_empty() && self.attachments.is_empty()),
            "lease changes must be forgotten when their entries are published"
        );
    }
}
