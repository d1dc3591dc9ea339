//! Reports the leader ranks, why a member of a better rank does not lead, and a leader that is far from the other members.

use crate::finding::{Finding, Severity};
use crate::metrics;
use crate::phrase::{Phrase, phrase};
use crate::reported::RECENT_ROUND_TRIP;
use crate::state::{ClusterState, Member};

/// The metric with a member's `--leader-rank`.
pub const RANK_METRIC: &str = "reeve_leader_rank";
/// The metric in which a leader lists the voters of a better rank.
pub const HANDOVER_WAIT_METRIC: &str = "reeve_leader_handover_wait_seconds";

pub(crate) const METRICS: [&str; 2] = [RANK_METRIC, HANDOVER_WAIT_METRIC];

/// A leader is far if its round trip to a majority takes this many times as long as another voter's, and this much longer.
const FAR_FACTOR: f64 = 3.0;
const FAR_SECONDS: f64 = 0.010;

pub(crate) fn findings(cluster: &ClusterState) -> Vec<Finding> {
    let voters: Vec<&Member> = (cluster.members.iter())
        .filter(|member| !member.is_learner)
        .collect();
    let mut found = Vec::from_iter(list_ranks(&voters));

    let leads = |voter: &&&Member| matches!(&voter.status, Ok(status) if status.leader == voter.id);
    if let Some(leader) = voters.iter().find(leads) {
        found.extend(voters.iter().filter_map(|voter| wait(leader, voter)));
        found.extend(far_leader(leader, &voters));
    }
    found
}

/// `None` if the member is unreachable, or its release has no ranks.
fn rank(member: &Member) -> Option<f64> {
    metrics::value(member.metrics()?, RANK_METRIC)
}

fn list_ranks(voters: &[&Member]) -> Option<Finding> {
    voters.iter().find(|voter| rank(voter) > Some(0.0))?;
    let describe = |voter: &&Member| match rank(voter) {
        Some(rank) => phrase!(
            "rank",
            "{name} has {rank}",
            name = voter.display_name(),
            rank = rank
        ),
        None => phrase!(
            "no-rank",
            "{name} reports none",
            name = voter.display_name()
        ),
    };
    let join = |first: Phrase, next: Phrase| {
        phrase!("list", "{first}, {next}", first = first, next = next)
    };
    let ranks = voters.iter().map(describe).reduce(join)?;
    Some(Finding {
        severity: Severity::Note,
        text: phrase!("ranks", "leader ranks: {ranks}", ranks = ranks),
        advice: phrase!(
            "ranks-explained",
            "A leader hands over to a healthy voter of a lower rank."
        ),
    })
}

fn wait(leader: &Member, voter: &Member) -> Option<Finding> {
    let (labels, seconds) = samples_for(leader, HANDOVER_WAIT_METRIC, voter).next()?;
    let reason = metrics::label(labels, "reason")?;
    // An unreachable member has a finding of its own, and its rank is unknown.
    if reason == "no-report" && (voter.status.is_err() || rank(voter) >= rank(leader)) {
        return None;
    }
    let (severity, cause, advice) = explain_wait(reason, voter);

    let mut text = phrase!(
        "handover-waits",
        "{leader} leads although {voter} has a better leader rank: {cause}",
        leader = leader.display_name(),
        voter = voter.display_name(),
        cause = cause
    );
    if seconds.is_finite() {
        text = phrase!(
            "wait-ends",
            "{wait}; the wait ends in {seconds} s",
            wait = text,
            seconds = format!("{seconds:.0}")
        );
    }
    Some(Finding {
        severity,
        text,
        advice,
    })
}

/// The severity, cause and advice for a `reason` of [`HANDOVER_WAIT_METRIC`].
#[rustfmt::skip]
fn explain_wait(reason: &str, voter: &Member) -> (Severity, Phrase, Phrase) {
    let by_itself = phrase!("takes-over-afterwards", "It takes over by itself once that has ended.");
    let check_ports = phrase!("check-peer-ports", "Check that the peer ports are reachable.");
    match reason {
        "no-report" if rank(voter).is_none() => (
            Severity::Note,
            phrase!("release-without-ranks", "its release has no leader ranks"),
            phrase!("upgrade-or-move-leader", "Upgrade it, or run `reevectl move-leader`."),
        ),
        "no-report" => (
            Severity::Warning,
            phrase!("silent-to-leader", "it does not respond to the leader"),
            check_ports,
        ),
        "disconnected" => (
            Severity::Warning,
            phrase!("misses-a-voter", "it cannot reach a voter that the leader reaches"),
            check_ports,
        ),
        "backoff" => (
            Severity::Warning,
            phrase!("lost-leadership", "it did not keep the leadership after the last hand-over"),
            phrase!("look-for-crash", "Look for a crash or a stall in its log. To end the wait, run `reevectl move-leader`."),
        ),
        "disk-full" => (Severity::Warning, phrase!("disk-full", "its disk is full"), phrase!("free-disk-space", "Free some space.")),
        "behind" => (Severity::Note, phrase!("is-catching-up", "it is catching up"), by_itself),
        "shutting-down" => (Severity::Note, phrase!("is-shutting-down", "it is shutting down"), phrase!("start-again", "Start it again.")),
        "warming-up" => (Severity::Note, phrase!("is-warming-up", "it is warming up its cache"), by_itself),
        "probation" => (
            Severity::Note,
            phrase!("on-probation", "it has been healthy for less than 10 s"),
            phrase!("takes-over", "It takes over by itself."),
        ),
        "move-leader" => (Severity::Note, phrase!("leader-moved", "an operator has moved the leader"), phrase!("move-leader", "To end the wait, run `reevectl move-leader`.")),
        _ => (
            Severity::Warning,
            phrase!("faulty", "its disk or its links are faulty"),
            by_itself,
        ),
    }
}

