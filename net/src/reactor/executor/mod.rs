//! The executor: it gives the tasks of one thread their turns, and asks epoll what has arrived for them.
//!
//! It sees what has arrived and which waits are over, then gives each task that is ready its turn, those too that become ready
//! meanwhile, until nothing is or [`SPELL`] has passed. So much is done for each look at the sockets, and each of them writes
//! once.

mod descriptors;
mod helpers;
mod remote;
mod run_queues;
mod task;
mod timers;

#[cfg(test)]
mod executor_test;

use self::descriptors::Descriptors;
use self::helpers::Helpers;
use self::remote::Remote;
use self::run_queues::{QueueId, RunQueues};
use self::timers::Timers;
use async_task::{Runnable, ScheduleInfo, WithInfo};
use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

pub(crate) use self::descriptors::Watched;
pub(crate) use self::task::Background;
pub use self::task::{Detached, Task, spawn};
pub use self::timers::sleep;

/// Work between two looks at what has arrived.
const SPELL: Duration = Duration::from_micros(500);

/// A reactor that has not polled its sockets for this long is overdue.
const OVERDUE: Duration = Duration::from_millis(2);

/// Bulk work runs for as long as the other tasks did before it, but for at most this long.
const MAX_BULK_SLICE: Duration = Duration::from_millis(4);

/// How far [`with_time_slice`] stretches a slice. The task then delays others by no more than they have delayed it.
const MAX_SLICE_FACTOR: u32 = 5;

thread_local! {
    /// The executor that runs on this thread.
    static HERE: RefCell<Option<Rc<Local>>> = const { RefCell::new(None) };
    /// Its number; 0 if there is none. Readable until the thread is gone.
    static NUMBER: Cell<u64> = const { Cell::new(0) };
}

/// What the tasks of an executor see of it.
struct Local {
    remote: Arc<Remote>,
    queues: RunQueues,
    timers: Rc<Timers>,
    descriptors: Rc<Descriptors>,
    helpers: Helpers,
    /// When the spell began that goes on.
    begun: Cell<Instant>,
    /// The running task has asked to continue as bulk work.
    yields_to_requests: Cell<bool>,
}

/// The executor of this thread.
///
/// # Panics
/// If there is none: a task was begun, or something waited for, outside of the reactors.
fn here() -> Rc<Local> {
    let here = HERE.with_borrow(Clone::clone);
    let Some(here) = here else {
        unreachable!("there is no reactor on this thread")
    };
    here
}

/// An executor that is to run on the thread that has made it.
pub(super) struct Executor(Rc<Local>);

impl Executor {
    /// One with so many threads for what may block.
    ///
    /// # Errors
    /// No file descriptor is free.
    pub(super) fn new(helpers: usize) -> io::Result<Self> {
        let remote = Remote::new()?;
        Ok(Executor(Rc::new(Local {
            queues: RunQueues::new(),
            timers: Rc::default(),
            descriptors: Rc::new(Descriptors::new(&remote)?),
            helpers: Helpers::new(helpers),
            begun: Cell::new(Instant::now()),
            yields_to_requests: Cell::new(false),
            remote,
        })))
    }

    /// Runs until the future ends; what it has spawned ends with it.
    pub(super) fn run<T: 'static>(self, future: impl Future<Output = T> + 'static) -> T {
        let local = self.0;
        let _presence = Presence::begin(&local);
        let mut first = begin(future, QueueId::FOREGROUND);
        while !first.is_finished() {
            local.look();
            local.work();
        }
        let mut context = Context::from_waker(Waker::noop());
        match std::pin::Pin::new(&mut first).poll(&mut context) {
            Poll::Ready(outcome) => outcome,
            Poll::Pending => unreachable!("it has finished"),
        }
    }
}

/// This thread runs an executor, as long as this is there.
struct Presence(Rc<Local>);

impl Presence {
    fn begin(local: &Rc<Local>) -> Self {
        assert_eq!(NUMBER.get(), 0, "one executor at a time");
        NUMBER.set(local.remote.number());
        HERE.set(Some(Rc::clone(local)));
        Presence(Rc::clone(local))
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // What the tasks hold may be half changed. The process ends.
            std::mem::forget(Rc::clone(&self.0));
        } else {
            self.0.end();
        }
        NUMBER.set(0);
        HERE.set(None);
    }
}

impl Local {
    /// Sees what has arrived, and waits for it if there is nothing else to do.
    fn look(&self) {
        let may_sleep = self.queues.is_idle() && self.remote.fall_asleep();
        let patience = match may_sleep {
            true => self.timers.until_next(),
            false => Some(Duration::ZERO),
        };
        self.descriptors.look(patience);
        self.remote.awake();
        self.timers.wake_due(Instant::now());
        self.remote
            .take(|queue, task| self.queues.push(queue, task));
    }

