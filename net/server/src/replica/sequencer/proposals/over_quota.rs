//! The error for a write that the quota of a prefix has refused.

use crate::metrics::{Count, count};
use crate::replica::failure::Failure;
use reeve_api::quota::{EXCEEDED, prefix_text};
use reeve_engine::quota::{PrefixQuota, QuotaUnit};
use reeve_platform::size::format_size;

/// Counts the refusal, and names the prefix and its limit.
#[cold]
pub(super) fn failure(quota: &PrefixQuota, unit: QuotaUnit) -> Failure {
    count(Count::QuotaRefusals, 1);

    let limit = match (unit, quota.limit.keys) {
        (QuotaUnit::Bytes, _) => format_size(quota.limit.bytes),
        (QuotaUnit::Keys, 1) => "1 key".to_owned(),
        (QuotaUnit::Keys, keys) => format!("{keys} keys"),
    };
    let prefix = prefix_text(&quota.prefix);
    Failure::OverQuota(format!("{EXCEEDED}: \"{prefix}\" is limited to {limit}").into())
}
