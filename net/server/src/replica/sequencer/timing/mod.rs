//! The time that the node sees, and the timers and disk completions that wake the sequencer.

mod ticks;

pub(super) use ticks::TickSchedule;

use crate::replica::journal::WallClock;
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::{self, Signal, Watched};
use std::cell::Cell;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::task::Context;
use std::time::{Duration, Instant};

/// The delay before deferred work runs.
const DEFERRED_WORK_DELAY: Duration = Duration::from_millis(1);

pub(super) struct Timing {
    pub(super) start: Instant,
    pub(super) ticks: TickSchedule,
    pub(super) wall_clock: WallClock,
    wakeup: Rc<Wakeup>,
}

impl Timing {
    /// Starts the tasks that wake the sequencer, on the current thread's reactor.
    pub(super) fn start(disk: Watched<OwnedFd>, tick: Duration) -> Self {
        let wakeup = Rc::new(Wakeup::default());
        reactor::spawn(watch_disk(disk, Rc::clone(&wakeup))).detach();
        reactor::spawn(watch_clock(Rc::clone(&wakeup))).detach();
        reactor::spawn(wake_later(Rc::clone(&wakeup))).detach();

        let start = Instant::now();
        Timing {
            start,
            ticks: TickSchedule::new(start, tick),
            wall_clock: WallClock::new(),
            wakeup,
        }
    }

    /// The node's monotonic clock.
    pub(super) fn now_ms(&self) -> u64 {
        if is_planted(Bug::ClockInSeconds) {
            return self.start.elapsed().as_secs();
        }
        self.start.elapsed().as_millis() as u64
    }

    /// Requests a wakeup for the next tick, and an earlier one if the node has deferred work.
    pub(super) fn schedule_wakeup(&self, has_deferred_work: bool) {
        let deadline = Some(self.ticks.deadline());
        if self.wakeup.deadline.replace(deadline) != deadline {
            self.wakeup.deadline_changed.raise();
        }
        if has_deferred_work {
            self.wakeup.delayed_wakeup.raise();
        }
    }

    /// Whether a timer has expired or a disk operation has completed.
    pub(super) fn poll_wakeup(&self, context: &mut Context<'_>) -> bool {
        self.wakeup.work.poll(context)
    }

    /// Resumes polling the disk, now that all its completions have been collected.
    pub(super) fn completions_collected(&self) {
        if self.wakeup.has_completions.replace(false) {
            self.wakeup.collected.raise();
        }
    }
}

/// Wakes the sequencer when there is work. Each event source has a long-lived task, so that a turn does not have to register any
/// waits.
#[derive(Default)]
struct Wakeup {
    work: Signal,
    /// Raised to request a wakeup after a short delay.
    delayed_wakeup: Signal,
    /// The disk has reported completions. The disk is polled again only after the sequencer has collected them.
    has_completions: Cell<bool>,
    collected: Signal,
    /// When to wake up for a tick.
    deadline: Cell<Option<Instant>>,
    deadline_changed: Signal,
}

/// Wakes the sequencer when a disk operation completes.
async fn watch_disk(disk: Watched<OwnedFd>, wakeup: Rc<Wakeup>) {
    loop {
        if let Err(error) = disk.readable().await {
            crate::error!("failed to poll the disk for completions", "error" => error.to_string());
            reactor::sleep(Duration::from_millis(1)).await;
        }
        wakeup.has_completions.set(true);
        wakeup.work.raise();
        wakeup.collected.wait().await;
    }
}

/// Wakes the sequencer when a tick is due.
async fn watch_clock(wakeup: Rc<Wakeup>) {
    loop {
        let timer = async {
            if let Some(deadline) = wakeup.deadline.get() {
                reactor::sleep(deadline.saturating_duration_since(Instant::now())).await;
                // If the deadline is set to the same time again, it must cause another wakeup.
                wakeup.deadline.set(None);
                wakeup.work.raise();
            }
            std::future::pending().await
        };
        futures_lite::future::or(wakeup.deadline_changed.wait(), timer).await;
    }
}

/// Wakes the sequencer after a short delay when it has deferred work.
async fn wake_later(wakeup: Rc<Wakeup>) {
    loop {
        wakeup.delayed_wakeup.wait().await;
        reactor::sleep(DEFERRED_WORK_DELAY).await;
        wakeup.work.raise();
    }
}
