//! Elects the seed of a migration: the one member whose data becomes the data of the Reeve cluster. The other members receive that
//! data as a Raft snapshot.
//!
//! etcd members stop at different log indexes, so they would diverge if each kept its own data. Each member goes through the
//! following steps, and persists a step before reporting it to its peers:
//!
//! 1. [`Stage::Ready`]: the member runs Reeve, but etcd can still start on the original files. The member has normally imported the
//!    committed part of its log into a separate directory ([`Imported::Committed`]).
//! 2. [`Stage::Fenced`], once a majority is ready: etcd can no longer start on the data directory, so the member's log is final.
//! 3. [`Imported::Complete`], on one member: it applies the remaining entries of the most up-to-date log to its import, and thereby
//!    becomes a candidate. If that log is a peer's, the member adopts the peer's log position, as a Raft follower would.
//! 4. [`Stage::Follows`], if a candidate has a higher rank. Or [`Stage::Seed`], if a candidate and its direct and indirect followers
//!    form a majority. This choice is made once and never revoked.
//!
//! **There is at most one seed.** A member follows at most one other member, and a seed follows none. Two seeds would therefore
//! need two disjoint majorities, which is impossible.
//!
//! **The seed has every committed entry.** Its log is at least as up to date as the logs of a majority, which is Raft's election
//! restriction (section 5.4.1 of the paper). The seed needs a majority in every voter configuration from its commit index on. A
//! majority of one configuration includes a member that has the next committed membership change, so no change is missed. If the
//! seed adopted a peer's log, that log has every committed entry too, and so it begins with the entries that the seed had imported.
//!
//! **etcd cannot commit any more entries.** The majority that supports the seed is permanently fenced. Restoring a copy
//! of a data directory removes its fence, so the seed also records that majority in an [`Origin`](crate::origin::Origin).

use serde::{Deserialize, Serialize};

/// The last entry of a Raft log. A greater position is more up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// The Raft term of the entry.
    pub term: u64,
    /// The log index of the entry.
    pub index: u64,
}

/// A member's stage in the election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// etcd's files are unchanged.
    Ready,
    /// etcd cannot start on the member's data directory. The fence can still be removed, unless the member is a candidate.
    Fenced,
    /// The member has voted for the candidate with this ID. If the candidate votes for another, the vote is transferred.
    Follows(u64),
    /// The member won the election: the Reeve cluster starts from its data.
    Seed,
    /// The Reeve cluster already exists, and the member joins it without data.
    Joins,
}

/// How much of the Raft log a member has imported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Imported {
    /// The member has no usable import.
    Nothing,
    /// The entries up to this index, which are all committed. The entries of any member's log can be applied on top.
    Committed(u64),
    /// All entries up to the member's position, which makes the member a candidate.
    Complete,
}

/// A member's next action in the election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Enter this stage.
    Enter(Stage),
    /// Complete the import with the log of the member with this ID, which may be the member itself.
    CompleteFrom(u64),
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
    /// The member's last persisted stage.
    pub stage: Stage,
    /// The state of its import.
    pub imported: Imported,
}

impl Report {
    /// A candidate's rank never changes, and a member follows only a higher rank. Followers therefore cannot form a cycle.
    fn rank(&self) -> (Position, bool, u64) {
        (self.position, self.is_candidate(), self.member)
    }

    fn is_candidate(&self) -> bool {
        self.imported == Imported::Complete
    }

    fn lists_as_voter(&self, member: u64) -> bool {
        self.voter_sets
            .last()
            .is_some_and(|voters| voters.contains(&member))
    }

    /// Whether the member is a voter according to its own log.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.lists_as_voter(self.member)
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

    /// The IDs of this member and of its direct and indirect followers.
    pub(crate) fn supporters(&self, peers: &[Report]) -> Vec<u64> {
        let all: Vec<&Report> = peers.iter().chain([self]).collect();
        let supporters = all.iter().filter(|report| report.supports(self, &all));
        supporters.map(|report| report.member).collect()
    }

    /// Whether these peers have elected a seed, or are enough to elect one without this member.
    #[must_use]
    pub fn can_be_outvoted_by(&self, peers: &[Report]) -> bool {
        let others: Vec<&Report> = peers
            .iter()
            .filter(|peer| peer.member != self.member)
            .collect();
        others.iter().any(|peer| {
            matches!(peer.stage, Stage::Seed | Stage::Joins) || peer.has_quorum(&others)
        })
    }

