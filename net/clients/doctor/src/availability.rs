//! Reports a missing quorum or leader, and unreachable members.

use crate::finding::{Finding, Severity};
use crate::links::{is_down, is_running};
use crate::phrase::{Phrase, phrase};
use crate::state::{ClusterState, Member};
use std::collections::BTreeSet;

fn voters(cluster: &ClusterState) -> impl Iterator<Item = &Member> {
    cluster.members.iter().filter(|member| !member.is_learner)
}

/// Whether the cluster can commit. A leader that has just lost its followers leads for another election timeout.
pub(crate) fn has_quorum(cluster: &ClusterState) -> bool {
    let possible = voters(cluster).filter(|voter| !is_down(cluster, voter));
    cluster.has_leader() && possible.count() > voters(cluster).count() / 2
}

/// Advice that works only with a quorum.
pub(crate) fn after_quorum(cluster: &ClusterState, advice: Phrase) -> Phrase {
    if has_quorum(cluster) {
        return advice;
    }
    phrase!(
        "after-quorum",
        "First restore the quorum. {advice}",
        advice = advice
    )
}

pub(crate) fn findings(cluster: &ClusterState) -> impl Iterator<Item = Finding> {
    quorum(cluster).into_iter().chain(leader(cluster))
}

fn running_voters(cluster: &ClusterState) -> usize {
    voters(cluster)
        .filter(|voter| is_running(cluster, voter))
        .count()
}

fn quorum(cluster: &ClusterState) -> Option<Finding> {
    let (all, reachable) = (voters(cluster).count(), running_voters(cluster));
    let needed = all / 2 + 1;
    let (text, advice) = if reachable < needed && has_quorum(cluster) {
        // Forcing a new cluster next to a working one would split it.
        (
            phrase!(
                "voters-unreachable-from-here",
                "{reachable} of {all} voters are reachable from here, but the cluster has a leader",
                reachable = reachable,
                all = all
            ),
            phrase!(
                "check-advertised-urls",
                "The other members are probably running. Check that this host can reach their advertised URLs."
            ),
        )
    } else if reachable < needed {
        (
            phrase!(
                "quorum-lost",
                "{reachable} of {all} voters are reachable: writes need a quorum of {needed}",
                reachable = reachable,
                all = all,
                needed = needed
            ),
            phrase!(
                "restore-quorum",
                "Restart members until there is a quorum. If they are lost permanently, see --force-new-cluster."
            ),
        )
    } else if reachable < all && reachable == needed {
        let advice = if has_quorum(cluster) {
            phrase!(
                "bring-member-back",
                "Bring the missing member back. If its host is gone, remove it and then add a new one."
            )
        } else {
            start_or_reconnect()
        };
        let text = phrase!(
            "quorum-at-risk",
            "{reachable} of {all} voters are reachable: one more failure loses the quorum",
            reachable = reachable,
            all = all
        );
        (text, advice)
    } else {
        return voter_count(all, cluster.members.len() > all);
    };
    Some(Finding::new(Severity::Problem, text, advice))
}

pub(crate) fn start_or_reconnect() -> Phrase {
    phrase!(
        "start-or-reconnect",
        "Start the missing member, or repair its network. Without a quorum, the membership cannot be changed."
    )
}

/// A learner next to an even number of voters is on its way to a vote, as during a rebuild, and has its own finding.
fn voter_count(all: usize, has_learner: bool) -> Option<Finding> {
    let (text, advice) = if all == 1 {
        (
            phrase!(
                "single-voter",
                "there is one voter: the cluster is unavailable whenever it is down"
            ),
            phrase!(
                "use-three-members",
                "A cluster of three members tolerates one failure."
            ),
        )
    } else if all.is_multiple_of(2) && !has_learner {
        (
            phrase!(
                "even-voters",
                "{all} voters have the same fault tolerance as a cluster of {fewer}",
                all = all,
                fewer = all - 1
            ),
            phrase!("use-odd-voters", "Use an odd number of voters."),
        )
    } else {
        return None;
    };
    Some(Finding::new(Severity::Note, text, advice))
}

fn leader(cluster: &ClusterState) -> Option<Finding> {
    let leader_of = |member: &Member| member.status.as_ref().ok().map(|status| status.leader);
    let members = || cluster.members.iter();
    let leaderless = members().filter(|member| leader_of(member) == Some(0));
    let names = Vec::from_iter(leaderless.map(Member::display_name)).join(", ");
    if !names.is_empty() {
        let advice = if running_voters(cluster) > voters(cluster).count() / 2 || has_quorum(cluster)
        {
            phrase!(
                "check-peer-ports-both-ways",
                "Check that the peer ports are reachable in both directions. An election takes about a second."
            )
        } else {
            phrase!(
                "election-needs-quorum",
                "A leader is elected as soon as a quorum is running."
            )
        };
        let text = phrase!("no-leader", "there is no leader on {names}", names = names);
        return Some(Finding::new(Severity::Problem, text, advice));
    }

    let leaders: BTreeSet<u64> = members().filter_map(leader_of).collect();
    (leaders.len() > 1).then(|| {
        let text = phrase!("different-leaders", "members report different leaders");
        let advice = phrase!(
            "check-for-partition",
            "Check again in a few seconds. If this persists, the network is partitioned."
        );
        Finding::new(Severity::Warning, text, advice)
    })
}

/// The finding for a member whose status request has failed with `error`.
pub(crate) fn unreachable(
    cluster: &ClusterState,
    member: &Member,
    error: &str,
    is_catching_up: bool,
) -> Finding {
    let name = member.display_name();
    let text = phrase!(
        "unreachable",
        "member {id} {name} is unreachable: {error}",
        id = format!("{:x}", member.id),
        name = name,
        error = error
    );
    let advice = if is_catching_up {
        phrase!(
            "wait-for-new-member",
            "A new member serves clients only once it has caught up."
        )
    } else if is_running(cluster, member) {
        phrase!(
            "reached-by-peers",
            "Its peers still reach it. Check the network between here and its advertised URLs."
        )
    } else if has_quorum(cluster) {
        phrase!(
            "restart-or-replace",
            "Restart it. If it runs Reeve and its data is lost or corrupt, run `reeve rebuild` on its host first. If the host is gone, run `reevectl member remove`, and then add a new member with `reevectl member add --learner`."
        )
    } else {
        start_or_reconnect()
    };
    Finding::new(Severity::Problem, text, advice)
}
