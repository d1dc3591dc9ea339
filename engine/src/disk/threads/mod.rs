//! The thread pool backend: blocking system calls, for hosts that forbid io_uring.
//!
//! Like an io_uring instance, it has a descriptor that becomes readable when a completion is ready. Both backends use [`Transfer`]
//! to handle short transfers and to decide when a write is durable: the fsync starts only after the whole write has succeeded.

mod pool;
mod task;

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use self::pool::{Job, ThreadPool};
use self::task::{Task, TaskOutput};
use super::open_file::{OpenFile, find, list};
use super::reservation::Reservation;
use super::transfer::{Direction, Transfer};
use super::{
    Action, AlignedBuffer, Completion, Disk, DiskError, FileHandle, Namespace, Operation, Outcome,
};

/// A disk that performs I/O on a thread pool.
#[derive(Debug)]
pub struct ThreadDisk {
    // Must be dropped first: its drop waits for in-flight tasks.
    pool: ThreadPool,
    files: BTreeMap<u32, OpenFile>,
    pub(super) namespace: Namespace,
    next_file: u32,
    finished: Vec<Completion>,
    /// Number of tasks in the pool.
    in_flight: usize,
    held_files: Vec<OwnedFd>,
}

/// The result of an operation that completes without a task.
struct ImmediateResult {
    result: Result<Outcome, DiskError>,
    buffer: Option<AlignedBuffer>,
}

impl From<DiskError> for ImmediateResult {
    fn from(error: DiskError) -> Self {
        ImmediateResult {
            result: Err(error),
            buffer: None,
        }
    }
}

