//! The directory or bucket that holds backups. A file appears there either completely or not at all.

use crate::BackupError;
use crate::s3::{Bucket, Settings};
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{Stream, StreamExt as _, stream};
use reeve_cli::AtomicFile;
use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The start of the names of files that are being written.
const PARTIAL_PREFIX: &str = ".reeve-partial-";

/// A partial file that has not been written for this long was left by a process that was killed.
const ABANDONED_AFTER: Duration = Duration::from_secs(6 * 3600);

/// The largest read in one request. Longer ranges are streamed in parts of this size.
pub(crate) const READ_BYTES: u64 = 8 << 20;

/// The number of concurrent requests for the parts of one file.
const PARALLEL_PARTS: usize = 4;

/// The number of files that are read or deleted concurrently.
pub(crate) const PARALLEL_FILES: usize = 16;

enum Backend {
    Directory(PathBuf),
    Bucket(Box<Bucket>),
}

pub(crate) struct Storage {
    location: String,
    backend: Backend,
}

/// Runs blocking work on another thread, so that a slow disk does not stop the caller's other tasks.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

async fn with_path<T: Send + 'static>(
    path: PathBuf,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, BackupError> {
    blocking(move || work(&path).map_err(|error| BackupError::file(&path, error))).await
}

/// Creates a file that only its owner can read, and that is removed when it is dropped.
pub(crate) fn partial_file(directory: &Path) -> io::Result<AtomicFile> {
    let random = RandomState::new().hash_one(());
    AtomicFile::new(&directory.join(format!("{PARTIAL_PREFIX}{random:016x}")))
}

/// Removes the partial files of killed processes. They take space but do no harm, so errors are ignored.
pub(crate) fn remove_abandoned_files(directory: &Path) {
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

fn list_directory(directory: &Path) -> io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let bytes = match fs::metadata(entry.path()) {
            Ok(metadata) => metadata.len(),
            // A dangling link is listed, so that reading it fails instead of an archive seeming to end before it.
            Err(_) if entry.path().is_symlink() => 0,
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        files.push((entry.file_name().to_string_lossy().into_owned(), bytes));
    }
    Ok(files)
}

impl Storage {
    pub(crate) async fn open(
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

    #[cfg(test)]
    pub(crate) async fn in_mock(mock: &reeve_testing::s3_mock::Mock) -> Self {
        let keys = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
        let environment = keys.map(|name| (name.to_owned(), "test".to_owned()));
        let settings = Settings::new(environment, Some(&mock.url), "");
        Storage {
            location: "s3://backups".to_owned(),
            backend: Backend::Bucket(Box::new(Bucket::open("backups", &settings).await.unwrap())),
        }
    }

    pub(crate) fn location(&self) -> &str {
        &self.location
    }

    pub(crate) fn directory(&self) -> Option<&Path> {
        match &self.backend {
            Backend::Directory(directory) => Some(directory),
            Backend::Bucket(_) => None,
        }
    }

    /// A file's path or URL, for messages.
    pub(crate) fn path(&self, name: impl std::fmt::Display) -> String {
        format!("{}/{name}", self.location)
    }

    /// The names and sizes of all files.
    pub(crate) async fn list(&self) -> Result<Vec<(String, u64)>, BackupError> {
        match &self.backend {
            Backend::Directory(directory) => with_path(directory.clone(), list_directory).await,
            Backend::Bucket(bucket) => bucket.list().await,
        }
    }

    /// Streams a range of a file in consecutive parts. A part is `None` if the file does not exist, and short if the file is.
    pub(crate) fn read(
        &self,
        name: &str,
        range: Range<u64>,
    ) -> impl Stream<Item = Result<Option<Bytes>, BackupError>> + use<'_> {
        let (name, end) = (name.to_owned(), range.end);
        let starts = stream::iter(range.step_by(READ_BYTES as usize));
        starts
            .map(move |start| self.read_part(name.clone(), start..end.min(start + READ_BYTES)))
            .buffered(PARALLEL_PARTS)
    }

