//! Caches the parsed contents of files until they change.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fmt, fs};

/// A file is not cached until it is this old. File timestamps are coarse, so a newer file could change again and keep the same
/// ctime.
const MIN_AGE: Duration = Duration::from_secs(2);

/// Identifies one version of a file. Unlike mtime, ctime cannot be set by the writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileVersion {
    device: u64,
    inode: u64,
    bytes: u64,
    changed: (i64, i64),
}

/// One value that was parsed from a fixed set of files.
pub(crate) struct FileCache<T>(Mutex<Option<(Vec<FileVersion>, Arc<T>)>>);

impl<T> Default for FileCache<T> {
    fn default() -> Self {
        FileCache(Mutex::default())
    }
}

impl<T> fmt::Debug for FileCache<T> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The cached value is omitted, because it may be a private key.
        to.write_str("FileCache")
    }
}

impl<T> FileCache<T> {
    /// The cached value, or the result of `read` if a file has changed. Errors are not cached. Blocks.
    pub(crate) fn get<E>(
        &self,
        paths: &[&Path],
        read: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        self.get_at(paths, SystemTime::now(), read)
    }

    fn get_at<E>(
        &self,
        paths: &[&Path],
        now: SystemTime,
        read: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        // Stat the files before reading them, so that the next call notices a change made during the read.
        let versions: Option<Vec<FileVersion>> = paths
            .iter()
            .map(|path| FileVersion::of(path, now))
            .collect();
        let lock_entry = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let (Some(versions), Some((cached_versions, value))) = (&versions, &*lock_entry())
            && cached_versions == versions
        {
            return Ok(Arc::clone(value));
        }
        let value = read().map(Arc::new);
        *lock_entry() = versions.zip(value.as_ref().ok().cloned());
        value
    }
}

impl FileVersion {
    /// `None` if the file is missing, or changed less than [`MIN_AGE`] ago.
    fn of(path: &Path, now: SystemTime) -> Option<FileVersion> {
        let metadata = fs::metadata(path).ok()?;
        let now = now.duration_since(UNIX_EPOCH).ok()?;
        let changed = Duration::from_secs(u64::try_from(metadata.ctime()).ok()?);
        let is_old_enough = now.saturating_sub(changed) > MIN_AGE;
        is_old_enough.then(|| FileVersion {
            device: metadata.dev(),
            inode: metadata.ino(),
            bytes: metadata.size(),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn files_are_read_again_only_when_they_have_changed() {
        let folder = tempfile::tempdir().unwrap();
        let (one, other) = (folder.path().join("one"), folder.path().join("other"));
        let write = |path: &Path, text: &str| {
            // Wait for the file system's clock to advance: its resolution is a few milliseconds.
            std::thread::sleep(Duration::from_millis(20));
            fs::write(path, text).unwrap();
        };
        write(&one, "a");
        write(&other, "b");
        let cache = FileCache::default();
        let reads = Cell::new(0);
        let get = |now: SystemTime| {
            cache.get_at(&[&one, &other], now, || {
                reads.set(reads.get() + 1);
                let both = [&one, &other].map(fs::read_to_string);
                let [one, other] = both.map(|text| text.map_err(|error| error.to_string()));
                Ok::<_, String>(one? + &other?)
            })
        };
        let later = || SystemTime::now() + Duration::from_secs(60);
        let read = |now: SystemTime, text: &str, count: u32| {
            assert_eq!(*get(now).unwrap(), text);
            assert_eq!(reads.get(), count);
        };
        // Recently modified files are not cached.
        read(SystemTime::now(), "ab", 1);
        read(SystemTime::now(), "ab", 2);
        read(later(), "ab", 3);
        read(later(), "ab", 3);
        // A change is detected even if the size stays the same.
        write(&other, "c");
        read(later(), "ac", 4);
        read(later(), "ac", 4);
        // A replaced file is detected even if its mtime is older.
        let third = folder.path().join("third");
        write(&third, "d");
        let long_ago = UNIX_EPOCH + Duration::from_secs(1000);
        let file = fs::File::options().write(true).open(&third).unwrap();
        file.set_modified(long_ago).unwrap();
        fs::rename(&third, &one).unwrap();
        read(later(), "dc", 5);
        fs::remove_file(&one).unwrap();
        assert!(get(later()).is_err());
        write(&one, "d");
        read(later(), "dc", 7);
        read(later(), "dc", 7);
        assert!(!format!("{cache:?}").contains("dc"));
    }
}
