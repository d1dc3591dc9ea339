//! The output files of all tools. Such a file is private, and gets its name only when it is complete and durable.
//!
//! Until then it has no name (`O_TMPFILE`), so the kernel frees it however the process ends. Where the file system lacks that, as NFS
//! does, it is `<path>.part`, which a program's signal handler removes with [`remove_unfinished_files`].

use reeve_client::describe_io_error;
use rustix::fs::{AtFlags, CWD, Mode, OFlags};
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufWriter, ErrorKind, Seek as _, Write};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The file is synced after this many bytes. Otherwise the kernel would buffer gigabytes and write them at once, stalling the
/// fsyncs of a server on the same disk for seconds.
const SYNC_INTERVAL_BYTES: usize = 1 << 20;

const FILE_MODE: u32 = 0o600;

/// The temporary names that this process has created.
static UNFINISHED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

fn unfinished() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    UNFINISHED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Removes the temporary names of all files, and blocks whatever would create another. The caller must then end the process.
pub fn remove_unfinished_files() {
    let paths = unfinished();
    for path in paths.iter() {
        let _ = fs::remove_file(path);
    }
    std::mem::forget(paths);
}

/// A file that is being written. It is removed on drop unless it has been finished.
#[derive(Debug)]
pub struct AtomicFile {
    file: BufWriter<SyncingFile>,
    path: PathBuf,
    part: PathBuf,
    /// Whether `part` is the file's name.
    is_named: bool,
}

impl AtomicFile {
    /// Creates a file in the directory of `path`, readable only by its owner.
    ///
    /// # Errors
    /// The file cannot be created.
    pub fn new(path: &Path) -> io::Result<Self> {
        Self::with_file(path, create_unnamed(parent(path)))
    }

    fn with_file(path: &Path, unnamed: Option<File>) -> io::Result<Self> {
        let part = part_of(path);
        // A killed process may have left one.
        let _ = fs::remove_file(&part);

        let is_named = unnamed.is_none();
        let file = match unnamed {
            Some(file) => file,
            None => create_part(&part, || {
                let mut options = File::options();
                options.read(true).write(true).create_new(true);
                options.mode(FILE_MODE).open(&part)
            })?,
        };
        Ok(AtomicFile {
            file: BufWriter::new(SyncingFile {
                file,
                unsynced_bytes: 0,
            }),
            path: path.to_owned(),
            part,
            is_named,
        })
    }

    /// Like [`AtomicFile::new`], with etcdctl's error message.
    ///
    /// # Errors
    /// The file cannot be created. The message includes its path.
    pub fn create(path: &Path) -> Result<Self, String> {
        Self::new(path).map_err(|error| {
            let part = part_of(path);
            let (part, reason) = (part.display(), describe_io_error(&error));
            format!("could not open {part} (open {part}: {reason})")
        })
    }

    /// The complete contents, for reading from the start. Nothing may be written afterwards.
    ///
    /// # Errors
    /// Writing the buffered bytes fails.
    pub fn contents(&mut self) -> io::Result<File> {
        self.file.flush()?;
        let mut file = self.file.get_ref().file.try_clone()?;
        file.rewind()?;
        Ok(file)
    }

    /// Makes the file durable under the name `path`, which must be in the directory in which it was created.
    ///
    /// # Errors
    /// Writing, syncing or renaming fails.
    pub fn persist(mut self, path: &Path) -> io::Result<()> {
        self.file.flush()?;
        let file = &self.file.get_ref().file;
        if !self.is_named {
            // A link cannot replace a file, and an fsync need not save a file that has no name.
            let (from, flags) = (descriptor_path(file), AtFlags::SYMLINK_FOLLOW);
            let link = || Ok(rustix::fs::linkat(CWD, &from, CWD, &self.part, flags)?);
            create_part(&self.part, link)?;
            self.is_named = true;
        }

        file.sync_all()?;
        fs::rename(&self.part, path)?;
        sync_parent(path)
    }

    /// Makes the file durable under the name for which it was created.
    ///
    /// # Errors
    /// Writing, syncing or renaming fails.
    pub fn finish(self) -> Result<(), String> {
        let path = self.path.clone();
        self.persist(&path).map_err(|error| named(&path, &error))
    }

