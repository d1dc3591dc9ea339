//! Advisory file locks, which keep tools and servers from using the same files concurrently.

use crate::failure::Failure;
use crate::files::at;
use crate::names::Layout;
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

/// A killed server's io_uring instance holds its locks until its last writes have completed, which can be after the process has
/// been reaped.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Opens a lock file, and creates it if necessary.
pub fn open(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.create(true).truncate(false).write(true).mode(0o600);
    options.open(path)
}

/// Locks `file`. Returns `false` if another process does not release the lock in time.
pub fn try_for(file: &File, timeout: Duration) -> io::Result<bool> {
    let deadline = Instant::now() + timeout;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(true),
            Err(TryLockError::Error(error)) => return Err(error),
            Err(TryLockError::WouldBlock) if Instant::now() >= deadline => return Ok(false),
            Err(TryLockError::WouldBlock) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Locks `file`, which was opened from `path`. Fails with the message `in_use` if another process does not release the lock in
/// time.
pub fn acquire(file: File, path: &Path, in_use: &str) -> Result<File, Failure> {
    let is_locked = try_for(&file, RELEASE_TIMEOUT).map_err(at(path))?;
    is_locked.then_some(file).ok_or(Failure::at(path, in_use))
}

impl Layout {
    /// Locks out other imports and rollbacks until the returned file is closed. The lock is on the directory itself, so that a
    /// failed command leaves no lock file behind.
    pub fn lock(&self) -> Result<File, Failure> {
        let directory = File::open(&self.member).map_err(at(&self.member))?;
        let in_use = "locked by another process: a server is running on this data directory";
        acquire(directory, &self.member, in_use)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acquire_waits_briefly_for_the_lock_to_be_released() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("lock");
        let try_acquire = || acquire(File::create(&path).unwrap(), &path, "in use");
        let held = try_acquire().unwrap();
        assert!(try_acquire().unwrap_err().to_string().contains("in use"));
        std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(50));
            drop(held);
        });
        try_acquire().unwrap();
    }
}
