//! One disk operation, performed with blocking system calls on a pool thread.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, IntoRawFd};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{AtFlags, Mode, OFlags, mkdirat, openat, renameat, unlinkat};
use rustix::io::retry_on_intr;

use crate::disk::directory::Location;
use crate::disk::open_file::{
    DIRECTORY_MODE, FILE_MODE, OpenFile, failure, has_large_sectors, open_flags, truncate,
};
use crate::disk::reservation::{Reservation, is_unsupported};
use crate::disk::transfer::{Direction, Progress, Request, Transfer, is_transient};
use crate::disk::{Action, DiskError, OpenOptions};

/// An operation for a pool thread.
#[derive(Debug)]
pub(super) enum Task {
    Open {
        at: Location,
        options: OpenOptions,
    },
    Close {
        /// `None` once it is closed.
        file: Option<File>,
        path: Arc<Path>,
    },
    Transfer {
        file: OpenFile,
        transfer: Transfer,
    },
    Sync {
        file: OpenFile,
    },
    Allocate {
        file: OpenFile,
        reservation: Reservation,
    },
    Truncate {
        file: OpenFile,
        length: u64,
    },
    Rename {
        from: Location,
        to: Location,
    },
    Remove {
        at: Location,
    },
    CreateDirectory {
        at: Location,
    },
    SyncDirectory {
        at: Location,
    },
}

/// The output of a successful task.
#[derive(Debug)]
pub(super) enum TaskOutput {
    /// A file was opened.
    Opened { file: OpenFile, length: u64 },
    /// An allocation fell back to writing zeros.
    Zeroed,
    /// Any other success. The result of a read or write stays in its `Transfer`.
    Done,
}

impl Task {
    /// Whether this is a durable write, which clients wait for.
    pub(super) fn is_urgent(&self) -> bool {
        matches!(self, Task::Transfer { transfer, .. } if transfer.direction() == Direction::WriteDurable)
    }

    /// Runs the task, blocking until it finishes.
    pub(super) fn run(&mut self) -> Result<TaskOutput, DiskError> {
        let (action, path, done) = match self {
            Task::Open { at, options } => return open(at, *options),
            Task::Transfer { file, transfer } => {
                let moved = run_transfer(file, transfer);
                moved
                    .map_err(|(action, errno)| DiskError::from_errno(action, &file.path, errno))?;
                return Ok(TaskOutput::Done);
            }
            Task::Allocate { file, reservation } => {
                let allocated = allocate(file, reservation);
                return allocated
                    .map_err(|errno| DiskError::from_errno(Action::Allocate, &file.path, errno));
            }
            Task::Truncate { file, length } => {
                return truncate(file, *length).map(|_| TaskOutput::Done);
            }
            Task::Close { file, path } => (Action::Close, path, file.take().map_or(Ok(()), close)),
            Task::Sync { file } => (Action::Sync, &mut file.path, file.file.sync_data()),
            Task::Rename { from, to } => {
                let rename = || renameat(from.directory(), &*from.name, to.directory(), &*to.name);
                let renamed = retry_on_intr(rename).map_err(io::Error::from);
                (Action::Rename, &mut from.path, renamed)
            }
            Task::Remove { at } => {
                let remove = || unlinkat(at.directory(), &*at.name, AtFlags::empty());
                let removed = retry_on_intr(remove).map_err(io::Error::from);
                (Action::Remove, &mut at.path, removed)
            }
            Task::CreateDirectory { at } => {
                let mode = Mode::from_raw_mode(DIRECTORY_MODE);
                let made = retry_on_intr(|| mkdirat(at.directory(), &*at.name, mode));
                let made = made.map_err(io::Error::from);
                (Action::CreateDirectory, &mut at.path, made)
            }
            Task::SyncDirectory { at } => {
                let flushed = sync_directory(at);
                (Action::SyncDirectory, &mut at.path, flushed)
            }
        };
        done.map_err(|error| failure(action, path, &error))?;
        Ok(TaskOutput::Done)
    }
}

/// Converts a system call's result to io_uring's convention: a byte count or a negative error number.
fn return_code(result: io::Result<usize>) -> i32 {
    match result {
        // The kernel transfers less than 2 GiB per call.
        Ok(count) => i32::try_from(count).unwrap_or(i32::MAX),
        Err(error) => -error.raw_os_error().unwrap_or(libc::EIO),
    }
}

fn open_at(at: &Location, flags: OFlags) -> io::Result<File> {
    let mode = Mode::from_raw_mode(FILE_MODE);
    let opened = retry_on_intr(|| openat(at.directory(), &*at.name, flags, mode));
    Ok(File::from(opened?))
}

