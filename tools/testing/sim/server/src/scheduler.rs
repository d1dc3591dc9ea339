//! Virtual time, the event queue and the simulator's own tasks, for the run on this thread.
//!
//! Time is in nanoseconds. It jumps to the next event when nothing is ready, and advances while a server's task runs.

use async_task::{Runnable, Task};
use futures_lite::future;
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::future::{Future, poll_fn};
use std::task::Poll;

pub(crate) const MICROSECOND: u64 = 1000;
/// In the unit of all virtual times, which is a nanosecond.
pub const MILLISECOND: u64 = 1000 * MICROSECOND;
/// In the unit of all virtual times.
pub const SECOND: u64 = 1000 * MILLISECOND;

/// Pending events. `order` holds the due time and the index into `actions` of each.
#[derive(Default)]
struct Events {
    order: BinaryHeap<Reverse<(u64, usize)>>,
    actions: Vec<Option<Box<dyn FnOnce()>>>,
}

thread_local! {
    static NOW: Cell<u64> = const { Cell::new(0) };
    static EVENTS: RefCell<Events> = RefCell::default();
    static READY: RefCell<VecDeque<Runnable>> = const { RefCell::new(VecDeque::new()) };
    static BACKGROUND: RefCell<Vec<Task<()>>> = const { RefCell::new(Vec::new()) };
}

/// The virtual time since the start of the run.
#[must_use]
pub fn now() -> u64 {
    NOW.get()
}

/// Lets time pass without running any events. Events that become due meanwhile run late.
pub(crate) fn advance(duration: u64) {
    NOW.set(now() + duration);
}

/// Runs `action` at `time`. Events with the same time run in the order in which they were scheduled.
pub(crate) fn at(time: u64, action: impl FnOnce() + 'static) {
    EVENTS.with_borrow_mut(|events| {
        events.order.push(Reverse((time, events.actions.len())));
        events.actions.push(Some(Box::new(action)));
    });
}

/// Starts a task. Dropping the handle cancels it.
pub fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> Task<T> {
    let schedule = |task| READY.with_borrow_mut(|ready| ready.push_back(task));
    let (task, handle) = async_task::spawn_local(future, schedule);
    task.schedule();
    handle
}

/// Starts a task that runs until it finishes or the run ends.
pub(crate) fn background(future: impl Future<Output = ()> + 'static) {
    let task = spawn(future);
    BACKGROUND.with_borrow_mut(|tasks| tasks.push(task));
}

/// Waits for all `tasks`.
pub(crate) async fn join(tasks: Vec<Task<()>>) {
    for task in tasks {
        task.await;
    }
}

/// Lets virtual time pass.
pub async fn sleep(duration: u64) {
    let (due, mut is_scheduled) = (now() + duration, false);
    poll_fn(|context| {
        if now() >= due {
            return Poll::Ready(());
        }
        if !std::mem::replace(&mut is_scheduled, true) {
            let waker = context.waker().clone();
            at(due, move || waker.wake());
        }
        Poll::Pending
    })
    .await;
}

/// The output of `work`, or `None` if it takes longer than `duration`.
pub async fn timeout<T>(duration: u64, work: impl Future<Output = T>) -> Option<T> {
    let expired = async {
        sleep(duration).await;
        None
    };
    future::or(async { Some(work.await) }, expired).await
}

/// Runs a ready task or, if there is none, the next event. Returns false if there is neither.
pub(crate) fn step() -> bool {
    if let Some(task) = READY.with_borrow_mut(VecDeque::pop_front) {
        task.run();
        return true;
    }
    let next = EVENTS.with_borrow_mut(|events| {
        let Reverse((time, index)) = events.order.pop()?;
        Some((time, events.actions[index].take()?))
    });
    let Some((time, action)) = next else {
        return false;
    };
    NOW.set(now().max(time));
    action();
    true
}

/// Drops all tasks and events. Dropping one may create others, so this repeats until none is left.
pub(crate) fn clear() {
    loop {
        let (tasks, events, ready) = (BACKGROUND.take(), EVENTS.take(), READY.take());
        if tasks.is_empty() && events.actions.is_empty() && ready.is_empty() {
            return;
        }
    }
}

/// Leaks all tasks and events, whose state may be inconsistent after a panic.
pub(crate) fn abandon() {
    std::mem::forget((BACKGROUND.take(), EVENTS.take(), READY.take()));
}
