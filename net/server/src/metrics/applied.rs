//! The apply latency of committed commands, by operation.

use super::{
    Exposition, Kind,
    cells::{Sums, count_applied_cell},
    names::Bounds,
};
use std::time::Duration;

/// etcd's operation names, and Reeve's for changes of settings and quotas. The last one covers all other operations.
const OPERATIONS: [&str; 26] = [
    "Put",
    "Txn",
    "DeleteRange",
    "LeaseGrant",
    "LeaseRevoke",
    "LeaseCheckpoint",
    "Compaction",
    "Alarm",
    "ClusterMemberAttrSet",
    "ClusterVersionSet",
    "DowngradeInfoSet",
    "SettingsSet",
    "PrefixQuota",
    "Authenticate",
    "AuthEnable",
    "AuthDisable",
    "AuthUserAdd",
    "AuthUserDelete",
    "AuthUserChangePassword",
    "AuthUserGrantRole",
    "AuthUserRevokeRole",
    "AuthRoleAdd",
    "AuthRoleDelete",
    "AuthRoleGrantPermission",
    "AuthRoleRevokePermission",
    "unknown",
];

const BOUNDS: Bounds = Bounds {
    first: 0.0001,
    factor: 2.0,
    count: 20,
};

/// The cells per histogram: one per bucket, one for `+Inf`, and the sum in nanoseconds. Each operation has one histogram for
/// failures and one for successes.
const STRIDE: usize = BOUNDS.count + 2;
pub(super) const CELLS: usize = 2 * OPERATIONS.len() * STRIDE;

/// Records `count` applied commands that took `each` on average.
pub(crate) fn record_applied(operation: &str, is_success: bool, count: u64, each: Duration) {
    let known = OPERATIONS.iter().position(|known| *known == operation);
    let index = known.unwrap_or(OPERATIONS.len() - 1);
    let start = (2 * index + usize::from(is_success)) * STRIDE;
    count_applied_cell(start + BOUNDS.bucket(each), count);
    let nanoseconds = (each.as_nanos() as u64).wrapping_mul(count);
    count_applied_cell(start + BOUNDS.count + 1, nanoseconds);
}

/// Writes the histograms of all operations that have occurred.
pub(super) fn write(sums: &Sums, to: &mut Exposition) {
    let name = "etcd_server_apply_duration_seconds";
    let help = "Apply latency of committed entries, averaged over each batch.";
    to.family(Kind::Histogram, name, help);
    for (index, cells) in sums.applied().chunks_exact(STRIDE).enumerate() {
        let Some((sum, buckets)) = cells.split_last() else {
            continue;
        };
        if buckets.iter().all(|count| *count == 0) {
            continue;
        }
        let operation = OPERATIONS.get(index / 2).copied().unwrap_or_default();
        let is_success = if index % 2 == 1 { "true" } else { "false" };
        let labels = [
            ("op", operation),
            ("success", is_success),
            ("version", "v3"),
        ];
        to.histogram(name, &labels, &BOUNDS.all(), buckets, *sum as f64 / 1e9);
    }
}