    /// Gives the tasks that are ready their turns.
    fn work(&self) {
        let begun = Instant::now();
        self.begun.set(begun);
        // Whoever was found by the last look has had his turn before the next one: it would find him again.
        loop {
            let ready = self.queues.ready();
            for task in (0..ready).map_while(|_| self.queues.next()) {
                task.run();
            }
            if ready == 0 || begun.elapsed() >= SPELL {
                break;
            }
        }
        let worked = begun.elapsed();
        self.queues.work_in_background(worked);
        if self.queues.has_bulk() {
            self.work_in_bulk(worked.clamp(SPELL, MAX_BULK_SLICE));
        }
    }

    /// Runs bulk work round-robin for about `slice`, however many tasks wait.
    fn work_in_bulk(&self, slice: Duration) {
        let begun = Instant::now();
        while let Some(task) = self.queues.next_bulk() {
            self.begun.set(Instant::now());
            task.run();
            if begun.elapsed() >= slice {
                break;
            }
        }
    }

    /// Frees all tasks. What one of them frees may wake others, which are freed in turn.
    fn end(&self) {
        loop {
            let mut tasks = self.queues.take_all();
            self.remote.take(|_, task| tasks.push(task));
            let wakers = [self.timers.take_all(), self.descriptors.take_all()];
            if tasks.is_empty() && wakers.iter().all(Vec::is_empty) {
                break;
            }
        }
        self.remote.close();
    }
}

/// Begins a task of this thread.
fn begin<T: 'static>(
    future: impl Future<Output = T> + 'static,
    queue: QueueId,
) -> async_task::Task<T> {
    let remote = Arc::clone(&here().remote);
    let schedule = move |task, info| schedule(&remote, queue, task, info);
    let (task, handle) = async_task::spawn_local(future, WithInfo(schedule));
    task.schedule();
    handle
}

/// A task is ready for another turn. On whichever thread that is found out, it runs on its own.
fn schedule(remote: &Remote, queue: QueueId, task: Runnable, info: ScheduleInfo) {
    if NUMBER.get() != remote.number() {
        remote.push(queue, task);
        return;
    }
    HERE.with_borrow(|here| match here {
        Some(here) => {
            let is_bulk = info.woken_while_running && here.yields_to_requests.take();
            if is_bulk && queue == QueueId::FOREGROUND {
                here.queues.push_bulk(task);
            } else {
                here.queues.push(queue, task);
            }
        }
        None => unreachable!("an executor with a number is here"),
    });
}

/// Lets all others that are ready go first, and sees what has arrived if it is time.
pub async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// The same, if others have waited for a while. For the end of each slice of long work, too.
pub async fn yield_if_needed() {
    if here().begun.get().elapsed() >= SPELL {
        yield_now().await;
    }
}

/// [`yield_if_needed`] for long work that any number of clients can start. All such tasks together get one time slice between
/// two polls of the sockets, so the latency of short requests does not grow with their number.
pub(crate) async fn yield_to_requests() {
    if here().begun.get().elapsed() >= SPELL {
        here().yields_to_requests.set(true);
        yield_now().await;
    }
}

/// Whether the tasks have run for so long that work which can wait should.
pub(crate) fn is_overdue() -> bool {
    here().begun.get().elapsed() >= OVERDUE
}

/// Lets `future` run for `slice` each time it is polled before [`yield_if_needed`] yields, regardless of how long other tasks ran
/// before it. For a task that has to keep up with the work that the others produce: after a slice that it has used up, it runs for
/// as long as they did in between, up to [`MAX_SLICE_FACTOR`] times `slice`.
pub(crate) async fn with_time_slice<T>(slice: Duration, future: impl Future<Output = T>) -> T {
    let mut future = std::pin::pin!(future);
    let mut preempted_at: Option<Instant> = None;
    poll_fn(|context| {
        let (local, start) = (here(), Instant::now());
        let waited = preempted_at.map_or(slice, |at| start - at);
        let granted = waited.clamp(slice, slice * MAX_SLICE_FACTOR);
        let begun = local.begun.replace(start + granted.saturating_sub(SPELL));
        let outcome = future.as_mut().poll(context);
        local.begun.set(begun);
        preempted_at = Some(Instant::now()).filter(|end| *end - start >= granted);
        outcome
    })
    .await
}

/// Has another thread do what may block.
pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> {
    here().helpers.ask(work)
}
