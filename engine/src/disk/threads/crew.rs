//! The threads, and the queue between them and the owner of the disk.

use std::collections::VecDeque;
use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{Builder, JoinHandle};
use std::{mem, panic};

use super::task::{End, Task};
use crate::disk::DiskError;

/// So many threads at most, which begin when they are needed. One of them is always left for writes that clients wait for. The
/// others do the writes that a checkpoint has under way, and what the log needs next: beside four of them, but behind those of
/// a checkpoint in a hurry.
const THREADS: usize = 8;

/// A task with the caller's token, and in the end with what has come of it.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) token: u64,
    pub(super) task: Task,
    pub(super) end: Result<End, DiskError>,
}

impl Job {
    pub(super) fn new(token: u64, task: Task) -> Self {
        Self {
            token,
            task,
            end: Ok(End::Done),
        }
    }
}

/// The owner's side.
#[derive(Debug)]
pub(super) struct Crew {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    bell: PipeReader,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// There is something to do, or the end has come.
    work: Condvar,
    /// Something is done, and the owner waits for it.
    done: Condvar,
    /// Gets a byte when something is done that the owner has not taken.
    bell: PipeWriter,
}

#[derive(Debug, Default)]
struct State {
    urgent: VecDeque<Job>,
    others: VecDeque<Job>,
    /// Threads that do something that is not urgent.
    busy_with_others: usize,
    /// Threads that wait for work.
    idle: usize,
    finished: Vec<Job>,
    has_rung: bool,
    /// The owner waits for `done`, and needs no bell.
    is_awaited: bool,
    is_over: bool,
    /// A thread has ended by a panic: what it did will never be over.
    has_failed: bool,
}

impl State {
    /// The next task for a thread, and whether it is urgent.
    fn take(&mut self) -> Option<(Job, bool)> {
        if let Some(job) = self.urgent.pop_front() {
            return Some((job, true));
        }
        if self.busy_with_others == THREADS - 1 {
            return None;
        }
        let job = self.others.pop_front()?;
        self.busy_with_others += 1;
        Some((job, false))
    }
}

impl Shared {
    /// Nothing is left half changed under this lock.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The life of a thread.
    fn work(&self) {
        let mut state = self.lock();
        loop {
            let Some((mut job, is_urgent)) = state.take() else {
                if state.is_over {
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
            let end = panic::catch_unwind(panic::AssertUnwindSafe(|| job.task.carry_out()));
            state = self.lock();
            if !is_urgent {
                state.busy_with_others -= 1;
            }
            match end {
                Ok(end) => {
                    job.end = end;
                    state.finished.push(job);
                }
                Err(_) => state.has_failed = true,
            }
            self.tell(state);
            state = self.lock();
        }
    }

    /// Tells the owner that something is done. He is woken when the lock is free, which he wants at once.
    fn tell(&self, mut state: MutexGuard<'_, State>) {
        let is_awaited = state.is_awaited;
        let rings = !is_awaited && !mem::replace(&mut state.has_rung, true);
        drop(state);
        if is_awaited {
            self.done.notify_one();
        } else if rings {
            // It has room for far more than this one byte, and is read as long as the disk is there.
            let _ = (&self.bell).write(&[0]);
        }
    }
}

impl Crew {
    pub(super) fn new() -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        Ok(Self {
            shared: Arc::new(Shared {
                state: Mutex::default(),
                work: Condvar::new(),
                done: Condvar::new(),
                bell: writer,
            }),
            threads: Vec::new(),
            bell: reader,
        })
    }

    /// Readable while something is done that was not taken.
    pub(super) fn bell(&self) -> BorrowedFd<'_> {
        self.bell.as_fd()
    }

    /// Has a thread do this.
    pub(super) fn give(&mut self, job: Job) {
        let mut state = self.shared.lock();
        match job.task.is_urgent() {
            true => state.urgent.push_back(job),
            false => state.others.push_back(job),
        }
        let (waiting, idle) = (state.urgent.len() + state.others.len(), state.idle);
        drop(state);
        if idle > 0 {
            self.shared.work.notify_one();
        }
        if waiting > idle && self.threads.len() < THREADS {
            self.hire();
        }
    }

    /// One more thread. If there cannot be one, those that are there do everything; and without any, the owner itself does.
    fn hire(&mut self) {
        let shared = Arc::clone(&self.shared);
        let thread = Builder::new().name("disk".to_owned());
        match thread.spawn(move || shared.work()) {
            Ok(thread) => self.threads.push(thread),
            Err(_) if self.threads.is_empty() => self.work_alone(),
            Err(_) => {}
        }
    }

    fn work_alone(&self) {
        let mut state = self.shared.lock();
        while let Some((mut job, is_urgent)) = state.take() {
            if !is_urgent {
                state.busy_with_others -= 1;
            }
            job.end = job.task.carry_out();
            state.finished.push(job);
            self.shared.tell(state);
            state = self.shared.lock();
        }
    }

    /// Takes what is done.
    pub(super) fn finished(&mut self) -> Vec<Job> {
        let mut state = self.shared.lock();
        if mem::take(&mut state.has_rung) {
            // The byte is there, or will be in a moment.
            let _ = self.bell.read_exact(&mut [0]);
        }
        assert!(!state.has_failed, "a thread of the disk has panicked");
        mem::take(&mut state.finished)
    }

    /// Waits until something is done, and takes it. Something has to be under way.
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

impl Drop for Crew {
    /// Waits until everything that was begun is done.
    fn drop(&mut self) {
        self.shared.lock().is_over = true;
        self.shared.work.notify_all();
        for thread in self.threads.drain(..) {
            // It catches its panics.
            let _ = thread.join();
        }
    }
}
