//! An executor that the simulator runs one turn at a time. It uses the real run queues, timers and time slices, but not epoll.

use super::run_queues::QueueId;
use super::{CURRENT, EXECUTOR_ID, Executor, Local, current, schedule, spawn_in};
use crate::runtime::simulation::yield_point;
use async_task::WithInfo;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

/// The unfinished tasks of an executor. A killed process must drop all of them, including those that wait for each other.
#[derive(Default)]
struct Tasks {
    wakers: RefCell<BTreeMap<u64, Waker>>,
    next: Cell<u64>,
}

/// Removes a task from [`Tasks`] when its future is dropped.
struct Registration(Rc<Tasks>, u64);

impl Drop for Registration {
    fn drop(&mut self) {
        let waker = self.0.wakers.borrow_mut().remove(&self.1);
        drop(waker);
    }
}

thread_local! {
    /// The tasks of the simulated executor that runs on this thread.
    static TASKS: RefCell<Option<Rc<Tasks>>> = const { RefCell::new(None) };
}

/// Whether the current executor is simulated.
pub(super) fn is_current() -> bool {
    TASKS.with_borrow(Option::is_some)
}

/// Spawns a task on the current simulated executor.
pub(super) fn spawn<T: 'static>(
    mut future: Pin<Box<dyn Future<Output = T>>>,
    queue: QueueId,
) -> async_task::Task<T> {
    let tasks = TASKS.with_borrow(Clone::clone).unwrap_or_default();
    let number = tasks.next.replace(tasks.next.get() + 1);
    let registration = Registration(Rc::clone(&tasks), number);
    let future = poll_fn(move |context| {
        let _owned_by_the_future = &registration;
        yield_point();
        future.as_mut().poll(context)
    });
    let remote = Arc::clone(&current().remote);
    let schedule = move |task, info| schedule(&remote, queue, task, info);
    let (task, handle) = async_task::spawn_local(future, WithInfo(schedule));
    tasks.wakers.borrow_mut().insert(number, task.waker());
    task.schedule();
    handle
}

/// One reactor of a simulated process.
pub(crate) struct SimulatedExecutor {
    local: Rc<Local>,
    tasks: Rc<Tasks>,
    has_finished: Rc<Cell<bool>>,
}

impl SimulatedExecutor {
    /// Creates an executor whose main task is `future`.
    pub(crate) fn new(future: impl Future<Output = ()> + 'static) -> io::Result<Self> {
        let executor = SimulatedExecutor {
            local: Executor::new(0)?.0,
            tasks: Rc::default(),
            has_finished: Rc::default(),
        };
        let has_finished = Rc::clone(&executor.has_finished);
        let main = async move {
            future.await;
            has_finished.set(true);
        };
        executor.enter(|| spawn_in(main, QueueId::FOREGROUND).detach());
        Ok(executor)
    }

    fn enter(&self, work: impl FnOnce()) {
        /// Also leaves the executor if the host unwinds out of `work`.
        struct Leave;
        impl Drop for Leave {
            fn drop(&mut self) {
                TASKS.set(None);
                CURRENT.set(None);
                EXECUTOR_ID.set(0);
            }
        }

        EXECUTOR_ID.set(self.local.remote.number());
        CURRENT.set(Some(Rc::clone(&self.local)));
        TASKS.set(Some(Rc::clone(&self.tasks)));
        let _leave = Leave;
        work();
    }

    /// Runs one iteration of the event loop.
    pub(crate) fn turn(&self) {
        let local = &self.local;
        self.enter(|| {
            local.timers.wake_due(Instant::now());
            local
                .remote
                .take(|queue, task| local.queues.push(queue, task));
            local.run_ready();
        });
    }

    /// Whether a task is ready to run.
    pub(crate) fn is_ready(&self) -> bool {
        let may_sleep = self.local.queues.is_idle() && self.local.remote.prepare_sleep();
        self.local.remote.mark_awake();
        !may_sleep
    }

    /// The time until the next timer expires.
    pub(crate) fn next_timer(&self) -> Option<Duration> {
        self.local.timers.until_next()
    }

    /// Whether the main task has finished.
    pub(crate) fn has_finished(&self) -> bool {
        self.has_finished.get()
    }

    /// Drops all tasks.
    pub(crate) fn kill(self) {
        self.enter(|| {
            // A task that is dropped may spawn another one.
            while !self.tasks.wakers.borrow().is_empty() {
                let wakers = self.tasks.wakers.take();
                wakers.into_values().for_each(Waker::wake);
                self.local.end();
            }
        });
    }
}
