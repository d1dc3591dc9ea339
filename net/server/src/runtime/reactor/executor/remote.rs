//! Cross-thread wakeups: a queue for tasks woken by other threads, and an eventfd that interrupts `epoll_wait`.

use super::run_queues::QueueId;
use async_task::Runnable;
use nix::sys::eventfd::{EfdFlags, EventFd};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(super) struct Remote {
    /// The executor's ID. It is unique within the process and never 0.
    number: u64,
    woken: Mutex<WokenTasks>,
    is_asleep: AtomicBool,
    event_fd: EventFd,
}

#[derive(Default)]
struct WokenTasks {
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

    /// The eventfd. It is registered as edge-triggered, so it never has to be read.
    pub(super) fn event_fd(&self) -> BorrowedFd<'_> {
        self.event_fd.as_fd()
    }

    fn lock(&self) -> MutexGuard<'_, WokenTasks> {
        self.woken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a task that another thread has woken.
    pub(super) fn push(&self, queue: QueueId, task: Runnable) {
        let mut woken = self.lock();
        if woken.is_closed {
            // Leak the task: only its own thread may drop it, and that executor has stopped.
            std::mem::forget(task);
            return;
        }
        woken.tasks.push((queue, task));
        drop(woken);
        if self.is_asleep.swap(false, Ordering::AcqRel) {
            // Fails only if the counter overflows, which would take centuries.
            let _ = self.event_fd.write(1);
        }
    }

    /// Makes later pushes signal the eventfd. Returns false if a task is already queued. The lock guarantees that any later push
    /// sees the flag.
    pub(super) fn prepare_sleep(&self) -> bool {
        self.is_asleep.store(true, Ordering::Release);
        self.lock().tasks.is_empty()
    }

    pub(super) fn mark_awake(&self) {
        self.is_asleep.store(false, Ordering::Release);
    }

    /// Removes the tasks that other threads have woken and passes them to `visit`.
    pub(super) fn take(&self, mut visit: impl FnMut(QueueId, Runnable)) {
        let tasks = std::mem::take(&mut self.lock().tasks);
        for (queue, task) in tasks {
            visit(queue, task);
        }
    }

    /// Marks the executor as stopped and drops the queued tasks.
    pub(super) fn close(&self) {
        let mut woken = self.lock();
        woken.is_closed = true;
        let tasks = std::mem::take(&mut woken.tasks);
        drop(woken);
        drop(tasks);
    }
}