fn far_leader(leader: &Member, voters: &[&Member]) -> Option<Finding> {
    let (own_rank, far) = (rank(leader)?, round_trip_to_majority(leader, voters)?);
    let distances = voters
        .iter()
        .filter_map(|voter| Some((round_trip_to_majority(voter, voters)?, voter)));
    let (near, nearest) = distances.min_by(|a, b| a.0.total_cmp(&b.0))?;
    let nearest_rank = rank(nearest).unwrap_or(0.0);
    if far < near * FAR_FACTOR || far < near + FAR_SECONDS || own_rank > nearest_rank {
        return None;
    }

    let name = leader.display_name();
    Some(Finding {
        severity: Severity::Note,
        text: phrase!(
            "far-leader",
            "the leader {name} needs {far} ms for a round trip to a majority, and {nearest} would need {near} ms",
            name = name,
            far = format!("{:.0}", far * 1000.0),
            nearest = nearest.display_name(),
            near = format!("{:.0}", near * 1000.0)
        ),
        advice: phrase!(
            "raise-rank",
            "Every write waits for that round trip. Unless the clients are near {name}, restart it with --leader-rank={rank}.",
            name = name,
            rank = nearest_rank + 1.0
        ),
    })
}

/// The round-trip time to the farthest voter that `from` needs for a majority.
fn round_trip_to_majority(from: &Member, voters: &[&Member]) -> Option<f64> {
    // A busy member overestimates, so the lower of the two directions counts.
    let between = |to: &&Member| {
        let directions = [round_trip(from, to), round_trip(to, from)];
        directions.into_iter().flatten().reduce(f64::min)
    };
    let others = voters.iter().copied();
    let others = others.filter(|to| to.id != from.id && to.status.is_ok());
    let mut times: Vec<f64> = others.filter_map(|to| between(&to)).collect();
    times.sort_by(f64::total_cmp);
    times.get((voters.len() / 2).checked_sub(1)?).copied()
}

fn round_trip(from: &Member, to: &Member) -> Option<f64> {
    metrics::of_peer(from.metrics()?, RECENT_ROUND_TRIP, "To", to.id)
}

/// The samples of a metric of `from` that concern the peer `to`.
fn samples_for<'a>(
    from: &'a Member,
    name: &str,
    to: &Member,
) -> impl Iterator<Item = (&'a str, f64)> {
    let id = format!("{:x}", to.id);
    metrics::lines(from.metrics().unwrap_or_default(), name)
        .filter(move |(labels, _)| metrics::label(labels, "To") == Some(&id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_api::etcdserverpb::StatusResponse;

    /// The findings for three members at these positions, in milliseconds of round-trip time. The third one leads.
    fn report(positions: [f64; 3], ranks: [Option<u32>; 3], leader_lines: &str) -> String {
        let member = |index: usize| {
            let mut text =
                ranks[index].map_or(String::new(), |rank| format!("{RANK_METRIC} {rank}\n"));
            for other in (0..3).filter(|other| *other != index) {
                let seconds = (positions[other] - positions[index]).abs() / 1000.0;
                text += &format!("{RECENT_ROUND_TRIP}{{To=\"{}\"}} {seconds}\n", other + 1);
            }
            text += if index == 2 { leader_lines } else { "" };
            Member {
                status: Ok(StatusResponse {
                    leader: 3,
                    ..StatusResponse::default()
                }),
                http_responses: vec![("metrics", Ok(crate::reported::needed_metrics(&text)))],
                ..Member::new(index as u64 + 1, &format!("m{}", index + 1), false)
            }
        };
        let cluster = ClusterState {
            members: (0..3).map(member).collect(),
            ..ClusterState::default()
        };
        let lines = findings(&cluster).into_iter();
        lines
            .map(|found| format!("{}\n{}\n", found.text.english, found.advice.english))
            .collect()
    }

    #[test]
    fn a_rank_is_suggested_only_for_a_far_leader() {
        let found = report([0.0, 1.0, 81.0], [Some(0); 3], "");
        let text =
            "the leader m3 needs 80 ms for a round trip to a majority, and m1 would need 1 ms";
        assert!(found.starts_with(text), "{found}");
        assert!(found.contains("--leader-rank=1."), "{found}");

        for positions in [[0.0, 80.0, 81.0], [0.0, 40.0, 100.0], [0.0, 0.2, 3.0]] {
            assert_eq!(report(positions, [Some(0); 3], ""), "", "{positions:?}");
        }
        assert_eq!(report([0.0, 1.0, 81.0], [None; 3], ""), "");
    }

    #[test]
    fn a_ranked_leader_explains_each_better_voter() {
        let waits = format!(
            "{HANDOVER_WAIT_METRIC}{{To=\"1\",reason=\"backoff\"}} 75\n\
             {HANDOVER_WAIT_METRIC}{{To=\"2\",reason=\"no-report\"}} +Inf\n"
        );
        let found = report([0.0, 1.0, 81.0], [Some(0), None, Some(2)], &waits);
        for text in [
            "leader ranks: m1 has 0, m2 reports none, m3 has 2\n",
            "m3 leads although m1 has a better leader rank: it did not keep",
            "hand-over; the wait ends in 75 s\n",
            "m2 has a better leader rank: its release has no leader ranks\n",
        ] {
            assert!(found.contains(text), "{found}");
        }
        assert!(!found.contains("--leader-rank"), "{found}");
    }
}
