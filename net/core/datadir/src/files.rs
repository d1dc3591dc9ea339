//! File operations that are durable when they return, and whose errors name the path.

use crate::failure::Failure;
use reeve_engine::seccomp::Optional;
use rustix::fs::{
    AtFlags, CWD, Gid, IFlags, StatxAttributes, StatxFlags, Uid, chownat, fstatfs, ioctl_getflags,
    ioctl_setflags, statx,
};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

pub use reeve_engine::disk::shown_path;

/// Adds the path to an I/O error.
pub fn at(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::at(path, error)
}

/// Whether the path exists, even as a dangling symbolic link.
pub fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

pub(crate) fn parent(path: &Path) -> &Path {
    let parent = path.parent();
    (parent.filter(|parent| !parent.as_os_str().is_empty())).unwrap_or(Path::new("."))
}

fn sync_directory(path: &Path) -> io::Result<()> {
    #[cfg(test)]
    crate::test_faults::inject_fault(path)?;
    match File::open(path)?.sync_all() {
        // Some file systems have no fsync for directories.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        synced => synced,
    }
}

/// Fsyncs the directory that contains the path.
pub fn sync_parent(path: &Path) -> Result<(), Failure> {
    sync_directory(parent(path)).map_err(at(parent(path)))
}

/// Makes the creation or removal of `path` durable, if it succeeded.
pub(crate) fn synced(path: &Path, change: io::Result<()>) -> Result<(), Failure> {
    change.map_err(at(path))?;
    sync_parent(path)
}

/// Creates a directory and any missing parents with mode 0700, unless it exists.
pub fn create_directory(path: &Path) -> Result<(), Failure> {
    create_components(path).map_err(at(path))
}

/// [`create_directory`], with the underlying error.
pub fn create_components(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        // An earlier process may have created the directory and crashed before the fsync. The parent may not be readable.
        let _ = sync_directory(parent(path));
        return Ok(());
    }
    if path != parent(path) {
        create_components(parent(path))?;
    }
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if !path.is_dir() => Err(error),
        _ => match sync_directory(parent(path)) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            synced => synced,
        },
    }
}

/// Creates a directory for page files or WAL segments, unless it exists. On btrfs, disables copy-on-write for its new files, or a
/// full disk would block even the writes that free space. The WAL and the pages have their own checksums.
pub fn create_data_directory(path: &Path) -> io::Result<()> {
    create_components(path)?;
    if let Some((directory, flags)) = open_if_copy_on_write(path) {
        // The server warns if this has failed.
        let _ = ioctl_setflags(directory, flags | IFlags::NOCOW);
    }
    Ok(())
}

/// Whether btrfs allocates new space for every write to this file, or to the new files in this directory.
pub fn is_copy_on_write(path: &Path) -> bool {
    open_if_copy_on_write(path).is_some()
}

fn open_if_copy_on_write(path: &Path) -> Option<(File, IFlags)> {
    let btrfs = 0x9123_683e;
    let file = File::open(path).ok()?;
    if fstatfs(&file).ok()?.f_type != btrfs {
        return None;
    }
    let flags = ioctl_getflags(&file).ok()?;
    (!flags.contains(IFlags::NOCOW)).then_some((file, flags))
}

/// Creates or truncates a file with mode 0600.
pub fn create(path: &Path) -> Result<File, Failure> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path).map_err(at(path))
}

/// Replaces a file atomically.
pub fn replace(path: &Path, content: &[u8]) -> Result<(), Failure> {
    replace_through(&path.with_extension("new"), path, content)
}

/// [`replace`], with this temporary file.
pub fn replace_through(temporary: &Path, path: &Path, content: &[u8]) -> Result<(), Failure> {
    // A leftover may belong to another user.
    let _ = fs::remove_file(temporary);
    let mut file = create(temporary)?;
    let written = file.write_all(content).and_then(|()| file.sync_all());
    written.map_err(at(temporary))?;
    rename(temporary, path)
}

fn rename_unsynced(from: &Path, to: &Path) -> Result<(), Failure> {
    #[cfg(test)]
    crate::test_faults::inject_fault(from).map_err(at(from))?;
    fs::rename(from, to).map_err(at(from))
}

/// Renames a file or directory, and fsyncs both parents.
pub fn rename(from: &Path, to: &Path) -> Result<(), Failure> {
    rename_unsynced(from, to)?;
    sync_parent(to)?;
    sync_parent(from)
}

pub(crate) fn identity(path: &Path) -> Option<(u64, u64)> {
    path.metadata().ok().map(|found| (found.dev(), found.ino()))
}

/// Whether the file has any of these attributes. Old kernels report none.
pub(crate) fn has_attribute(path: &Path, attributes: StatxAttributes) -> bool {
    let found = statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
    found.is_ok_and(|found| found.stx_attributes.intersects(attributes))
}

