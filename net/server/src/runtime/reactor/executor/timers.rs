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

/// How long a timer of [`sleep_with_slack`] may be late. This is a little more than the default heartbeat interval.
const SLACK: Duration = Duration::from_millis(120);

/// The deadline, and a sequence number that distinguishes equal deadlines.
type Key = (Instant, u64);

struct Timer {
    waker: Waker,
    has_slack: bool,
}

#[derive(Default)]
pub(super) struct Timers {
    waiting: RefCell<BTreeMap<Key, Timer>>,
    next: Cell<u64>,
}

impl Timers {
    /// The time until the next deadline; `None` if there are no timers.
    #[cfg(feature = "simulation")]
    pub(super) fn until_next(&self) -> Option<Duration> {
        let waiting = self.waiting.borrow();
        waiting.keys().next().map(|(at, _)| time_until(*at))
    }

    /// How long the executor may sleep; `None` if there are no timers.
    pub(super) fn max_sleep(&self) -> Option<Duration> {
        let waiting = self.waiting.borrow();
        let latest = waiting.keys().next()?.0 + SLACK;
        let mut exact = waiting.iter().filter(|(_, timer)| !timer.has_slack);
        let at = exact.next().map_or(latest, |((at, _), _)| latest.min(*at));
        Some(time_until(at))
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
            due.waker.wake();
        }
    }

    pub(super) fn take_all(&self) -> Vec<Waker> {
        let all = std::mem::take(&mut *self.waiting.borrow_mut());
        all.into_values().map(|timer| timer.waker).collect()
    }

    fn begin(&self, wait: Duration, timer: Timer) -> Key {
        let now = Instant::now();
        // A century is as good as any longer wait, and does not overflow the clock.
        let at = now + wait.min(Duration::from_secs(100 * 365 * 86_400));
        let key = (at, self.next.replace(self.next.get() + 1));
        self.waiting.borrow_mut().insert(key, timer);
        key
    }
}

fn time_until(deadline: Instant) -> Duration {
    let left = deadline.saturating_duration_since(Instant::now());
    if left < MIN_SLEEP {
        Duration::ZERO
    } else {
        left
    }
}

/// Waits for `wait`, measured from the first poll.
pub fn sleep(wait: Duration) -> impl Future<Output = ()> {
    Sleep {
        wait,
        has_slack: false,
        registration: None,
    }
}

/// Like [`sleep`], but may end up to [`SLACK`] late, so that periodic housekeeping shares a wakeup with other work.
pub(crate) fn sleep_with_slack(wait: Duration) -> impl Future<Output = ()> {
    Sleep {
        wait,
        has_slack: true,
        registration: None,
    }
}

struct Sleep {
    wait: Duration,
    has_slack: bool,
    registration: Option<(Rc<Timers>, Key)>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Some((timers, key)) = &self.registration else {
            let timers = Rc::clone(&super::current().timers);
            let (waker, has_slack) = (context.waker().clone(), self.has_slack);
            let key = timers.begin(self.wait, Timer { waker, has_slack });
            self.registration = Some((timers, key));
            return Poll::Pending;
        };
        let before = match timers.waiting.borrow_mut().get_mut(key) {
            // The timer has fired.
            None => return Poll::Ready(()),
            Some(timer) if timer.waker.will_wake(context.waker()) => return Poll::Pending,
            Some(timer) => std::mem::replace(&mut timer.waker, context.waker().clone()),
        };
        // Dropping a waker may drop tasks that remove their own timers, so the borrow must end first.
        drop(before);
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some((timers, key)) = self.registration.take() {
            let timer = timers.waiting.borrow_mut().remove(&key);
            drop(timer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slack_lengthens_a_sleep_but_never_past_an_exact_timer() {
        let (timers, hour) = (Timers::default(), Duration::from_secs(3600));
        let begin = |wait, has_slack| {
            let waker = Waker::noop().clone();
            timers.begin(wait, Timer { waker, has_slack }).0
        };
        let assert_wakes_at = |deadline: Instant| {
            let (before, sleep) = (Instant::now(), timers.max_sleep().unwrap());
            assert!((before + sleep..=Instant::now() + sleep).contains(&deadline));
        };
        assert_eq!(timers.max_sleep(), None);
        let with_slack = begin(hour, true);
        begin(Duration::MAX, false);
        assert_wakes_at(with_slack + SLACK);
        assert_wakes_at(begin(hour + SLACK / 2, false).min(with_slack + SLACK));
        timers.wake_due(with_slack);
        assert_eq!(timers.take_all().len(), 2);
    }
}
