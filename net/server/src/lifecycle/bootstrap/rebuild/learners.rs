//! Checks that a rebuilt member can join as a learner. Otherwise the cluster would reject it after the old member had been removed.
//!
//! In each function, `old` is the ID of the member that is being replaced.

use super::error::RebuildError;
use super::in_use;
use crate::replica::peer::http::PeerClient;
use reeve_doctor::{MAX_LEARNERS_METRIC, metrics};
use reeve_node::MemberRecord;
use std::time::Instant;

fn others(members: &[MemberRecord], old: Option<u64>) -> impl Iterator<Item = &MemberRecord> {
    members.iter().filter(move |member| Some(member.id) != old)
}

/// Fails if another member may be being rebuilt. A learner publishes its attributes only once it has caught up, so a permanent
/// learner is not an obstacle.
pub(super) fn check_none_catches_up(
    members: &[MemberRecord],
    old: Option<u64>,
) -> Result<(), RebuildError> {
    match others(members, old).find(|member| member.learner && !member.is_started()) {
        Some(learner) => Err(RebuildError::LearnerCatchesUp { member: learner.id }),
        None => Ok(()),
    }
}

/// Fails unless `--max-learners` leaves a place, both on this member and on the voter that may receive the request.
pub(super) fn check_limit(
    members: &[MemberRecord],
    old: Option<u64>,
    own_limit: u64,
    limit_of_voters: impl FnOnce() -> Option<u64>,
) -> Result<(), RebuildError> {
    let learners = others(members, old).filter(|member| member.learner);
    let learners: Vec<String> = learners.map(|member| format!("{:x}", member.id)).collect();
    let reported = (!learners.is_empty()).then(limit_of_voters).flatten();
    let max_learners = own_limit.min(reported.unwrap_or(u64::MAX));
    if (learners.len() as u64) < max_learners {
        return Ok(());
    }
    Err(RebuildError::TooManyLearners {
        max_learners,
        count: learners.len(),
        learners: learners.join(", "),
    })
}

/// Fails unless enough voters are connected to each other for `--strict-reconfig-check`, which counts the new member as a voter that
/// is down. A standby next to three voters therefore needs all three.
pub(super) fn check_voters(
    client: &PeerClient,
    cluster: u64,
    members: &[MemberRecord],
    old: Option<u64>,
) -> Result<(), RebuildError> {
    let voters: Vec<_> = others(members, old)
        .filter(|member| !member.learner)
        .collect();
    if voters.len() == 1 {
        return Ok(());
    }

    let needed = voters.len().div_ceil(2) + 1;
    let would_accept = |report: &String| {
        let peers = (voters.iter()).filter(|voter| in_use::is_connected(report, voter.id));
        peers.count() + 1 >= needed
    };
    let deadline = Instant::now() + in_use::DISCONNECT_TIMEOUT;
    loop {
        let reports =
            (voters.iter()).filter_map(|voter| in_use::reported_metrics(client, cluster, voter));
        if reports.filter(would_accept).count() >= needed {
            return Ok(());
        }
        if Instant::now() >= deadline {
            let voters = voters.len();
            return Err(RebuildError::TooFewVoters { needed, voters });
        }
        std::thread::sleep(in_use::POLL_INTERVAL);
    }
}

/// The lowest `--max-learners` that the other voters report.
pub(super) fn lowest_limit(
    client: &PeerClient,
    cluster: u64,
    members: &[MemberRecord],
    old: Option<u64>,
) -> Option<u64> {
    let limit_of = |voter| {
        let text = in_use::reported_metrics(client, cluster, voter)?;
        metrics::value(&text, MAX_LEARNERS_METRIC).map(|limit| limit as u64)
    };
    let voters = others(members, old).filter(|member| !member.learner);
    voters.filter_map(limit_of).min()
}
