//! Reads the backups that are a single snapshot.

use super::error::{ArchiveError, FileProblem};
use super::name::is_same_or_clone;
use super::reader::{Archive, ReadOptions};
use super::snapshot::Snapshot;
use super::status::SnapshotBackup;
use crate::name::{ClusterLabel, Name};
use crate::{BackupError, Identities, KeyError, is_encrypted_file};
use futures_util::TryStreamExt as _;
use prost::Message as _;
use reeve_api::journalpb::ClusterLineage;
use reeve_bbolt::schema::{LINEAGE, META, RevisionKey, SCHEDULED_COMPACTION};
use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::path::Path;

/// A snapshot backup that has been checked. It holds the state at each revision from `compacted` to `revision`.
pub struct BackupFile {
    /// Its path or URL.
    pub file: String,
    /// Its contents, as a local file.
    pub snapshot: Snapshot,
    /// The compact revision of the snapshot.
    pub compacted: i64,
    /// The last revision in the snapshot.
    pub revision: i64,
    /// The identity of its cluster; 0 if it has none.
    pub identity: u64,
}

impl BackupFile {
    /// Opens a local file, which may be encrypted.
    pub fn open(path: &Path, options: &ReadOptions) -> Result<Self, ArchiveError> {
        let identities = Identities::load(&options.identity)?;
        let name = path.display().to_string();
        let file = File::open(path).map_err(|error| BackupError::file(path, error))?;
        let plain = decrypted(&name, file, &identities, &std::env::temp_dir())?;
        BackupFile::read(name, &plain)
    }

    fn read(file: String, plain: &File) -> Result<Self, ArchiveError> {
        let corrupt = |error| ArchiveError::File {
            file: file.clone(),
            problem: FileProblem::corrupt(error),
        };
        let snapshot = Snapshot::open(plain).map_err(corrupt)?;
        let revision = snapshot.position().map_err(corrupt)?.revision;

        let (mut compacted, mut identity) = (0, 0);
        let read = snapshot.each(META, |key, value| {
            if key == SCHEDULED_COMPACTION {
                compacted = RevisionKey::decode(value)?.main;
            } else if key == LINEAGE {
                identity = ClusterLineage::decode(value).ok()?.identity;
            }
            Some(())
        });
        read.map_err(corrupt)?;

        Ok(BackupFile {
            file,
            snapshot,
            compacted,
            revision,
            identity,
        })
    }

    /// Whether the backup is of the cluster with this identity, or of a clone of it. `None` if either has no identity.
    pub fn is_of(&self, identity: u64) -> Option<bool> {
        (identity != 0 && self.identity != 0).then(|| is_same_or_clone(self.identity, identity))
    }
}

impl Archive {
    /// The snapshot backups of all clusters, oldest first.
    pub async fn snapshot_backups(&self) -> Result<Vec<SnapshotBackup>, ArchiveError> {
        let catalog = self.list().await?;
        let backups = catalog.inventory.labeled().filter(|(.., bytes)| *bytes > 0);
        let describe = |(name, label, _): (Name, ClusterLabel, u64)| SnapshotBackup {
            file: self.storage.path(name),
            identity: label.0,
            revision: name.revision,
            time_ms: name.time_ms,
        };
        Ok(backups.map(describe).collect())
    }

    /// Copies one of [`Archive::snapshot_backups`] into a temporary file, and opens it.
    pub async fn fetch_backup(&self, backup: &SnapshotBackup) -> Result<BackupFile, ArchiveError> {
        let name = Name {
            time_ms: backup.time_ms,
            revision: backup.revision,
        };
        let catalog = self.list().await?;
        let found = catalog.inventory.labeled().find(|(own, ..)| *own == name);
        let (.., bytes) =
            found.ok_or_else(|| self.storage.file_error(name, FileProblem::Vanished))?;

        let (name, directory) = (name.to_string(), std::env::temp_dir());
        let copy = self.download_backup(&name, bytes, &directory).await?;
        BackupFile::read(backup.file.clone(), &copy)
    }

    /// Returns a decrypted copy in a temporary file.
    pub(super) async fn download_backup(
        &self,
        name: &str,
        bytes: u64,
        work_directory: &Path,
    ) -> Result<File, ArchiveError> {
        let local = |error| BackupError::file(work_directory, error);
        let mut copy = temporary_file(work_directory)?;
        let mut parts = std::pin::pin!(self.storage.read_exactly(name, 0..bytes));
        while let Some(part) = parts.try_next().await? {
            copy.write_all(&part).map_err(local)?;
        }

        copy.rewind().map_err(local)?;
        let path = self.storage.path(name);
        decrypted(&path, copy, &self.identities, work_directory)
    }
}

impl SnapshotBackup {
    /// Whether the backup is of the cluster with this label, or of a clone of it.
    pub fn is_of(&self, cluster: ClusterLabel) -> bool {
        is_same_or_clone(self.identity, cluster.0)
    }
}

/// The file itself unless it is encrypted.
fn decrypted(
    name: &str,
    file: File,
    identities: &Identities,
    work_directory: &Path,
) -> Result<File, ArchiveError> {
    if !is_encrypted_file(&file) {
        return Ok(file);
    }

    let mut plain = temporary_file(work_directory)?;
    let failed = |error: KeyError| ArchiveError::File {
        file: name.to_owned(),
        problem: error.into(),
    };
    identities.decrypt(file, &mut plain).map_err(failed)?;
    Ok(plain)
}

pub(super) fn temporary_file(directory: &Path) -> Result<File, BackupError> {
    tempfile::tempfile_in(directory).map_err(|error| BackupError::file(directory, error))
}
