//! Caches the parsed contents of files until they change, and keeps the last valid contents while a file is invalid.

use super::FileError;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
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

/// The process's caches for one kind of file. All users of a file share its cache, so none of them can fall back to older contents
/// than another has loaded.
pub(crate) struct Registry<T>(Mutex<Vec<Weak<FileCache<T>>>>);

impl<T> Registry<T> {
    pub(crate) const fn new() -> Self {
        Registry(Mutex::new(Vec::new()))
    }

    /// The cache of these files. `read` must be the same for all calls.
    pub(crate) fn cache(&self, paths: &[&Path], read: Read<T>) -> Arc<FileCache<T>> {
        let mut caches = lock(&self.0);
        caches.retain(|cache| cache.strong_count() > 0);
        let mut live = caches.iter().filter_map(Weak::upgrade);
        if let Some(cache) = live.find(|cache| cache.paths == paths) {
            return cache;
        }
        let cache = Arc::new(FileCache {
            paths: paths.iter().map(|path| path.to_path_buf()).collect(),
            read,
            reload: Mutex::default(),
            last_valid: Mutex::default(),
        });
        caches.push(Arc::downgrade(&cache));
        cache
    }
}

/// Parses the files of a cache.
type Read<T> = fn(&[PathBuf]) -> Result<T, FileError>;

/// One value that was parsed from a fixed set of files.
pub(crate) struct FileCache<T> {
    paths: Vec<PathBuf>,
    read: Read<T>,
    /// Locked during a read, so that a slow reader cannot replace newer contents with older ones.
    reload: Mutex<ReloadState>,
    /// Never locked during I/O.
    last_valid: Mutex<Option<Arc<T>>>,
}

#[derive(Default)]
struct ReloadState {
    /// The versions that `last_valid` was read from, if they can be relied on.
    versions: Option<Vec<FileVersion>>,
    /// The error that was last reported, until the files are valid again.
    reported: String,
}

impl<T> fmt::Debug for FileCache<T> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The cached value is omitted, because it may be a private key.
        to.write_str("FileCache")
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T> FileCache<T> {
    /// The current contents of the files. They are read only if they have changed. Blocks.
    pub(crate) fn get(&self) -> Result<Arc<T>, FileError> {
        self.get_at(SystemTime::now())
    }

    /// The most recent valid contents. Blocks only if there are none yet.
    pub(crate) fn last_valid(&self) -> Result<Arc<T>, FileError> {
        let last_valid = lock(&self.last_valid).clone();
        last_valid.map_or_else(|| self.get(), Ok)
    }

    /// Reads the files if they have changed. Calls `report` once for each new error. Blocks.
    pub(crate) fn refresh(&self, report: fn(&FileError)) {
        let Err(error) = self.get() else {
            return;
        };
        let text = error.to_string();
        let previous = std::mem::replace(&mut lock(&self.reload).reported, text.clone());
        if previous != text {
            report(&error);
        }
    }

    fn get_at(&self, now: SystemTime) -> Result<Arc<T>, FileError> {
        let mut state = lock(&self.reload);
        // Stat the files before reading them, so that the next call notices a change made during the read.
        let paths = self.paths.iter();
        let versions: Option<Vec<_>> = paths.map(|path| FileVersion::of(path, now)).collect();
        if versions.is_some()
            && versions == state.versions
            && let Some(value) = lock(&self.last_valid).clone()
        {
            return Ok(value);
        }
        state.versions = None;
        let value = Arc::new((self.read)(&self.paths)?);
        *lock(&self.last_valid) = Some(Arc::clone(&value));
        state.versions = versions;
        state.reported.clear();
        Ok(value)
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

    thread_local! {
        static READS: Cell<u32> = const { Cell::new(0) };
        static REPORTS: Cell<u32> = const { Cell::new(0) };
    }

    fn concatenate(paths: &[PathBuf]) -> Result<String, FileError> {
        READS.set(READS.get() + 1);
        let read = |path: &PathBuf| {
            fs::read_to_string(path).map_err(|error| FileError::Read(path.clone(), error))
        };
        paths.iter().map(read).collect()
    }

    #[test]
    fn all_users_of_a_file_share_its_last_valid_contents() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        let registry = Registry::new();
        let [idle, busy] = [(); 2].map(|()| registry.cache(&[&path], concatenate));
        assert!(idle.last_valid().is_err());
        for (text, cache) in [("old", &idle), ("new", &busy)] {
            fs::write(&path, text).unwrap();
            assert_eq!(*cache.get().unwrap(), text);
        }
        fs::remove_file(&path).unwrap();
        for cache in [&idle, &busy] {
            cache.refresh(|_| REPORTS.set(REPORTS.get() + 1));
            assert_eq!(*cache.last_valid().unwrap(), "new");
        }
        assert_eq!(REPORTS.get(), 1);
    }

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
        let cache = Registry::new().cache(&[&one, &other], concatenate);
        let get = |now: SystemTime| cache.get_at(now);
        let earlier_reads = READS.get();
        let later = || SystemTime::now() + Duration::from_secs(60);
        let read = |now: SystemTime, text: &str, count: u32| {
            assert_eq!(*get(now).unwrap(), text);
            assert_eq!(READS.get() - earlier_reads, count);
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
