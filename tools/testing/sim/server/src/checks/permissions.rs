//! Which permissions each user may have had at each time.
//!
//! A change takes effect at an unknown time between its request and its response. A change that gets no response may take effect at
//! any later time, so the permissions that it grants stay possible for the rest of the run.

use crate::scheduler::now;
use reeve_api::etcdserverpb::TxnRequest;
use reeve_api::etcdserverpb::request_op::Request;
use std::collections::BTreeMap;

pub(crate) const READ: u8 = 1;
pub(crate) const WRITE: u8 = 2;
/// The permission for administrative requests, which only the root role has.
pub(crate) const ADMINISTER: u8 = 4;

/// The first bytes of the keys. Permissions are granted for whole zones.
pub(crate) const ZONES: [u8; 3] = *b"abc";

/// The users that the clients act as.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum User {
    Root,
    /// Two users whose permissions on the zones change.
    Alice,
    Bob,
    /// A user who gains and loses the root role.
    Deputy,
    /// A user without permissions, whose tokens are left to expire.
    Visitor,
}

impl User {
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// A source of permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Grant {
    /// Everything is permitted while auth is disabled.
    AuthDisabled,
    RootRole(User),
    Zone(User, u8),
}

#[derive(Default)]
struct Timeline {
    /// The permissions that are possible from each time on.
    changes: Vec<(u64, u8)>,
    /// The permissions of the changes that got no response.
    in_doubt: u8,
}

/// A zone, and the permissions that a request needs on it.
pub(crate) type RequiredPermission = (u8, u8);

pub(crate) struct Permissions(BTreeMap<Grant, Timeline>);

impl Default for Permissions {
    fn default() -> Self {
        let mut permissions = Permissions(BTreeMap::new());
        permissions.requested(Grant::AuthDisabled, u8::MAX);
        permissions.requested(Grant::RootRole(User::Root), u8::MAX);
        permissions
    }
}

impl Permissions {
    /// Records that a client has asked to set a grant to `permissions`.
    pub(crate) fn requested(&mut self, grant: Grant, permissions: u8) {
        let timeline = self.0.entry(grant).or_default();
        let before = timeline.changes.last().map_or(0, |(_, before)| *before);
        timeline.changes.push((now(), before | permissions));
    }

    /// Records the end of that request. `is_applied` is false if its outcome is unknown.
    pub(crate) fn finished(&mut self, grant: Grant, permissions: u8, is_applied: bool) {
        let timeline = self.0.entry(grant).or_default();
        if is_applied {
            let possible = permissions | timeline.in_doubt;
            timeline.changes.push((now(), possible));
        } else {
            timeline.in_doubt |= permissions;
        }
    }

    /// Whether the grant may have included `permission` at some time from `since` on.
    pub(crate) fn was_possible(&self, grant: Grant, permission: u8, since: u64) -> bool {
        let changes = self.0.get(&grant).map_or(&[][..], |known| &known.changes);
        let first = changes.partition_point(|(time, _)| *time <= since);
        let mut relevant = changes[first.saturating_sub(1)..].iter();
        relevant.any(|(_, possible)| possible & permission != 0)
    }

    /// The first of `needs` that `user` cannot have had at any time from `since` on.
    pub(crate) fn first_missing(
        &self,
        user: User,
        needs: &[RequiredPermission],
        since: u64,
    ) -> Option<RequiredPermission> {
        needs.iter().copied().find(|&(zone, permission)| {
            let grants = [
                Grant::AuthDisabled,
                Grant::RootRole(user),
                Grant::Zone(user, zone),
            ];
            let was_possible = |grant: &Grant| self.was_possible(*grant, permission, since);
            !grants.iter().any(was_possible)
        })
    }
}

/// Expands one permission on a key range into a requirement for each zone.
pub(super) fn needs_of_range(start: &[u8], end: &[u8], permission: u8) -> Vec<RequiredPermission> {
    let last = match end {
        // Only root sends open-ended ranges.
        [] | [0] => start[0],
        [zone] => zone - 1,
        [zone, ..] => *zone,
    };
    (start[0]..=last).map(|zone| (zone, permission)).collect()
}

/// The permissions that a transaction requires. As in etcd, both branches count.
pub(super) fn needs_of(txn: &TxnRequest) -> Vec<RequiredPermission> {
    let mut needs = Vec::new();
    let mut add = |start: &[u8], end: &[u8], permission, is_needed| {
        if is_needed {
            needs.extend(needs_of_range(start, end, permission));
        }
    };
    let txns = reeve_sim_checks::with_nested(txn);
    for compare in txns.iter().flat_map(|txn| &txn.compare) {
        add(&compare.key, &compare.range_end, READ, true);
    }
    let operations = txns
        .iter()
        .flat_map(|txn| txn.success.iter().chain(&txn.failure));
    for request in operations.flat_map(|operation| &operation.request) {
        match request {
            Request::RequestRange(range) => add(&range.key, &range.range_end, READ, true),
            Request::RequestPut(put) => {
                add(&put.key, &[], WRITE, true);
                add(&put.key, &[], READ, put.prev_kv);
            }
            Request::RequestDeleteRange(delete) => {
                add(&delete.key, &delete.range_end, WRITE, true);
                add(&delete.key, &delete.range_end, READ, delete.prev_kv);
            }
            Request::RequestTxn(_) => {}
        }
    }
    needs
}
