//! Findings about learners, which are either on their way to a vote or permanent standbys.

use crate::availability::after_quorum;
use crate::phrase::phrase;
use crate::{ClusterState, Finding, Member, Severity, metrics};

/// The gauge with a member's `--max-learners`.
pub const MAX_LEARNERS_METRIC: &str = "reeve_server_max_learners";

/// One more voter tolerates one more failure only if it makes the number of voters odd.
fn lacks_voter(cluster: &ClusterState) -> bool {
    let voters = cluster.members.iter().filter(|member| !member.is_learner);
    voters.count().is_multiple_of(2)
}

/// The note about a learner that has caught up.
pub(crate) fn role(cluster: &ClusterState, learner: &Member) -> Finding {
    let advice = if lacks_voter(cluster) {
        let advice = phrase!(
            "promote-learner",
            "Promote it with `reevectl member promote`."
        );
        after_quorum(cluster, advice)
    } else {
        phrase!(
            "keep-standby",
            "That suits a standby. One more voter would not let this cluster tolerate more failures."
        )
    };
    Finding {
        severity: Severity::Note,
        text: phrase!(
            "learner",
            "{name} is a learner: it has no vote",
            name = learner.display_name()
        ),
        advice,
    }
}

/// A warning if standbys take the place that the replacement of a voter needs.
pub(crate) fn full_limit(cluster: &ClusterState) -> Option<Finding> {
    let members = || cluster.members.iter();
    let limit_of = |member: &Member| metrics::value(member.metrics()?, MAX_LEARNERS_METRIC);
    let voters = members().filter(|member| !member.is_learner);
    let limit = voters.filter_map(limit_of).reduce(f64::min)?;

    // A learner that does not serve yet may be a replacement in progress.
    let standbys = members().filter(|member| member.is_learner && member.status.is_ok());
    let standbys = standbys.count();
    let is_full = standbys > 0 && standbys as f64 >= limit && !lacks_voter(cluster);
    is_full.then(|| Finding {
        severity: Severity::Warning,
        text: phrase!("learner-limit", "--max-learners={limit} leaves no place for another learner, so no voter can be rebuilt or replaced", limit = limit),
        advice: phrase!("raise-learner-limit", "If the learners are permanent, restart the members one at a time with --max-learners={limit}.", limit = standbys + 1),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The learner is the last member.
    fn cluster(voters: u64, limits: [u32; 2]) -> ClusterState {
        let member = |id: u64| {
            let text = format!("{MAX_LEARNERS_METRIC} {}\n", limits[usize::from(id == 1)]);
            Member {
                status: Ok(Default::default()),
                http_responses: vec![("metrics", Ok(text))],
                ..Member::new(id, "m", id > voters)
            }
        };
        ClusterState {
            members: (1..=voters + 1).map(member).collect(),
            ..ClusterState::default()
        }
    }

    #[test]
    fn promotion_is_advised_only_for_an_even_number_of_voters() {
        for voters in 1..=5 {
            let cluster = cluster(voters, [2, 2]);
            let advice = role(&cluster, &cluster.members[voters as usize])
                .advice
                .english;
            assert_eq!(advice.contains("promote"), voters % 2 == 0, "{voters}");
        }
    }

    #[test]
    fn a_standby_needs_a_second_place_on_every_voter() {
        assert!(full_limit(&cluster(3, [2, 2])).is_none());
        assert!(full_limit(&cluster(2, [1, 1])).is_none());
        let advice = full_limit(&cluster(3, [2, 1])).unwrap().advice.english;
        assert!(advice.contains("--max-learners=2"), "{advice}");
    }
}
