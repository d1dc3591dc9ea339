//! The disk I/O thread pool and its job queues.

use std::collections::VecDeque;
use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{Builder, JoinHandle};
use std::{mem, panic};

use super::task::{Task, TaskOutput};
use crate::disk::DiskError;

/// The maximum number of threads, which start on demand. One thread is always reserved for durable writes, which clients wait for.
/// The others run checkpoint writes and WAL segment preparation. A checkpoint normally has four writes in flight, which leaves
/// threads for the preparation. An urgent checkpoint has more, and the preparation then queues behind them.
const MAX_THREADS: usize = 8;

/// A task with the caller's token and, once finished, its result.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) token: u64,
    pub(super) task: Task,
    pub(super) output: Result<TaskOutput, DiskError>,
}

impl Job {
    pub(super) fn new(token: u64, task: Task) -> Self {
        Self {
            token,
            task,
            output: Ok(TaskOutput::Done),
        }
    }
}

/// The pool's handle, held by the thread that owns the disk.
#[derive(Debug)]
pub(super) struct ThreadPool {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    wakeup: PipeReader,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Signaled when a job is queued or the pool shuts down.
    work: Condvar,
    /// Signaled when a job finishes while the owner is waiting.
    done: Condvar,
    /// Receives one byte when finished jobs are ready to collect.
    wakeup: PipeWriter,
}

#[derive(Debug, Default)]
struct State {
    urgent: VecDeque<Job>,
    background: VecDeque<Job>,
    /// Threads running background jobs.
    busy_background: usize,
    /// Threads waiting for work.
    idle: usize,
    finished: Vec<Job>,
    is_signaled: bool,
    /// The thread that owns the disk is waiting on `done`, so the wakeup pipe is not needed.
    is_awaited: bool,
    is_shutting_down: bool,
    /// A task has panicked and will never complete.
    has_failed: bool,
}

impl State {
    /// The next job to run, and whether it is urgent.
    fn take(&mut self) -> Option<(Job, bool)> {
        if let Some(job) = self.urgent.pop_front() {
            return Some((job, true));
        }
        if self.busy_background == MAX_THREADS - 1 {
            return None;
        }
        let job = self.background.pop_front()?;
        self.busy_background += 1;
        Some((job, false))
    }
}

impl Shared {
    /// Ignores poisoning: the state is never left inconsistent under this lock.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A worker thread's main loop.
    fn work(&self) {
        let mut state = self.lock();
        loop {
            let Some((mut job, is_urgent)) = state.take() else {
                if state.is_shutting_down {
                    return;
                }
                state.idle += 1;
                state = self
                    .work
                    .wait(state)
                    .unwrap_or_else(PoisonError::into_inner);
                state.idle -= 1;
                continue;
            };
            drop(state);
            let output = panic::catch_unwind(panic::AssertUnwindSafe(|| job.task.run()));
            state = self.lock();
            if !is_urgent {
                state.busy_background -= 1;
            }
            match output {
                Ok(output) => {
                    job.output = output;
                    state.finished.push(job);
                }
                Err(_) => state.has_failed = true,
            }
            self.notify_owner(state);
            state = self.lock();
        }
    }

    /// Notifies the thread that owns the disk of a finished job. The lock is released first, because that thread takes it as soon
    /// as it wakes.
    fn notify_owner(&self, mut state: MutexGuard<'_, State>) {
        let is_awaited = state.is_awaited;
        let must_signal = !is_awaited && !mem::replace(&mut state.is_signaled, true);
        drop(state);
        if is_awaited {
            self.done.notify_one();
        } else if must_signal {
            // This cannot fail or block: the pipe holds at most one byte, and its reader lives as long as the disk.
            let _ = (&self.wakeup).write(&[0]);
        }
    }
}

impl ThreadPool {
    pub(super) fn new() -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        Ok(Self {
            shared: Arc::new(Shared {
                state: Mutex::default(),
                work: Condvar::new(),
                done: Condvar::new(),
                wakeup: writer,
            }),
            threads: Vec::new(),
            wakeup: reader,
        })
    }

    /// A descriptor that is readable while finished jobs are waiting.
    pub(super) fn wakeup(&self) -> BorrowedFd<'_> {
        self.wakeup.as_fd()
    }

    /// Queues a job.
    pub(super) fn submit(&mut self, job: Job) {
        let mut state = self.shared.lock();
        if job.task.is_urgent() {
            state.urgent.push_back(job)
        } else {
            state.background.push_back(job)
        }
        let (waiting, idle) = (state.urgent.len() + state.background.len(), state.idle);
        drop(state);
        if idle > 0 {
            self.shared.work.notify_one();
        }
        if waiting > idle && self.threads.len() < MAX_THREADS {
            self.spawn_thread();
        }
    }

    /// Starts another thread. If that fails, the existing threads do the work. If there are none, the calling thread runs the
    /// queued jobs itself.
    fn spawn_thread(&mut self) {
        let shared = Arc::clone(&self.shared);
        let thread = Builder::new().name("disk".to_owned());
        match thread.spawn(move || shared.work()) {
            Ok(thread) => self.threads.push(thread),
            Err(_) if self.threads.is_empty() => self.run_inline(),
            Err(_) => {}
        }
    }

    fn run_inline(&self) {
        let mut state = self.shared.lock();
        while let Some((mut job, is_urgent)) = state.take() {
            if !is_urgent {
                state.busy_background -= 1;
            }
            job.output = job.task.run();
            state.finished.push(job);
            self.shared.notify_owner(state);
            state = self.shared.lock();
        }
    }

    /// Takes the finished jobs.
    pub(super) fn finished(&mut self) -> Vec<Job> {
        let mut state = self.shared.lock();
        if mem::take(&mut state.is_signaled) {
            // A worker has written the wakeup byte or is about to, so this read does not block for long.
            let _ = self.wakeup.read_exact(&mut [0]);
        }
        assert!(!state.has_failed, "a disk I/O thread panicked");
        mem::take(&mut state.finished)
    }

    /// Waits for a job to finish, then takes the finished jobs. At least one job must be in flight.
    pub(super) fn wait(&mut self) -> Vec<Job> {
        let mut state = self.shared.lock();
        while state.finished.is_empty() && !state.has_failed {
            state.is_awaited = true;
            let woken = self.shared.done.wait(state);
            state = woken.unwrap_or_else(PoisonError::into_inner);
        }
        state.is_awaited = false;
        drop(state);
        self.finished()
    }
}

impl Drop for ThreadPool {
    /// Waits for all submitted jobs to finish.
    fn drop(&mut self) {
        self.shared.lock().is_shutting_down = true;
        self.shared.work.notify_all();
        for thread in self.threads.drain(..) {
            // Workers catch their own panics.
            let _ = thread.join();
        }
    }
}
