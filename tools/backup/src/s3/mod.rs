//! Objects in an S3 bucket. An object appears only when it is complete: the service verifies the SHA-256 of each part.

mod connection;
mod listing;
mod settings;
mod transport;

use crate::BackupError;
use bytes::Bytes;
use object_store::aws::{AmazonS3, Checksum};
use object_store::multipart::MultipartStore as _;
use object_store::path::Path as Key;
use object_store::{Error, ObjectStore as _, ObjectStoreExt as _, PutPayload};
use std::fs::File;
use std::io::{Read as _, Seek as _};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) use settings::Settings;

/// Files larger than this are uploaded in parts of this size. S3 accepts up to 10,000 parts.
const PART_BYTES: u64 = 64 << 20;

/// Error messages quote the service's response, up to this length.
const MAX_ERROR_CHARS: usize = 1000;

/// A prefix in a bucket.
pub(crate) struct Bucket {
    prefix: Key,
    /// Sends `x-amz-checksum-sha256`, which buckets with Object Lock require.
    store: AmazonS3,
    /// A client for services that reject `x-amz-checksum-sha256`. The request signature still covers the SHA-256 of the body.
    store_without_checksums: AmazonS3,
    /// Whether the last upload that succeeded had no checksum header.
    omits_checksums: AtomicBool,
    part_bytes: u64,
}

#[derive(Debug, thiserror::Error)]
enum UploadError {
    #[error(transparent)]
    Read(BackupError),
    #[error(transparent)]
    Service(#[from] Error),
}

/// Formats an error and its root cause as one line, without the control characters that a response may contain.
fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    // The HTTP client's own message is the same for DNS, TCP and TLS failures.
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    if let Some(cause) = causes.last().map(ToString::to_string)
        && !text.contains(&cause)
    {
        text = format!("{text}: {cause}");
    }
    let text = text.replace(char::is_control, " ");
    text.chars().take(MAX_ERROR_CHARS).collect()
}

fn bucket_error(error: &dyn std::error::Error) -> BackupError {
    BackupError::Bucket(describe(error))
}

/// Whether a read needs other settings. S3 responds with 403 to a wrong SSE-C key, and with 400 to a missing or needless one.
fn is_refusal(error: &Error) -> bool {
    // `object_store` exposes the status 400 only as text.
    matches!(error, Error::PermissionDenied { .. }) || error.to_string().contains("400 Bad Request")
}

impl Bucket {
    /// Opens `BUCKET` or `BUCKET/PREFIX`.
    pub(crate) async fn open(location: &str, settings: &Settings) -> Result<Self, BackupError> {
        let invalid = |reason: &str| {
            BackupError::Settings(format!("invalid location s3://{location}: {reason}"))
        };
        let (name, prefix) = location.split_once('/').unwrap_or((location, ""));
        if !settings::is_name(name) {
            return Err(invalid("expected s3://BUCKET or s3://BUCKET/PREFIX"));
        }
        let prefix = Key::parse(prefix.trim_matches('/'));
        let prefix = prefix.map_err(|_| {
            invalid("the prefix contains //, a . or .. segment, or a control character")
        })?;
        let builder = settings.builder(name)?;
        let unusable = |error: Error| {
            BackupError::Settings(format!("invalid S3 settings: {}", describe(&error)))
        };
        let store_without_checksums = builder.clone().build().map_err(unusable)?;
        let credentials = store_without_checksums.credentials().clone();
        // Check for credentials now. Outside a cloud, missing variables would otherwise be noticed only after the first snapshot,
        // as an obscure network error.
        if !settings.has_credentials()
            && let Err(error) = credentials.get_credential().await
        {
            return Err(settings::no_credentials(&describe(&error)));
        }
        let builder = builder
            .with_credentials(credentials)
            .with_checksum_algorithm(Checksum::SHA256);
        Ok(Bucket {
            prefix,
            store: builder.build().map_err(unusable)?,
            store_without_checksums,
            // With checksums, S3 needs the customer's key to complete an upload in parts, and `object_store` does not send it.
            omits_checksums: AtomicBool::new(settings.encryption()? == Some("sse-c")),
            part_bytes: PART_BYTES,
        })
    }

    fn key(&self, name: &str) -> Key {
        self.prefix.clone().join(name)
    }

    /// The names and sizes of the objects directly under the prefix.
    pub(crate) async fn list(&self) -> Result<Vec<(String, u64)>, BackupError> {
        let listing = self.store.list_with_delimiter(Some(&self.prefix)).await;
        let objects = listing.map_err(|error| bucket_error(&error))?.objects;
        let named = objects
            .iter()
            .filter_map(|object| Some((object.location.filename()?.to_owned(), object.size)));
        Ok(named.collect())
    }

