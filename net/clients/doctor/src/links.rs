//! Reports broken links between running members, from each member's view of its peers.

use crate::finding::{Finding, Severity};
use crate::phrase::phrase;
use crate::reported::{ACTIVE_PEERS, RECENT_DISCONNECTIONS};
use crate::state::{ClusterState, Member};
use crate::{metrics, origin};

/// A restart of a member, or two, is no fault of a link.
const MIN_DISCONNECTIONS: f64 = 3.0;

/// Whether `from` has a connection to `to`; `None` if it does not say.
fn reaches(from: &Member, to: &Member) -> Option<bool> {
    metrics::of_peer(from.metrics()?, ACTIVE_PEERS, "Remote", to.id).map(|active| active > 0.0)
}

/// Whether the member responds to the caller, or to any peer.
pub(crate) fn is_running(cluster: &ClusterState, member: &Member) -> bool {
    let mut peers = cluster.members.iter();
    member.status.is_ok() || peers.any(|peer| reaches(peer, member) == Some(true))
}

/// Whether a peer confirms that the member is unreachable.
pub(crate) fn is_down(cluster: &ClusterState, member: &Member) -> bool {
    let mut peers = cluster.members.iter();
    !is_running(cluster, member) && peers.any(|peer| reaches(peer, member) == Some(false))
}

pub(crate) fn findings(cluster: &ClusterState) -> Vec<Finding> {
    // A member that is down has a finding of its own.
    let members = cluster.members.iter();
    let running: Vec<&Member> = members
        .filter(|member| is_running(cluster, member))
        .collect();

    let mut found = Vec::new();
    for (index, one) in running.iter().enumerate() {
        found.extend(
            running
                .iter()
                .skip(index + 1)
                .filter_map(|other| link(one, other)),
        );
    }
    found
}

fn link(one: &Member, other: &Member) -> Option<Finding> {
    if origin::refuses(one, other.id) || origin::refuses(other, one.id) {
        return None;
    }
    let directions = [(one, other), (other, one)];
    let losses = directions.iter().filter_map(|(from, to)| {
        metrics::of_peer(from.metrics()?, RECENT_DISCONNECTIONS, "To", to.id)
    });
    let losses = losses.fold(0.0, f64::max);
    let is_broken = directions.map(|(from, to)| reaches(from, to) == Some(false));

    let (one, other) = (one.display_name(), other.display_name());
    let one_way = |from: &str, to: &str| {
        phrase!(
            "link-broken-one-way",
            "the link from {from} to {to} is broken",
            from = from,
            to = to
        )
    };
    let text = match is_broken {
        [true, true] => phrase!(
            "link-broken",
            "the link between {one} and {other} is broken",
            one = one,
            other = other
        ),
        [true, false] => one_way(&one, &other),
        [false, true] => one_way(&other, &one),
        [false, false] if losses >= MIN_DISCONNECTIONS => phrase!(
            "link-unstable",
            "the link between {one} and {other} has broken {count} times in the last minute",
            one = one,
            other = other,
            count = losses
        ),
        [false, false] => return None,
    };
    let advice = phrase!(
        "repair-link",
        "Both are running. Check the firewall and the route between their peer URLs, and their peer certificates. Their logs give the error."
    );
    Some(Finding::new(Severity::Warning, text, advice))
}
