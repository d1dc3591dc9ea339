//! Reports members that do not replicate, because their data has different origins.

use crate::finding::{Finding, Severity};
use crate::metrics;
use crate::phrase::phrase;
use crate::state::{ClusterState, Member};

/// The metric in which a member lists the peers that it refuses.
pub const ORIGIN_METRIC: &str = "reeve_peer_origin_mismatch";

pub(crate) fn findings(cluster: &ClusterState) -> impl Iterator<Item = Finding> {
    let has_leader = |member: &Member| matches!(&member.status, Ok(status) if status.leader != 0);
    let has_quorum = cluster.members.iter().any(has_leader);
    cluster.members.iter().filter_map(move |member| {
        // A refusal is mutual, and the side with the leader is the cluster.
        let others = cluster.members.iter();
        let mut witnesses = others.filter(|other| !has_quorum || has_leader(other));
        let witness = witnesses.find(|witness| refuses(witness, member.id))?;
        Some(Finding {
            severity: Severity::Problem,
            text: phrase!("other-origin", "member {id} {name} has data of another origin or cluster ID than {witness}: they do not replicate", id = format!("{:x}", member.id), name = member.display_name(), witness = witness.display_name()),
            advice: if has_quorum { phrase!("rebuild-from-others", "If the others have the right data, stop it, move its data directory away and run `reeve rebuild`. If only it has the right data, stop the others and start it with --force-new-cluster.") } else { phrase!("restore-all-members", "Stop all members and restore the same snapshot on each, or continue from one member with --force-new-cluster.") },
        })
    })
}

pub(crate) fn refuses(member: &Member, peer: u64) -> bool {
    let text = member.metrics().unwrap_or_default();
    metrics::of_peer(text, ORIGIN_METRIC, "Remote", peer) > Some(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_api::etcdserverpb::StatusResponse;

    #[test]
    fn the_side_without_a_leader_is_told_to_rebuild() {
        let member = |id, leader, refused: u64| {
            let text = format!("{ORIGIN_METRIC}{{Local=\"{id}\",Remote=\"{refused}\"}} 1");
            Member {
                status: Ok(StatusResponse {
                    leader,
                    ..StatusResponse::default()
                }),
                http_responses: vec![("metrics", Ok(text))],
                ..Member::new(id, &format!("m{id}"), false)
            }
        };
        let found = |leader| {
            let cluster = ClusterState {
                members: vec![member(1, leader, 2), member(2, 0, 1)],
                ..ClusterState::default()
            };
            findings(&cluster).collect::<Vec<_>>()
        };
        let [finding] = &found(1)[..] else {
            panic!("{:?}", found(1));
        };
        assert!(finding.text.english.starts_with("member 2 m2 "));
        assert_eq!(finding.advice.id, "rebuild-from-others");
        let advice = found(0).into_iter().map(|finding| finding.advice.id);
        assert_eq!(Vec::from_iter(advice), ["restore-all-members"; 2]);
    }
}
