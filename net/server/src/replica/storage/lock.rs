//! Directory locks: only one process may write, and only after all writes of the previous process have completed.
//!
//! A file lock is released when its process dies, but writes that the process has submitted can still complete later and overwrite
//! those of the next process. The disk backend therefore holds the lock too
//! ([`FileDisk::hold`](reeve_engine::disk::FileDisk::hold)), and startup waits briefly until the backend has released it.

use reeve_datadir::names::WAL_LOCK;
use reeve_datadir::{DataDirectoryError, lock};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How long startup waits for the writes of an exited process. If a server is still running, startup fails after this time.
const LOCK_TIMEOUT: Duration = if cfg!(test) {
    Duration::from_millis(100)
} else {
    Duration::from_secs(5)
};

/// File locks that are held while any clone of this exists, or while an io_uring holds their files.
#[derive(Clone, Debug, Default)]
pub(crate) struct Locks(Vec<Arc<File>>);

impl Locks {
    /// Adds the lock on the file at `path`, which is created if necessary.
    pub(super) fn take(&mut self, path: &Path) -> Result<(), DataDirectoryError> {
        let file = lock::open(path).map_err(unusable(path))?;
        acquire(path, &file)?;
        self.0.push(Arc::new(file));
        Ok(())
    }

    /// The lock files, for an io_uring to hold.
    pub(crate) fn files(&self) -> Vec<BorrowedFd<'_>> {
        self.0.iter().map(AsFd::as_fd).collect()
    }
}

/// Waits until the lock file is unlocked, if it exists. Creates nothing.
pub(super) fn await_release(path: &Path) -> Result<(), DataDirectoryError> {
    // A lock file that cannot be opened is reported later, when the lock is taken.
    let opened = File::options().write(true).open(path);
    opened.map_or(Ok(()), |file| acquire(path, &file))
}

pub(super) fn unusable(path: &Path) -> impl Fn(io::Error) -> DataDirectoryError {
    move |source| DataDirectoryError::Unusable {
        path: path.to_path_buf(),
        source,
    }
}

fn acquire(path: &Path, file: &File) -> Result<(), DataDirectoryError> {
    // The io_uring of a process that has just exited takes a few milliseconds to close, which is not worth a warning.
    if lock::try_for(file, LOCK_TIMEOUT / 10).map_err(unusable(path))? {
        return Ok(());
    }
    crate::warn!(
        "waiting for a lock: another server is using this directory, or the last writes of a stopped one are still in flight",
        "path" => path.display().to_string(),
        "timeout" => LOCK_TIMEOUT,
    );
    if lock::try_for(file, LOCK_TIMEOUT * 9 / 10).map_err(unusable(path))? {
        return Ok(());
    }
    let path = path.to_path_buf();
    if path.ends_with(WAL_LOCK) {
        return Err(DataDirectoryError::LogLocked { path });
    }
    Err(DataDirectoryError::Locked { path })
}
