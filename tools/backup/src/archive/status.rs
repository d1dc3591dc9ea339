//! Decides from a listing whether the backups at a location are complete and recent.

use super::catalog::{Catalog, Cluster, History, Target};
use super::change::Position;
use super::error::ArchiveError;
use super::merge;
use super::name::HistoryId;
use super::reader::Archive;
use super::times::format_time;
use crate::ClusterLabel;
use std::time::Duration;

/// Without `--max-age`, an archive that is further behind than this causes a warning.
const WARNING_AGE: Duration = Duration::from_secs(60);

/// How many listings must show a missing file. One that runs during a merge can miss both the old files and the new one.
const LISTINGS: u32 = 3;

/// Something that is wrong with the backups at a location.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages are the documentation")]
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
    #[error(
        "the files of {0} never expire unless that cluster is backed up. If it is gone for good, run `reevectl backup adopt {1} --replaces={2:016x}`"
    )]
    Unadopted(String, String, u64),
}

/// A backup that is a single snapshot.
#[derive(Debug)]
pub struct SnapshotBackup {
    /// Its path or URL.
    pub file: String,
    /// The identity of its cluster; 0 if it has none.
    pub identity: u64,
    /// The last revision in the snapshot.
    pub revision: i64,
    /// When it was taken, in milliseconds since the Unix epoch.
    pub time_ms: i64,
}

/// What a location holds.
#[derive(Debug, Default)]
pub struct Status {
    /// The histories that `--history` selects, or all. Oldest first.
    pub histories: Vec<(History, Cluster)>,
    /// Oldest first, without those of drills next to their original.
    pub backups: Vec<SnapshotBackup>,
    /// The defects that make the check fail.
    pub errors: Vec<Defect>,
    /// The defects that are only reported.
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
        let is_missing = |error: &Defect| matches!(error, Defect::Incomplete { .. });
        for _ in 1..LISTINGS {
            let status = self.status_once(max_age).await?;
            if !status.errors.iter().any(is_missing) {
                return Ok(status);
            }
        }
        self.status_once(max_age).await
    }

    async fn status_once(&self, max_age: Option<Duration>) -> Result<Status, ArchiveError> {
        // A listing can be slow, and shows at least the files that existed at its start.
        let now_ms = crate::schedule::now_ms();
        let catalog = self.list().await?;
        let considered = catalog.by_default();
        let current = catalog.current();
        let mut status = Status::default();
        let mut times = Vec::new();
        for (name, label, bytes) in catalog.inventory.labeled() {
            let file = self.storage.path(name);
            if bytes == 0 {
                status.errors.push(Defect::EmptyFile(file.clone()));
            }
            let is_own = |cluster: &&Cluster| cluster.identity == label.0;
            if label == ClusterLabel::UNKNOWN || current.iter().any(is_own) {
                times.push(name.time_ms);
            }
            if label == ClusterLabel::UNKNOWN || considered.iter().any(is_own) {
                status.backups.push(SnapshotBackup {
                    file,
                    identity: label.0,
                    revision: name.revision,
                    time_ms: name.time_ms,
                });
            }
        }
        let unadopted = match current[..] {
            [only] if !catalog.may_have_moved(Target::Latest) => catalog.foreign_to(only.identity),
            _ => catalog.clusters_where(|cluster| !cluster.is_replaced()),
        };
        for cluster in unadopted {
            let location = self.storage.location().to_owned();
            let defect = Defect::Unadopted(cluster.to_string(), location, cluster.identity);
            status.warnings.push(defect);
        }
        let is_continuous = match self.wanted_history {
            Some(_) => !catalog.histories.is_empty(),
            None => current.iter().any(|cluster| cluster.cluster_id.is_some()),
        };
        if is_continuous {
            self.check_histories(&catalog, now_ms, max_age, &mut status)?;
            return Ok(status);
        }
        let past = times.iter().rfind(|time_ms| **time_ms <= now_ms);
        let end_ms = past.or(times.last());
        // Snapshot backups belong to no history.
        let end_ms = end_ms.filter(|_| self.wanted_history.is_none());
        let end_ms =
            end_ms.ok_or_else(|| ArchiveError::Empty(self.storage.location().to_owned()))?;
        if let Some(limit) = max_age {
            status.errors.extend(age_defect(*end_ms, now_ms, limit));
            let several = (current.len() > 1).then_some(Defect::SeveralClusters(current.len()));
            if current.iter().any(|own| own.is_drill) {
                status.errors.extend(several);
            } else {
                status.warnings.extend(several);
            }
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
            let cluster = catalog.cluster(history.cluster_key());
            let cluster = cluster.cloned().unwrap_or_default();
            // A fork leaves a hole, which must not fail the checks of the cluster that replaces it.
            let missing = missing.filter(|_| !(history.is_forked && cluster.is_replaced()));
            let empty = history.files().filter(|file| file.bytes == 0);
            let empty = empty.map(|file| Defect::EmptyFile(self.storage.path(file)));
            status.errors.extend(missing.into_iter().chain(empty));
            let groups = merge::groups(&history.changes, history.end.time_ms);
            let unmerged = groups.iter().map(Vec::len).sum();
            if unmerged > merge::MAX_BACKLOG_FILES {
                status.warnings.push(Defect::Unmerged(unmerged));
            }
            status.histories.push((history.clone(), cluster));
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
