//! Reports voters that have never joined. Next to one, a member that has lost its disk looks like a founder of a new cluster.

use crate::availability::{has_quorum, start_or_reconnect};
use crate::finding::{Finding, Severity};
use crate::phrase::phrase;
use crate::state::{ClusterState, Member};

pub(crate) fn findings(cluster: &ClusterState) -> impl Iterator<Item = Finding> {
    // A member publishes its client URLs when it joins.
    let has_never_joined = |member: &&Member| {
        !member.is_learner && member.endpoint.is_empty() && member.status.is_err()
    };
    let voters = cluster.members.iter().filter(has_never_joined);
    voters.map(|member| Finding {
        severity: Severity::Problem,
        text: phrase!(
            "never-joined",
            "voter {id} {name} has never joined the cluster: until it has, one lost disk can lose acknowledged writes",
            id = format!("{:x}", member.id),
            name = member.display_name()
        ),
        advice: if has_quorum(cluster) { phrase!(
            "start-or-remove-voter",
            "Start it, or remove it with `reevectl member remove`."
        ) } else { start_or_reconnect() },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_voter_without_client_urls_is_reported() {
        let down = Member {
            endpoint: "http://m1:2379".to_owned(),
            ..Member::new(1, "m1", false)
        };
        let cluster = ClusterState {
            members: vec![down, Member::new(2, "m2", false), Member::new(3, "", true)],
            ..ClusterState::default()
        };

        let found = Vec::from_iter(findings(&cluster).map(|finding| finding.text.english));
        assert!(
            matches!(&found[..], [text] if text.starts_with("voter 2 m2 ")),
            "{found:?}"
        );
    }
}