impl ThreadDisk {
    /// Creates the disk. Its threads start on demand.
    ///
    /// # Errors
    /// If no file descriptor is available.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            pool: ThreadPool::new()?,
            files: BTreeMap::new(),
            namespace: Namespace::default(),
            next_file: 0,
            finished: Vec::new(),
            in_flight: 0,
            held_files: Vec::new(),
        })
    }

    /// Keeps these files open until the last operation completes. If the process is killed first, the kernel does the same: a
    /// thread in a system call keeps the process's files open until the call returns.
    ///
    /// # Errors
    /// If the limit on open files is reached.
    pub fn hold(&mut self, files: &[BorrowedFd<'_>]) -> io::Result<()> {
        for file in files {
            self.held_files.push(file.try_clone_to_owned()?);
        }
        Ok(())
    }

    /// Converts an operation into a task, or completes it immediately.
    fn begin(&mut self, operation: Operation) -> Result<Task, ImmediateResult> {
        Ok(match operation {
            Operation::Read {
                file,
                offset,
                buffer,
            } => self.transfer(file, offset, buffer, Direction::Read)?,
            Operation::Write {
                file,
                offset,
                buffer,
            } => self.transfer(file, offset, buffer, Direction::Write)?,
            Operation::WriteDurable {
                file,
                offset,
                buffer,
            } => self.transfer(file, offset, buffer, Direction::WriteDurable)?,
            Operation::Sync { file } => Task::Sync {
                file: self.file(Action::Sync, file)?,
            },
            Operation::Allocate {
                file,
                offset,
                length,
            } => Task::Allocate {
                file: self.file(Action::Allocate, file)?,
                reservation: Reservation::new(offset, length),
            },
            Operation::Truncate { file, length } => Task::Truncate {
                file: self.file(Action::Truncate, file)?,
                length,
            },
            Operation::Close { file } => {
                let open = self.file(Action::Close, file)?;
                self.files.remove(&file.0);
                self.namespace.record_close(file);
                // The last operation that uses the file closes it.
                let Ok(descriptor) = Arc::try_unwrap(open.file) else {
                    return Err(done());
                };
                Task::Close {
                    file: Some(descriptor),
                    path: open.path,
                }
            }
            Operation::List { path } => {
                return Err(ImmediateResult {
                    result: list(&self.namespace, &path),
                    buffer: None,
                });
            }
            Operation::Open { path, options } => Task::Open {
                at: self.namespace.locate(Action::Open, path)?,
                options,
            },
            Operation::Rename { from, to } => Task::Rename {
                from: self.namespace.begin_change(Action::Rename, from)?,
                to: self.namespace.begin_change(Action::Rename, to)?,
            },
            Operation::Remove { path } => Task::Remove {
                at: self.namespace.begin_change(Action::Remove, path)?,
            },
            Operation::CreateDirectory { path } => Task::CreateDirectory {
                at: self.namespace.locate(Action::CreateDirectory, path)?,
            },
            Operation::SyncDirectory { path } => Task::SyncDirectory {
                at: self.namespace.locate(Action::SyncDirectory, path)?,
            },
        })
    }

    fn file(&self, action: Action, file: FileHandle) -> Result<OpenFile, DiskError> {
        find(&self.files, action, file)
    }

    fn transfer(
        &self,
        file: FileHandle,
        offset: u64,
        buffer: AlignedBuffer,
        direction: Direction,
    ) -> Result<Task, ImmediateResult> {
        let action = match direction {
            Direction::Read => Action::Read,
            Direction::Write | Direction::WriteDurable => Action::Write,
        };
        let result = match (self.file(action, file), direction) {
            (Ok(file), Direction::WriteDurable) => Ok(file),
            (Ok(_), Direction::Read) if buffer.is_empty() => Err(Ok(Outcome::Read { length: 0 })),
            (Ok(_), Direction::Write) if buffer.is_empty() => Err(Ok(Outcome::Done)),
            (Ok(file), _) => Ok(file),
            (Err(error), _) => Err(Err(error)),
        };
        match result {
            Ok(file) => Ok(Task::Transfer {
                transfer: Transfer::new(buffer, offset, direction, file.direct),
                file,
            }),
            Err(result) => Err(ImmediateResult {
                result,
                buffer: Some(buffer),
            }),
        }
    }

    /// Converts a finished job into a completion.
    fn complete(&mut self, job: Job) -> Completion {
        let Job {
            token,
            task,
            output,
        } = job;
        let result = output.map(|output| match output {
            TaskOutput::Done => Outcome::Done,
            TaskOutput::Zeroed => Outcome::Zeroed,
            TaskOutput::Opened { file, length } => {
                let handle = FileHandle(self.next_file);
                self.next_file += 1;
                let direct = file.direct;
                if let Task::Open { at, .. } = &task {
                    self.namespace.record_open(handle, &file.file, at);
                }
                self.files.insert(handle.0, file);
                Outcome::Opened {
                    file: handle,
                    length,
                    direct,
                }
            }
        });
        match task {
            Task::Transfer { transfer, .. } => {
                return Completion {
                    token,
                    result: result.map(|_| transfer.outcome()),
                    buffer: Some(transfer.buffer),
                };
            }
            Task::Rename { from, to } => {
                self.namespace.end_change(&from, Some(&to), result.is_ok());
                if result.is_ok() {
                    // Use the new name in later error messages.
                    let renamed = self
                        .files
                        .values_mut()
                        .filter(|file| file.path == from.path);
                    renamed.for_each(|file| file.path = Arc::clone(&to.path));
                }
            }
            Task::Remove { at } => self.namespace.end_change(&at, None, result.is_ok()),
            _ => {}
        }
        Completion {
            token,
            result,
            buffer: None,
        }
    }

    fn complete_jobs(&mut self, jobs: Vec<Job>, into: &mut Vec<Completion>) {
        self.in_flight -= jobs.len();
        into.append(&mut self.finished);
        for job in jobs {
            let completion = self.complete(job);
            into.push(completion);
        }
    }
}

fn done() -> ImmediateResult {
    ImmediateResult {
        result: Ok(Outcome::Done),
        buffer: None,
    }
}

impl Disk for ThreadDisk {
    fn submit(&mut self, token: u64, operation: Operation) {
        match self.begin(operation) {
            Ok(task) => {
                self.in_flight += 1;
                self.pool.submit(Job::new(token, task));
            }
            Err(ImmediateResult { result, buffer }) => self.finished.push(Completion {
                token,
                result,
                buffer,
            }),
        }
    }

    fn reap(&mut self, into: &mut Vec<Completion>) {
        if self.in_flight == 0 {
            into.append(&mut self.finished);
            return;
        }
        let jobs = self.pool.finished();
        self.complete_jobs(jobs, into);
    }

    fn wait(&mut self, into: &mut Vec<Completion>) {
        let jobs = if self.finished.is_empty() && self.in_flight > 0 {
            self.pool.wait()
        } else {
            self.pool.finished()
        };
        self.complete_jobs(jobs, into);
    }

    fn outstanding(&self) -> usize {
        self.in_flight + self.finished.len()
    }
}

impl AsFd for ThreadDisk {
    /// A descriptor that is readable when completions are ready.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.pool.wakeup()
    }
}
