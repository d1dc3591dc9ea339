//! Reports peer ports that accept any caller, although the operator has restricted access to the cluster.

use crate::finding::{Finding, Severity};
use crate::metrics;
use crate::phrase::phrase;
use crate::state::{ClusterState, Member};

const SECRET_METRIC: &str = "reeve_peer_secret_enabled";

pub(crate) fn findings(cluster: &ClusterState) -> impl Iterator<Item = Finding> {
    [missing_secret(cluster), bypass(cluster)]
        .into_iter()
        .flatten()
}

fn missing_secret(cluster: &ClusterState) -> Option<Finding> {
    // A cluster may have no secret at all.
    names_where(cluster, SECRET_METRIC, true)?;
    let names = names_where(cluster, SECRET_METRIC, false)?;

    Some(Finding {
        severity: Severity::Warning,
        text: phrase!(
            "no-peer-secret",
            "the cluster has a peer secret, but replicates with {names} without it",
            names = names
        ),
        advice: phrase!("set-peer-secret", "Set --peer-secret-file on every member."),
    })
}

fn bypass(cluster: &ClusterState) -> Option<Finding> {
    let names = names_where(cluster, "reeve_peer_port_bypasses_auth", true)?;

    Some(Finding {
        severity: Severity::Warning,
        text: phrase!(
            "peer-port-open",
            "the peer port of {names} bypasses authentication: any host that reaches it can act as a member",
            names = names
        ),
        advice: phrase!(
            "protect-peer-port",
            "Set --peer-secret-file on all members, or use https with --peer-trusted-ca-file."
        ),
    })
}

/// The members that report this state of a gauge, if there are any.
fn names_where(cluster: &ClusterState, gauge: &str, is_set: bool) -> Option<String> {
    let has_state = |member: &&Member| {
        let value = metrics::value(member.metrics().unwrap_or_default(), gauge);
        value.is_some_and(|value| (value > 0.0) == is_set)
    };
    let names = Vec::from_iter(
        cluster
            .members
            .iter()
            .filter(has_state)
            .map(Member::display_name),
    );
    (!names.is_empty()).then(|| names.join(", "))
}
