//! Prefixes that are close to their quota. Only their own writers are affected, so a full one is a warning too.

use crate::phrase::phrase;
use crate::{ClusterState, Finding, Severity, metrics};
use reeve_client::escape_controls;

/// The used share of each prefix's quota.
pub const QUOTA_RATIO_METRIC: &str = "reeve_prefix_quota_used_ratio";

const WARNING_RATIO: f64 = 0.8;

/// The samples of the prefixes that get a warning, as labels and value.
pub(crate) fn nearly_full(text: &str) -> impl Iterator<Item = (&str, f64)> {
    metrics::lines(text, QUOTA_RATIO_METRIC).filter(|(_, ratio)| *ratio >= WARNING_RATIO)
}

/// All members have the same usage, so it is taken from the one that has applied the most.
pub(crate) fn findings(cluster: &ClusterState) -> Vec<Finding> {
    let reports = cluster.members.iter().filter_map(|member| {
        Some((
            member.status.as_ref().ok()?.raft_applied_index,
            member.metrics()?,
        ))
    });
    let (_, text) = reports
        .max_by_key(|(applied, _)| *applied)
        .unwrap_or_default();

    let finding = |(labels, ratio): (&str, f64)| {
        // The label stays quoted. It may contain commas and braces.
        let prefix = labels.strip_prefix("{prefix=")?.strip_suffix('}')?;
        let text = phrase!(
            "prefix-quota",
            "the prefix {prefix} uses {percent} % of its quota",
            prefix = escape_controls(&prefix.replace(r"\\", r"\")),
            percent = (ratio * 100.0).round()
        );
        let advice = phrase!(
            "raise-prefix-quota",
            "Writes that would exceed it fail. Delete some of its keys, or raise the limit with `reevectl quota set`."
        );
        Some(Finding::new(Severity::Warning, text, advice))
    };
    nearly_full(text).filter_map(finding).collect()
}
