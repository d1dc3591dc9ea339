//! File operations that are durable when they return, and whose errors name the path.

use crate::failure::Failure;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// Adds the path to an I/O error.
pub fn at(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::at(path, error)
}

/// Whether the path exists, even as a dangling symbolic link.
pub fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Fsyncs the directory that contains the path.
pub fn sync_parent(path: &Path) -> Result<(), Failure> {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    let parent = parent.unwrap_or(Path::new("."));
    match File::open(parent).and_then(|directory| directory.sync_all()) {
        // Some file systems have no fsync for directories.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        synced => synced.map_err(at(parent)),
    }
}

/// Creates a directory with mode 0700 unless it exists. Its parent must exist.
pub fn create_directory(path: &Path) -> Result<(), Failure> {
    if !path.is_dir() {
        DirBuilder::new()
            .mode(0o700)
            .create(path)
            .map_err(at(path))?;
    }
    sync_parent(path)
}

/// Creates or truncates a file with mode 0600.
pub fn create(path: &Path) -> Result<File, Failure> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path).map_err(at(path))
}

/// Replaces a file atomically.
pub fn replace(path: &Path, content: &[u8]) -> Result<(), Failure> {
    let temporary = path.with_extension("new");
    let mut file = create(&temporary)?;
    let written = file.write_all(content).and_then(|()| file.sync_all());
    written.map_err(at(&temporary))?;
    rename(&temporary, path)
}

/// Renames a file or directory, and fsyncs both parents.
pub fn rename(from: &Path, to: &Path) -> Result<(), Failure> {
    fs::rename(from, to).map_err(at(from))?;
    sync_parent(to)?;
    sync_parent(from)
}

/// Whether two paths lead to the same file or directory.
pub fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

/// Whether files can be renamed or linked from one existing directory to another. Modifies nothing.
pub fn can_rename_between(from: &Path, to: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    // Two mounts of one file system have the same device. Linux compares the mounts before it looks up the file.
    let name = "reeve.no-such-file";
    let crosses_mounts = fs::rename(from.join(name), to.join(name))
        .is_err_and(|error| error.kind() == io::ErrorKind::CrossesDevices);
    device(from) == device(to) && !crosses_mounts
}

/// Atomically makes `to` a hard link to the file `from` or, where that is not possible, a copy of it.
pub fn link_or_copy(from: &Path, to: &Path) -> Result<(), Failure> {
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
    removed.map_err(at(path))?;
    sync_parent(path)
}

/// The file names in a directory. Empty if the directory does not exist.
pub fn names(directory: &Path) -> Result<Vec<String>, Failure> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(at(directory))?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().into_string().ok()));
    let names: io::Result<Vec<Option<String>>> = names.collect();
    Ok(names
        .map_err(at(directory))?
        .into_iter()
        .flatten()
        .collect())
}

/// Moves the selected entries of the directory `from` to the directory `to`, which is created if necessary.
pub fn move_entries(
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
        let path = from.join(name);
        fs::rename(&path, to.join(name)).map_err(at(&path))?;
    }
    sync_parent(&to.join(first))?;
    sync_parent(&from.join(first))
}

/// Moves the selected files out of a WAL directory, into its subdirectory `<owner>-original-wal`. Returns that subdirectory if there
/// were any. Can be repeated after an interruption.
pub fn keep_inside(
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
pub fn keep_as(directory: &Path, name: &str) -> Result<PathBuf, Failure> {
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
