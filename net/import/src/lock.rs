//! The advisory locks that keep tools and servers from using the same files.

use crate::failure::Failure;
use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::{Duration, Instant};

/// A killed server's io_uring instance holds its locks until its last writes have completed, which can be after the process has
/// been reaped.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Locks `file`, which was opened from `path`. The error says `in_use` if another process keeps the lock.
pub(crate) fn acquire(file: File, path: &Path, in_use: &str) -> Result<File, Failure> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                std::thread::sleep(POLL_INTERVAL);
            }
            Err(TryLockError::WouldBlock) => return Err(Failure::at(path, in_use)),
            Err(TryLockError::Error(error)) => return Err(Failure::at(path, error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_that_is_released_soon_is_acquired_and_one_that_is_kept_is_not() {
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
