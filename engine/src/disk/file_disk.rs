//! The real disk, by whichever way this host allows.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use super::{Completion, Disk, Operation, ThreadDisk, UringDisk, UringUnavailable};

/// How files are reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Through an io_uring.
    Ring,
    /// Through system calls, for which threads wait.
    Threads,
}

/// There is no disk to be had.
#[derive(Debug, thiserror::Error)]
pub enum DiskUnavailable {
    /// Not through a ring.
    #[error(transparent)]
    Ring(#[from] UringUnavailable),
    /// Not through threads.
    #[error(
        "failed to start the disk I/O threads: {0}. Check the limits on open files and processes"
    )]
    Threads(#[from] io::Error),
}

/// Files of the operating system. What each completion promises does not depend on the way.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // There is one of them.
pub enum FileDisk {
    /// Through an io_uring.
    Ring(UringDisk),
    /// Through threads.
    Threads(ThreadDisk),
}

impl FileDisk {
    /// The disk by this way.
    ///
    /// # Errors
    /// Why that is impossible here, and what to do about it.
    pub fn new(access: Access) -> Result<Self, DiskUnavailable> {
        Ok(match access {
            Access::Ring => FileDisk::Ring(UringDisk::new()?),
            Access::Threads => FileDisk::Threads(ThreadDisk::new()?),
        })
    }

    /// The disk by the better way of those that are open to this process.
    ///
    /// # Errors
    /// The limits of this process are too low.
    pub fn for_this_host() -> Result<Self, DiskUnavailable> {
        match UringDisk::new() {
            Ok(disk) => Ok(FileDisk::Ring(disk)),
            Err(reason) if reason.is_lasting() => Self::new(Access::Threads),
            Err(reason) => Err(reason.into()),
        }
    }

    /// Keeps these files open until the last operation has ended, even if the process is killed before. A lock on one of them
    /// thus covers writes that are still on their way. To be called once.
    ///
    /// # Errors
    /// The kernel refuses, for example because the process may not have so many files.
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
}

impl AsFd for FileDisk {
    /// Readable when there is something to reap.
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            FileDisk::Ring(disk) => disk.as_fd(),
            FileDisk::Threads(disk) => disk.as_fd(),
        }
    }
}
