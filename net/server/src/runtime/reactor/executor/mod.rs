//! A single-threaded executor on epoll.
//!
//! Each turn (one iteration of the event loop) polls for I/O events and expired timers. It then runs the ready tasks, including
//! those that become ready meanwhile, until none is left or [`TIME_SLICE`] has passed. This batches the work per `epoll_wait`, and
//! each connection writes to its socket once per turn.

mod blocking_pool;
mod descriptors;
mod heap_trim;
mod live_tasks;
mod remote;
mod run_queues;
#[cfg(feature = "simulation")]
mod simulated;
mod task;
mod timers;

#[cfg(test)]
mod executor_test;

use self::blocking_pool::BlockingPool;
use self::descriptors::Descriptors;
use self::heap_trim::HeapTrimmer;
use self::live_tasks::LiveTasks;
use self::remote::Remote;
use self::run_queues::{QueueId, RunQueues};
use self::timers::Timers;
use async_task::{Runnable, ScheduleInfo, WithInfo};
use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

pub(crate) use self::descriptors::Watched;
pub(crate) use self::live_tasks::at_end;
#[cfg(feature = "simulation")]
pub(crate) use self::simulated::SimulatedExecutor;
pub(crate) use self::task::Background;
pub(crate) use self::task::{Detached, Task, spawn};
pub use self::timers::sleep;
pub(crate) use self::timers::sleep_with_slack;

/// How long tasks run between two polls for events.
const TIME_SLICE: Duration = Duration::from_micros(500);

/// A reactor that has not polled its sockets for this long is overdue.
const OVERDUE_AFTER: Duration = Duration::from_millis(2);

/// Bulk tasks are those that yielded through [`yield_to_requests`]. In each turn they run for as long as the foreground tasks did,
/// but for at least [`TIME_SLICE`] and at most this long.
const MAX_BULK_SLICE: Duration = Duration::from_millis(4);

/// The maximum factor by which [`with_time_slice`] extends a task's time slice.
const MAX_SLICE_FACTOR: u32 = 5;

thread_local! {
    /// The executor that runs on this thread.
    static CURRENT: RefCell<Option<Rc<Local>>> = const { RefCell::new(None) };
    /// The ID of that executor, or 0 if there is none. It has no destructor, so it stays readable during thread exit.
    static EXECUTOR_ID: Cell<u64> = const { Cell::new(0) };
}

/// The executor state that its tasks can access.
struct Local {
    remote: Arc<Remote>,
    queues: RunQueues,
    timers: Rc<Timers>,
    descriptors: Rc<Descriptors>,
    blocking_pool: BlockingPool,
    heap_trimmer: Option<HeapTrimmer>,
    /// Only in an embedded member.
    live_tasks: Option<Rc<LiveTasks>>,
    /// The start of the current time slice.
    slice_start: Cell<Instant>,
    /// The running task has called [`yield_to_requests`], so it is rescheduled in the bulk queue.
    yields_to_requests: Cell<bool>,
}

/// The executor of this thread.
///
/// # Panics
/// If there is none, which means that a task was spawned or awaited I/O outside a reactor.
fn current() -> Rc<Local> {
    let current = CURRENT.with_borrow(Clone::clone);
    let Some(current) = current else {
        unreachable!("there is no reactor on this thread")
    };
    current
}

/// An executor that runs on the thread that created it.
pub(super) struct Executor(Rc<Local>);

impl Executor {
    /// Creates an executor with up to `blocking_threads` threads for blocking work.
    ///
    /// # Errors
    /// No file descriptor is available.
    pub(super) fn new(blocking_threads: usize) -> io::Result<Self> {
        let remote = Remote::new()?;
        Ok(Executor(Rc::new(Local {
            queues: RunQueues::new(),
            timers: Rc::default(),
            descriptors: Rc::new(Descriptors::new(&remote)?),
            blocking_pool: BlockingPool::new(blocking_threads),
            heap_trimmer: HeapTrimmer::if_enabled(),
            live_tasks: crate::runtime::scope::is_embedded().then(Rc::default),
            slice_start: Cell::new(Instant::now()),
            yields_to_requests: Cell::new(false),
            remote,
        })))
    }