    /// Part of an object; `None` if the object does not exist.
    pub(crate) async fn read(
        &self,
        name: &str,
        range: Range<u64>,
    ) -> Result<Option<Bytes>, BackupError> {
        match self.store.get_range(&self.key(name), range).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) if is_refusal(&error) => Err(BackupError::Settings(format!(
                "S3: {}. Reading needs s3:GetObject, and the SSE-C or KMS key that the file was stored with",
                describe(&error)
            ))),
            Err(error) => Err(bucket_error(&error)),
        }
    }

    /// Runs an upload in the form that last succeeded, with or without the checksum header, and in the other form if the service
    /// rejects it.
    async fn with_fallback<T>(
        &self,
        upload: impl AsyncFn(&AmazonS3) -> Result<T, UploadError>,
    ) -> Result<T, BackupError> {
        let omits_checksums = self.omits_checksums.load(Ordering::Relaxed);
        let (usual, other, form) = if omits_checksums {
            (&self.store_without_checksums, &self.store, "with")
        } else {
            (&self.store, &self.store_without_checksums, "without")
        };
        match upload(usual).await {
            Ok(result) => Ok(result),
            Err(UploadError::Read(error)) => Err(error),
            // Services reject the checksum header with various error codes, all of which `object_store` reports as `Generic`.
            Err(UploadError::Service(first @ Error::Generic { .. })) => {
                let result = upload(other).await.map_err(|second| {
                    let (first, second) = (describe(&first), describe(&second));
                    BackupError::Bucket(format!("{first}; {form} checksum headers: {second}"))
                })?;
                self.omits_checksums
                    .store(!omits_checksums, Ordering::Relaxed);
                Ok(result)
            }
            Err(error) => Err(bucket_error(&error)),
        }
    }

    pub(crate) async fn write(&self, name: &str, bytes: Bytes) -> Result<(), BackupError> {
        let key = self.key(name);
        let put = async |store: &AmazonS3| Ok(store.put(&key, bytes.clone().into()).await?);
        self.with_fallback(put).await.map(drop)
    }

    /// Uploads a file of any size, and checks the size of the object.
    pub(crate) async fn write_file(&self, name: &str, file: &File) -> Result<(), BackupError> {
        let key = self.key(name);
        let upload = async |store: &AmazonS3| self.upload(store, file, &key).await;
        let length = self.with_fallback(upload).await?;
        let stored = self
            .stored_size(name)
            .await
            .map_err(|error| bucket_error(&error))?;
        let Some(stored) = stored.filter(|stored| *stored != length) else {
            return Ok(());
        };
        let mismatch = format!("{key} has {stored} bytes instead of {length}");
        Err(BackupError::Bucket(match self.remove(name).await {
            Ok(()) => mismatch,
            Err(error) => format!("{mismatch}, and could not be deleted: {error}"),
        }))
    }

    /// Returns the number of bytes uploaded.
    async fn upload(
        &self,
        store: &AmazonS3,
        mut file: &File,
        key: &Key,
    ) -> Result<u64, UploadError> {
        let name = key.to_string();
        let unreadable = |error| UploadError::Read(BackupError::file(name.as_ref(), error));
        file.rewind().map_err(unreadable)?;
        let length = file.metadata().map_err(unreadable)?.len();
        let next_part = || {
            let mut part =
                Vec::with_capacity(usize::try_from(length.min(self.part_bytes)).unwrap_or(0));
            let read = file.take(self.part_bytes).read_to_end(&mut part);
            read.map(|_| PutPayload::from(part)).map_err(unreadable)
        };
        if length <= self.part_bytes {
            store.put(key, next_part()?).await?;
            return Ok(length);
        }
        let id = store.create_multipart(key).await?;
        let uploading = async {
            let mut parts = Vec::new();
            for _ in 0..length.div_ceil(self.part_bytes) {
                parts.push(store.put_part(key, &id, parts.len(), next_part()?).await?);
            }
            store.complete_multipart(key, &id, parts).await?;
            Ok(length)
        };
        let uploaded = uploading.await;
        if uploaded.is_err() {
            // Abort the upload, because stored parts are billed. If the abort fails too, a lifecycle rule of the bucket has to
            // remove them.
            let _ = store.abort_multipart(key, &id).await;
        }
        uploaded
    }

    /// The size of an object; `None` if the credentials may neither read it nor list the bucket.
    async fn stored_size(&self, name: &str) -> Result<Option<u64>, Error> {
        match self.store.head(&self.key(name)).await {
            Ok(object) => Ok(Some(object.size)),
            Err(Error::PermissionDenied { .. }) => {
                let mut objects = self.list().await.unwrap_or_default().into_iter();
                Ok(objects.find_map(|(other, size)| (other == name).then_some(size)))
            }
            Err(error) => Err(error),
        }
    }

    /// Deletes an object, if it exists.
    pub(crate) async fn remove(&self, name: &str) -> Result<(), BackupError> {
        match self.store.delete(&self.key(name)).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(bucket_error(&error)),
        }
    }
}

#[cfg(test)]
mod s3_test;
