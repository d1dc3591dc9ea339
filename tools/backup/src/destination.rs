//! The destination of backups. A backup appears there either completely or not at all.

use crate::BackupError;
use crate::folder::Folder;
use crate::name::Name;
use crate::s3::Bucket;
use std::path::Path;

/// A directory or an S3 bucket.
pub(crate) enum Destination {
    Folder(Folder),
    Bucket(Box<Bucket>),
}

impl Destination {
    /// A backup's path or URL, for messages.
    pub(crate) fn path(&self, name: &Name) -> String {
        match self {
            Destination::Folder(directory) => directory.path(name),
            Destination::Bucket(bucket) => bucket.path(name),
        }
    }

    /// All backups, oldest first.
    pub(crate) async fn names(&self) -> Result<Vec<Name>, BackupError> {
        let mut names = match self {
            Destination::Folder(directory) => directory.names()?,
            Destination::Bucket(bucket) => bucket.names().await?,
        };
        names.sort_unstable();
        Ok(names)
    }

    /// Stores a file as a backup. The file may be moved.
    pub(crate) async fn store_backup(&self, file: &Path, name: &Name) -> Result<(), BackupError> {
        match self {
            Destination::Folder(directory) => directory.store_backup(file, name),
            Destination::Bucket(bucket) => bucket.store_backup(file, name).await,
        }
    }

    pub(crate) async fn remove(&self, name: &Name) -> Result<(), BackupError> {
        match self {
            Destination::Folder(directory) => directory.remove(name),
            Destination::Bucket(bucket) => bucket.remove(name).await,
        }
    }
}