    /// Runs until `future` completes, then drops all remaining tasks.
    pub(super) fn run<T: 'static>(self, future: impl Future<Output = T> + 'static) -> T {
        let guard = EnterGuard::enter(&self.0);
        // Catch a panic, so that the tasks are not dropped during the unwinding, where another panic would abort the process.
        let outcome = catch_unwind(AssertUnwindSafe(|| self.run_turns(future)));
        drop(guard);
        outcome.unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn run_turns<T: 'static>(&self, future: impl Future<Output = T> + 'static) -> T {
        let local = &self.0;
        let mut first = spawn_in(future, QueueId::FOREGROUND);
        while !first.is_finished() {
            local.poll_events();
            local.run_ready();
        }
        let mut context = Context::from_waker(Waker::noop());
        match std::pin::Pin::new(&mut first).poll(&mut context) {
            Poll::Ready(outcome) => outcome,
            Poll::Pending => unreachable!("a finished task must not be pending"),
        }
    }
}

/// Marks this thread as running an executor until it is dropped.
struct EnterGuard(Rc<Local>);

impl EnterGuard {
    fn enter(local: &Rc<Local>) -> Self {
        assert_eq!(EXECUTOR_ID.get(), 0, "this thread already runs an executor");
        EXECUTOR_ID.set(local.remote.number());
        CURRENT.set(Some(Rc::clone(local)));
        EnterGuard(Rc::clone(local))
    }
}

impl Drop for EnterGuard {
    fn drop(&mut self) {
        self.0.end();
        EXECUTOR_ID.set(0);
        CURRENT.set(None);
    }
}

impl Local {
    /// Polls for I/O events, timers and remote wakeups. Blocks if no task is ready.
    fn poll_events(&self) {
        let may_sleep = self.queues.is_idle() && self.remote.prepare_sleep();
        let mut max_wait = if may_sleep {
            self.timers.max_sleep()
        } else {
            Some(Duration::ZERO)
        };
        if let Some(trimmer) = &self.heap_trimmer {
            max_wait = trimmer.limit(max_wait);
        }
        self.descriptors.poll_events(max_wait);
        self.remote.mark_awake();
        let now = Instant::now();
        self.timers.wake_due(now);
        self.remote
            .take(|queue, task| self.queues.push(queue, task));
        if let Some(trimmer) = &self.heap_trimmer {
            trimmer.begin_turn(now, !self.queues.is_idle());
        }
    }

    /// Runs the ready tasks for one time slice.
    fn run_ready(&self) {
        let slice_start = Instant::now();
        self.slice_start.set(slice_start);
        // Every task woken by the last poll must run before the next poll, which would otherwise report its event again.
        loop {
            let ready = self.queues.ready();
            for task in (0..ready).map_while(|_| self.queues.next()) {
                task.run();
            }
            if ready == 0 || slice_start.elapsed() >= TIME_SLICE {
                break;
            }
        }
        let busy_time = slice_start.elapsed();
        self.queues.run_background(busy_time);
        if self.queues.has_bulk() {
            self.run_bulk(busy_time.clamp(TIME_SLICE, MAX_BULK_SLICE));
        }
    }

    /// Runs bulk tasks round-robin for about `slice` in total, regardless of how many are waiting.
    fn run_bulk(&self, slice: Duration) {
        let slice_start = Instant::now();
        while let Some(task) = self.queues.next_bulk() {
            self.slice_start.set(Instant::now());
            task.run();
            if slice_start.elapsed() >= slice {
                break;
            }
        }
    }

    /// Drops all tasks. Dropping one may wake others, so this repeats until none is left.
    fn end(&self) {
        loop {
            let live_tasks = self.live_tasks.as_deref();
            let has_tasks = live_tasks.is_some_and(|live| live.wake_all() || live.run_cleanups());
            let mut tasks = self.queues.take_all();
            self.remote.take(|_, task| tasks.push(task));
            let wakers = [self.timers.take_all(), self.descriptors.take_all()];
            if !has_tasks && tasks.is_empty() && wakers.iter().all(Vec::is_empty) {
                break;
            }
        }
        self.remote.close();
    }
}

