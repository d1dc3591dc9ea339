//! The limits that an operator has put on clients. A forgotten one looks like an outage to its client.

use crate::phrase::phrase;
use crate::{ClusterState, Finding, Member, Severity, metrics};
use std::collections::BTreeMap;

/// The number of limits in force on a member.
pub const COUNT_METRIC: &str = "reeve_client_limits";
/// The rate of requests that each limit allows.
pub const REQUESTS_METRIC: &str = "reeve_client_limit_requests_per_second";
/// The rate of bytes that each limit allows.
pub const BYTES_METRIC: &str = "reeve_client_limit_bytes_per_second";

/// The number of limits in a member's metrics.
#[must_use]
pub fn count(member: &Member) -> usize {
    let text = member.metrics().unwrap_or_default();
    metrics::value(text, COUNT_METRIC).unwrap_or(0.0) as usize
}

/// A warning for each limit, or for each member with limits if the caller may not see them.
pub(crate) fn findings(cluster: &ClusterState) -> Vec<Finding> {
    let (mut texts, mut members_by_limit) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for member in &cluster.members {
        for limit in &member.client_limits {
            let members = members_by_limit.entry(limit.to_string()).or_default();
            members.push(member.display_name());
        }
        if member.client_limits.is_empty() && count(member) > 0 {
            texts.push(phrase!(
                "client-limits",
                "Limits on clients are in force on {name}: {count}",
                name = member.display_name(),
                count = count(member)
            ));
        }
    }
    texts.extend(members_by_limit.iter().map(|(limit, members)| {
        phrase!(
            "client-limit",
            "On {members}, {limit}",
            members = members.join(", "),
            limit = limit
        )
    }));

    let finding = |text| Finding {
        severity: Severity::Warning,
        text,
        advice: phrase!(
            "lift-client-limit",
            "`reevectl client limits` shows when each limit ends, and `reevectl client unlimit` lifts it."
        ),
    };
    texts.into_iter().map(finding).collect()
}
