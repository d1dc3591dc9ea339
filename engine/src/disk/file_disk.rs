//! The real disk, using io_uring or a thread pool.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use super::{Completion, Disk, Namespace, Operation, ThreadDisk, UringDisk, UringUnavailable};

/// The disk I/O backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Asynchronous I/O with io_uring.
    Ring,
    /// Blocking system calls on a thread pool.
    Threads,
}

/// A disk I/O backend could not be started.
#[derive(Debug, thiserror::Error)]
pub enum DiskUnavailable {
    /// The io_uring backend is unavailable.
    #[error(transparent)]
    Ring(#[from] UringUnavailable),
    /// The thread pool could not be created.
    #[error(
        "failed to start the disk I/O threads: {0}. Check the limits on open files and processes"
    )]
    Threads(#[from] io::Error),
}

/// A disk backed by real files. Both backends give the same guarantees.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // There is only one instance, so its size does not matter.
pub enum FileDisk {
    /// The io_uring backend.
    Ring(UringDisk),
    /// The thread pool backend.
    Threads(ThreadDisk),
}

impl FileDisk {
    /// Creates a disk with the given backend.
    ///
    /// # Errors
    /// If the backend is unavailable. The message suggests a fix.
    pub fn new(access: Access) -> Result<Self, DiskUnavailable> {
        Ok(match access {
            Access::Ring => FileDisk::Ring(UringDisk::new()?),
            Access::Threads => FileDisk::Threads(ThreadDisk::new()?),
        })
    }

    /// Uses io_uring if the host allows it, and the thread pool otherwise.
    ///
    /// # Errors
    /// If the thread pool cannot be started either.
    pub fn for_this_host() -> Result<Self, DiskUnavailable> {
        Self::new(Access::Ring).or_else(|_| Self::new(Access::Threads))
    }

    /// Resolves paths in `namespace`, which no other disk may use. Call it before the first operation.
    pub fn set_namespace(&mut self, namespace: Namespace) {
        match self {
            FileDisk::Ring(disk) => disk.namespace = namespace,
            FileDisk::Threads(disk) => disk.namespace = namespace,
        }
    }

    /// Keeps these files open until the last operation completes, even if the process is killed first. A lock on one of them
    /// therefore covers in-flight writes. Call it at most once.
    ///
    /// # Errors
    /// If the kernel refuses, for example because of the limit on open files.
    pub fn hold(&mut self, files: &[BorrowedFd<'_>]) -> Result<(), DiskUnavailable> {
        match self {
            FileDisk::Ring(disk) => disk.hold(files)?,
            FileDisk::Threads(disk) => disk.hold(files)?,
        }
        Ok(())
    }
}

impl Disk for FileDisk {
    fn submit(&mut self, token: u64, operation: Operation) {
        match self {
            FileDisk::Ring(disk) => disk.submit(token, operation),
            FileDisk::Threads(disk) => disk.submit(token, operation),
        }
    }

    fn reap(&mut self, into: &mut Vec<Completion>) {
        match self {
            FileDisk::Ring(disk) => disk.reap(into),
            FileDisk::Threads(disk) => disk.reap(into),
        }
    }

    fn wait(&mut self, into: &mut Vec<Completion>) {
        match self {
            FileDisk::Ring(disk) => disk.wait(into),
            FileDisk::Threads(disk) => disk.wait(into),
        }
    }

    fn outstanding(&self) -> usize {
        match self {
            FileDisk::Ring(disk) => disk.outstanding(),
            FileDisk::Threads(disk) => disk.outstanding(),
        }
    }

    fn namespace(&self) -> Option<&Namespace> {
        match self {
            FileDisk::Ring(disk) => Some(&disk.namespace),
            FileDisk::Threads(disk) => Some(&disk.namespace),
        }
    }
}

impl AsFd for FileDisk {
    /// A descriptor that is readable when completions are ready.
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            FileDisk::Ring(disk) => disk.as_fd(),
            FileDisk::Threads(disk) => disk.as_fd(),
        }
    }
}