fn open(at: &Location, options: OpenOptions) -> Result<TaskOutput, DiskError> {
    let path = &at.path;
    let attempt = |direct| {
        let flags = open_flags(options, direct).cast_unsigned();
        open_at(at, OFlags::from_bits_retain(flags))
    };
    let mut direct = options.direct;
    let mut opened = attempt(direct);
    let rejects_direct = match &opened {
        Ok(file) => direct && has_large_sectors(&alignment_of(file)),
        Err(error) => direct && error.raw_os_error() == Some(libc::EINVAL),
    };
    if rejects_direct {
        direct = false;
        opened = attempt(direct);
    }
    let sized = opened.and_then(|file| Ok((file.metadata()?.len(), file)));
    let (length, file) = sized.map_err(|error| failure(Action::Open, path, &error))?;
    let file = OpenFile {
        file: Arc::new(file),
        path: Arc::clone(path),
        direct,
    };
    Ok(TaskOutput::Opened { file, length })
}

/// The file's alignment for direct I/O, or zeros if the kernel does not report it.
fn alignment_of(file: &File) -> libc::statx {
    // SAFETY: all zeros is a valid `statx`, the path is a C string, and the descriptor stays open while the file is borrowed.
    unsafe {
        let mut status = std::mem::zeroed::<libc::statx>();
        libc::statx(
            file.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH,
            libc::STATX_DIOALIGN,
            &raw mut status,
        );
        status
    }
}

/// Closes a file and reports errors, which dropping it would ignore.
fn close(file: File) -> io::Result<()> {
    // SAFETY: we own the descriptor, and it is not used again.
    if unsafe { libc::close(file.into_raw_fd()) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    match error.kind() {
        // An interrupted close still closes the file.
        io::ErrorKind::Interrupted => Ok(()),
        _ => Err(error),
    }
}

/// Runs a transfer to completion, including its fsync.
fn run_transfer(file: &OpenFile, transfer: &mut Transfer) -> Result<(), (Action, i32)> {
    loop {
        let Request { from, flush, .. } = transfer.request();
        let moved = from.map(|from| {
            let offset = transfer.offset + from as u64;
            return_code(match transfer.direction() {
                Direction::Read => file.file.read_at(&mut transfer.buffer[from..], offset),
                Direction::Write | Direction::WriteDurable => {
                    file.file.write_at(&transfer.buffer[from..], offset)
                }
            })
        });
        let left = transfer.buffer.len() - from.unwrap_or(transfer.buffer.len());
        let is_whole = usize::try_from(moved.unwrap_or(0)) == Ok(left);
        // Like a linked io_uring request, the fsync runs only if the write was complete.
        let flushed = flush.then(|| {
            if is_whole {
                return_code(file.file.sync_data().map(|()| 0))
            } else {
                -libc::ECANCELED
            }
        });
        match transfer.on_result(moved, flushed) {
            Progress::Again => {}
            Progress::Done => return Ok(()),
            Progress::Failed(action, errno) => return Err((action, errno)),
        }
    }
}

/// Preallocates space, or writes zeros if the file system cannot. Returns the error number on failure.
fn allocate(file: &OpenFile, reservation: &mut Reservation) -> Result<TaskOutput, i32> {
    loop {
        match reserve(file, reservation.offset, reservation.length) {
            refused if is_unsupported(refused) => break,
            interrupted if is_transient(interrupted) => {}
            result if reservation.is_allocated(file, result) => return Ok(TaskOutput::Done),
            refused => return Err(-refused),
        }
    }
    let failed = |error: io::Error| error.raw_os_error().unwrap_or(libc::EIO);
    while reservation.next_chunk(file).map_err(failed)? {
        if let Some(zeros) = &mut reservation.zeros {
            run_transfer(file, zeros).map_err(|(_, errno)| errno)?;
        }
    }
    Ok(TaskOutput::Zeroed)
}

fn reserve(file: &OpenFile, offset: u64, length: u64) -> i32 {
    let (Ok(offset), Ok(length)) = (offset.try_into(), length.try_into()) else {
        return -libc::EFBIG;
    };
    // SAFETY: the arguments are integers, and the descriptor stays open while the file is borrowed.
    match unsafe { libc::fallocate(file.file.as_raw_fd(), 0, offset, length) } {
        0 => 0,
        _ => return_code(Err(io::Error::last_os_error())),
    }
}

fn sync_directory(at: &Location) -> io::Result<()> {
    let directory = open_at(at, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC)?;
    match directory.sync_all() {
        // Some file systems return EINVAL for fsync on a directory. There is no way to force their directory entries to disk.
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ok(()),
        other => other,
    }
}
