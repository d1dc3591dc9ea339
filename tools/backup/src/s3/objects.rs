//! Access to a bucket's objects by name, for archives.

use super::{Bucket, UploadError, bucket_error};
use crate::BackupError;
use bytes::Bytes;
use object_store::path::Path as Key;
use object_store::{Error, ObjectStoreExt as _};
use std::ops::Range;
use std::path::Path;

impl Bucket {
    fn object_key(&self, name: &str) -> Key {
        self.prefix.clone().join(name)
    }

    /// The names and sizes of the objects directly under the prefix.
    pub(crate) async fn objects(&self) -> Result<Vec<(String, u64)>, BackupError> {
        let objects = self.list().await.map_err(|error| bucket_error(&error))?;
        let named = objects
            .iter()
            .filter_map(|object| Some((object.location.filename()?.to_owned(), object.size)));
        Ok(named.collect())
    }

    /// Part of an object; `None` if the object does not exist.
    pub(crate) async fn read_object(
        &self,
        name: &str,
        range: Range<u64>,
    ) -> Result<Option<Bytes>, BackupError> {
        match self.store.get_range(&self.object_key(name), range).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(bucket_error(&error)),
        }
    }

    /// As for snapshot backups, an upload that the service rejects is repeated without the checksum header.
    pub(crate) async fn put_object(&self, name: &str, bytes: Bytes) -> Result<(), BackupError> {
        let key = self.object_key(name);
        let stored = match self.store.put(&key, bytes.clone().into()).await {
            Err(Error::Generic { .. }) => {
                self.store_without_checksums.put(&key, bytes.into()).await
            }
            stored => stored,
        };
        stored.map(drop).map_err(|error| bucket_error(&error))
    }

    /// As [`Bucket::put_object`], for a file of any size.
    pub(crate) async fn upload_object(&self, name: &str, path: &Path) -> Result<(), BackupError> {
        let key = self.object_key(name);
        let stored = match self.upload(&self.store, path, &key).await {
            Err(UploadError::Service(Error::Generic { .. })) => {
                self.upload(&self.store_without_checksums, path, &key).await
            }
            stored => stored,
        };
        stored.map(drop).map_err(|error| bucket_error(&error))
    }

    /// Deletes an object, if it exists.
    pub(crate) async fn remove_object(&self, name: &str) -> Result<(), BackupError> {
        match self.store.delete(&self.object_key(name)).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(bucket_error(&error)),
        }
    }
}
