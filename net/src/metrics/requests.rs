//! Request latency by kind of request. As in etcd, it is recorded regardless of `--metrics`.

use super::{
    cells::{Sums, count_request},
    names::Bounds,
    text::{Exposition, Kind},
};
use reeve_api::etcdserverpb::{auth_methods, kv_methods, lease_methods, maintenance_methods};
use std::time::Duration;

/// The methods, with etcd's label for each. Range must come first.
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
    // Not a method: a transaction is classified as read-only after it is decoded.
    ("", "ReadonlyTxn"),
];
const RANGE: usize = 0;
pub(super) const READ_ONLY_TXN: usize = KINDS.len() - 1;

/// The histogram buckets for all kinds of request, and finer buckets for Range requests.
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

/// The cells per histogram: one per bucket, one for `+Inf`, and the sum in nanoseconds. Each kind has one histogram for failures
/// and one for successes, and the two finer range histograms follow.
const STRIDE: usize = BOUNDS.count + 2;
const RANGE_STRIDE: usize = RANGE_BOUNDS.count + 2;
const RANGES: usize = 2 * KINDS.len() * STRIDE;
pub(super) const CELLS: usize = RANGES + 2 * RANGE_STRIDE;

/// The kind of a method's requests, if it has one.
pub(super) fn kind_of(path: &str) -> Option<usize> {
    KINDS.iter().position(|(known, _)| *known == path)
}

/// Records the latency of a request.
pub(super) fn record(kind: usize, took: Duration, is_success: bool) {
    let outcome = usize::from(is_success);
    add((2 * kind + outcome) * STRIDE, &BOUNDS, took);
    if kind == RANGE {
        add(RANGES + outcome * RANGE_STRIDE, &RANGE_BOUNDS, took);
    }
}

fn add(start: usize, bounds: &Bounds, took: Duration) {
    count_request(start + bounds.bucket(took), 1);
    count_request(start + bounds.count + 1, took.as_nanos() as u64);
}

/// Writes the histograms of all kinds that have occurred.
pub(super) fn write(sums: &Sums, to: &mut Exposition) {
    let (all, ranges) = sums.requests().split_at(RANGES);
    let name = "etcd_server_request_duration_seconds";
    let help = "Request latency, from arrival to response.";
    to.family(Kind::Histogram, name, help);
    for (index, cells) in all.chunks_exact(STRIDE).enumerate() {
        let kind = KINDS.get(index / 2).map_or("", |(_, kind)| kind);
        histogram(name, &[("type", kind)], index % 2, &BOUNDS, cells, to);
    }
    let name = "etcd_server_range_duration_seconds";
    let help = "Range latency, from arrival to response.";
    to.family(Kind::Histogram, name, help);
    for (outcome, cells) in ranges.chunks_exact(RANGE_STRIDE).enumerate() {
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