/// Spawns a task in `queue` on this thread's executor.
fn spawn_in<T: 'static>(
    future: impl Future<Output = T> + 'static,
    queue: QueueId,
) -> async_task::Task<T> {
    #[cfg(feature = "simulation")]
    if simulated::is_current() {
        return simulated::spawn(Box::pin(future), queue);
    }
    let local = current();
    let registration = local.live_tasks.as_ref().map(LiveTasks::register);
    let slot = registration.as_ref().map(|registration| registration.slot);
    // An async block that owned the registration would store the future twice.
    let keep_registered = poll_fn(move |_| {
        let _owned_by_the_future = &registration;
        Poll::Pending
    });
    let future = futures_lite::future::or(future, keep_registered);
    let remote = Arc::clone(&local.remote);
    let schedule = move |task, info| schedule(&remote, queue, task, info);
    let (task, handle) = async_task::spawn_local(future, WithInfo(schedule));
    if let Some((tasks, slot)) = local.live_tasks.as_ref().zip(slot) {
        tasks.set_waker(slot, task.waker());
    }
    task.schedule();
    handle
}

/// Queues a woken task on its own executor. May be called from any thread.
fn schedule(remote: &Remote, queue: QueueId, task: Runnable, info: ScheduleInfo) {
    if EXECUTOR_ID.get() != remote.number() {
        remote.push(queue, task);
        return;
    }
    CURRENT.with_borrow(|current| match current {
        Some(current) => {
            let is_bulk = info.woken_while_running && current.yields_to_requests.take();
            if is_bulk && queue == QueueId::FOREGROUND {
                current.queues.push_bulk(task);
            } else {
                current.queues.push(queue, task);
            }
        }
        None => unreachable!("the executor ID is set, but no executor is running"),
    });
}

/// Lets all other ready tasks run first. The executor also polls for events if the time slice is over.
pub(crate) async fn yield_now() {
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

/// Yields if the current time slice is over. Long-running work should call this regularly.
pub(crate) async fn yield_if_needed() {
    crate::runtime::simulation::yield_point();
    if current().slice_start.get().elapsed() >= TIME_SLICE {
        yield_now().await;
    }
}

/// Like [`yield_if_needed`], for long work that any number of clients can start. All such tasks share one time slice between two
/// polls of the sockets, so the latency of short requests does not grow with the number of long ones.
pub(crate) async fn yield_to_requests() {
    crate::runtime::simulation::yield_point();
    if current().slice_start.get().elapsed() >= TIME_SLICE {
        current().yields_to_requests.set(true);
        yield_now().await;
    }
}

/// Whether the executor has gone [`OVERDUE_AFTER`] without polling its sockets. Work that can wait should then be postponed.
pub(crate) fn is_overdue() -> bool {
    current().slice_start.get().elapsed() >= OVERDUE_AFTER
}

/// Gives `future` its own time slice: on each poll it may run for `slice` before [`yield_if_needed`] yields, regardless of how long
/// other tasks ran before it.
///
/// This is for a task that must keep up with work that other tasks produce. If it uses up a time slice, its next one lasts as long
/// as the other tasks ran in between, clamped to between `slice` and [`MAX_SLICE_FACTOR`] times `slice`.
pub(crate) async fn with_time_slice<T>(slice: Duration, future: impl Future<Output = T>) -> T {
    let mut future = std::pin::pin!(future);
    let mut preempted_at: Option<Instant> = None;
    poll_fn(|context| {
        let (local, start) = (current(), Instant::now());
        let waited = preempted_at.map_or(slice, |at| start - at);
        let granted = waited.clamp(slice, slice * MAX_SLICE_FACTOR);
        let slice_start = local
            .slice_start
            .replace(start + granted.saturating_sub(TIME_SLICE));
        let outcome = future.as_mut().poll(context);
        local.slice_start.set(slice_start);
        preempted_at = Some(Instant::now()).filter(|end| *end - start >= granted);
        outcome
    })
    .await
}

/// Runs blocking work on another thread.
pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> {
    current().blocking_pool.spawn(work)
}
