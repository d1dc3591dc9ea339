//! The io_uring backend (Axboe, "Efficient IO with io_uring", 2019).
//!
//! The disk has its own ring, whose descriptor becomes readable when a completion is ready ([`AsRawFd`]), so any event loop can
//! poll it. `submit` costs one system call. A durable write is a write with a linked `fdatasync`, or a single `RWF_DSYNC` write
//! where that is equivalent (see `dsync`).
//!
//! Memory safety rests on one rule: all memory that the kernel may access (buffers, path names, the statx record) belongs to a
//! boxed [`InFlightOp`], which is freed only after all its requests have completed.
#![allow(unsafe_code)]

mod dsync;
mod in_flight;
mod link_tracker;
mod unavailable;

use std::collections::{BTreeMap, VecDeque};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;
use std::{io, mem, thread};

use io_uring::{IoUring, Probe, opcode};

use self::in_flight::{InFlightOp, OpenTask, StepResult, Task};
use self::link_tracker::LinkTracker;
use super::open_file::{OpenFile, find, list, truncate};
use super::reservation::Reservation;
use super::transfer::{Direction, Transfer, Unflushed};
use super::{Action, Completion, Disk, DiskError, FileHandle, Namespace, Operation, Outcome};

pub use unavailable::UringUnavailable;

/// Default size of the submission queue. The engine has few requests in flight.
const DEFAULT_ENTRIES: u32 = 128;

/// A disk that performs I/O with io_uring.
pub struct UringDisk {
    ring: IoUring,
    /// In-flight operations by slot. A request's user data is `slot * 2`, plus 1 for the fsync that follows a write.
    ops: Vec<Option<Box<InFlightOp>>>,
    free_slots: Vec<usize>,
    /// Slots whose next step is waiting for space in the ring, in order.
    ready: VecDeque<usize>,
    /// Requests in the ring that have not completed. It never exceeds the completion queue's size, so no completion can be lost.
    pending_requests: usize,
    link_tracker: LinkTracker,
    files: BTreeMap<u32, OpenFile>,
    pub(super) namespace: Namespace,
    /// Unsynced changes of the files that can use `RWF_DSYNC`.
    unflushed: BTreeMap<u32, Unflushed>,
    non_fua: dsync::NonFuaDevices,
    next_file: u32,
    finished: Vec<Completion>,
    supports_truncate: bool,
    /// The error number, if the ring itself has failed.
    ring_errno: Option<i32>,
}

impl UringDisk {
    /// Creates a disk with a ring of the default size.
    ///
    /// # Errors
    /// If io_uring is unavailable. The message suggests a fix.
    pub fn new() -> Result<Self, UringUnavailable> {
        Self::with_entries(DEFAULT_ENTRIES)
    }

    /// Creates a disk whose ring holds `entries` requests (a power of two, at least 2). Further requests are queued.
    ///
    /// # Errors
    /// If io_uring is unavailable. The message suggests a fix.
    pub(crate) fn with_entries(entries: u32) -> Result<Self, UringUnavailable> {
        if crate::seccomp::Optional::IoUring.is_fatal() {
            return Err(UringUnavailable::Forbidden);
        }

        let errno = |error: io::Error| error.raw_os_error().unwrap_or(libc::EIO);
        let ring = IoUring::new(entries.max(2))
            .map_err(|error| UringUnavailable::from_errno(errno(error)))?;
        let mut probe = Probe::new();
        ring.submitter()
            .register_probe(&mut probe)
            .map_err(|error| UringUnavailable::from_errno(errno(error)))?;
        check_operations(&probe)?;
        Ok(Self {
            ring,
            ops: Vec::new(),
            free_slots: Vec::new(),
            ready: VecDeque::new(),
            pending_requests: 0,
            link_tracker: LinkTracker::default(),
            files: BTreeMap::new(),
            namespace: Namespace::default(),
            unflushed: BTreeMap::new(),
            non_fua: dsync::NonFuaDevices::default(),
            next_file: 0,
            finished: Vec::new(),
            supports_truncate: probe.is_supported(opcode::Ftruncate::CODE),
            ring_errno: None,
        })
    }

