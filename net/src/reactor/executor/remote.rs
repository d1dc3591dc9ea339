//! The way of other threads into an executor: tasks that they have woken, and a bell for when it sleeps.

use super::run_queues::QueueId;
use async_task::Runnable;
use nix::sys::eventfd::{EfdFlags, EventFd};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(super) struct Remote {
    /// No other executor of the process has or had it. Not 0.
    number: u64,
    woken: Mutex<Woken>,
    is_asleep: AtomicBool,
    event_fd: EventFd,
}

#[derive(Default)]
struct Woken {
    tasks: Vec<(QueueId, Runnable)>,
    is_closed: bool,
}

impl Remote {
    pub(super) fn new() -> io::Result<Arc<Self>> {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Ok(Arc::new(Remote {
            number: NEXT.fetch_add(1, Ordering::Relaxed),
            woken: Mutex::default(),
            is_asleep: AtomicBool::new(false),
            event_fd: EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?,
        }))
    }

    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// It rings for whoever watches its edges; nobody reads it.
    pub(super) fn event_fd(&self) -> BorrowedFd<'_> {
        self.event_fd.as_fd()
    }

    fn lock(&self) -> MutexGuard<'_, Woken> {
        self.woken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// From another thread: this task is ready.
    pub(super) fn push(&self, queue: QueueId, task: Runnable) {
        let mut woken = self.lock();
        if woken.is_closed {
            // Its thread alone could free it, and has ended.
            std::mem::forget(task);
            return;
        }
        woken.tasks.push((queue, task));
        drop(woken);
        if self.is_asleep.swap(false, Ordering::AcqRel) {
            // It would take centuries to fill the counter.
            let _ = self.event_fd.write(1);
        }
    }

    /// From now on the bell rings; false if something has come already. Whoever pushes afterwards has seen under the lock that
    /// the executor is asleep.
    pub(super) fn prepare_sleep(&self) -> bool {
        self.is_asleep.store(true, Ordering::Release);
        self.lock().tasks.is_empty()
    }

    pub(super) fn awake(&self) {
        self.is_asleep.store(false, Ordering::Release);
    }

    /// Takes what others have woken.
    pub(super) fn take(&self, mut take: impl FnMut(QueueId, Runnable)) {
        let tasks = std::mem::take(&mut self.lock().tasks);
        for (queue, task) in tasks {
            take(queue, task);
        }
    }

    /// The executor has ended.
    pub(super) fn close(&self) {
        let mut woken = self.lock();
        woken.is_closed = true;
        let tasks = std::mem::take(&mut woken.tasks);
        drop(woken);
        drop(tasks);
    }
}
