//! Backups in a directory.

use crate::BackupError;
use crate::name::Name;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// The backup directory. Snapshots are downloaded into it too, so that storing one is a rename.
pub(crate) struct Folder(pub(crate) PathBuf);

impl Folder {
    fn file_error(&self, error: std::io::Error) -> BackupError {
        BackupError::file(&self.0, error)
    }

    pub(crate) fn path(&self, name: &Name) -> String {
        self.0.join(name.to_string()).display().to_string()
    }

    pub(crate) fn names(&self) -> Result<Vec<Name>, BackupError> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.0).map_err(|error| self.file_error(error))? {
            let entry = entry.map_err(|error| self.file_error(error))?;
            names.extend(entry.file_name().to_str().and_then(Name::read));
        }
        Ok(names)
    }

    pub(crate) fn store_backup(&self, file: &Path, name: &Name) -> Result<(), BackupError> {
        // Fsync before the rename, so that after a power loss the backup is either complete or absent.
        let written = File::open(file).and_then(|file| file.sync_all());
        let renamed = written.and_then(|()| fs::rename(file, self.0.join(name.to_string())));
        let durable = renamed.and_then(|()| File::open(&self.0)?.sync_all());
        durable.map_err(|error| self.file_error(error))
    }

    pub(crate) fn remove(&self, name: &Name) -> Result<(), BackupError> {
        let path = self.0.join(name.to_string());
        fs::remove_file(&path).map_err(|error| BackupError::file(&path, error))
    }
}