    /// Registers these files with the ring, which keeps them open until the last operation completes, even if the process is killed
    /// first. A lock on one of them therefore covers in-flight writes. Call it at most once.
    ///
    /// # Errors
    /// If the kernel refuses, for example because of the limit on open files.
    pub fn hold(&self, files: &[BorrowedFd<'_>]) -> Result<(), UringUnavailable> {
        let descriptors: Vec<RawFd> = files.iter().map(AsRawFd::as_raw_fd).collect();
        let registration = self.ring.submitter().register_files(&descriptors);
        registration.map_err(|error| {
            UringUnavailable::from_errno(error.raw_os_error().unwrap_or(libc::EIO))
        })
    }

    /// Starts an operation, or returns its completion if it finishes immediately.
    #[allow(clippy::too_many_lines, reason = "an arm for each operation")]
    fn begin(&mut self, token: u64, operation: Operation) -> Result<(), Completion> {
        let refuse = |error| Completion {
            token,
            result: Err(error),
            buffer: None,
        };
        if let Some(errno) = self.ring_errno {
            return Err(refuse(DiskError::RingFailed { errno }));
        }
        let effect = self.effect(&operation);
        let task = match operation {
            Operation::Read {
                file,
                offset,
                buffer,
            } => self.transfer(token, file, offset, buffer, Direction::Read)?,
            Operation::Write {
                file,
                offset,
                buffer,
            } => self.transfer(token, file, offset, buffer, Direction::Write)?,
            Operation::WriteDurable {
                file,
                offset,
                buffer,
            } => self.transfer(token, file, offset, buffer, Direction::WriteDurable)?,
            Operation::Sync { file } => Task::Sync {
                file: self.file(Action::Sync, file).map_err(refuse)?,
            },
            Operation::Allocate {
                file,
                offset,
                length,
            } => {
                let file = self.file(Action::Allocate, file).map_err(refuse)?;
                let reservation = Reservation::new(offset, length);
                Task::Allocate { file, reservation }
            }
            Operation::Truncate { file, length } => {
                let file = self.file(Action::Truncate, file).map_err(refuse)?;
                // Kernels before 6.9 have no asynchronous truncation.
                if !self.supports_truncate {
                    let result = truncate(&file, length);
                    return Err(Completion {
                        token,
                        result,
                        buffer: None,
                    });
                }
                Task::Truncate { file, length }
            }
            Operation::Close { file } => {
                let Some(open) = self.files.remove(&file.0) else {
                    let error = DiskError::NotOpen {
                        action: Action::Close,
                        handle: file.0,
                    };
                    return Err(refuse(error));
                };
                self.unflushed.remove(&file.0);
                self.namespace.record_close(file);
                match Task::close(open) {
                    Some(task) => task,
                    None => {
                        return Err(Completion {
                            token,
                            result: Ok(Outcome::Done),
                            buffer: None,
                        });
                    }
                }
            }
            Operation::List { path } => {
                return Err(Completion {
                    token,
                    result: list(&self.namespace, &path),
                    buffer: None,
                });
            }
            other => path_task(&self.namespace, other).map_err(refuse)?,
        };
        self.launch(InFlightOp::new(token, task, effect));
        Ok(())
    }

    fn file(&self, action: Action, file: FileHandle) -> Result<OpenFile, DiskError> {
        find(&self.files, action, file)
    }

    fn transfer(
        &mut self,
        token: u64,
        handle: FileHandle,
        offset: u64,
        buffer: super::AlignedBuffer,
        direction: Direction,
    ) -> Result<Task, Completion> {
        let action = if direction == Direction::Read {
            Action::Read
        } else {
            Action::Write
        };
        let end = offset.saturating_add(buffer.len() as u64);
        let file = match self.file(action, handle) {
            Ok(file) => file,
            Err(error) => {
                return Err(Completion {
                    token,
                    result: Err(error),
                    buffer: Some(buffer),
                });
            }
        };
        if buffer.is_empty() && direction != Direction::WriteDurable {
            let outcome = match direction {
                Direction::Read => Outcome::Read { length: 0 },
                _ => Outcome::Done,
            };
            return Err(Completion {
                token,
                result: Ok(outcome),
                buffer: Some(buffer),
            });
        }
        let mut transfer = Transfer::new(buffer, offset, direction, file.direct);
        if direction == Direction::WriteDurable && self.may_use_dsync(handle, &file.file, end) {
            transfer.use_dsync();
        }
        Ok(Task::Transfer { file, transfer })
    }

    fn launch(&mut self, op: Box<InFlightOp>) {
        let slot = match self.free_slots.pop() {
            Some(slot) => slot,
            None => {
                self.ops.push(None);
                self.ops.len() - 1
            }
        };
        self.ops[slot] = Some(op);
        self.ready.push_back(slot);
    }

    /// Submits as many ready steps as fit in the ring.
    fn advance(&mut self) {
        let limit = self.ring.params().cq_entries() as usize;
        while let Some(&slot) = self.ready.front() {
            let full = {
                let queue = self.ring.submission();
                queue.capacity() - queue.len() < 2
            };
            if full {
                self.enter(0);
                let queue = self.ring.submission();
                if queue.capacity() - queue.len() < 2 {
                    return;
                }
            }
            if self.pending_requests + 2 > limit {
                break;
            }
            self.ready.pop_front();
            self.push(slot);
        }
        if !self.ring.submission().is_empty() {
            self.enter(0);
        }
    }

    fn push(&mut self, slot: usize) {
        let Some(op) = self.ops.get_mut(slot).and_then(Option::as_mut) else {
            unreachable!("a ready slot must hold an operation")
        };
        let (entries, count) = op.requests();
        self.pending_requests += usize::from(count);
        self.link_tracker.push(slot, count);
        let mut queue = self.ring.submission();
        for (part, entry) in entries.into_iter().enumerate() {
            let Some(entry) = entry else { continue };
            let entry = entry.user_data((slot * 2 + part) as u64);
            // SAFETY: the entry points only into the boxed operation, which lives until its requests complete; see the module
            // documentation.
            let pushed = unsafe { queue.push(&entry) };
            assert!(pushed.is_ok(), "the submission queue is full");
        }
    }

    /// Enters the kernel: submits what is queued and waits for `want` completions.
    fn enter(&mut self, want: usize) {
        let error = match self.ring.submit_and_wait(want) {
            Ok(count) => {
                let split = self.link_tracker.take(count);
                if let Some(Some(op)) = split.and_then(|slot| self.ops.get_mut(slot)) {
                    op.is_split = true;
                }
                return;
            }
            Err(error) => error,
        };
        match error.raw_os_error() {
            // Interrupted, or temporarily out of memory or completion slots. Queued requests are submitted by the next call.
            Some(libc::EINTR) => {}
            Some(libc::EAGAIN | libc::EBUSY) => {
                if want > 0 {
                    thread::sleep(Duration::from_millis(1));
                }
            }
            errno => self.fail(errno.unwrap_or(libc::EIO)),
        }
    }

    /// Fails all operations because the ring is unusable. Their memory is leaked, since the kernel may still access it.
    fn fail(&mut self, errno: i32) {
        self.ring_errno = Some(errno);
        self.ready.clear();
        self.pending_requests = 0;
        for op in self.ops.iter_mut().filter_map(Option::take) {
            let token = op.token;
            mem::forget(op);
            let result = Err(DiskError::RingFailed { errno });
            self.finished.push(Completion {
                token,
                result,
                buffer: None,
            });
        }
        self.ops.clear();
        self.free_slots.clear();
    }

    /// Drains the completion queue.
    fn collect(&mut self) {
        loop {
            let Some(entry) = self.ring.completion().next() else {
                return;
            };
            let (slot, part) = (
                entry.user_data() as usize / 2,
                entry.user_data() as usize % 2,
            );
            self.pending_requests = self.pending_requests.saturating_sub(1);
            let Some(op) = self.ops.get_mut(slot).and_then(Option::as_mut) else {
                continue; // only after `fail`
            };
            // An fsync that was submitted separately from its write may have run first, so treat it as cancelled and retry it.
            let is_unordered_fsync = part == 1 && op.is_split && entry.result() >= 0;
            let result = if is_unordered_fsync {
                -libc::ECANCELED
            } else {
                entry.result()
            };
            op.results[part] = Some(result);
            op.outstanding_requests -= 1;
            if op.outstanding_requests == 0 {
                self.complete_step(slot);
            }
        }
    }

    fn complete_step(&mut self, slot: usize) {
        let Some(op) = self.ops.get_mut(slot).and_then(Option::as_mut) else {
            return;
        };
        let result = match op.complete_step() {
            StepResult::Again => {
                self.ready.push_back(slot);
                return;
            }
            StepResult::Finished(result) => {
                match &op.task {
                    Task::Rename { from, to } => {
                        self.namespace.end_change(from, Some(to), result.is_ok());
                        if result.is_ok() {
                            // Use the new name in later error messages.
                            let renamed = self
                                .files
                                .values_mut()
                                .filter(|file| file.path == from.path);
                            renamed.for_each(|file| file.path = Arc::clone(&to.path));
                        }
                    }
                    Task::Remove { at } => self.namespace.end_change(at, None, result.is_ok()),
                    _ => {}
                }
                result
            }
            StepResult::Opened { file, length } => {
                let handle = FileHandle(self.next_file);
                self.next_file += 1;
                let direct = file.direct;
                if let Task::Open(open) = &op.task {
                    self.namespace.record_open(handle, &file.file, &open.at);
                }
                self.track_file(handle, &file);
                self.files.insert(handle.0, file);
                Ok(Outcome::Opened {
                    file: handle,
                    length,
                    direct,
                })
            }
        };
        if let Some(op) = self.ops.get_mut(slot).and_then(Option::take) {
            self.free_slots.push(slot);
            if let Some((file, effect)) = op.effect
                && let Some(unflushed) = self.unflushed.get_mut(&file.0)
            {
                unflushed.end(effect, result.is_ok());
            }
            let token = op.token;
            self.finished.push(Completion {
                token,
                result,
                buffer: op.into_buffer(),
            });
        }
    }

    fn ops_in_flight(&self) -> usize {
        self.ops.len() - self.free_slots.len()
    }
}

impl Disk for UringDisk {
    fn submit(&mut self, token: u64, operation: Operation) {
        if let Err(completion) = self.begin(token, operation) {
            self.finished.push(completion);
        }
        self.advance();
    }

