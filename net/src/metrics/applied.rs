//! How long committed commands took to be applied, by what they do.

use super::{
    cells::{Sums, count_applied_cell},
    names::Bounds,
    text::{Exposition, Kind},
};
use std::time::Duration;

/// etcd's names for what commands do. The last one stands for all others.
const OPERATIONS: [&str; 23] = [
    "Put",
    "Txn",
    "DeleteRange",
    "LeaseGrant",
    "LeaseRevoke",
    "Compaction",
    "Alarm",
    "ClusterMemberAttrSet",
    "ClusterVersionSet",
    "DowngradeInfoSet",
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

/// Cells of a histogram: one for each bound, one beyond, and the sum in nanoseconds. There is one for failures and one for
/// successes of each operation.
const EACH: usize = BOUNDS.count + 2;
pub(super) const CELLS: usize = 2 * OPERATIONS.len() * EACH;

/// Notes so many commands, each of which took so long.
pub(crate) fn note_applied(operation: &str, is_success: bool, count: u64, each: Duration) {
    let known = OPERATIONS.iter().position(|known| *known == operation);
    let place = known.unwrap_or(OPERATIONS.len() - 1);
    let start = (2 * place + usize::from(is_success)) * EACH;
    count_applied_cell(start + BOUNDS.bucket(each), count);
    let nanoseconds = (each.as_nanos() as u64).wrapping_mul(count);
    count_applied_cell(start + BOUNDS.count + 1, nanoseconds);
}

/// Writes what has been applied.
pub(super) fn write(sums: &Sums, to: &mut Exposition) {
    let name = "etcd_server_apply_duration_seconds";
    let help = "Apply latency of committed entries, averaged over each batch.";
    to.family(Kind::Histogram, name, help);
    for (place, cells) in sums.applied().chunks_exact(EACH).enumerate() {
        let Some((sum, buckets)) = cells.split_last() else {
            continue;
        };
        if buckets.iter().all(|count| *count == 0) {
            continue;
        }
        let operation = OPERATIONS.get(place / 2).copied().unwrap_or_default();
        let is_success = if place % 2 == 1 { "true" } else { "false" };
        let labels = [
            ("op", operation),
            ("success", is_success),
            ("version", "v3"),
        ];
        to.histogram(name, &labels, &BOUNDS.all(), buckets, *sum as f64 / 1e9);
    }
}
