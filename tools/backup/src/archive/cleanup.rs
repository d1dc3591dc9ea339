//! Deletes the files of an archive that have expired or were merged. It touches only the archiver's cluster and those that it has
//! adopted, and deletes a file only after reading back the one that replaces it.

use super::block::{BlockReader, Header};
use super::catalog::{Catalog, History};
use super::error::{ArchiveError, FileProblem};
use super::keys::OtherKeys;
use super::merge;
use super::name::{ArchiveFile, Kind};
use super::retention::{self, Now, Retention};
use super::storage::Storage;
use crate::print_stderr;
use crate::storage::PARALLEL_FILES;
use futures_util::future::join_all;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The number of merges per call, so that a backlog does not delay a snapshot that is due.
const MERGES_PER_CALL: usize = 16;

/// How often the snapshot of an idle cluster is read back, unless `--every` is set.
const DEFAULT_CHECK_INTERVAL: Duration = Duration::from_secs(6 * 3600);

const MIN_BACKOFF: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(3600);

/// Spaces out attempts that fail, because each costs a download or leaves a file behind.
#[derive(Default)]
struct Backoff(Cell<Option<(Instant, Duration)>>);

impl Backoff {
    fn is_due(&self, now: Instant) -> bool {
        let failure = self.0.get();
        failure.is_none_or(|(failed_at, delay)| now >= failed_at + delay)
    }

    fn record(&self, has_succeeded: bool, now: Instant) {
        let delay = self.0.get().map_or(MIN_BACKOFF, |(_, delay)| delay * 2);
        self.0
            .set((!has_succeeded).then_some((now, delay.min(MAX_BACKOFF))));
    }
}

#[derive(Default)]
pub(super) struct Cleanup {
    check_interval: Duration,
    checked_at: Cell<Option<Instant>>,
    retention: RefCell<Retention>,
    /// The names of the files that were found to be corrupt. They stay until they expire, for `backup verify` to report.
    unreadable: RefCell<BTreeSet<String>>,
    /// The names of the files that were merged, but could not be deleted.
    merged: RefCell<Vec<String>>,
    expiry_backoff: Backoff,
    merge_backoff: Backoff,
    backlog_warning: Backoff,
    /// The number of other clusters at the last warning about their files.
    foreign_clusters: Cell<usize>,
    pub(super) other_keys: OtherKeys,
}

impl Cleanup {
    pub(super) fn new(snapshot_interval: Option<Duration>) -> Self {
        Cleanup {
            check_interval: snapshot_interval.unwrap_or(DEFAULT_CHECK_INTERVAL),
            ..Cleanup::default()
        }
    }

    fn is_readable(&self, file: &ArchiveFile) -> bool {
        let unreadable = self.unreadable.borrow();
        unreadable.is_empty() || !unreadable.contains(&file.to_string())
    }

    /// Whether a restore to the end of the history would fail, because its newest snapshot or a later file is missing or corrupt.
    pub(super) fn is_broken(&self, history: &History) -> bool {
        let index = history.snapshot_index();
        let mut newest = history.last_snapshots();
        let mut later = history.changes.iter().filter(|file| file.end.index > index);
        let reach = history.ranges().last().map(|(_, end)| end.index);
        (!history.snapshots.is_empty() && !newest.any(|file| self.is_readable(file)))
            || !later.all(|file| self.is_readable(file))
            || reach.is_some_and(|reach| reach < history.end.index)
    }