    fn reap(&mut self, into: &mut Vec<Completion>) {
        self.collect();
        self.advance();
        into.append(&mut self.finished);
    }

    fn wait(&mut self, into: &mut Vec<Completion>) {
        loop {
            self.collect();
            self.advance();
            if !self.finished.is_empty() || self.ops_in_flight() == 0 {
                into.append(&mut self.finished);
                return;
            }
            if self.pending_requests > 0 {
                self.enter(1);
            } else {
                // The kernel is too short of memory to accept requests. Back off briefly.
                thread::sleep(Duration::from_millis(1));
            }
        }
    }

    fn outstanding(&self) -> usize {
        self.ops_in_flight() + self.finished.len()
    }
}

impl AsFd for UringDisk {
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: the descriptor is that of the ring, which lives as long as the borrow of self.
        unsafe { BorrowedFd::borrow_raw(self.as_raw_fd()) }
    }
}

impl AsRawFd for UringDisk {
    /// The ring's descriptor, which is readable when completions are ready.
    fn as_raw_fd(&self) -> RawFd {
        self.ring.as_raw_fd()
    }
}

impl Drop for UringDisk {
    /// Waits until the kernel no longer uses any buffer, then releases the held files.
    fn drop(&mut self) {
        while self.pending_requests > 0 && self.ring_errno.is_none() {
            self.enter(1);
            while let Some(entry) = self.ring.completion().next() {
                let slot = entry.user_data() as usize / 2;
                self.pending_requests = self.pending_requests.saturating_sub(1);
                if let Some(op) = self.ops.get_mut(slot).and_then(Option::as_mut) {
                    op.abandon_request(entry.result());
                }
            }
        }
        if self.ring_errno.is_none() {
            // This call fails harmlessly if no files are registered. Without it, the kernel would release the files only some time
            // after the ring is closed.
            let _ = self.ring.submitter().unregister_files();
        }
    }
}

