//! Rehearses a restore. It replays the changes on a model of the cluster, and compares the result with each later snapshot.

use super::backups::temporary_file;
use super::catalog::{Cluster, History, Target};
use super::change::{Change, Position};
use super::error::{ArchiveError, FileProblem};
use super::name::ArchiveFile;
use super::reader::{Archive, ChangeReader};
use super::selection::Point;
use super::snapshot::Snapshot;
use super::state::State;
use std::fs::File;
use std::path::Path;

/// Something that can be restored.
#[derive(Debug)]
pub enum Verified {
    /// A snapshot of a continuous backup, and the changes up to the next snapshot.
    Range {
        /// The position of the snapshot.
        first: Position,
        /// The position at the end of the range.
        last: Position,
        /// The number of changes that were replayed.
        changes: u64,
        /// The number of keys after the replay.
        keys: usize,
    },
    /// A backup that is a single snapshot.
    Backup {
        /// Its path or URL.
        file: String,
        /// The last revision in the snapshot.
        revision: i64,
    },
}

impl Archive {
    /// Checks everything at the location, and reports each result. `work_directory` needs space for one snapshot.
    pub async fn verify(
        &self,
        work_directory: &Path,
        mut report: impl FnMut(Result<Verified, ArchiveError>),
    ) -> Result<(), ArchiveError> {
        let backups = Vec::from_iter(self.list().await?.inventory.labeled());
        for (name, _, bytes) in &backups {
            let name = &name.to_string();
            let result = self.verify_backup(name, *bytes, work_directory).await;
            if result.is_ok() || !self.has_expired(name).await {
                report(result);
            }
        }
        let catalog = match self.catalog().await {
            Err(ArchiveError::Empty(_)) if !backups.is_empty() => return Ok(()),
            catalog => catalog?,
        };
        let histories = catalog.matching(self.wanted_history.as_deref())?;
        let latest = catalog.select(Target::Latest, self.wanted_history.as_deref());
        match latest.and_then(|history| self.check_is_latest(&catalog, history)) {
            Ok(()) | Err(ArchiveError::OnlySnapshots { .. }) => {}
            Err(error) => report(Err(error)),
        }
        let copy = temporary_file(work_directory)?;
        for history in histories {
            let cluster = catalog.cluster(history.cluster_key());
            if history.is_forked && cluster.is_some_and(Cluster::is_replaced) {
                continue;
            }
            let mut replayed = None;
            for (number, file) in history.snapshots.iter().enumerate() {
                let end = history
                    .snapshots
                    .get(number + 1)
                    .map_or(history.end, |next| next.end);
                let result = self.verify_range(history, *file, end, &copy, &mut replayed);
                let result = result.await;
                if result.is_ok() || !self.has_expired(&file.to_string()).await {
                    report(result);
                }
            }
        }
        Ok(())
    }

    /// Whether retention has deleted a snapshot since the listing. It does so before it deletes the changes that follow.
    async fn has_expired(&self, snapshot: &str) -> bool {
        let listing = self.storage.list().await;
        listing.is_ok_and(|listing| listing.iter().all(|(name, _)| name != snapshot))
    }

    /// `replayed` holds the result of the previous range, if that was readable, and receives the result of this one.
    async fn verify_range(
        &self,
        history: &History,
        file: ArchiveFile,
        end: Position,
        copy: &File,
        replayed: &mut Option<State>,
    ) -> Result<Verified, ArchiveError> {
        let expected = replayed.take();
        let snapshot = Snapshot::fetch(&self.storage, file, &self.identities, copy).await?;
        let corrupt = |what: String| self.storage.file_error(file, FileProblem::Corrupt(what));
        let mut state = State::of(&snapshot).map_err(|error| corrupt(error.to_string()))?;
        let differences = expected.map_or(Vec::new(), |expected| expected.differences(&state));
        if !differences.is_empty() {
            return Err(corrupt(format!(
                "it differs from the result of the changes before it, in: {}",
                differences.join(", ")
            )));
        }
        let mut reader = ChangeReader::new(self, history, file.end, Point::new(Target::Latest));
        (reader.end, reader.is_strict) = (end, true);
        let mut count = 0;
        while let Some(changes) = reader.next().await? {
            if let Some(Change { entry, .. }) = changes.iter().find(|change| !state.apply(change)) {
                return Err(ArchiveError::Inconsistent {
                    revision: entry.revision,
                    time_ms: entry.time_ms,
                });
            }
            count += changes.len() as u64;
        }
        let keys = state.key_count();
        *replayed = Some(state);
        Ok(Verified::Range {
            first: file.end,
            last: end,
            changes: count,
            keys,
        })
    }

    async fn verify_backup(
        &self,
        name: &str,
        bytes: u64,
        work_directory: &Path,
    ) -> Result<Verified, ArchiveError> {
        let copy = self.download_backup(name, bytes, work_directory).await?;
        let position = Snapshot::open(&copy).and_then(|snapshot| snapshot.position());
        let position =
            position.map_err(|error| self.storage.file_error(name, FileProblem::corrupt(error)))?;
        Ok(Verified::Backup {
            file: self.storage.path(name),
            revision: position.revision,
        })
    }
}
