//! Decides which of this member's writes enter the Raft log next.
//!
//! The log is served in order, so a write waits for everything ahead of it. The scheduler keeps that short with a [`window`], and
//! holds the other writes in a [`backlog`]: users get equal shares of the cost, and so do each user's connections. Every member
//! schedules its own clients before it forwards their writes, so the leader needs to know nothing about them.
//!
//! The scheduler reads no clock and does no I/O.

mod backlog;
mod contention;
mod fair_queue;
#[cfg(test)]
mod model_test;
#[cfg(test)]
mod scheduler_test;
mod window;

use crate::runtime::planted::{Bug, is_planted};
use backlog::Backlog;
use contention::Contention;
use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};
use window::Window;

/// The cost of an operation on one key, in addition to its bytes. Applying it takes about as long as storing this many bytes.
pub(super) const OPERATION_COST: u32 = 1024;

/// A small write of a connection that has no other write pending skips the queue, while the cost of such writes in flight stays
/// within this limit.
const EXPRESS_WINDOW: u64 = 64 << 10;
const MAX_EXPRESS_COST: u32 = 16 << 10;

/// The tables of writes in flight shrink to this capacity when they are empty.
const IDLE_CAPACITY: usize = 256;

/// The sender and the cost of a write.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Origin {
    /// A hash of the user name.
    pub(super) user: u32,
    pub(super) connection: u32,
    pub(super) cost: u32,
    /// The cost of all the connection's pending writes, including this one.
    pub(super) pending_cost: u32,
}

/// A write that has not entered the log.
#[derive(Debug)]
pub(super) struct Write<T> {
    /// The sequence number of its request.
    pub(super) sequence: u64,
    pub(super) arrived_at: Instant,
    pub(super) command: T,
}

/// The limit that an admitted write counts against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Admission {
    /// [`EXPRESS_WINDOW`], for a write that skips the queue.
    Express,
    /// The adaptive [`Window`].
    Regular,
}

#[derive(Debug)]
struct InFlight {
    cost: u64,
    admission: Admission,
    ends_round: bool,
    admitted_at: Instant,
    queue_time: Duration,
}

#[derive(Debug)]
pub(super) struct Scheduler<T> {
    queue: Backlog<T>,
    /// The admitted writes that have no result yet, with their sequence numbers, oldest first. Results usually arrive in this order.
    in_flight: VecDeque<(u64, InFlight)>,
    /// The writes that were moved out of `in_flight` by the search for a later one, so that none is passed over twice.
    overtaken: HashMap<u64, InFlight>,
    window_cost: u64,
    express_cost: u64,
    /// The cost that was admitted since [`begin_batch`](Self::begin_batch).
    batch_cost: u64,
    window: Window,
    contention: Contention,
    request_timeout: Duration,
    loss_timeout: Duration,
}

impl<T> Scheduler<T> {
    /// A write is dropped once it has waited for `request_timeout`, because its client has received a timeout error. An admitted
    /// write stops counting against the window after `loss_timeout`, because a forwarded write can be lost without notice.
    pub(super) fn new(request_timeout: Duration, loss_timeout: Duration, now: Instant) -> Self {
        Scheduler {
            queue: Backlog::new(),
            in_flight: VecDeque::new(),
            overtaken: HashMap::new(),
            window_cost: 0,
            express_cost: 0,
            batch_cost: 0,
            window: Window::new(),
            contention: Contention::new(now),
            request_timeout,
            loss_timeout,
        }
    }

    /// Starts the admissions of one turn.
    pub(super) fn begin_batch(&mut self, now: Instant) {
        self.batch_cost = 0;
        self.contention.advance(now);
        (self.window).set_has_light_client(self.contention.is_contended(now));
    }

    /// Queues a write, or returns it if it may enter the log immediately.
    pub(super) fn submit(&mut self, mut origin: Origin, write: Write<T>) -> Option<Write<T>> {
        self.contention.record_write(origin);
        if is_planted(Bug::WritesInArrivalOrder) {
            origin.user = 0;
            origin.connection = 0;
            origin.pending_cost = u32::MAX;
        }

        let cost = u64::from(origin.cost);
        let Some(admission) = self.immediate_admission(origin) else {
            self.queue
                .push([origin.user, origin.connection], cost, write);
            return None;
        };
        self.admit(&write, cost, admission, write.arrived_at);
        Some(write)
    }

    /// How a new write may enter the log without waiting, if it may.
    fn immediate_admission(&self, origin: Origin) -> Option<Admission> {
        let is_alone = origin.pending_cost <= origin.cost;
        let is_small = origin.cost <= MAX_EXPRESS_COST;
        if is_alone && is_small && self.express_cost + u64::from(origin.cost) <= EXPRESS_WINDOW {
            return Some(Admission::Express);
        }

        // Any other write must not overtake the queue, even if the window has capacity.
        (self.queue.is_empty() && self.has_batch_capacity()).then_some(Admission::Regular)
    }