impl std::fmt::Debug for UringDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UringDisk")
            .field("files", &self.files.len())
            .field("in_flight", &self.ops_in_flight())
            .finish_non_exhaustive()
    }
}

fn check_operations(probe: &Probe) -> Result<(), UringUnavailable> {
    let needed = [
        ("OPENAT", opcode::OpenAt::CODE),
        ("CLOSE", opcode::Close::CODE),
        ("STATX", opcode::Statx::CODE),
        ("READ", opcode::Read::CODE),
        ("WRITE", opcode::Write::CODE),
        ("FSYNC", opcode::Fsync::CODE),
        ("FALLOCATE", opcode::Fallocate::CODE),
        ("RENAMEAT", opcode::RenameAt::CODE),
        ("UNLINKAT", opcode::UnlinkAt::CODE),
        ("MKDIRAT", opcode::MkDirAt::CODE),
    ];
    let missing: Vec<&str> = needed
        .iter()
        .filter(|(_, code)| !probe.is_supported(*code))
        .map(|(name, _)| *name)
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(UringUnavailable::TooOld {
        missing: missing.join(", "),
    })
}

/// The task for an operation that takes paths rather than a handle.
fn path_task(namespace: &Namespace, operation: Operation) -> Result<Task, DiskError> {
    Ok(match operation {
        Operation::Open { path, options } => Task::Open(OpenTask::new(
            namespace.locate(Action::Open, path)?,
            options,
        )),
        Operation::Rename { from, to } => Task::Rename {
            from: namespace.begin_change(Action::Rename, from)?,
            to: namespace.begin_change(Action::Rename, to)?,
        },
        Operation::Remove { path } => Task::Remove {
            at: namespace.begin_change(Action::Remove, path)?,
        },
        Operation::CreateDirectory { path } => Task::CreateDirectory {
            at: namespace.locate(Action::CreateDirectory, path)?,
        },
        Operation::SyncDirectory { path } => Task::SyncDirectory {
            at: namespace.locate(Action::SyncDirectory, path)?,
            descriptor: None,
        },
        other => unreachable!("expected a path operation, got {other:?}"),
    })
}