    /// Whether a stored file has the `length` bytes of `original`; `None` if it does not exist.
    pub(crate) async fn read_back(
        &self,
        name: &str,
        mut original: impl io::Read,
        mut length: u64,
    ) -> Result<Option<bool>, BackupError> {
        let mut parts = std::pin::pin!(self.read(name, 0..length));
        while let Some(part) = parts.next().await {
            let Some(part) = part? else { return Ok(None) };
            let mut expected = vec![0; part.len()];
            let read = original.read_exact(&mut expected);
            read.map_err(|error| BackupError::file(name.as_ref(), error))?;
            if part != expected {
                return Ok(Some(false));
            }
            length -= part.len() as u64;
        }
        Ok(Some(length == 0))
    }

    async fn read_part(
        &self,
        name: String,
        range: Range<u64>,
    ) -> Result<Option<Bytes>, BackupError> {
        match &self.backend {
            Backend::Directory(directory) => {
                let read = move |path: &Path| {
                    let mut file = match File::open(path) {
                        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                        opened => opened?,
                    };
                    let length = range.end - range.start;
                    let mut bytes = Vec::with_capacity(length as usize);
                    file.seek(SeekFrom::Start(range.start))?;
                    file.take(length).read_to_end(&mut bytes)?;
                    Ok(Some(bytes.into()))
                };
                with_path(directory.join(name), read).await
            }
            Backend::Bucket(bucket) => bucket.read(&name, range).await,
        }
    }

    pub(crate) async fn write(&self, name: String, bytes: Bytes) -> Result<(), BackupError> {
        match &self.backend {
            Backend::Directory(directory) => {
                let write = move |directory: &Path| {
                    let mut file = partial_file(directory)?;
                    file.write_all(&bytes)?;
                    file.persist(&directory.join(name))
                };
                with_path(directory.clone(), write).await
            }
            Backend::Bucket(bucket) => bucket.write(&name, bytes).await,
        }
    }

    /// Stores a temporary file, such as a [`partial_file`]. For a directory, the file must have been created in it.
    pub(crate) async fn write_file(
        &self,
        name: String,
        mut file: AtomicFile,
    ) -> Result<(), BackupError> {
        match &self.backend {
            Backend::Directory(directory) => {
                with_path(directory.clone(), move |directory| {
                    file.persist(&directory.join(name))
                })
                .await
            }
            Backend::Bucket(bucket) => {
                let contents = file.contents();
                let contents = contents.map_err(|error| BackupError::file(name.as_ref(), error))?;
                bucket.write_file(&name, &contents).await
            }
        }
    }

    /// Deletes a file, unless another process already has.
    pub(crate) async fn remove(&self, name: &str) -> Result<(), BackupError> {
        match &self.backend {
            Backend::Directory(directory) => {
                let remove = |path: &Path| match fs::remove_file(path) {
                    Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                    removed => removed,
                };
                with_path(directory.join(name), remove).await
            }
            Backend::Bucket(bucket) => bucket.remove(name).await,
        }
    }

    /// Stores empty files, in order.
    pub(crate) async fn mark(&self, names: Vec<String>) -> Result<(), BackupError> {
        for name in names {
            self.write(name, Bytes::new()).await?;
        }
        Ok(())
    }

    /// Deletes files concurrently, and returns the first failure. After one, it starts no further deletes. A file needs a `reason`,
    /// which is logged, unless it is empty or has been merged into another.
    pub(crate) async fn remove_all(
        &self,
        names: &[String],
        reason: Option<&str>,
    ) -> Result<(), BackupError> {
        for batch in names.chunks(PARALLEL_FILES) {
            let results = join_all(batch.iter().map(|name| self.remove(name))).await;
            for (name, result) in batch.iter().zip(&results) {
                if let (Some(reason), Ok(())) = (reason, result) {
                    crate::print_stderr(&format!("Deleted {}: {reason}", self.path(name)));
                }
            }
            results.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }
}
