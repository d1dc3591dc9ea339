//! Checks against the other members that must pass before this member fences its directory. An obstacle can go away without a
//! restart, so the member stays in standby and reports it.

use super::comparison::{Comparison, Difference};
use super::probe::{ProbeError, Probes};
use super::survey::Survey;
use crate::replica::peer::http::PeerClient;
use reeve_datadir::failure::Failure;
use reeve_import::election::{Imported, Stage, Step};
use reeve_import::switch::{Status, Switch};
use reeve_node::MemberRecord;
use std::collections::{BTreeMap, BTreeSet};

/// Why the member does not continue with the migration.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error(
        "the membership in etcd's files differs from the one that etcd member {peer:x} reports ({difference}), so continuing could \
         create two clusters. Replace this member once all members run etcd and print the same `etcdctl member list`. If a learner in the \
         files is a voter in etcd, `member update` has hidden its role: remove that member and add it again"
    )]
    Membership { peer: u64, difference: String },
    #[error(
        "a majority of the voters run etcd, so continuing would create two clusters. Run `reeveutl rollback` on this member, or stop \
         etcd on the others"
    )]
    EtcdHasQuorum,
    #[error(transparent)]
    Probe(#[from] ProbeError),
    #[error(transparent)]
    Data(#[from] Difference),
}

/// The evidence that this member has collected from its peers.
pub(super) struct Obstacles<'a> {
    probes: Probes<'a>,
    pub(super) comparison: Comparison,
    /// An etcd member has reported the membership in this member's files. A later difference is then a later membership change.
    is_confirmed: bool,
    /// The member list of each etcd member. Until the membership is confirmed, the list of an unreachable member is kept, so that a
    /// network failure cannot remove an obstacle.
    etcd_lists: BTreeMap<u64, Vec<MemberRecord>>,
}

impl<'a> Obstacles<'a> {
    pub(super) fn new(client: &'a PeerClient, database_bytes: u64) -> Self {
        Obstacles {
            probes: Probes::new(client),
            comparison: Comparison::new(client, database_bytes),
            is_confirmed: false,
            etcd_lists: BTreeMap::new(),
        }
    }

    /// Records the member lists in a survey.
    pub(super) fn observe(&mut self, own: &Status, survey: &Survey) {
        let mut lists = survey.etcd.iter();
        self.is_confirmed |= lists.any(|(_, list)| difference(own, list).is_none());
        if self.is_confirmed {
            self.etcd_lists.clear();
        }
        for peer in survey.in_standby() {
            self.etcd_lists.remove(&peer);
        }
        self.etcd_lists.extend(survey.etcd.iter().cloned());
    }

    /// Compares this member's data with that of the other voters, and records a difference for its peers to see. Blocks.
    pub(super) fn compare(&mut self, switch: &mut Switch, survey: &Survey) -> Result<(), Failure> {
        if self.comparison.settle_dispute(switch.status(), survey) {
            crate::info!("the etcd member whose data differed was repaired or removed");
            switch.end_dispute()?;
        }
        for warning in self.comparison.collect(switch.status(), survey) {
            crate::warn!(warning);
        }
        if self.comparison.has_match(switch.status(), survey) {
            switch.record_match();
        }
        let dispute = self.comparison.find_dispute(switch.status(), survey);
        dispute.map_or(Ok(()), |voters| switch.record_dispute(voters))
    }

    /// Like [`Self::compare`], if this member's data may become the cluster's. A member without an import must not delay the switch.
    pub(super) fn compare_if_imported(
        &mut self,
        switch: &mut Switch,
        survey: &Survey,
    ) -> Result<(), Failure> {
        if matches!(switch.report().imported, Imported::Committed(_)) && survey.reeve.is_empty() {
            self.compare(switch, survey)?;
        }
        Ok(())
    }

