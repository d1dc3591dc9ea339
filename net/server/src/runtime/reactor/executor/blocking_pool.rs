//! A thread pool that runs blocking work for an executor.

use crate::runtime::thread_reply::ThreadReply;
use std::cell::Cell;
use std::collections::VecDeque;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::Builder;

type Work = Box<dyn FnOnce() + Send>;

/// Threads start on demand and exit with the executor.
pub(super) struct BlockingPool {
    shared: Arc<Shared>,
    limit: usize,
    started: Cell<usize>,
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    work: Condvar,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Work>,
    idle: usize,
    is_stopped: bool,
}

impl BlockingPool {
    pub(super) fn new(limit: usize) -> Self {
        BlockingPool {
            shared: Arc::default(),
            limit,
            started: Cell::new(0),
        }
    }

    /// Runs `work` on a pool thread. It runs even if the returned future is dropped.
    pub(super) fn spawn<T, W>(&self, work: W) -> impl Future<Output = T> + use<T, W>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        let reply = Arc::new(ThreadReply::default());
        let worker_reply = Arc::clone(&reply);
        self.submit(Box::new(move || {
            worker_reply.send(catch_unwind(AssertUnwindSafe(work)));
        }));
        async move {
            match reply.wait().await {
                Ok(done) => done,
                // Propagate the panic to the reactor thread, because only a panic there aborts the process.
                Err(_) => panic!("a blocking task of this reactor has panicked"),
            }
        }
    }

    fn submit(&self, work: Work) {
        if crate::runtime::simulation::host().is_some() {
            return work();
        }
        let mut queue = lock_ignoring_poison(&self.shared.queue);
        queue.waiting.push_back(work);
        let needs_thread = queue.waiting.len() > queue.idle;
        drop(queue);
        self.shared.work.notify_one();
        if needs_thread && self.started.get() < self.limit {
            let shared = Arc::clone(&self.shared);
            let thread = Builder::new().name("blocking".to_owned());
            match thread.spawn(crate::runtime::scope::awaited(move || shared.serve())) {
                Ok(_) => self.started.set(self.started.get() + 1),
                // No thread can be started, so block the reactor rather than never run the work.
                Err(_) if self.started.get() == 0 => self.shared.serve_once(),
                Err(_) => {}
            }
        }
    }
}

impl Shared {
    fn serve(&self) {
        let mut queue = lock_ignoring_poison(&self.queue);
        while !queue.is_stopped {
            match queue.waiting.pop_front() {
                Some(work) => {
                    drop(queue);
                    work();
                    queue = lock_ignoring_poison(&self.queue);
                }
                None => {
                    queue.idle += 1;
                    queue = self
                        .work
                        .wait(queue)
                        .unwrap_or_else(PoisonError::into_inner);
                    queue.idle -= 1;
                }
            }
        }
    }

    fn serve_once(&self) {
        let work = lock_ignoring_poison(&self.queue).waiting.pop_front();
        if let Some(work) = work {
            work();
        }
    }
}

impl Drop for BlockingPool {
    /// Does not join the threads, because their current work may block indefinitely.
    fn drop(&mut self) {
        lock_ignoring_poison(&self.shared.queue).is_stopped = true;
        self.shared.work.notify_all();
    }
}

/// Locks a mutex and ignores poisoning, since a panic cannot leave the data inconsistent.
fn lock_ignoring_poison<T>(lock: &Mutex<T>) -> MutexGuard<'_, T> {
    lock.lock().unwrap_or_else(PoisonError::into_inner)
}
