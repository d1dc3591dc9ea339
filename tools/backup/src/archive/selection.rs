//! Finds the one place in an archive that a target stands for, or explains why there is none.

use super::catalog::{Catalog, History, Target};
use super::change::Position;
use super::error::ArchiveError;
use super::lineage::{Cluster, Lineages};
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

/// Whether a cluster may have existed at this time, even if its archive has a gap there.
fn spans(cluster: &Cluster<'_>, time_ms: i64) -> bool {
    let any = |is_true: &dyn Fn(&History) -> bool| cluster.histories.iter().copied().any(is_true);
    // The archive does not show how long each copy of a forked cluster lasted.
    any(&|history| !points(history, Target::Time(time_ms)).is_empty())
        || (any(&|history| history.start().time_ms <= time_ms)
            && any(&|history| history.is_forked || history.end.time_ms >= time_ms))
}

/// Whether both clusters were archived at the same time.
fn overlap(one: &Cluster<'_>, other: &Cluster<'_>) -> bool {
    one.histories.iter().any(|one| {
        let mut others = other.histories.iter();
        others.any(|other| {
            one.id.started_ms < other.end.time_ms && other.id.started_ms < one.end.time_ms
        })
    })
}

/// The clusters of one lineage that wrote a revision. There are several if one was restored to an earlier revision. If there is none,
/// it is the last one that started with this revision.
fn holders<'c, 'a>(clusters: &[&'c Cluster<'a>], revision: i64) -> Vec<&'c Cluster<'a>> {
    let mut holders = clusters.to_vec();
    holders.retain(|cluster| {
        let mut ends = cluster.histories.iter().map(|history| history.end.revision);
        cluster.inherited_revision() < revision && ends.any(|end| revision <= end)
    });
    if holders.is_empty() {
        let mut clusters = clusters.iter();
        holders.extend(clusters.rfind(|cluster| cluster.inherited_revision() == revision));
    }
    holders
}

impl Catalog {
    /// Whether the histories are of clusters that did not replace each other.
    pub fn has_several_lineages(&self) -> bool {
        let lineages = Lineages::new(self);
        let mut archived = lineages.with_files();
        archived.retain(|cluster| !cluster.histories.is_empty());
        lineages.current(&archived).len() > 1
    }

    /// The histories of the one cluster that the target refers to; none if no cluster had it.
    fn histories_for(&self, target: Target) -> Result<Vec<&History>, ArchiveError> {
        let lineages = Lineages::new(self);
        let mut clusters = lineages.by_default();
        clusters.retain(|cluster| !cluster.histories.is_empty());
        if clusters.is_empty() && !self.histories.is_empty() {
            let available = self.available();
            return Err(ArchiveError::OnlyDrills { available });
        }
        let current = lineages.current(&clusters);
        let found = match target {
            Target::Time(time_ms) => {
                let all = clusters.iter().copied();
                all.filter(|cluster| spans(cluster, time_ms)).collect()
            }
            Target::Revision(revision) if current.len() == 1 => holders(&clusters, revision),
            // Any other cluster may have had the revision: before its oldest remaining file, or after its last one.
            Target::Revision(_) | Target::Latest => current,
        };
        let cluster = match found[..] {
            [] => return Ok(Vec::new()),
            [cluster] => cluster,
            _ => {
                return Err(ArchiveError::Ambiguous {
                    target: target.to_string(),
                    available: self.available(),
                });
            }
        };
        let is_rival = |other: &&Cluster<'_>| {
            !other.is_in(&found) && overlap(cluster, other) && !lineages.are_in_line(cluster, other)
        };
        // The target may be just beyond the archive of the cluster that is meant.
        if target != Target::Latest && clusters.iter().any(is_rival) {
            let available = self.available();
            return Err(ArchiveError::SharedDestination { available });
        }
        Ok(cluster.histories.clone())
    }

    /// Fails if another cluster has replaced that of the history, whose end is then not the latest state.
    fn check_is_not_replaced(&self, history: &History) -> Result<(), ArchiveError> {
        let lineages = Lineages::new(self);
        let own = lineages.find(history.cluster_key());
        let successors = lineages
            .clusters
            .iter()
            .filter(|cluster| own.is_some_and(|own| own.is_in(&lineages.replaced_by(&[cluster]))));
        let successors = Vec::from_iter(successors);
        let histories = successors.iter().flat_map(|cluster| &cluster.histories);
        let backups = successors.iter().flat_map(|cluster| &cluster.backups);
        let successor = match (histories.map(|last| last.id).max(), backups.max()) {
            (Some(id), _) => format!("omit --history or pass --history={id}"),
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
        if let (Some(last), Some(_), Target::Latest) = (histories.last(), wanted, target) {
            self.check_is_not_replaced(last)?;
        }
        if let Some(last) = histories
            .last()
            .filter(|last| target == Target::Latest && last.snapshots.is_empty())
        {
            return Err(ArchiveError::NoSnapshot {
                history: last.id,
                available: self.available(),
            });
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
