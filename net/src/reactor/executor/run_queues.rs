//! The queues of tasks that are ready for a turn.

use async_task::Runnable;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Which queue a task belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QueueId(usize);

impl QueueId {
    /// That of all tasks which are not in the background.
    pub(super) const FOREGROUND: QueueId = QueueId(0);
}

/// Time that a queue may save up while it has nothing to do.
const MAX_BURST_CREDIT: Duration = Duration::from_millis(2);

pub(super) struct RunQueues {
    foreground: RefCell<VecDeque<Runnable>>,
    /// Foreground tasks that are in the middle of long work for a client.
    bulk: RefCell<VecDeque<Runnable>>,
    background: RefCell<Vec<Background>>,
}

struct Background {
    ready: VecDeque<Runnable>,
    thousandths: u32,
    /// Nanoseconds that its tasks may take, or have taken too much.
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

    pub(super) fn open(&self, thousandths: usize) -> QueueId {
        let mut background = self.background.borrow_mut();
        background.push(Background {
            ready: VecDeque::new(),
            thousandths: u32::try_from(thousandths).unwrap_or(1000),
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

    /// How many tasks are ready that are not in the background.
    pub(super) fn ready(&self) -> usize {
        self.foreground.borrow().len()
    }

    /// The next task that is not in the background.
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

    /// Gives the queues in the background their part, after the others have worked for so long. If those have nothing to do, one
    /// task of each has a turn, after which it is time to see what has arrived.
    pub(super) fn run_background(&self, others: Duration) {
        let count = self.background.borrow().len();
        for at in 0..count {
            self.background(at, |queue| queue.earn(others));
            loop {
                let is_free = self.foreground.borrow().is_empty();
                let Some(task) = self.background(at, |queue| queue.next(is_free)).flatten() else {
                    break;
                };
                let begun = Instant::now();
                task.run();
                if is_free {
                    break;
                }
                self.background(at, |queue| queue.credit -= nanoseconds(begun.elapsed()));
            }
        }
    }

    /// Takes out all that are ready.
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
    fn earn(&mut self, others: Duration) {
        let earned = nanoseconds(others) * i64::from(self.thousandths) / 1000;
        self.credit = (self.credit + earned).min(nanoseconds(MAX_BURST_CREDIT));
    }

    /// The next task, if its time is paid for or nobody else needs it.
    fn next(&mut self, is_free: bool) -> Option<Runnable> {
        let may_run = is_free || self.credit > 0;
        may_run.then(|| self.ready.pop_front()).flatten()
    }
}

fn nanoseconds(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX / 2000)
}