    /// Remembers a corrupt file. Returns `None` for that, and for a file that another archiver has deleted.
    fn unless_unreadable<T>(
        &self,
        result: Result<T, ArchiveError>,
    ) -> Result<Option<T>, ArchiveError> {
        match result {
            Err(ArchiveError::File {
                problem: FileProblem::Vanished,
                ..
            }) => Ok(None),
            Err(ArchiveError::File { file, problem }) => {
                print_stderr(&format!("Error: {file}: {problem}"));
                let name = file.rsplit('/').next().unwrap_or_default();
                self.unreadable.borrow_mut().insert(name.to_owned());
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    async fn read_back(&self, storage: &Storage, file: ArchiveFile) -> Result<bool, ArchiveError> {
        let checked = BlockReader::new(storage, file).check().await;
        Ok(self.unless_unreadable(checked)?.is_some())
    }

    /// Reads back the newest snapshot, for [`Cleanup::is_broken`].
    pub(super) async fn check_last_snapshot(
        &self,
        storage: &Storage,
        history: Option<&History>,
    ) -> Result<(), ArchiveError> {
        for file in history.into_iter().flat_map(History::last_snapshots) {
            if self.is_readable(file) {
                self.read_back(storage, *file).await?;
            }
        }
        Ok(())
    }

    /// Does all work that is due. A step that fails does not stop the others.
    pub(super) async fn run(
        &self,
        storage: &Storage,
        catalog: &Catalog,
        now: Now,
        retention: Duration,
    ) -> Result<(), ArchiveError> {
        let histories = retention::own_histories(catalog, now);
        let checked = self.check_idle_snapshot(storage, catalog, now).await;
        let mut deleted = BTreeSet::new();
        let expired = self
            .expire(storage, catalog, now, retention, &mut deleted)
            .await;
        deleted.extend(self.merged.borrow().iter().cloned());
        let retried = self.delete_merged(storage).await;
        let merged = self.merge(storage, &histories, now, &deleted).await;
        checked.and(expired).and(retried).and(merged)
    }

    /// An idle cluster gets no new snapshots, so its last one is read back instead.
    async fn check_idle_snapshot(
        &self,
        storage: &Storage,
        catalog: &Catalog,
        now: Now,
    ) -> Result<(), ArchiveError> {
        let history = catalog.history(now.history);
        let is_idle = history.is_some_and(|history| history.snapshot_index() >= history.end.index);
        let checked_at = self.checked_at.get().filter(|_| is_idle);
        let checked_at = checked_at.unwrap_or(now.instant);
        if now.instant.duration_since(checked_at) < self.check_interval {
            self.checked_at.set(Some(checked_at));
            return Ok(());
        }
        self.checked_at.set(Some(now.instant));
        self.check_last_snapshot(storage, history).await
    }

    /// Deletes the files that have expired, and adds their names to `deleted`.
    pub(super) async fn expire(
        &self,
        storage: &Storage,
        catalog: &Catalog,
        now: Now,
        period: Duration,
        deleted: &mut BTreeSet<String>,
    ) -> Result<(), ArchiveError> {
        let key = retention::own_key(catalog, now.history);
        let foreign = catalog.foreign_to(key).len();
        if self.foreign_clusters.replace(foreign) < foreign {
            catalog.warn_of_foreign_files(key, storage.location());
        }
        let is_readable = |file: &ArchiveFile| self.is_readable(file);
        let histories = retention::own_histories(catalog, now);
        let expiries = self
            .retention
            .borrow_mut()
            .expired(&histories, now, period, is_readable);
        if !self.expiry_backoff.is_due(now.instant) {
            return Ok(());
        }
        let delete = async {
            for expiry in expiries {
                if let Some(replacement) = expiry.replacement
                    && !self.read_back(storage, replacement).await?
                {
                    continue;
                }
                // Snapshots go first, so that an interruption leaves no snapshot without the changes after it.
                for kind in [Kind::Snapshot, Kind::Changes] {
                    let files = expiry.files.iter().filter(|file| file.kind == kind);
                    let names: Vec<String> = files.map(ToString::to_string).collect();
                    deleted.extend(names.iter().cloned());
                    let removed = storage.remove_all(&names, Some("expired")).await;
                    removed.map_err(ArchiveError::Undeletable)?;
                }
            }
            let mut markers = Vec::new();
            for own in &histories {
                let is_gone = own.files().all(|file| deleted.contains(&file.to_string()));
                markers.extend(catalog.obsolete_attempts(own, is_gone));
            }
            let removed = storage.remove_all(&markers, None).await;
            removed.map_err(ArchiveError::Undeletable)
        };
        let result = delete.await;
        self.expiry_backoff.record(result.is_ok(), now.instant);
        result
    }

    async fn merge(
        &self,
        storage: &Storage,
        histories: &[&History],
        now: Now,
        deleted: &BTreeSet<String>,
    ) -> Result<(), ArchiveError> {
        let is_usable = |file: &ArchiveFile| {
            self.is_readable(file) && (deleted.is_empty() || !deleted.contains(&file.to_string()))
        };
        let groups = histories.iter().flat_map(|history| {
            merge::groups(
                history.changes.iter().filter(|file| is_usable(file)),
                now.cluster_ms,
            )
        });
        let groups: Vec<_> = groups.collect();
        self.warn_of_backlog(groups.iter().map(Vec::len).sum(), now.instant);
        // While deletes fail, a merge only adds a file.
        if !self.merged.borrow().is_empty() && !self.merge_backoff.is_due(now.instant) {
            return Ok(());
        }
        let observe = |header: &Header| self.other_keys.observe_merged(header, now.instant);
        for group in groups.iter().take(MERGES_PER_CALL) {
            if self
                .unless_unreadable(merge::merge(storage, group, observe).await)?
                .is_none()
            {
                continue;
            }
            let names: Vec<String> = group.iter().map(ToString::to_string).collect();
            let removed = storage.remove_all(&names, None).await;
            self.merge_backoff.record(removed.is_ok(), now.instant);
            if let Err(error) = removed {
                self.merged.borrow_mut().extend(names);
                return Err(ArchiveError::Undeletable(error));
            }
        }
        Ok(())
    }

    /// Retries earlier deletes, until one fails. That file goes to the end of the queue.
    async fn delete_merged(&self, storage: &Storage) -> Result<(), ArchiveError> {
        let mut result = Ok(());
        while result.is_ok() && !self.merged.borrow().is_empty() {
            let count = self.merged.borrow().len().min(PARALLEL_FILES);
            let batch: Vec<String> = self.merged.borrow_mut().drain(..count).collect();
            let results = join_all(batch.iter().map(|name| storage.remove(name))).await;
            for (name, removed) in batch.into_iter().zip(results) {
                if let Err(error) = removed {
                    self.merged.borrow_mut().push(name);
                    result = Err(ArchiveError::Undeletable(error));
                }
            }
        }
        result
    }

    fn warn_of_backlog(&self, files: usize, now: Instant) {
        if files <= merge::MAX_BACKLOG_FILES {
            self.backlog_warning.record(true, now);
        } else if self.backlog_warning.is_due(now) {
            self.backlog_warning.record(false, now);
            print_stderr(&format!(
                "Warning: merging is {files} files behind, which slows down restores: check that the destination is fast enough \
                 and allows deletes"
            ));
        }
    }
}
