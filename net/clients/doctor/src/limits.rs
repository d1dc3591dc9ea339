//! The limits that an operator has put on clients. A forgotten one looks like an outage to its client.

use crate::phrase::phrase;
use crate::{ClusterState, Finding, Member, Severity, metrics};
use std::collections::{BTreeMap, BTreeSet};

/// The number of limits in force on a member.
pub const COUNT_METRIC: &str = "reeve_client_limits";
/// How many of them are permanent.
pub const PERMANENT_METRIC: &str = "reeve_client_limits_permanent";
/// The rate of requests that each limit allows.
pub const REQUESTS_METRIC: &str = "reeve_client_limit_requests_per_second";
/// The rate of bytes that each limit allows.
pub const BYTES_METRIC: &str = "reeve_client_limit_bytes_per_second";

fn gauge(member: &Member, name: &str) -> usize {
    let text = member.metrics().unwrap_or_default();
    metrics::value(text, name).unwrap_or(0.0) as usize
}

/// The number of limits in a member's metrics.
#[must_use]
pub fn count(member: &Member) -> usize {
    gauge(member, COUNT_METRIC)
}

pub(crate) fn findings(cluster: &ClusterState) -> Vec<Finding> {
    let mut findings = temporary(cluster);
    findings.extend(permanent(cluster));
    findings
}

/// Permanent limits are intended, so they get a note each, or one for all if the caller may not see them.
fn permanent(cluster: &ClusterState) -> Vec<Finding> {
    let limits = cluster
        .members
        .iter()
        .flat_map(|member| &member.client_limits);
    let limits = limits.filter(|limit| limit.is_permanent());
    let limits = BTreeSet::from_iter(limits.map(ToString::to_string));
    let describe = |limit| {
        phrase!(
            "permanent-limit",
            "By a setting of the cluster, {limit}",
            limit = limit
        )
    };
    let mut texts = Vec::from_iter(limits.into_iter().map(describe));

    let counts = cluster
        .members
        .iter()
        .map(|member| gauge(member, PERMANENT_METRIC));
    if let Some(count @ 1..) = counts.max().filter(|_| texts.is_empty()) {
        texts.push(phrase!(
            "permanent-limits",
            "Permanent limits on clients: {count}",
            count = count
        ));
    }

    let advice = phrase!(
        "lift-permanent-limit",
        "`reevectl client limits` shows the requests that wait, and `reevectl client unlimit --permanent` lifts a limit."
    );
    let finding = |text| Finding::new(Severity::Note, text, advice.clone());
    texts.into_iter().map(finding).collect()
}

/// A warning for each temporary limit, or for each member with limits if the caller may not see them.
fn temporary(cluster: &ClusterState) -> Vec<Finding> {
    let (mut texts, mut members_by_limit) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for member in &cluster.members {
        for limit in member
            .client_limits
            .iter()
            .filter(|limit| !limit.is_permanent())
        {
            let members = members_by_limit.entry(limit.to_string()).or_default();
            members.push(member.display_name());
        }
        let temporary = count(member).saturating_sub(gauge(member, PERMANENT_METRIC));
        if member.client_limits.is_empty() && temporary > 0 {
            texts.push(phrase!(
                "client-limits",
                "Limits on clients are in force on {name}: {count}",
                name = member.display_name(),
                count = temporary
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
