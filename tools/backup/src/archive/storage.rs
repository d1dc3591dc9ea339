//! The directory or bucket that holds an archive. A file appears there either completely or not at all.

use super::error::{ArchiveError, FileProblem};
use crate::BackupError;
use crate::s3::{Bucket, Settings};
use bytes::Bytes;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::NamedTempFile;

/// The start of the names of files that are being written.
const PARTIAL_PREFIX: &str = ".reeve-partial-";

/// A partial file that has not been written for this long was left by a process that was killed.
const ABANDONED_AFTER: Duration = Duration::from_secs(6 * 3600);

/// An S3 request may take this long, plus the time to transfer its bytes at [`MIN_BYTES_PER_SECOND`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const MIN_BYTES_PER_SECOND: u64 = 64 << 10;

enum Backend {
    Directory(PathBuf),
    Bucket(Box<Bucket>),
}

pub(super) struct Storage {
    location: String,
    backend: Backend,
}

/// Runs blocking work on another thread, so that a slow disk does not stop the caller's other tasks.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

async fn with_path<T: Send + 'static>(
    path: PathBuf,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, ArchiveError> {
    Ok(blocking(move || work(&path).map_err(|error| BackupError::file(&path, error))).await?)
}

/// Creates a file that only its owner can read, and that is removed when it is dropped.
pub(super) fn partial_file(directory: &Path) -> io::Result<NamedTempFile> {
    tempfile::Builder::new()
        .prefix(PARTIAL_PREFIX)
        .tempfile_in(directory)
}

/// Removes the partial files of killed processes. They take space but do no harm, so errors are ignored.
pub(super) fn remove_abandoned_files(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if entry
            .file_name()
            .to_string_lossy()
            .starts_with(PARTIAL_PREFIX)
            && age() > Some(ABANDONED_AFTER)
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn persist(file: NamedTempFile, directory: &Path, name: &str) -> io::Result<()> {
    file.as_file().sync_all()?;
    file.persist(directory.join(name))?;
    File::open(directory)?.sync_all()
}

fn list_directory(directory: &Path) -> io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        match fs::metadata(entry.path()) {
            Ok(metadata) => files.push((
                entry.file_name().to_string_lossy().into_owned(),
                metadata.len(),
            )),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(files)
}

impl Storage {
    pub(super) async fn open(
        location: &str,
        s3_endpoint: Option<&str>,
        s3_region: &str,
    ) -> Result<Self, BackupError> {
        let backend = if let Some(bucket) = location.strip_prefix("s3://") {
            let environment = std::env::vars_os().filter_map(|(name, value)| {
                Some((name.into_string().ok()?, value.into_string().ok()?))
            });
            let settings = Settings::new(environment, s3_endpoint, s3_region);
            Backend::Bucket(Box::new(Bucket::open(bucket, &settings).await?))
        } else if location.is_empty() || location.contains("://") {
            let text = format!("{location:?} is neither a directory nor s3://BUCKET/PREFIX");
            return Err(BackupError::Settings(text));
        } else {
            Backend::Directory(location.into())
        };
        let location = location.trim_end_matches('/').to_owned();
        Ok(Storage { location, backend })
    }

    pub(super) fn location(&self) -> &str {
        &self.location
    }

    pub(super) fn directory(&self) -> Option<&Path> {
        match &self.backend {
            Backend::Directory(directory) => Some(directory),
            Backend::Bucket(_) => None,
        }
    }

    /// A file's path or URL, for messages.
    pub(super) fn path(&self, name: impl std::fmt::Display) -> String {
        format!("{}/{name}", self.location)
    }

    pub(super) fn file_error(
        &self,
        name: impl std::fmt::Display,
        problem: FileProblem,
    ) -> ArchiveError {
        ArchiveError::File {
            file: self.path(name),
            problem,
        }
    }

    async fn request<T>(
        &self,
        bytes: u64,
        request: impl Future<Output = Result<T, BackupError>>,
    ) -> Result<T, ArchiveError> {
        let limit = REQUEST_TIMEOUT + Duration::from_secs(bytes / MIN_BYTES_PER_SECOND);
        let response = tokio::time::timeout(limit, request).await;
        Ok(response.map_err(|_| ArchiveError::TimedOut(self.location.clone()))??)
    }

    /// The names and sizes of all files.
    pub(super) async fn list(&self) -> Result<Vec<(String, u64)>, ArchiveError> {
        match &self.backend {
            Backend::Directory(directory) => with_path(directory.clone(), list_directory).await,
            Backend::Bucket(bucket) => self.request(0, bucket.objects()).await,
        }
    }

    pub(super) async fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, ArchiveError> {
        let length = range.end - range.start;
        let bytes = match &self.backend {
            Backend::Directory(directory) => {
                let read = move |path: &Path| {
                    let mut bytes = vec![0; length as usize];
                    match File::open(path)
                        .and_then(|file| file.read_exact_at(&mut bytes, range.start))
                    {
                        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                        read => read.map(|()| Some(Bytes::from(bytes))),
                    }
                };
                with_path(directory.join(name), read).await?
            }
            Backend::Bucket(bucket) => {
                self.request(length, bucket.read_object(name, range))
                    .await?
            }
        };
        match bytes {
            Some(bytes) if bytes.len() as u64 == length => Ok(bytes),
            Some(_) => Err(self.file_error(name, FileProblem::Truncated)),
            None => Err(self.file_error(name, FileProblem::Vanished)),
        }
    }

    pub(super) async fn write(&self, name: String, bytes: Bytes) -> Result<(), ArchiveError> {
        match &self.backend {
            Backend::Directory(directory) => {
                let write = move |directory: &Path| {
                    let mut file = partial_file(directory)?;
                    file.write_all(&bytes)?;
                    persist(file, directory, &name)
                };
                with_path(directory.clone(), write).await
            }
            Backend::Bucket(bucket) => {
                self.request(bytes.len() as u64, bucket.put_object(&name, bytes))
                    .await
            }
        }
    }

    /// Stores a [`partial_file`]. For a directory, the file must have been created in it.
    pub(super) async fn write_file(
        &self,
        name: String,
        file: NamedTempFile,
    ) -> Result<(), ArchiveError> {
        match &self.backend {
            Backend::Directory(directory) => {
                with_path(directory.clone(), move |directory| {
                    persist(file, directory, &name)
                })
                .await
            }
            Backend::Bucket(bucket) => Ok(bucket.upload_object(&name, file.path()).await?),
        }
    }

    /// Deletes a file, unless another archiver already has.
    pub(super) async fn remove(&self, name: &str) -> Result<(), ArchiveError> {
        match &self.backend {
            Backend::Directory(directory) => {
                let remove = |path: &Path| match fs::remove_file(path) {
                    Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                    removed => removed,
                };
                with_path(directory.join(name), remove).await
            }
            Backend::Bucket(bucket) => self.request(0, bucket.remove_object(name)).await,
        }
    }
}