    /// The next queued write that may enter the log in this turn.
    pub(super) fn next(&mut self, now: Instant) -> Option<Write<T>> {
        if self.has_batch_capacity() {
            let (cost, write) = self.pop(now)?;
            self.admit(&write, cost, Admission::Regular, now);
            return Some(write);
        }
        if !self.queue.is_empty() {
            self.window.record_backlog();
        }
        None
    }

    /// The next queued write, regardless of the window. It does not count as in flight.
    pub(super) fn take(&mut self, now: Instant) -> Option<Write<T>> {
        self.pop(now).map(|(_, write)| write)
    }

    fn pop(&mut self, now: Instant) -> Option<(u64, Write<T>)> {
        self.drop_timed_out(now);
        self.queue.pop(now)
    }

    fn drop_timed_out(&mut self, now: Instant) {
        while self.queue.pop_oldest(now, self.request_timeout).is_some() {}
    }

    /// Drops the queued writes that have timed out, and forgets the admitted ones that may be lost. Call this on every tick.
    pub(super) fn expire(&mut self, now: Instant) {
        self.drop_timed_out(now);
        let timeout = self.loss_timeout;
        self.abandon_if(|write| now.saturating_duration_since(write.admitted_at) >= timeout);
    }

    /// Whether another turn could admit a queued write.
    pub(super) fn is_ready(&self) -> bool {
        !self.queue.is_empty() && self.window_cost < self.window.limit()
    }

    /// A turn admits at most half of the window, so that one batch is applied while the next is written to the WAL.
    fn has_batch_capacity(&self) -> bool {
        let limit = self.window.limit();
        self.window_cost < limit && self.batch_cost < limit / 2
    }

    fn admit(&mut self, write: &Write<T>, cost: u64, admission: Admission, now: Instant) {
        // The window does not control express writes, so one that follows a large write must not make its round look loaded.
        let is_measured = admission == Admission::Regular || self.window_cost == 0;
        let admitted = InFlight {
            cost,
            admission,
            ends_round: is_measured && self.window.record_admission(self.window_cost, cost, now),
            admitted_at: now,
            queue_time: now.saturating_duration_since(write.arrived_at),
        };
        self.in_flight.push_back((write.sequence, admitted));

        match admission {
            Admission::Express => self.express_cost += cost,
            Admission::Regular => {
                self.window_cost += cost;
                self.batch_cost += cost;
            }
        }
    }

    fn remove(&mut self, sequence: u64) -> Option<InFlight> {
        if !self.overtaken.is_empty()
            && let Some(write) = self.overtaken.remove(&sequence)
        {
            return Some(write);
        }
        loop {
            let (oldest, write) = self.in_flight.pop_front()?;
            if oldest == sequence {
                return Some(write);
            }
            // A sequence number repeats only after its request has timed out.
            if let Some(lost) = self.overtaken.insert(oldest, write) {
                self.abandon(&lost);
            }
        }
    }

    fn release(&mut self, write: &InFlight) {
        match write.admission {
            Admission::Express => self.express_cost -= write.cost,
            Admission::Regular => self.window_cost -= write.cost,
        }
    }

    fn abandon(&mut self, write: &InFlight) {
        self.release(write);
        if write.ends_round {
            self.window.abandon_round();
        }
    }

    /// If `is_lost` holds for a write, it must hold for all older ones.
    fn abandon_if(&mut self, is_lost: impl Fn(&InFlight) -> bool) {
        let overtaken = self.overtaken.extract_if(|_, write| is_lost(write));
        let count = self.in_flight.partition_point(|(_, write)| is_lost(write));
        let lost: Vec<_> = overtaken.chain(self.in_flight.drain(..count)).collect();
        for (_, write) in lost {
            self.abandon(&write);
        }
        if self.in_flight.is_empty() && self.overtaken.is_empty() {
            self.in_flight.shrink_to(IDLE_CAPACITY);
            self.overtaken.shrink_to(IDLE_CAPACITY);
        }
    }

    /// Records that an admitted write did not enter the log.
    pub(super) fn cancel(&mut self, sequence: u64) {
        if let Some(write) = self.remove(sequence) {
            self.abandon(&write);
        }
    }

    /// Starts over after a leader change. Any write in flight may have been lost, and the new leader may be at another distance.
    pub(super) fn abandon_all(&mut self) {
        self.abandon_if(|_| true);
        self.window = Window::new();
    }

    /// Records the result of a write, and returns how long the write was queued. Returns `None` if it was not in flight.
    pub(super) fn complete(&mut self, sequence: u64, now: Instant) -> Option<Duration> {
        let write = self.remove(sequence)?;
        self.release(&write);
        if write.ends_round {
            self.window.end_round(now);
        }
        Some(write.queue_time)
    }

    /// Records that `count` requests of other members were applied, with `bytes` in total.
    pub(super) fn record_foreign_entries(&mut self, count: u64, bytes: u64) {
        let cost = count * u64::from(OPERATION_COST) + bytes;
        self.contention.record_foreign(cost);
        self.window.record_foreign(cost);
    }
}