    /// Checks that the member may take the step `next` or, without a step, that it can expect to take one later. Blocks.
    pub(super) fn check(
        &mut self,
        own: &Status,
        next: Option<Step>,
        survey: &Survey,
        members: &[MemberRecord],
    ) -> Result<(), Obstacle> {
        let joins = next == Some(Step::Enter(Stage::Joins));
        if own.report.stage == Stage::Ready {
            if !joins && (next.is_some() || !self.is_confirmed) {
                self.check_membership(own, survey)?;
            }
            // A single member needs no peer connections.
            for member in members.iter().filter(|_| members.len() > 1) {
                let is_own = member.id == own.report.member;
                if is_own || (!joins && survey.in_standby().any(|peer| peer == member.id)) {
                    self.probes.check(member, is_own)?;
                }
            }
        }
        if next.is_some() && !joins && survey.etcd_has_quorum() {
            return Err(Obstacle::EtcdHasQuorum);
        }
        // A member that joins discards its data, and does not decide which data is used.
        if !joins {
            self.comparison.check(own, next, survey)?;
        }
        Ok(())
    }

    /// The election counts majorities in the membership of the most up-to-date log, so that is the one that etcd must confirm.
    fn check_membership(&self, own: &Status, survey: &Survey) -> Result<(), Obstacle> {
        let voters = survey.standby.iter().chain([own]);
        let voters = voters.filter(|status| status.report.is_voter());
        let newest = voters.max_by_key(|status| (status.report.position, status.report.member));
        for (&peer, list) in &self.etcd_lists {
            if let Some(difference) = difference(newest.unwrap_or(own), list) {
                return Err(Obstacle::Membership { peer, difference });
            }
        }
        Ok(())
    }
}

/// How the members that etcd reports differ from those in `status`, if they do.
fn difference(status: &Status, reported: &[MemberRecord]) -> Option<String> {
    compare(&status.members(), &status.report.voter_sets, reported)
}

fn compare(
    imported: &[MemberRecord],
    voter_sets: &[Vec<u64>],
    reported: &[MemberRecord],
) -> Option<String> {
    // etcd may have applied any number of the changes that are not known to be committed. The election needs a majority of each set.
    let voters = reported.iter().filter(|member| !member.learner);
    let voters: BTreeSet<u64> = voters.map(|member| member.id).collect();
    let is_reported = |set: &Vec<u64>| set.iter().copied().collect::<BTreeSet<_>>() == voters;
    if voter_sets.len() > 1 && voter_sets.iter().any(is_reported) {
        return None;
    }
    let [imported, reported] =
        [imported, reported].map(|list| list.iter().map(describe).collect::<BTreeSet<_>>());
    let in_files = imported.difference(&reported);
    let in_files = in_files.map(|member| format!("only in the files: {member}"));
    let in_etcd = reported.difference(&imported);
    let in_etcd = in_etcd.map(|member| format!("only in etcd: {member}"));
    let differences: Vec<String> = in_files.chain(in_etcd).collect();
    (!differences.is_empty()).then(|| differences.join("; "))
}

fn describe(member: &MemberRecord) -> String {
    let mut urls = member.peer_urls.clone();
    urls.sort_unstable();
    let role = if member.learner { "learner" } else { "voter" };
    format!("{role} {:x} at {}", member.id, urls.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, learner: bool, urls: &str) -> MemberRecord {
        MemberRecord {
            learner,
            peer_urls: urls.split(',').map(str::to_owned).collect(),
            ..MemberRecord::bare(id)
        }
    }

    #[test]
    fn ids_roles_and_peer_urls_must_match() {
        let imported = [member(1, false, "a,b"), member(2, true, "c")];
        let with = |second| compare(&imported, &[vec![1]], &[second, member(1, false, "b,a")]);
        assert_eq!(with(member(2, true, "c")), None);
        assert!(with(member(2, false, "c")).is_some());
        assert!(with(member(2, true, "d")).is_some());
        // A rejected learner was imported in place of the voter that later joined with its URL.
        assert_eq!(
            with(member(3, false, "c")).unwrap(),
            "only in the files: learner 2 at c; only in etcd: voter 3 at c"
        );
    }

    #[test]
    fn etcd_need_not_have_applied_an_uncommitted_change() {
        let imported = [member(1, false, "a"), member(2, false, "b")];
        let voter_sets = [vec![1], vec![1, 2]];
        assert_eq!(compare(&imported, &voter_sets, &imported[..1]), None);
        assert_eq!(compare(&imported, &voter_sets, &imported), None);
        assert!(compare(&imported, &voter_sets, &imported[1..]).is_some());
    }
}
