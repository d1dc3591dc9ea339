//! The executor's run queues: foreground, bulk and background.

use async_task::Runnable;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Identifies the run queue of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QueueId(usize);

impl QueueId {
    /// The queue of all tasks that do not run in the background.
    pub(super) const FOREGROUND: QueueId = QueueId(0);
}

/// The most CPU time that an idle background queue can accumulate as credit.
const MAX_BURST_CREDIT: Duration = Duration::from_millis(2);

pub(super) struct RunQueues {
    foreground: RefCell<VecDeque<Runnable>>,
    /// Foreground tasks that are in the middle of long work for a client.
    bulk: RefCell<VecDeque<Runnable>>,
    background: RefCell<Vec<Background>>,
}

struct Background {
    ready: VecDeque<Runnable>,
    share_per_mille: u32,
    /// The nanoseconds that its tasks may still run; negative if they have overrun.
    credit: i64,
}

impl RunQueues {
    pub(super) fn new() -> Self {
        RunQueues {
            foreground: RefCell::default(),
            bulk: RefCell::default(),
            background: RefCell::default(),
        }
    }

    pub(super) fn open(&self, share_per_mille: usize) -> QueueId {
        let mut background = self.background.borrow_mut();
        background.push(Background {
            ready: VecDeque::new(),
            share_per_mille: u32::try_from(share_per_mille).unwrap_or(1000),
            credit: 0,
        });
        QueueId(background.len())
    }

    pub(super) fn push(&self, queue: QueueId, task: Runnable) {
        match queue.0.checked_sub(1) {
            None => self.foreground.borrow_mut().push_back(task),
            Some(at) => {
                if let Some(queue) = self.background.borrow_mut().get_mut(at) {
                    queue.ready.push_back(task);
                }
            }
        }
    }

    /// The number of ready foreground tasks.
    pub(super) fn ready(&self) -> usize {
        self.foreground.borrow().len()
    }

    /// The next ready foreground task.
    pub(super) fn next(&self) -> Option<Runnable> {
        self.foreground.borrow_mut().pop_front()
    }

    pub(super) fn push_bulk(&self, task: Runnable) {
        self.bulk.borrow_mut().push_back(task);
    }

    pub(super) fn has_bulk(&self) -> bool {
        !self.bulk.borrow().is_empty()
    }

    pub(super) fn next_bulk(&self) -> Option<Runnable> {
        self.bulk.borrow_mut().pop_front()
    }

    pub(super) fn is_idle(&self) -> bool {
        let background = self.background.borrow();
        self.foreground.borrow().is_empty()
            && !self.has_bulk()
            && background.iter().all(|queue| queue.ready.is_empty())
    }

    fn background<T>(&self, at: usize, visit: impl FnOnce(&mut Background) -> T) -> Option<T> {
        self.background.borrow_mut().get_mut(at).map(visit)
    }

    /// Gives each background queue its share of `foreground_time`. If no foreground task
    /// is ready, runs one task per queue and then returns so that the executor can poll for events.
    pub(super) fn run_background(&self, foreground_time: Duration) {
        let count = self.background.borrow().len();
        for at in 0..count {
            self.background(at, |queue| queue.add_credit(foreground_time));
            loop {
                let is_foreground_idle = self.foreground.borrow().is_empty();
                let Some(task) = self
                    .background(at, |queue| queue.next(is_foreground_idle))
                    .flatten()
                else {
                    break;
                };
                let started_at = Instant::now();
                task.run();
                if is_foreground_idle {
                    break;
                }
                self.background(at, |queue| {
                    queue.credit -= nanoseconds(started_at.elapsed())
                });
            }
        }
    }

    /// Removes all ready tasks.
    pub(super) fn take_all(&self) -> Vec<Runnable> {
        let mut all: Vec<Runnable> = self.foreground.borrow_mut().drain(..).collect();
        all.extend(self.bulk.borrow_mut().drain(..));
        for queue in self.background.borrow_mut().iter_mut() {
            all.extend(queue.ready.drain(..));
        }
        all
    }
}

impl Background {
    fn add_credit(&mut self, foreground_time: Duration) {
        let earned = nanoseconds(foreground_time) * i64::from(self.share_per_mille) / 1000;
        self.credit = (self.credit + earned).min(nanoseconds(MAX_BURST_CREDIT));
    }

    /// The next task, if the queue has credit or the foreground is idle.
    fn next(&mut self, is_foreground_idle: bool) -> Option<Runnable> {
        let may_run = is_foreground_idle || self.credit > 0;
        may_run.then(|| self.ready.pop_front()).flatten()
    }
}

fn nanoseconds(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX / 2000)
}