    /// Formats a write error with the file's path.
    #[must_use]
    pub fn named(&self, error: &io::Error) -> String {
        named(&self.path, error)
    }
}

fn parent(path: &Path) -> &Path {
    let parent = path.parent();
    (parent.filter(|parent| !parent.as_os_str().is_empty())).unwrap_or(Path::new("."))
}

fn part_of(path: &Path) -> PathBuf {
    let mut part = path.as_os_str().to_owned();
    part.push(".part");
    part.into()
}

fn descriptor_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// `None` unless the file can be given a name later.
fn create_unnamed(directory: &Path) -> Option<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let file = rustix::fs::openat(CWD, directory, flags, Mode::from_raw_mode(FILE_MODE));
    Some(File::from(file.ok()?)).filter(|file| descriptor_path(file).exists())
}

/// Creates a temporary name, such that a signal handler sees it as soon as it exists.
fn create_part<T>(part: &Path, create: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let mut paths = unfinished();
    let created = create()?;
    paths.insert(part.to_owned());
    Ok(created)
}

/// Makes the name of a file or directory durable.
///
/// # Errors
/// The fsync fails.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    match File::open(parent(path)).and_then(|directory| directory.sync_all()) {
        // Some file systems have no fsync for directories.
        Err(error) if error.kind() == ErrorKind::InvalidInput => Ok(()),
        // The directory may be writable without being readable.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            Ok(rustix::fs::syncfs(File::open(path)?)?)
        }
        synced => synced,
    }
}

/// Durably creates a directory and its missing parents with mode 0700, unless it exists.
///
/// # Errors
/// The creation or the fsync fails.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    missing.into_iter().try_for_each(sync_parent)
}

fn named(path: &Path, error: &io::Error) -> String {
    format!(
        "could not write {}: {}",
        path.display(),
        describe_io_error(error)
    )
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// A file that is synced every [`SYNC_INTERVAL_BYTES`].
#[derive(Debug)]
struct SyncingFile {
    file: File,
    unsynced_bytes: usize,
}

impl Write for SyncingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self
            .file
            .write(&bytes[..bytes.len().min(SYNC_INTERVAL_BYTES)])?;
        self.unsynced_bytes += written;
        if self.unsynced_bytes >= SYNC_INTERVAL_BYTES {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        if self.is_named {
            let mut paths = unfinished();
            // After the rename, this path no longer exists.
            let _ = fs::remove_file(&self.part);
            paths.remove(&self.part);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_private_and_leaves_no_other_name_with_and_without_o_tmpfile() {
        use std::os::unix::fs::MetadataExt as _;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let names = || fs::read_dir(&directory).unwrap().count();
        for is_unnamed in [true, false] {
            let create = || {
                let unnamed = is_unnamed.then(|| create_unnamed(directory.path()).unwrap());
                let mut file = AtomicFile::with_file(&path, unnamed).unwrap();
                file.write_all(b"new").unwrap();
                file
            };
            fs::write(&path, "old").unwrap();
            fs::write(part_of(&path), "readable by all").unwrap();

            let abandoned = create();
            assert_eq!(names(), if is_unnamed { 1 } else { 2 });
            assert_eq!(unfinished().contains(&part_of(&path)), !is_unnamed);
            drop(abandoned);
            assert_eq!((names(), fs::read(&path).unwrap()), (1, b"old".to_vec()));

            create().finish().unwrap();
            assert_eq!((names(), fs::read(&path).unwrap()), (1, b"new".to_vec()));
            assert_eq!(path.metadata().unwrap().mode() & 0o777, FILE_MODE);
        }
    }

    #[test]
    fn syncs_periodically_and_appears_only_when_finished() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let mut file = AtomicFile::create(&path).unwrap();
        let bytes: Vec<u8> = (0..3 * SYNC_INTERVAL_BYTES + 5)
            .map(|at| (at / 7) as u8)
            .collect();
        for chunk in bytes.chunks(SYNC_INTERVAL_BYTES + SYNC_INTERVAL_BYTES / 3) {
            file.write_all(chunk).unwrap();
            assert!(file.file.get_ref().unsynced_bytes < SYNC_INTERVAL_BYTES);
        }
        assert!(!path.exists(), "the file must not appear before finish");
        file.finish().unwrap();
        assert_eq!(fs::read(&path).unwrap(), bytes);
    }
}
