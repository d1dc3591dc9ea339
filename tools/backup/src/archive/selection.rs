//! Finds the one place in an archive that a target stands for, or explains why there is none.

use super::catalog::{Catalog, Cluster, History, Target};
use super::change::Position;
use super::error::ArchiveError;
use super::name::is_same_or_clone;
use crate::{ClusterLabel, print_stderr};
use reeve_api::clock::Period;

/// A target within one history.
#[derive(Clone, Debug)]
pub(super) struct Point {
    pub(super) target: Target,
    /// The period of the cluster's clock in which a time counts.
    pub(super) period: Period,
}

impl Point {
    pub(super) fn new(target: Target) -> Self {
        let period = Period::ALL;
        Point { target, period }
    }

    /// Whether the state at `position` contains nothing that is later than the target.
    pub(super) fn includes(&self, position: &Position) -> bool {
        match self.target {
            Target::Latest => true,
            Target::Revision(revision) => position.revision <= revision,
            Target::Time(time_ms) => {
                self.period
                    .includes(time_ms, position.index, position.time_ms)
            }
        }
    }

    /// Whether the target is at or before `position`.
    pub(super) fn is_reached_at(&self, position: &Position) -> bool {
        match self.target {
            Target::Latest => false,
            Target::Revision(revision) => position.revision >= revision,
            Target::Time(time_ms) => {
                !self
                    .period
                    .includes(time_ms.saturating_sub(1), position.index, position.time_ms)
            }
        }
    }
}

/// The points of a history that a target can stand for, in log order.
fn points(history: &History, target: Target) -> Vec<Point> {
    let Some(first) = history.snapshots.first() else {
        return Vec::new();
    };
    let mut points = vec![Point::new(target)];
    match target {
        Target::Latest => {}
        Target::Revision(_) => points.retain(|point| point.is_reached_at(&history.end)),
        Target::Time(time_ms) => {
            let periods = history.periods().into_iter();
            let periods = periods.filter(|period| period.contains(time_ms));
            points = periods.map(|period| Point { target, period }).collect();
        }
    }
    points.retain(|point| point.includes(&first.end));
    points
}

impl Catalog {
    fn can_restore(&self, cluster: &Cluster, target: Target) -> bool {
        let mut histories = self.histories_of(cluster.identity);
        histories.any(|history| !points(history, target).is_empty())
    }

    /// Whether a cluster may have had a state of its own at a time or revision, even if its archive has a gap there.
    fn may_hold(&self, cluster: &Cluster, target: Target) -> bool {
        let histories = || self.histories_of(cluster.identity);
        match target {
            Target::Latest => false,
            Target::Revision(revision) => {
                cluster.succession.revision < revision && revision <= cluster.last_revision
            }
            // The archive does not show how long each copy of a forked cluster lasted.
            Target::Time(time_ms) => {
                self.can_restore(cluster, target)
                    || (histories().any(|own| own.start().time_ms <= time_ms)
                        && histories().any(|own| own.is_forked || own.end.time_ms >= time_ms))
            }
        }
    }

    /// The cluster itself if it has written a revision or is yet to write it, or else the predecessor from which it has inherited it.
    fn writer_of<'a>(&'a self, mut cluster: &'a Cluster, revision: i64) -> &'a Cluster {
        let target = Target::Revision(revision);
        let expired = self.consents.iter().map(|consent| consent.replaced);
        let known = self.clusters.iter().map(|own| own.identity).chain(expired);
        for _ in &self.clusters {
            let inherited = cluster.succession.revision;
            let parent = cluster.succession.predecessors.first();
            // A moved clone records the identity of its original, so that identity then proves nothing.
            let parent = parent.filter(|key| {
                !known
                    .clone()
                    .any(|other| other != **key && is_same_or_clone(other, **key))
            });
            cluster = match parent.and_then(|key| self.cluster(*key)) {
                Some(parent) if revision < inherited => parent,
                Some(parent) if revision == inherited && self.can_restore(parent, target) => parent,
                _ => break,
            };
        }
        cluster
    }

    /// The clusters that may have run next to `own` at a time, even if their files of that time are missing or have expired.
    fn rivals_at(&self, own: &Cluster, time_ms: i64) -> Vec<&Cluster> {
        let current = self.current();
        let mut rivals = self.by_default();
        rivals.retain(|other| {
            let is_heir = own.is_replaced() && other.descends_from(own.identity);
            let is_later = other.first_ms > own.last_ms.max(time_ms)
                || self.continues(other, own)
                || (is_heir && time_ms < other.succession.since_ms);
            let has_ended = other.last_ms < time_ms
                || self.follows(own, other)
                || (other.is_replaced() && !own.is_replaced() && current.len() == 1);
            !is_later && (!has_ended || current.iter().any(|one| one.identity == other.identity))
        });
        rivals
    }

