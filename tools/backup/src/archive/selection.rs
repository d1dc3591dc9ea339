//! Finds the one place in an archive that a target stands for, or explains why there is none.

use super::catalog::{Catalog, History, Target};
use super::change::Position;
use super::error::ArchiveError;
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

/// Whether a cluster may have existed at the target, even if its archive has a gap there.
fn spans(lineage: &[&History], target: Target) -> bool {
    // Any cluster may have had a revision: before its oldest remaining file, or after the last one that it archived.
    let Target::Time(time_ms) = target else {
        return true;
    };
    let any = |is_true: &dyn Fn(&History) -> bool| lineage.iter().any(|history| is_true(history));
    // The archive does not show how long each copy of a forked cluster lasted.
    any(&|history| !points(history, target).is_empty())
        || (any(&|history| history.start().time_ms <= time_ms)
            && any(&|history| history.is_forked || history.end.time_ms >= time_ms))
}

/// Whether two of the clusters were archived at the same time, so that neither is the successor of the other.
fn any_overlap(lineages: &[Vec<&History>]) -> bool {
    let overlaps = |one: &History, other: &History| {
        one.id.started_ms < other.end.time_ms && other.id.started_ms < one.end.time_ms
    };
    lineages.iter().enumerate().any(|(number, lineage)| {
        let mut earlier = lineages[..number].iter().flatten();
        earlier.any(|other| lineage.iter().any(|history| overlaps(history, other)))
    })
}

impl Catalog {
    /// The points that the target can stand for, in log order. There is at least one, and all belong to one cluster. There are
    /// several only if the cluster's clock showed the target's time more than once.
    pub(super) fn candidates(
        &self,
        target: Target,
        wanted: Option<&str>,
    ) -> Result<Vec<(&History, Point)>, ArchiveError> {
        let mut lineages = match wanted {
            Some(_) => vec![self.matching(wanted)?],
            None => self.lineages(),
        };
        let is_shared = any_overlap(&lineages);
        lineages.retain(|lineage| spans(lineage, target));
        if lineages.len() > 1 {
            return Err(ArchiveError::Ambiguous {
                target: target.to_string(),
                available: self.available(),
            });
        }
        // The target may be just beyond the archive of the cluster that is meant.
        if is_shared {
            let available = self.available();
            return Err(ArchiveError::SharedDestination { available });
        }
        let mut lineage = lineages.pop().unwrap_or_default();
        lineage
            .sort_by_key(|history| (history.end.index, !history.snapshots.is_empty(), history.id));
        if let Some(last) = lineage
            .last()
            .filter(|last| target == Target::Latest && last.snapshots.is_empty())
        {
            return Err(ArchiveError::NoSnapshot {
                history: last.id,
                available: self.available(),
            });
        }
        let mut candidates: Vec<(&History, Point)> = Vec::new();
        for history in lineage.iter().rev() {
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
            return Err(self.out_of_range(target, &lineage));
        }
        Ok(candidates)
    }

    fn out_of_range(&self, target: Target, lineage: &[&History]) -> ArchiveError {
        let mut steps = lineage.iter().flat_map(|history| history.clock_changes());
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
