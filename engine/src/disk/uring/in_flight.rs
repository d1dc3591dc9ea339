//! The state machine of an in-flight io_uring operation: the requests of each step, and how their results are handled.

use std::fs::File;
use std::os::fd::{AsRawFd, FromRawFd, IntoRawFd, OwnedFd, RawFd};
use std::path::Path;
use std::sync::Arc;

use io_uring::squeue::{Entry, Flags};
use io_uring::{opcode, types};

use crate::disk::directory::Location;
use crate::disk::open_file::{DIRECTORY_MODE, FILE_MODE, OpenFile, has_large_sectors, open_flags};
use crate::disk::reservation::{Reservation, is_unsupported};
use crate::disk::transfer::{Direction, Effect, Progress, Request, Transfer, is_transient};
use crate::disk::{Action, AlignedBuffer, DiskError, FileHandle, OpenOptions, Outcome};

impl OpenFile {
    fn fd(&self) -> types::Fd {
        types::Fd(self.file.as_raw_fd())
    }
}

impl Location {
    fn fd(&self) -> types::Fd {
        types::Fd(self.directory().as_raw_fd())
    }
}

/// An operation, with all memory that the kernel may access while it is in flight. It is boxed so that this memory does not move.
#[derive(Debug)]
pub(super) struct InFlightOp {
    pub(super) token: u64,
    pub(super) task: Task,
    /// The results of the current step's requests: first the operation itself, then its optional fsync.
    pub(super) results: [Option<i32>; 2],
    /// Requests of the current step that have not completed.
    pub(super) outstanding_requests: u8,
    /// The kernel consumed the current step's write without its linked fsync.
    pub(super) is_split: bool,
    /// The operation's effect on its file's unsynced changes, if these are tracked.
    pub(super) effect: Option<(FileHandle, Effect)>,
}

/// The kind of operation and its arguments.
#[derive(Debug)]
pub(super) enum Task {
    Open(OpenTask),
    Close {
        fd: RawFd,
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
        descriptor: Option<OwnedFd>,
    },
}

/// An open followed by `statx` for the length. It starts over without `O_DIRECT` if either step shows that direct I/O cannot be used.
#[derive(Debug)]
pub(super) struct OpenTask {
    pub(super) at: Location,
    pub(super) options: OpenOptions,
    pub(super) direct: bool,
    pub(super) descriptor: Option<OwnedFd>,
    pub(super) status: Box<libc::statx>,
}

/// What happens after a step completes.
pub(super) enum StepResult {
    /// The operation needs another step.
    Again,
    /// The operation has finished.
    Finished(Result<Outcome, DiskError>),
    /// An open has succeeded. The disk must register the file.
    Opened { file: OpenFile, length: u64 },
}

impl OpenTask {
    pub(super) fn new(at: Location, options: OpenOptions) -> Self {
        // SAFETY: statx is a C struct of integers, so all zeros is a valid value.
        let status = Box::new(unsafe { std::mem::zeroed::<libc::statx>() });
        Self {
            at,
            options,
            direct: options.direct,
            descriptor: None,
            status,
        }
    }

    fn entry(&mut self) -> Entry {
        if let Some(descriptor) = &self.descriptor {
            let status: *mut libc::statx = &mut *self.status;
            return opcode::Statx::new(
                types::Fd(descriptor.as_raw_fd()),
                c"".as_ptr(),
                status.cast::<types::statx>(),
            )
            .flags(libc::AT_EMPTY_PATH)
            .mask(libc::STATX_SIZE | libc::STATX_DIOALIGN)
            .build();
        }
        opcode::OpenAt::new(self.at.fd(), self.at.name.as_ptr())
            .flags(open_flags(self.options, self.direct))
            .mode(FILE_MODE)
            .build()
    }

    fn complete_step(&mut self, result: i32) -> StepResult {
        if self.descriptor.is_none() && result == -libc::EINVAL && self.direct {
            self.direct = false;
            return StepResult::Again;
        }
        if result < 0 {
            return StepResult::Finished(Err(DiskError::from_errno(
                Action::Open,
                &self.at.path,
                -result,
            )));
        }
        let Some(descriptor) = self.descriptor.take() else {
            // SAFETY: the kernel has just returned this descriptor, and nothing else owns it.
            self.descriptor = Some(unsafe { OwnedFd::from_raw_fd(result) });
            return StepResult::Again;
        };
        if self.direct && has_large_sectors(&self.status) {
            self.direct = false;
            return StepResult::Again;
        }
        let file = OpenFile {
            file: Arc::new(File::from(descriptor)),
            path: Arc::clone(&self.at.path),
            direct: self.direct,
        };
        StepResult::Opened {
            file,
            length: self.status.stx_size,
        }
    }
}

