//! Per-path locks that serialize this member's conditional writes to the same path.
//!
//! They are only an optimization: without them, n concurrent writers would commit O(n²) failed transactions.

use crate::path::KeyPath;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

type Lock = Arc<tokio::sync::Mutex<()>>;

#[derive(Default)]
pub(crate) struct PathLocks(Mutex<HashMap<KeyPath, (Lock, usize)>>);

/// A counted reference to a path's lock. The lock is removed from the table when its last handle is dropped.
pub(super) struct LockHandle<'a> {
    locks: &'a PathLocks,
    path: &'a KeyPath,
    pub(super) lock: Lock,
}

impl PathLocks {
    pub(super) fn lock_handle<'a>(&'a self, path: &'a KeyPath) -> LockHandle<'a> {
        let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (lock, users) = locks.entry(path.clone()).or_default();
        *users += 1;
        LockHandle {
            locks: self,
            path,
            lock: Arc::clone(lock),
        }
    }
}

impl Drop for LockHandle<'_> {
    fn drop(&mut self) {
        let mut locks = self.locks.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, users)) = locks.get_mut(self.path) {
            *users -= 1;
            if *users == 0 {
                locks.remove(self.path);
            }
        }
    }
}
