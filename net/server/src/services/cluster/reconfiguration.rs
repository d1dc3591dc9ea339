//! `--strict-reconfig-check`: rejects a membership change that could cost the cluster its quorum, before it is proposed.
//!
//! The rules are etcd's. A member counts as started once it has a name, and as connected once this member has had an uninterrupted
//! connection to it for five seconds.

use crate::protocols::grpc::Status;
use crate::services::errors;
use reeve_engine::members::{MemberRecord, MemberTable};
use std::time::{Duration, Instant};

/// How long a peer must have been connected to count as active, as in etcd.
const MIN_CONNECTED_TIME: Duration = Duration::from_secs(5);

/// The connectivity information that the checks need in addition to the member table.
pub(super) struct ReconfigCheck<'a> {
    /// This member's ID.
    pub(super) own: u64,
    /// Returns the time since which a peer has been connected without interruption; `None` if it is disconnected.
    pub(super) active_since: &'a dyn Fn(u64) -> Option<Instant>,
    pub(super) now: Instant,
}

impl ReconfigCheck<'_> {
    /// Whether one more member may be added.
    pub(super) fn check_addition(&self, table: &MemberTable, learner: bool) -> Result<(), Status> {
        let voters: Vec<&MemberRecord> = voters(table).collect();
        let started = count_started(&voters);
        let next = voters.len() + 1;
        // A single-member cluster may always add a member, since it could never grow otherwise.
        let is_single_member = started == 1 && next == 2;
        if !learner && !is_single_member && started < quorum(next) {
            return Err(errors::not_enough_started());
        }
        // The new member is counted as down, so the connected voters must be a quorum of the enlarged cluster.
        if voters.len() != 1 && self.count_connected(&voters) < quorum(next) {
            return Err(errors::unhealthy());
        }
        Ok(())
    }

    /// Whether this member may be removed.
    pub(super) fn check_removal(&self, table: &MemberTable, member: u64) -> Result<(), Status> {
        if table
            .members
            .get(&member)
            .is_some_and(|entry| entry.learner)
        {
            return Ok(());
        }
        let voters: Vec<&MemberRecord> = voters(table).collect();
        let left: Vec<&MemberRecord> = voters
            .iter()
            .copied()
            .filter(|voter| voter.id != member)
            .collect();
        if count_started(&left) < quorum(left.len()) {
            return Err(errors::not_enough_started());
        }
        if member != self.own && (self.active_since)(member).is_none() {
            // The member is down, so the active quorum does not depend on it.
            return Ok(());
        }
        let active = self.count_connected(&voters);
        if active < quorum(voters.len().saturating_sub(1)) + 1 {
            return Err(errors::unhealthy());
        }
        Ok(())
    }

    /// Whether a learner may be promoted.
    pub(super) fn check_promotion(&self, table: &MemberTable) -> Result<(), Status> {
        let voters: Vec<&MemberRecord> = voters(table).collect();
        // The learner counts as started.
        if count_started(&voters) + 1 < quorum(voters.len() + 1) {
            return Err(errors::not_enough_started());
        }
        Ok(())
    }

    fn count_connected(&self, voters: &[&MemberRecord]) -> usize {
        let long_enough =
            |since: Instant| self.now.saturating_duration_since(since) > MIN_CONNECTED_TIME;
        let counts = |voter: &&&MemberRecord| {
            voter.id == self.own || (self.active_since)(voter.id).is_some_and(long_enough)
        };
        voters.iter().filter(counts).count()
    }
}

fn voters(table: &MemberTable) -> impl Iterator<Item = &MemberRecord> {
    table.members.values().filter(|member| !member.learner)
}

fn count_started(members: &[&MemberRecord]) -> usize {
    members.iter().filter(|member| member.is_started()).count()
}

