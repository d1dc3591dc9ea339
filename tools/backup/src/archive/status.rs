//! Decides from a listing whether the backups at a location are complete and recent.

use super::catalog::{Catalog, History, Target};
use super::change::Position;
use super::error::{ArchiveError, FileProblem};
use super::lineage::Lineages;
use super::merge;
use super::name::HistoryId;
use super::reader::Archive;
use super::times::format_time;
use crate::name::Name;
use std::time::Duration;

/// Without `--max-age`, an archive that is further behind than this causes a warning.
const WARNING_AGE: Duration = Duration::from_secs(60);

/// How many listings must show a missing file. One that runs during a merge can miss both the old files and the new one.
const LISTINGS: u32 = 3;

/// Something that is wrong with the backups at a location.
#[derive(Debug, thiserror::Error)]
pub enum Defect {
    #[error(transparent)]
    Unrestorable(ArchiveError),
    #[error("history {history} is incomplete: a file is missing after {last}")]
    Incomplete { history: HistoryId, last: Position },
    #[error(
        "the archiver of history {0} fails to store snapshots, so nothing expires and restores take ever longer. Its log has the cause, such as a full --work-dir"
    )]
    SnapshotOverdue(HistoryId),
    #[error("{0} is empty")]
    EmptyFile(String),
    #[error(
        "the backup is stale: it ends at {}, {age_seconds} s ago. Check that the backup process is running", format_time(*end_ms)
    )]
    Stale { end_ms: i64, age_seconds: u64 },
    #[error(
        "the backup ends at {}, which is ahead of this machine's clock, so its age is unknown", format_time(*.0)
    )]
    InFuture(i64),
    #[error(
        "merging is {0} files behind: check that the destination is fast enough and allows deletes"
    )]
    Unmerged(usize),
    #[error("the snapshot backups are of {0} clusters, and only the newest one's age was checked")]
    SeveralClusters(usize),
}

/// A backup that is a single snapshot.
#[derive(Debug)]
pub struct SnapshotBackup {
    pub file: String,
    pub revision: i64,
    pub time_ms: i64,
}

/// What a location holds.
#[derive(Debug, Default)]
pub struct Status {
    /// The histories that `--history` selects, or all. Oldest first.
    pub histories: Vec<History>,
    /// Oldest first, without those of drills next to their original.
    pub backups: Vec<SnapshotBackup>,
    pub errors: Vec<Defect>,
    pub warnings: Vec<Defect>,
}

impl History {
    /// The last point before the first missing file, if there is one.
    pub fn missing_file_after(&self) -> Option<Position> {
        let (_, last) = *self.ranges().first()?;
        (last.index < self.end.index).then_some(last)
    }
}

fn age_defect(end_ms: i64, now_ms: i64, limit: Duration) -> Option<Defect> {
    let age = Duration::from_millis(now_ms.abs_diff(end_ms));
    if end_ms > now_ms {
        return (age > limit.max(WARNING_AGE)).then_some(Defect::InFuture(end_ms));
    }
    let age_seconds = age.as_secs();
    (age > limit).then_some(Defect::Stale {
        end_ms,
        age_seconds,
    })
}

impl Archive {
    /// Lists the location. With `max_age`, it is an error if the latest state that can be restored is older, or cannot be
    /// determined.
    pub async fn status(&self, max_age: Option<Duration>) -> Result<Status, ArchiveError> {
        let mut status = Status::default();
        for _ in 0..LISTINGS {
            status = self.status_once(max_age).await?;
            if !status
                .errors
                .iter()
                .any(|error| matches!(error, Defect::Incomplete { .. }))
            {
                break;
            }
        }
        Ok(status)
    }

    async fn status_once(&self, max_age: Option<Duration>) -> Result<Status, ArchiveError> {
        // A listing can be slow, and shows at least the files that existed at its start.
        let now_ms = jiff::Timestamp::now().as_millisecond();
        let catalog = Catalog::new(self.storage.list().await?);
        if let Some(name) = catalog.unknown_names.first() {
            return Err(self.storage.file_error(name, FileProblem::UnknownName));
        }
        let lineages = Lineages::new(&catalog);
        let backups = lineages.backups().into_iter().map(|name| SnapshotBackup {
            file: self.storage.path(name),
            revision: name.revision,
            time_ms: name.time_ms(),
        });
        let empty = catalog.inventory.empty();
        let empty = empty.map(|name| Defect::EmptyFile(self.storage.path(name)));
        let mut status = Status {
            backups: backups.collect(),
            errors: empty.collect(),
            ..Status::default()
        };
        let clusters = lineages.by_default();
        let is_continuous = match self.wanted_history {
            Some(_) => !catalog.histories.is_empty(),
            None => clusters.iter().any(|cluster| !cluster.histories.is_empty()),
        };
        if is_continuous {
            self.check_histories(&catalog, now_ms, max_age, &mut status)?;
            return Ok(status);
        }
        let times = Vec::from_iter(lineages.backups().iter().map(Name::time_ms));
        let past = times.iter().rfind(|time_ms| **time_ms <= now_ms);
        // Snapshot backups belong to no history.
        let end_ms = past
            .or(times.last())
            .filter(|_| self.wanted_history.is_none());
        let end_ms =
            end_ms.ok_or_else(|| ArchiveError::Empty(self.storage.location().to_owned()))?;
        if let Some(limit) = max_age {
            status.errors.extend(age_defect(*end_ms, now_ms, limit));
            let count = lineages.current(&clusters).len();
            status
                .warnings
                .extend((count > 1).then_some(Defect::SeveralClusters(count)));
        }
        Ok(status)
    }

    fn check_histories(
        &self,
        catalog: &Catalog,
        now_ms: i64,
        max_age: Option<Duration>,
        status: &mut Status,
    ) -> Result<(), ArchiveError> {
        let wanted = self.wanted_history.as_deref();
        for history in catalog.matching(wanted)? {
            let missing = history.missing_file_after().map(|last| Defect::Incomplete {
                history: history.id,
                last,
            });
            let files = history.snapshots.iter().chain(&history.changes);
            let empty = files.filter(|file| file.bytes == 0);
            let empty = empty.map(|file| Defect::EmptyFile(self.storage.path(file)));
            status.errors.extend(missing.into_iter().chain(empty));
            let groups = merge::groups(&history.changes, history.end.time_ms);
            let unmerged = groups.iter().map(Vec::len).sum();
            if unmerged > merge::MAX_BACKLOG_FILES {
                status.warnings.push(Defect::Unmerged(unmerged));
            }
            status.histories.push(history.clone());
        }
        let defect = match catalog.select(Target::Latest, wanted) {
            Ok(history) => {
                if history.is_snapshot_overdue() {
                    status.errors.push(Defect::SnapshotOverdue(history.id));
                }
                age_defect(history.end.time_ms, now_ms, max_age.unwrap_or(WARNING_AGE))
            }
            Err(error @ (ArchiveError::Ambiguous { .. } | ArchiveError::Replaced { .. })) => {
                Some(Defect::Unrestorable(error))
            }
            Err(error) => {
                status.errors.push(Defect::Unrestorable(error));
                None
            }
        };
        match max_age {
            Some(_) => status.errors.extend(defect),
            None => status.warnings.extend(defect),
        }
        Ok(())
    }
}
