//! Elects the seed of a migration: the one member whose etcd data becomes the data of the Reeve cluster. The other members receive
//! that data as a Raft snapshot.
//!
//! etcd members stop at different log indexes, so they would diverge if each kept its own data. Each member goes through the
//! following stages, and persists a stage before reporting it to its peers:
//!
//! 1. [`Stage::Ready`]: the member has imported its data into a separate directory. etcd can still start on the original files.
//! 2. [`Stage::Fenced`], once a majority is ready: etcd can no longer start on the data directory, so the member's log is final.
//! 3. [`Stage::Follows`], if another fenced member has a higher rank (log position, then member ID). Or [`Stage::Seed`], if the
//!    member and its direct and indirect followers form a majority. This choice is made once and never revoked.
//!
//! **There is at most one seed.** A member follows at most one other member, and a seed follows none. Two seeds would therefore
//! need two disjoint majorities, which is impossible.
//!
//! **The seed has every committed entry.** Its log is at least as up to date as the logs of a majority, which is Raft's election
//! restriction (section 5.4.1 of the paper). The seed needs a majority in every voter configuration from its commit index on. A
//! majority of one configuration includes a member that has the next committed membership change, so no change is missed.
//!
//! **etcd cannot commit any more entries.** The majority that supports the seed is permanently fenced.

use serde::{Deserialize, Serialize};

/// The last entry of a Raft log. A greater position is more up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// Its term.
    pub term: u64,
    /// Its index.
    pub index: u64,
}

/// A member's stage in the election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The member has imported its data, and etcd's files are unchanged.
    Ready,
    /// etcd cannot start on the member's data directory. The member supports no candidate yet, so the fence can still be removed.
    Fenced,
    /// The member supports the candidate with this ID and, transitively, any candidate that this candidate follows.
    Follows(u64),
    /// The member won the election: the Reeve cluster starts from its data.
    Seed,
    /// The Reeve cluster already exists, and the member joins it without data.
    Joins,
}

/// The election state that a member reports to its peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The cluster ID.
    pub cluster: u64,
    /// The member ID.
    pub member: u64,
    /// The last entry of the member's etcd Raft log.
    pub position: Position,
    /// The voter IDs at the member's commit index, followed by the voter IDs after each later membership change.
    pub voter_sets: Vec<Vec<u64>>,
    /// Its stage.
    pub stage: Stage,
}

impl Report {
    fn rank(&self) -> (Position, u64) {
        (self.position, self.member)
    }

    fn is_voter(&self) -> bool {
        self.voter_sets
            .last()
            .is_some_and(|voters| voters.contains(&self.member))
    }

    fn has_quorum(&self, members: &[&Report]) -> bool {
        self.voter_sets.iter().all(|voters| {
            let is_present = |voter: &&u64| members.iter().any(|other| other.member == **voter);
            voters.iter().filter(is_present).count() > voters.len() / 2
        })
    }

    /// Whether this member is `candidate`, or follows it directly or indirectly.
    fn supports(&self, candidate: &Report, all: &[&Report]) -> bool {
        let followed = |report: &&Report| {
            all.iter()
                .copied()
                .find(|next| report.stage == Stage::Follows(next.member))
        };
        let mut chain = std::iter::successors(Some(self), followed).take(all.len());
        self.position <= candidate.position && chain.any(|report| report.member == candidate.member)
    }

