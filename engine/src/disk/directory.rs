//! Directory handles. An operation that goes through one reaches the same directory after that has been moved, and never one that
//! has taken its place.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, CWD, Mode, OFlags};
use rustix::io::Errno;

use super::{Action, DiskError};

/// The directory in which Linux has a link to each open file of this process.
const DESCRIPTORS: &str = "/proc/self/fd";

/// An open directory. Clones share the descriptor.
#[derive(Debug, Clone)]
pub struct Directory {
    file: Arc<File>,
    path: PathBuf,
    handle_path: PathBuf,
}

impl Directory {
    /// Opens an existing directory.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::openat(CWD, path, flags, Mode::empty())?);
        Ok(Directory {
            handle_path: descriptor_path(&file).unwrap_or_else(|| path.to_owned()),
            path: path.to_owned(),
            file: Arc::new(file),
        })
    }

    /// The path under which the directory was opened.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// A path that leads through the handle, for functions that take paths. It is valid while a clone of this exists. Without
    /// `/proc`, it is [`Directory::path`].
    #[must_use]
    pub fn handle_path(&self) -> &Path {
        &self.handle_path
    }

    /// Whether [`Directory::path`] no longer leads to this directory. Blocks.
    #[must_use]
    pub fn is_displaced(&self) -> bool {
        leads_elsewhere(CWD, &self.path, &self.file)
    }
}

/// A path that opens `file` again even if it has no name, if the host has such paths. It is valid while `file` is open.
#[must_use]
pub fn descriptor_path(file: &File) -> Option<PathBuf> {
    let path = Path::new(DESCRIPTORS).join(file.as_raw_fd().to_string());
    let is_usable = File::open(&path).is_ok() && !leads_elsewhere(CWD, &path, file);
    is_usable.then_some(path)
}

/// The path to show in a message. For a path below a [`Directory::handle_path`], that is where the file is now.
#[must_use]
pub fn shown_path(path: &Path) -> PathBuf {
    let resolve = || {
        let mut below = path.strip_prefix(DESCRIPTORS).ok()?.components();
        let link = Path::new(DESCRIPTORS).join(below.next()?);
        let target = link.read_link().ok().filter(|_| link.is_dir())?;
        Some(target.components().chain(below).collect())
    };
    resolve().unwrap_or_else(|| path.to_owned())
}

/// Whether `name` is certainly not a name of `file`. An error that says nothing about that, such as a timeout, gives false.
fn leads_elsewhere(directory: BorrowedFd<'_>, name: impl rustix::path::Arg, file: &File) -> bool {
    let named = rustix::fs::statat(directory, name, AtFlags::empty());
    match named.and_then(|named| Ok((named, rustix::fs::fstat(file)?))) {
        Ok((named, open)) => (named.st_dev, named.st_ino) != (open.st_dev, open.st_ino),
        Err(errno) => [Errno::NOENT, Errno::NOTDIR, Errno::STALE].contains(&errno),
    }
}

/// The argument of a system call such as `openat`.
#[derive(Debug, Clone)]
pub(super) struct Location {
    /// `None` for the working directory.
    directory: Option<Arc<File>>,
    pub(super) name: CString,
    /// The whole path, for error messages.
    pub(super) path: Arc<Path>,
}

impl Location {
    /// Locates `path` through a handle if it is one of `directories` or directly in one.
    pub(super) fn new(
        directories: &[Directory],
        action: Action,
        path: PathBuf,
    ) -> Result<Self, DiskError> {
        let (directory, name) = match split(directories, &path) {
            Some((directory, name)) => (Some(Arc::clone(&directory.file)), name),
            None => (None, &*path),
        };
        let Ok(name) = CString::new(name.as_os_str().as_bytes()) else {
            return Err(DiskError::BadPath { action, path });
        };
        Ok(Location {
            directory,
            name,
            path: Arc::from(path),
        })
    }

    pub(super) fn directory(&self) -> BorrowedFd<'_> {
        self.directory.as_ref().map_or(CWD, AsFd::as_fd)
    }

    /// Whether `file` has certainly been deleted, moved away or replaced. Blocks.
    pub(super) fn lacks(&self, file: &File) -> bool {
        leads_elsewhere(self.directory(), &*self.name, file)
    }
}

/// The directory that is `path` or its parent, and the rest of the path.
pub(super) fn split<'a>(
    directories: &'a [Directory],
    path: &'a Path,
) -> Option<(&'a Directory, &'a Path)> {
    let find = |path: &Path| directories.iter().find(|directory| directory.path == path);
    let itself = find(path).map(|directory| (directory, Path::new(".")));
    itself.or_else(|| Some((find(path.parent()?)?, Path::new(path.file_name()?))))
}