    /// This member's next step, if any. The reports of its peers may be incomplete or out of date.
    #[must_use]
    pub fn next_step(&self, peers: &[Report]) -> Option<Step> {
        let peers = peers
            .iter()
            .filter(|peer| peer.cluster == self.cluster && peer.member != self.member);
        let mut all: Vec<&Report> = peers.chain([self]).collect();
        match self.stage {
            Stage::Ready => {
                // The member with the most up-to-date log has the most recent membership.
                let best = best(all.iter().copied())?;
                let mut voters = best.voter_sets.iter().flatten();
                let is_needed = voters.any(|voter| *voter == self.member);
                (is_needed && best.has_quorum(&all)).then_some(Step::Enter(Stage::Fenced))
            }
            Stage::Fenced => {
                all.retain(|report| report.stage != Stage::Ready);
                self.next_step_when_fenced(&all)
            }
            Stage::Follows(_) | Stage::Seed | Stage::Joins => None,
        }
    }

    /// The ID of the peer with the most up-to-date log, if that log is more up to date than this member's. Such a log may hold
    /// committed entries that this member lacks, even if it is shorter.
    #[must_use]
    pub fn more_recent_peer(&self, peers: &[Report]) -> Option<u64> {
        let best = best(peers.iter().filter(|peer| peer.cluster == self.cluster))?;
        (best.position > self.position).then_some(best.member)
    }

    /// The next step of a member that continues alone, with `--force-new-cluster`.
    #[must_use]
    pub fn forced_step(&self) -> Step {
        if self.stage == Stage::Ready {
            Step::Enter(Stage::Fenced)
        } else if self.is_candidate() {
            Step::Enter(Stage::Seed)
        } else {
            Step::CompleteFrom(self.member)
        }
    }

    /// `fenced` has the reports of all members that are known to be fenced, including this one.
    fn next_step_when_fenced(&self, fenced: &[&Report]) -> Option<Step> {
        let select = |is_selected: &dyn Fn(&Report) -> bool| -> Vec<&Report> {
            let reports = fenced.iter().copied();
            reports.filter(|report| is_selected(report)).collect()
        };
        if fenced.iter().any(|report| report.stage == Stage::Seed) {
            return None;
        }
        let supporters = select(&|report| report.supports(self, fenced));
        if self.is_candidate() && self.is_voter() && self.has_quorum(&supporters) {
            return Some(Step::Enter(Stage::Seed));
        }
        let undecided = select(&|report| report.stage == Stage::Fenced);
        // Following a candidate cannot be undone, so follow only a candidate that can win.
        let can_win = |report: &&Report| {
            let members_not_ahead = select(&|other| other.position <= report.position);
            report.is_candidate() && report.has_quorum(&members_not_ahead)
        };
        if let Some(candidate) = best(undecided.iter().copied().filter(can_win)) {
            let follow = Step::Enter(Stage::Follows(candidate.member));
            return (candidate.rank() > self.rank()).then_some(follow);
        }
        let source = best(undecided.iter().copied());
        let source = source.filter(|source| !source.is_candidate() && source.has_quorum(fenced))?;
        if fastest_to_complete(&undecided, source).member != self.member {
            return None;
        }
        // Two logs that end at the same position are equal.
        let has_log = self.position == source.position;
        let source = if has_log { self } else { source };
        Some(Step::CompleteFrom(source.member))
    }
}

/// The voter with the highest rank.
fn best<'a>(reports: impl Iterator<Item = &'a Report>) -> Option<&'a Report> {
    let voters = reports.filter(|report| report.is_voter());
    voters.max_by_key(|report| report.rank())
}

/// The member that has the least work to import the whole log of `source`. If no member has a usable import, that is `source`.
fn fastest_to_complete<'a>(members: &[&'a Report], source: &'a Report) -> &'a Report {
    let progress = |report: &'a Report| match report.imported {
        Imported::Committed(index)
            if index <= source.position.index && source.lists_as_voter(report.member) =>
        {
            let has_log = report.position == source.position;
            Some(((has_log, index, report.member), report))
        }
        _ => None,
    };
    let usable = members.iter().copied().filter_map(progress);
    let fastest = usable.max_by_key(|(progress, _)| *progress);
    fastest.map_or(source, |(_, report)| report)
}

#[cfg(test)]
mod tests;
