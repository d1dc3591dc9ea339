//! Advisory file locks, which keep tools and servers from using the same files concurrently.

use crate::failure::Failure;
use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::{Duration, Instant};

/// A killed server's io_uring instance holds its locks until its last writes have completed, which can be after the process has
/// been reaped.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Locks `file`, which was opened from `path`. Fails with the message `in_use` if another process does not release the lock in
/// time.
pub fn acquire(file: File, path: &Path, in_use: &str) -> Result<File, Failure> {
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