    /// The stage that this member enters next, if any. The reports of its peers may be incomplete or out of date.
    #[must_use]
    pub fn next_stage(&self, peers: &[Report]) -> Option<Stage> {
        let peers = peers
            .iter()
            .filter(|peer| peer.cluster == self.cluster && peer.member != self.member);
        let mut all: Vec<&Report> = peers.chain([self]).collect();
        match self.stage {
            Stage::Ready => {
                // The member with the most up-to-date log has the most recent membership.
                let best = best(&all)?;
                let is_needed = best
                    .voter_sets
                    .iter()
                    .flatten()
                    .any(|voter| *voter == self.member);
                (is_needed && best.has_quorum(&all)).then_some(Stage::Fenced)
            }
            Stage::Fenced => {
                all.retain(|report| report.stage != Stage::Ready);
                let supporters = all
                    .iter()
                    .copied()
                    .filter(|report| report.supports(self, &all));
                if self.is_voter() && self.has_quorum(&supporters.collect::<Vec<_>>()) {
                    return Some(Stage::Seed);
                }
                // Following a candidate cannot be undone, so wait until a majority is fenced and etcd has lost its quorum.
                let best = best(&all)?;
                (best.rank() > self.rank() && best.has_quorum(&all))
                    .then_some(Stage::Follows(best.member))
            }
            Stage::Follows(_) | Stage::Seed | Stage::Joins => None,
        }
    }
}

fn best<'a>(all: &[&'a Report]) -> Option<&'a Report> {
    let voters = all.iter().copied().filter(|report| report.is_voter());
    voters.max_by_key(|report| report.rank())
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_random::SplitMix64;

    fn ready(member: u64, index: u64, voters: u64) -> Report {
        Report {
            cluster: 1,
            member,
            position: Position { term: 1, index },
            voter_sets: vec![(1..=voters).collect()],
            stage: Stage::Ready,
        }
    }

    /// Members act on arbitrarily stale reports. A member that is not yet a follower or the seed may restart as etcd and extend its
    /// log.
    #[test]
    fn exactly_one_seed_is_elected_and_is_as_up_to_date_as_a_majority() {
        for seed in 0..3000 {
            let mut random = SplitMix64::new(seed);
            let mut below = |limit: u64| random.draw() % limit;
            let size = 1 + below(5);
            let mut members: Vec<Report> = (1..=size).map(|id| ready(id, below(4), size)).collect();
            let mut history: Vec<Vec<Report>> = vec![Vec::new(); members.len()];
            for step in 0..120 {
                let is_fault_free = step >= 60;
                for (reports, member) in history.iter_mut().zip(&members) {
                    reports.push(member.clone());
                }
                let mut seen = members.clone();
                let mut actor = step % members.len();
                if !is_fault_free {
                    let old = |reports: &Vec<Report>| {
                        reports
                            .get(below(2 * reports.len() as u64) as usize)
                            .cloned()
                    };
                    seen = history.iter().filter_map(old).collect();
                    actor = below(size) as usize;
                }
                let member = &mut members[actor];
                let may_return = matches!(member.stage, Stage::Ready | Stage::Fenced);
                if !is_fault_free && may_return && below(6) == 0 {
                    *member = ready(member.member, member.position.index + below(2), size);
                } else if let Some(stage) = member.next_stage(&seen) {
                    member.stage = stage;
                }
            }
            let seeds: Vec<&Report> = members
                .iter()
                .filter(|member| member.stage == Stage::Seed)
                .collect();
            assert_eq!(seeds.len(), 1, "seed {seed}: {members:?}");
            let is_behind = |member: &&Report| {
                matches!(member.stage, Stage::Follows(_) | Stage::Seed)
                    && member.position <= seeds[0].position
            };
            assert!(
                members.iter().filter(is_behind).count() > members.len() / 2,
                "seed {seed}"
            );
        }
    }

    #[test]
    fn a_pending_membership_change_needs_both_majorities() {
        let mut own = ready(1, 9, 3);
        own.voter_sets.push(vec![1, 2, 3, 4]);
        own.stage = Stage::Fenced;
        let follower = |member| Report {
            stage: Stage::Follows(1),
            ..ready(member, 5, 3)
        };
        assert_eq!(own.next_stage(&[follower(2)]), None);
        assert_eq!(own.next_stage(&[follower(2), follower(2)]), None);
        assert_eq!(
            own.next_stage(&[follower(2), follower(4)]),
            Some(Stage::Seed)
        );
        let foreign = Report {
            cluster: 2,
            ..follower(4)
        };
        assert_eq!(own.next_stage(&[follower(2), foreign]), None);
    }
}