impl InFlightOp {
    pub(super) fn new(token: u64, task: Task, effect: Option<(FileHandle, Effect)>) -> Box<Self> {
        Box::new(Self {
            token,
            task,
            effect,
            results: [None; 2],
            outstanding_requests: 0,
            is_split: false,
        })
    }

    /// The requests of the next step and their number. Part 0 is the operation itself, and part 1 an optional fsync after it.
    pub(super) fn requests(&mut self) -> ([Option<Entry>; 2], u8) {
        self.results = [None; 2];
        self.is_split = false;
        let entries = match &mut self.task {
            Task::Transfer { file, transfer }
            | Task::Allocate {
                file,
                reservation:
                    Reservation {
                        zeros: Some(transfer),
                        ..
                    },
            } => transfer_entries(file, transfer),
            other => [Some(single_entry(other)), None],
        };
        self.outstanding_requests = entries.iter().flatten().count() as u8;
        (entries, self.outstanding_requests)
    }

    /// Handles the results once all requests of the step have completed.
    pub(super) fn complete_step(&mut self) -> StepResult {
        if let Task::Transfer { file, transfer } = &mut self.task {
            return complete_transfer_step(file, transfer, self.results);
        }
        let [Some(result), _] = self.results else {
            unreachable!("a step completed before its request did")
        };
        match &mut self.task {
            // An interrupted close still closes the file.
            Task::Close { .. } if is_transient(result) => StepResult::Finished(Ok(Outcome::Done)),
            _ if is_transient(result) => StepResult::Again,
            Task::Open(open) => open.complete_step(result),
            Task::Allocate { file, reservation } => {
                complete_reservation_step(file, reservation, result)
            }
            // Some file systems do not support fsync on directories, and persist names on their own schedule.
            Task::SyncDirectory { .. } if result == -libc::EINVAL => {
                StepResult::Finished(Ok(Outcome::Done))
            }
            Task::SyncDirectory { descriptor, .. } if result >= 0 && descriptor.is_none() => {
                // SAFETY: the kernel has just returned this descriptor, and nothing else owns it.
                *descriptor = Some(unsafe { OwnedFd::from_raw_fd(result) });
                StepResult::Again
            }
            other => {
                let (action, path) = other.describe();
                StepResult::Finished(match result {
                    0.. => Ok(Outcome::Done),
                    _ => Err(DiskError::from_errno(action, path, -result)),
                })
            }
        }
    }

    /// Handles the result of a request while the disk is being dropped. A descriptor that the request has opened is closed.
    pub(super) fn abandon_request(&mut self, result: i32) {
        self.outstanding_requests -= 1;
        if let Task::Open(OpenTask { descriptor, .. }) | Task::SyncDirectory { descriptor, .. } =
            &self.task
            && descriptor.is_none()
            && result >= 0
        {
            // SAFETY: the kernel has just returned this descriptor, and nothing else owns it.
            drop(unsafe { OwnedFd::from_raw_fd(result) });
        }
    }

    /// Takes the buffer, once the kernel no longer uses it.
    pub(super) fn into_buffer(self) -> Option<AlignedBuffer> {
        match self.task {
            Task::Transfer { transfer, .. } => Some(transfer.buffer),
            _ => None,
        }
    }
}

impl Task {
    fn describe(&self) -> (Action, &Path) {
        match self {
            Self::Open(open) => (Action::Open, &open.at.path),
            Self::Close { path, .. } => (Action::Close, path),
            Self::Transfer { file, transfer } => match transfer.direction() {
                Direction::Read => (Action::Read, &file.path),
                Direction::Write | Direction::WriteDurable => (Action::Write, &file.path),
            },
            Self::Sync { file } => (Action::Sync, &file.path),
            Self::Allocate { file, .. } => (Action::Allocate, &file.path),
            Self::Truncate { file, .. } => (Action::Truncate, &file.path),
            Self::Rename { from, .. } => (Action::Rename, &from.path),
            Self::Remove { at } => (Action::Remove, &at.path),
            Self::CreateDirectory { at } => (Action::CreateDirectory, &at.path),
            Self::SyncDirectory { at, .. } => (Action::SyncDirectory, &at.path),
        }
    }

    /// The task that closes a file. Returns `None` if in-flight operations still use the file. The last of them then closes it.
    pub(super) fn close(file: OpenFile) -> Option<Self> {
        let path = file.path;
        let descriptor = Arc::try_unwrap(file.file).ok()?;
        Some(Self::Close {
            fd: descriptor.into_raw_fd(),
            path,
        })
    }
}

