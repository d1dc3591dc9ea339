//! A notification between tasks of the same reactor.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};

/// A flag that any task may raise and one task awaits. Repeated raises before a wait are coalesced.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    raised: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl Signal {
    /// Wakes the waiting task, or makes the next wait return immediately.
    pub(crate) fn raise(&self) {
        self.raised.set(true);
        let waker = self.waker.borrow_mut().take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Clears the flag and returns whether it was raised. If it was not, registers the task's waker.
    pub(crate) fn poll(&self, context: &std::task::Context<'_>) -> bool {
        if self.raised.replace(false) {
            return true;
        }
        *self.waker.borrow_mut() = Some(context.waker().clone());
        false
    }

    /// Waits until the flag is raised.
    pub(crate) async fn wait(&self) {
        poll_fn(|context| {
            if self.poll(context) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }
}

/// The tasks of one reactor that wait for the same condition to change.
#[derive(Debug, Default)]
pub(crate) struct Waiters(RefCell<Vec<Weak<Signal>>>);

impl Waiters {
    pub(crate) async fn wait(&self) {
        let signal = Rc::<Signal>::default();
        self.add(&signal);
        signal.wait().await;
    }

    fn add(&self, signal: &Rc<Signal>) {
        let mut waiters = self.0.borrow_mut();
        if waiters.len() == waiters.capacity() {
            waiters.retain(|waiter| waiter.strong_count() > 0);
            // At least as many additions follow before the next pass as this pass has kept.
            let kept = waiters.len();
            waiters.reserve(kept);
        }
        waiters.push(Rc::downgrade(signal));
    }

    pub(crate) fn wake_all(&self) {
        let waiters = self.0.take();
        (waiters.iter().filter_map(Weak::upgrade)).for_each(|signal| signal.raise());
    }
}