fn quorum(members: usize) -> usize {
    members / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a member table. An empty name means not started, and the name "learner" makes a learner.
    fn table(members: &[(u64, &str)]) -> MemberTable {
        let record = |&(id, name): &(u64, &str)| MemberRecord {
            name: name.to_owned(),
            learner: name == "learner",
            ..MemberRecord::bare(id)
        };
        MemberTable {
            members: members
                .iter()
                .map(|entry| (entry.0, record(entry)))
                .collect(),
            ..MemberTable::default()
        }
    }

    /// Runs a check as member 1. The peers in `long` have been connected for six seconds, and those in `short` for one.
    fn check<T>(long: &[u64], short: &[u64], rule: impl FnOnce(&ReconfigCheck<'_>) -> T) -> T {
        let begin = Instant::now();
        let active_since = |peer| {
            let later = begin + Duration::from_secs(5);
            let since = short.contains(&peer).then_some(later);
            long.contains(&peer).then_some(begin).or(since)
        };
        rule(&ReconfigCheck {
            own: 1,
            active_since: &active_since,
            now: begin + Duration::from_secs(6),
        })
    }

    #[test]
    fn a_single_member_cluster_may_always_grow() {
        let alone = table(&[(1, "a")]);
        check(&[], &[], |safety| {
            assert_eq!(safety.check_addition(&alone, false), Ok(()));
            assert_eq!(safety.check_addition(&alone, true), Ok(()));
        });
    }

    #[test]
    fn the_second_member_must_start_before_a_third_is_added() {
        let waiting = table(&[(1, "a"), (2, "")]);
        let refused = Err(errors::not_enough_started());
        check(&[], &[], |safety| {
            assert_eq!(safety.check_addition(&waiting, false), refused);
            // A learner does not change the quorum, but this member is not connected to a quorum.
            assert_eq!(
                safety.check_addition(&waiting, true),
                Err(errors::unhealthy())
            );
        });
        let both = table(&[(1, "a"), (2, "b")]);
        let add = |safety: &ReconfigCheck<'_>| safety.check_addition(&both, false);
        assert_eq!(check(&[2], &[], add), Ok(()));
        assert_eq!(check(&[], &[2], add), Err(errors::unhealthy()));
        assert_eq!(check(&[], &[], add), Err(errors::unhealthy()));
    }

    #[test]
    fn removal_is_allowed_unless_it_breaks_the_active_quorum() {
        let three = table(&[(1, "a"), (2, "b"), (3, "c"), (4, "learner")]);
        let remove =
            |member| move |safety: &ReconfigCheck<'_>| safety.check_removal(&three.clone(), member);
        assert_eq!(
            check(&[2], &[], remove.clone()(3)),
            Ok(()),
            "member 3 is down, so it may be removed"
        );
        assert_eq!(
            check(&[2], &[], remove.clone()(2)),
            Err(errors::unhealthy())
        );
        assert_eq!(
            check(&[2], &[3], remove.clone()(3)),
            Err(errors::unhealthy())
        );
        assert_eq!(check(&[2, 3], &[], remove.clone()(3)), Ok(()));
        assert_eq!(check(&[2, 3], &[], remove.clone()(1)), Ok(()));
        assert_eq!(
            check(&[], &[], remove.clone()(4)),
            Ok(()),
            "a learner may always be removed"
        );
        assert_eq!(
            check(&[2, 3], &[], remove(9)),
            Ok(()),
            "an unknown member is rejected only when the change is applied"
        );
    }

    #[test]
    fn started_members_have_to_keep_the_quorum() {
        let fresh = table(&[(1, "a"), (2, "b"), (3, "")]);
        let refused = Err(errors::not_enough_started());
        check(&[2, 3], &[], |safety| {
            assert_eq!(safety.check_removal(&fresh, 2), refused);
            assert_eq!(safety.check_removal(&fresh, 3), Ok(()));
        });
        let alone = table(&[(1, "a")]);
        check(&[], &[], |safety| {
            assert_eq!(safety.check_removal(&alone, 1), refused);
            assert_eq!(safety.check_promotion(&alone), Ok(()));
            let unstarted = table(&[(1, "a"), (2, ""), (3, "")]);
            assert_eq!(safety.check_promotion(&unstarted), refused);
        });
    }
}
