//! Open files and path helpers shared by the io_uring and thread pool backends.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use super::{
    Action, BLOCK_BYTES, DirectoryEntry, DiskError, FileHandle, Namespace, OpenOptions, Outcome,
};

/// Files and directories that the engine creates are accessible only to their owner.
pub(super) const FILE_MODE: libc::mode_t = 0o600;
pub(super) const DIRECTORY_MODE: libc::mode_t = 0o700;

/// An open file. The descriptor stays open until the last operation that uses it completes.
#[derive(Debug, Clone)]
pub(super) struct OpenFile {
    pub(super) file: Arc<File>,
    pub(super) path: Arc<Path>,
    /// Whether the page cache is bypassed.
    pub(super) direct: bool,
}

/// The `open` flags for `options`, with `O_DIRECT` if `direct`.
pub(super) fn open_flags(options: OpenOptions, direct: bool) -> libc::c_int {
    let mut flags = libc::O_CLOEXEC;
    flags |= if options.write {
        libc::O_RDWR
    } else {
        libc::O_RDONLY
    };
    if options.create || options.create_new {
        flags |= libc::O_CREAT;
    }
    // A file system may create the file before it rejects O_DIRECT, so the retry without O_DIRECT must not use O_EXCL. If the file
    // had existed before, the first attempt would already have failed with EEXIST.
    if options.create_new && direct == options.direct {
        flags |= libc::O_EXCL;
    }
    if direct {
        flags |= libc::O_DIRECT;
    }
    flags
}

/// Whether direct I/O needs larger blocks than the engine's. Opening such a file with `O_DIRECT` succeeds, but each write fails.
pub(super) fn has_large_sectors(status: &libc::statx) -> bool {
    status.stx_dio_offset_align as usize > BLOCK_BYTES
}

/// Looks up the open file for a handle.
pub(super) fn find(
    files: &BTreeMap<u32, OpenFile>,
    action: Action,
    file: FileHandle,
) -> Result<OpenFile, DiskError> {
    let open = files.get(&file.0).cloned();
    open.ok_or(DiskError::NotOpen {
        action,
        handle: file.0,
    })
}

/// Converts an [`io::Error`].
pub(super) fn failure(action: Action, path: &Path, error: &io::Error) -> DiskError {
    DiskError::from_errno(action, path, error.raw_os_error().unwrap_or(libc::EIO))
}

/// Sets the length of a file. It may block.
pub(super) fn truncate(file: &OpenFile, length: u64) -> Result<Outcome, DiskError> {
    let truncated = file.file.set_len(length);
    truncated.map_err(|error| failure(Action::Truncate, &file.path, &error))?;
    Ok(Outcome::Done)
}

/// Lists a directory. It may block.
pub(super) fn list(namespace: &Namespace, path: &Path) -> Result<Outcome, DiskError> {
    let failed = |error: io::Error| failure(Action::List, path, &error);
    let mut entries = Vec::new();
    for entry in fs::read_dir(namespace.handle_path(path)).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let is_directory = entry.file_type().map_err(failed)?.is_dir();
        let name = entry.file_name().to_string_lossy().into_owned();
        entries.push(DirectoryEntry { name, is_directory });
    }
    entries.sort();
    Ok(Outcome::Listed(entries))
}