    /// The histories of the one cluster that the target refers to; none if no cluster had it.
    fn histories_for(&self, target: Target) -> Result<Vec<&History>, ArchiveError> {
        let current = self.current();
        let mut found = self.by_default();
        found.retain(|cluster| self.may_hold(cluster, target));
        if !matches!(target, Target::Time(_)) || !found.iter().all(|own| own.is_replaced()) {
            found.retain(|cluster| !cluster.is_replaced());
        }
        let holders = Vec::from_iter(found.iter().map(|cluster| cluster.identity));
        found.retain(|cluster| !cluster.replaced_by.iter().any(|key| holders.contains(key)));
        match (target, &current[..], found.first().copied()) {
            (Target::Revision(revision), [only], _) => found.push(self.writer_of(only, revision)),
            (Target::Time(time_ms), _, Some(own)) => found.extend(self.rivals_at(own, time_ms)),
            (Target::Time(_), _, None) => {}
            _ => found.extend(&current),
        }
        found.dedup_by_key(|cluster| cluster.identity);
        match (!self.may_have_moved(target)).then_some(&found[..]) {
            Some([]) => Ok(Vec::new()),
            Some([only]) if only.cluster_id.is_none() => Err(ArchiveError::OnlySnapshots {
                available: self.available(),
            }),
            Some([only]) => Ok(self.histories_of(only.identity).collect()),
            _ => Err(ArchiveError::Ambiguous {
                target: target.to_string(),
                clusters: Vec::from_iter(self.clusters.iter().map(Cluster::to_string)).join(", "),
                available: self.available(),
            }),
        }
    }

    /// Prints the history's cluster and all others, for the operator to check the choice.
    pub(super) fn report_choice(&self, history: &History, target: Target) {
        for cluster in &self.clusters {
            print_stderr(&if cluster.identity == history.cluster_key() {
                format!("Reading the backup of {cluster}")
            } else if self.may_hold(cluster, target) {
                format!("Not chosen: {cluster}, which could hold {target}")
            } else if cluster.last_ms > history.end.time_ms {
                format!("Not chosen: {cluster}, which has later backups")
            } else {
                format!("Not chosen: {cluster}")
            });
        }
    }

    /// Fails if another cluster follows that of the history, whose end is then not the latest state.
    fn check_is_not_replaced(&self, history: &History) -> Result<(), ArchiveError> {
        let own = self.cluster(history.cluster_key());
        let follows = |later: &&Cluster| own.is_some_and(|own| self.follows(later, own));
        let Some(later) = self.clusters.iter().rfind(follows) else {
            return Ok(());
        };
        let backup = self.inventory.own(&ClusterLabel(later.identity)).pop();
        let successor = match (self.histories_of(later.identity).last(), backup) {
            (Some(last), _) => format!("omit --history or pass --history={}", last.id),
            (None, Some(name)) => format!("restore {name}"),
            (None, None) => return Ok(()),
        };
        Err(ArchiveError::Replaced {
            history: history.id,
            end: history.end,
            successor,
        })
    }

    /// The points that the target can stand for, in log order. There is at least one, and all belong to one cluster. There are
    /// several only if the cluster's clock showed the target's time more than once.
    pub(super) fn candidates(
        &self,
        target: Target,
        wanted: Option<&str>,
    ) -> Result<Vec<(&History, Point)>, ArchiveError> {
        let mut histories = match wanted {
            Some(_) => self.matching(wanted)?,
            None => self.histories_for(target)?,
        };
        histories
            .sort_by_key(|history| (history.end.index, !history.snapshots.is_empty(), history.id));
        if let (Some(last), Target::Latest) = (histories.last(), target) {
            self.check_is_not_replaced(last)?;
            if last.snapshots.is_empty() {
                return Err(ArchiveError::NoSnapshot {
                    history: last.id,
                    available: self.available(),
                });
            }
        }
        let mut candidates: Vec<(&History, Point)> = Vec::new();
        for history in histories.iter().rev() {
            // Two archivers that start together each begin a history of the same changes, until one notices the other.
            let repeats = |(later, _): &(&History, Point)| {
                !matches!(target, Target::Time(_)) || history.end.index >= later.start().index
            };
            if !candidates.iter().any(repeats) {
                let points = points(history, target).into_iter();
                candidates.splice(..0, points.map(|point| (*history, point)));
            }
        }
        if candidates.is_empty() {
            return Err(self.out_of_range(target, &histories));
        }
        Ok(candidates)
    }

    fn out_of_range(&self, target: Target, histories: &[&History]) -> ArchiveError {
        let mut steps = histories.iter().flat_map(|history| history.clock_changes());
        let skipped = steps.find(|(_, step)| {
            matches!(target, Target::Time(time_ms) if step.from_ms < time_ms && time_ms < step.to_ms)
        });
        match skipped {
            Some((end, step)) => ArchiveError::SkippedTime {
                target: target.to_string(),
                step,
                revision: end.revision,
            },
            None => ArchiveError::OutOfRange {
                target: target.to_string(),
                available: self.available(),
            },
        }
    }

    /// The history that contains the target; the last one if the target is a time that the clock repeated.
    pub(super) fn select(
        &self,
        target: Target,
        wanted: Option<&str>,
    ) -> Result<&History, ArchiveError> {
        let last = self.candidates(target, wanted)?.pop();
        last.map(|(history, _)| history)
            .ok_or_else(|| self.out_of_range(target, &[]))
    }
}
