//! Timers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// Shorter waits are busy-polled, because `epoll_wait` sleeps for whole milliseconds.
const MIN_SLEEP: Duration = Duration::from_micros(50);

/// The deadline, and a sequence number that distinguishes equal deadlines.
type Key = (Instant, u64);

#[derive(Default)]
pub(super) struct Timers {
    waiting: RefCell<BTreeMap<Key, Waker>>,
    next: Cell<u64>,
}

impl Timers {
    /// The time until the next deadline; `None` if there are no timers.
    pub(super) fn until_next(&self) -> Option<Duration> {
        let waiting = self.waiting.borrow();
        let ((at, _), _) = waiting.first_key_value()?;
        let left = at.saturating_duration_since(Instant::now());
        Some(if left < MIN_SLEEP {
            Duration::ZERO
        } else {
            left
        })
    }

    /// Wakes the tasks whose timers have expired.
    pub(super) fn wake_due(&self, now: Instant) {
        loop {
            let due = {
                let mut waiting = self.waiting.borrow_mut();
                match waiting.first_entry() {
                    Some(first) if first.key().0 <= now => first.remove(),
                    _ => return,
                }
            };
            due.wake();
        }
    }

    pub(super) fn take_all(&self) -> Vec<Waker> {
        let all = std::mem::take(&mut *self.waiting.borrow_mut());
        all.into_values().collect()
    }

    fn begin(&self, wait: Duration, waker: Waker) -> Key {
        let now = Instant::now();
        // A deadline that overflows the clock is replaced by one in a century.
        let at = now.checked_add(wait);
        let at = at.unwrap_or_else(|| now + Duration::from_secs(100 * 365 * 86_400));
        let key = (at, self.next.replace(self.next.get() + 1));
        self.waiting.borrow_mut().insert(key, waker);
        key
    }
}

/// Waits for `wait`, measured from the first poll.
pub fn sleep(wait: Duration) -> impl Future<Output = ()> {
    Sleep {
        wait,
        registration: None,
    }
}

struct Sleep {
    wait: Duration,
    registration: Option<(Rc<Timers>, Key)>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Some((timers, key)) = &self.registration else {
            let timers = Rc::clone(&super::current().timers);
            let key = timers.begin(self.wait, context.waker().clone());
            self.registration = Some((timers, key));
            return Poll::Pending;
        };
        let before = match timers.waiting.borrow_mut().get_mut(key) {
            // The timer has fired.
            None => return Poll::Ready(()),
            Some(waker) if waker.will_wake(context.waker()) => return Poll::Pending,
            Some(waker) => std::mem::replace(waker, context.waker().clone()),
        };
        // Dropping a waker may drop tasks that remove their own timers, so the borrow must end first.
        drop(before);
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some((timers, key)) = self.registration.take() {
            let waker = timers.waiting.borrow_mut().remove(&key);
            drop(waker);
        }
    }
}