/// Gives a file the owner of `model`. Only root can, and the files of any other user stay that user's.
pub fn copy_owner(model: &Path, path: &Path) {
    if let Ok(model) = model.metadata()
        && !Optional::Owner.is_fatal()
    {
        let (user, group) = (Uid::from_raw(model.uid()), Gid::from_raw(model.gid()));
        let _ = chownat(
            CWD,
            path,
            Some(user),
            Some(group),
            AtFlags::SYMLINK_NOFOLLOW,
        );
    }
}

/// Like [`Path::canonicalize`]. That calls `faccessat2` for a trailing slash, for which an older seccomp filter kills the process.
#[must_use]
pub fn resolve(path: &Path) -> Option<PathBuf> {
    path.components().as_path().canonicalize().ok()
}

/// Whether two paths lead to the same file or directory.
pub fn is_same_file(one: &Path, other: &Path) -> bool {
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

/// Whether files can be renamed or linked from one existing directory to another. Modifies nothing.
pub(crate) fn can_rename_between(from: &Path, to: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    // Two mounts of one file system have the same device. Linux compares the mounts before it looks up the file.
    let name = "reeve.no-such-file";
    let crosses_mounts = fs::rename(from.join(name), to.join(name))
        .is_err_and(|error| error.kind() == io::ErrorKind::CrossesDevices);
    device(from) == device(to) && !crosses_mounts
}

/// Atomically makes `to` a hard link to the file `from` or, where that is not possible, a copy of it.
pub(crate) fn link_or_copy(from: &Path, to: &Path) -> Result<(), Failure> {
    // Renaming one link of a file onto another would do nothing.
    if !to.is_symlink() && is_same_file(from, to) {
        return sync_parent(to);
    }
    let temporary = to.with_extension("part");
    // A leftover may be a link to `from`, which a copy would truncate.
    if exists(&temporary) {
        fs::remove_file(&temporary).map_err(at(&temporary))?;
    }
    if fs::hard_link(from, &temporary).is_err() {
        let copied = fs::copy(from, &temporary).and_then(|_| File::open(&temporary)?.sync_all());
        if let Err(error) = copied {
            let _ = fs::remove_file(&temporary);
            return Err(Failure::at(&temporary, error));
        }
        copy_owner(from, &temporary);
    }
    rename(&temporary, to)
}

/// Removes a file or a directory tree, if it exists.
pub fn remove(path: &Path) -> Result<(), Failure> {
    let Ok(found) = path.symlink_metadata() else {
        return Ok(());
    };
    let removed = if found.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    synced(path, removed)
}

/// The sorted names in a directory, each with whether it is a subdirectory. Empty if the directory does not exist.
pub(crate) fn list(directory: &Path) -> io::Result<Vec<(String, bool)>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut listing = Vec::new();
    for entry in entries {
        let entry = entry?;
        let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
        let name = entry.file_name().into_string();
        listing.extend(name.map(|name| (name, is_directory)));
    }
    listing.sort();
    Ok(listing)
}

/// The file names in a directory. Empty if the directory does not exist.
pub fn names(directory: &Path) -> Result<Vec<String>, Failure> {
    let listing = list(directory).map_err(at(directory))?;
    Ok(listing.into_iter().map(|(name, _)| name).collect())
}

/// Moves the selected entries of the directory `from` to the directory `to`, which is created if necessary.
pub(crate) fn move_entries(
    from: &Path,
    to: &Path,
    is_selected: impl Fn(&str) -> bool,
) -> Result<(), Failure> {
    let mut names = names(from)?;
    names.retain(|name| is_selected(name));
    let Some(first) = names.first() else {
        return Ok(());
    };
    create_directory(to)?;
    for name in &names {
        rename_unsynced(&from.join(name), &to.join(name))?;
    }
    sync_parent(&to.join(first))?;
    sync_parent(&from.join(first))
}

/// Moves the selected files out of a WAL directory, into its subdirectory `<owner>-original-wal`. Returns that subdirectory if there
/// were any. Can be repeated after an interruption.
pub(crate) fn keep_inside(
    directory: &Path,
    owner: &str,
    is_selected: impl Fn(&str) -> bool,
) -> Result<Option<PathBuf>, Failure> {
    let staging = directory.join(format!("{owner}-original.new"));
    move_entries(directory, &staging, is_selected)?;
    let keep = || keep_as(&staging, &format!("{owner}-original-wal"));
    exists(&staging).then(keep).transpose()
}

/// Renames a directory to `name`, or to `name.2` and so on if that exists. Returns the new path.
pub(crate) fn keep_as(directory: &Path, name: &str) -> Result<PathBuf, Failure> {
    let (mut path, mut number) = (directory.with_file_name(name), 1);
    while exists(&path) {
        number += 1;
        path = directory.with_file_name(format!("{name}.{number}"));
    }
    rename(directory, &path)?;
    Ok(path)
}

/// The free space available to unprivileged users, in bytes, if the file system reports it.
pub fn free_bytes(directory: &Path) -> Option<u64> {
    let status = rustix::fs::statvfs(directory).ok();
    let status = status.filter(|status| status.f_blocks > 0)?;
    Some(status.f_bavail.saturating_mul(status.f_frsize))
}