fn complete_reservation_step(
    file: &OpenFile,
    reservation: &mut Reservation,
    result: i32,
) -> StepResult {
    let refused = |errno| {
        let error = DiskError::from_errno(Action::Allocate, &file.path, errno);
        StepResult::Finished(Err(error))
    };
    if reservation.zeros.is_none() && reservation.is_allocated(file, result) {
        return StepResult::Finished(Ok(Outcome::Done));
    }
    match &mut reservation.zeros {
        None if is_unsupported(result) => {}
        None => return refused(-result),
        Some(zeros) => match zeros.on_result(Some(result), None) {
            Progress::Again => return StepResult::Again,
            Progress::Failed(_, errno) => return refused(errno),
            Progress::Done => {}
        },
    }
    match reservation.next_chunk(file) {
        Ok(true) => StepResult::Again,
        Ok(false) => StepResult::Finished(Ok(Outcome::Zeroed)),
        Err(error) => refused(error.raw_os_error().unwrap_or(libc::EIO)),
    }
}

fn complete_transfer_step(
    file: &OpenFile,
    transfer: &mut Transfer,
    results: [Option<i32>; 2],
) -> StepResult {
    match transfer.on_result(results[0], results[1]) {
        Progress::Again => StepResult::Again,
        Progress::Failed(action, errno) => {
            StepResult::Finished(Err(DiskError::from_errno(action, &file.path, errno)))
        }
        Progress::Done => StepResult::Finished(Ok(transfer.outcome())),
    }
}

fn transfer_entries(file: &OpenFile, transfer: &mut Transfer) -> [Option<Entry>; 2] {
    let Request { from, flush, dsync } = transfer.request();
    let flush = flush.then(|| sync_entry(file, types::FsyncFlags::DATASYNC));
    let io_entry = from.map(|from| {
        let length = transfer.buffer.len() - from;
        let length = u32::try_from(length).unwrap_or(1 << 30);
        let offset = transfer.offset + from as u64;
        let address = transfer.buffer.as_mut_pointer().wrapping_add(from);
        match transfer.direction() {
            Direction::Read => opcode::Read::new(file.fd(), address, length)
                .offset(offset)
                .build(),
            Direction::Write | Direction::WriteDurable => {
                opcode::Write::new(file.fd(), address, length)
                    .offset(offset)
                    .rw_flags(if dsync { libc::RWF_DSYNC } else { 0 })
                    .build()
            }
        }
    });
    match (io_entry, flush) {
        (Some(io_entry), Some(flush)) => [Some(io_entry.flags(Flags::IO_LINK)), Some(flush)],
        (io_entry, flush) => [io_entry, flush],
    }
}

fn sync_entry(file: &OpenFile, flags: types::FsyncFlags) -> Entry {
    opcode::Fsync::new(file.fd()).flags(flags).build()
}

fn single_entry(task: &mut Task) -> Entry {
    match task {
        Task::Open(open) => open.entry(),
        Task::Close { fd, .. } => opcode::Close::new(types::Fd(*fd)).build(),
        Task::Transfer { .. } => unreachable!("a transfer must use transfer_entries"),
        Task::Sync { file } => sync_entry(file, types::FsyncFlags::DATASYNC),
        Task::Allocate { file, reservation } => {
            opcode::Fallocate::new(file.fd(), reservation.length)
                .offset(reservation.offset)
                .build()
        }
        Task::Truncate { file, length } => opcode::Ftruncate::new(file.fd(), *length).build(),
        Task::Rename { from, to } => {
            opcode::RenameAt::new(from.fd(), from.name.as_ptr(), to.fd(), to.name.as_ptr()).build()
        }
        Task::Remove { at } => opcode::UnlinkAt::new(at.fd(), at.name.as_ptr()).build(),
        Task::CreateDirectory { at } => opcode::MkDirAt::new(at.fd(), at.name.as_ptr())
            .mode(DIRECTORY_MODE)
            .build(),
        Task::SyncDirectory {
            descriptor: Some(descriptor),
            ..
        } => opcode::Fsync::new(types::Fd(descriptor.as_raw_fd())).build(),
        Task::SyncDirectory {
            at,
            descriptor: None,
        } => opcode::OpenAt::new(at.fd(), at.name.as_ptr())
            .flags(libc::O_RDONLY | libc::O_DIRECTORY | libc::O_CLOEXEC)
            .build(),
    }
}
