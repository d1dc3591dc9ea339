//! How long requests for keys and leases took, by their kind: etcd tells this whatever `--metrics` says.

use super::{
    cells::{Sums, count_request},
    names::Bounds,
    text::{Exposition, Kind},
};
use reeve_api::etcdserverpb::{auth_methods, kv_methods, lease_methods, maintenance_methods};
use std::time::Duration;

/// The methods with etcd's names for what they ask. Ranges come first.
const KINDS: [(&str, &str); 26] = [
    (kv_methods::RANGE, "Range"),
    (kv_methods::PUT, "Put"),
    (kv_methods::DELETE_RANGE, "DeleteRange"),
    (kv_methods::TXN, "Txn"),
    (kv_methods::COMPACT, "Compaction"),
    (lease_methods::LEASE_GRANT, "LeaseGrant"),
    (lease_methods::LEASE_REVOKE, "LeaseRevoke"),
    (maintenance_methods::ALARM, "Alarm"),
    (auth_methods::AUTH_ENABLE, "AuthEnable"),
    (auth_methods::AUTH_DISABLE, "AuthDisable"),
    (auth_methods::AUTH_STATUS, "AuthStatus"),
    (auth_methods::AUTHENTICATE, "Authenticate"),
    (auth_methods::USER_ADD, "AuthUserAdd"),
    (auth_methods::USER_GET, "AuthUserGet"),
    (auth_methods::USER_LIST, "AuthUserList"),
    (auth_methods::USER_DELETE, "AuthUserDelete"),
    (auth_methods::USER_CHANGE_PASSWORD, "AuthUserChangePassword"),
    (auth_methods::USER_GRANT_ROLE, "AuthUserGrantRole"),
    (auth_methods::USER_REVOKE_ROLE, "AuthUserRevokeRole"),
    (auth_methods::ROLE_ADD, "AuthRoleAdd"),
    (auth_methods::ROLE_GET, "AuthRoleGet"),
    (auth_methods::ROLE_LIST, "AuthRoleList"),
    (auth_methods::ROLE_DELETE, "AuthRoleDelete"),
    (
        auth_methods::ROLE_GRANT_PERMISSION,
        "AuthRoleGrantPermission",
    ),
    (
        auth_methods::ROLE_REVOKE_PERMISSION,
        "AuthRoleRevokePermission",
    ),
    // No method of its own: which transactions only read shows when they are looked at.
    ("", "ReadonlyTxn"),
];
const RANGE: usize = 0;
pub(super) const READ_ONLY_TXN: usize = KINDS.len() - 1;

/// Of all kinds, and more closely of ranges.
const BOUNDS: Bounds = Bounds {
    first: 0.001,
    factor: 2.0,
    count: 14,
};
const RANGE_BOUNDS: Bounds = Bounds {
    first: 0.0001,
    factor: 2.0,
    count: 20,
};

/// Cells of a histogram: one for each bound, one beyond, and the sum in nanoseconds. There is one for successes and one for
/// failures of each kind, and then the two of ranges.
const EACH: usize = BOUNDS.count + 2;
const RANGE_EACH: usize = RANGE_BOUNDS.count + 2;
const RANGES: usize = 2 * KINDS.len() * EACH;
pub(super) const CELLS: usize = RANGES + 2 * RANGE_EACH;

/// The kind of a method's requests, if it has one.
pub(super) fn kind_of(path: &str) -> Option<usize> {
    KINDS.iter().position(|(known, _)| *known == path)
}

/// Notes how long a request took.
pub(super) fn note(kind: usize, took: Duration, is_success: bool) {
    let outcome = usize::from(is_success);
    add((2 * kind + outcome) * EACH, &BOUNDS, took);
    if kind == RANGE {
        add(RANGES + outcome * RANGE_EACH, &RANGE_BOUNDS, took);
    }
}

fn add(start: usize, bounds: &Bounds, took: Duration) {
    count_request(start + bounds.bucket(took), 1);
    count_request(start + bounds.count + 1, took.as_nanos() as u64);
}

/// Writes what has been asked for.
pub(super) fn write(sums: &Sums, to: &mut Exposition) {
    let (all, ranges) = sums.requests().split_at(RANGES);
    let name = "etcd_server_request_duration_seconds";
    let help = "Request latency, from arrival to response.";
    to.family(Kind::Histogram, name, help);
    for (place, cells) in all.chunks_exact(EACH).enumerate() {
        let kind = KINDS.get(place / 2).map_or("", |(_, kind)| kind);
        histogram(name, &[("type", kind)], place % 2, &BOUNDS, cells, to);
    }
    let name = "etcd_server_range_duration_seconds";
    let help = "Range latency, from arrival to response.";
    to.family(Kind::Histogram, name, help);
    for (outcome, cells) in ranges.chunks_exact(RANGE_EACH).enumerate() {
        histogram(name, &[], outcome, &RANGE_BOUNDS, cells, to);
    }
}

fn histogram(
    name: &str,
    labels: &[(&str, &str)],
    outcome: usize,
    bounds: &Bounds,
    cells: &[u64],
    to: &mut Exposition,
) {
    let Some((sum, buckets)) = cells.split_last() else {
        return;
    };
    if buckets.iter().all(|count| *count == 0) {
        return;
    }
    let outcome = ["false", "true"].get(outcome).copied().unwrap_or_default();
    let labels = [&[("success", outcome)], labels].concat();
    to.histogram(name, &labels, &bounds.all(), buckets, *sum as f64 / 1e9);
}
