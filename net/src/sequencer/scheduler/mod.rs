//! Decides which of this member's writes enter the Raft log next.
//!
//! The log is served in order, so a write waits for everything ahead of it. The scheduler keeps that short with a [`window`], and
//! holds the other writes in a [`fair_queue`]: users get equal shares of the cost, and so do each user's connections. Every member
//! schedules its own clients before it forwards their writes, so the leader needs to know nothing about them.
//!
//! The scheduler reads no clock and does no I/O.

mod contention;
mod fair_queue;
#[cfg(test)]
mod scheduler_test;
mod window;

use crate::planted::{Bug, is_planted};
use contention::Contention;
use fair_queue::{FairQueue, Flow as _};
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use window::Window;

/// The cost of an operation on one key, in addition to its bytes. Applying it takes about as long as storing this many bytes.
pub(super) const OPERATION_COST: u32 = 1024;

/// A small write of a connection that has no other write pending skips the queue, while the cost of such writes in flight stays
/// within this limit.
const EXPRESS_WINDOW: u64 = 64 << 10;
const MAX_EXPRESS_COST: u32 = 16 << 10;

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

#[derive(Debug)]
struct InFlight {
    sequence: u64,
    cost: u64,
    is_express: bool,
    ends_round: bool,
    admitted_at: Instant,
    queue_time: Duration,
}

type ConnectionQueue<T> = VecDeque<(u64, Write<T>)>;

#[derive(Debug)]
pub(super) struct Scheduler<T> {
    /// The waiting writes by user, then by connection.
    queue: FairQueue<FairQueue<ConnectionQueue<T>>>,
    /// The admitted writes that have no result yet, oldest first.
    in_flight: VecDeque<InFlight>,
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
            queue: FairQueue::default(),
            in_flight: VecDeque::new(),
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
    pub(super) fn begin_batch(&mut self, now: Instant, unix_ms: u64) {
        self.batch_cost = 0;
        self.contention.advance(now);
        self.window
            .set_wall_clock(unix_ms, self.contention.goal(now));
        let timeout = self.loss_timeout;
        let is_lost =
            |write: &InFlight| now.saturating_duration_since(write.admitted_at) >= timeout;
        while self.in_flight.front().is_some_and(is_lost) {
            self.abandon(0);
        }
    }

    /// Queues a write, or returns it if it may enter the log immediately.
    pub(super) fn submit(&mut self, mut origin: Origin, write: Write<T>) -> Option<Write<T>> {
        self.contention.record_write(origin);
        if is_planted(Bug::WritesInArrivalOrder) {
            (origin.user, origin.connection, origin.pending_cost) = (0, 0, u32::MAX);
        }
        let cost = u64::from(origin.cost);
        let is_express = origin.pending_cost <= origin.cost
            && origin.cost <= MAX_EXPRESS_COST
            && self.express_cost + cost <= EXPRESS_WINDOW;
        if is_express || (self.queue.is_empty() && self.has_batch_capacity()) {
            self.admit(&write, cost, is_express, write.arrived_at);
            return Some(write);
        }
        self.queue.push(origin.user, |connections| {
            connections.push(origin.connection, |writes| writes.push_back((cost, write)));
        });
        None
    }

    /// The next queued write that may enter the log in this turn.
    pub(super) fn next(&mut self, now: Instant) -> Option<Write<T>> {
        while self.has_batch_capacity() {
            let (cost, write) = self.queue.pop()?;
            if !self.has_timed_out(&write, now) {
                self.admit(&write, cost, false, now);
                return Some(write);
            }
        }
        if !self.queue.is_empty() {
            self.window.record_backlog();
        }
        None
    }

    /// The next queued write, regardless of the window. It does not count as in flight.
    pub(super) fn take(&mut self, now: Instant) -> Option<Write<T>> {
        loop {
            let (_, write) = self.queue.pop()?;
            if !self.has_timed_out(&write, now) {
                return Some(write);
            }
        }
    }

    /// Drops the writes that have timed out. If they waited for their turn instead, they would use up their connection's share, and
    /// the client's retries would time out behind them.
    pub(super) fn expire(&mut self, now: Instant) {
        let timeout = self.request_timeout;
        let has_timed_out = |(_, write): &(u64, Write<T>)| {
            now.saturating_duration_since(write.arrived_at) >= timeout
        };
        self.queue.discard(|connections| {
            connections.discard(|writes| {
                while writes.front().is_some_and(has_timed_out) {
                    writes.pop_front();
                }
            });
        });
    }

    fn has_timed_out(&self, write: &Write<T>, now: Instant) -> bool {
        now.saturating_duration_since(write.arrived_at) >= self.request_timeout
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

    fn admit(&mut self, write: &Write<T>, cost: u64, is_express: bool, now: Instant) {
        // The window does not control express writes, so one that follows a large write must not make its round look loaded.
        let is_measured = !is_express || self.window_cost == 0;
        self.in_flight.push_back(InFlight {
            sequence: write.sequence,
            cost,
            is_express,
            ends_round: is_measured && self.window.record_admission(self.window_cost, cost, now),
            admitted_at: now,
            queue_time: now.saturating_duration_since(write.arrived_at),
        });
        if is_express {
            self.express_cost += cost;
        } else {
            self.window_cost += cost;
            self.batch_cost += cost;
        }
    }

    fn remove(&mut self, index: usize) -> Option<InFlight> {
        let write = self.in_flight.remove(index)?;
        if write.is_express {
            self.express_cost -= write.cost;
        } else {
            self.window_cost -= write.cost;
        }
        Some(write)
    }

    fn abandon(&mut self, index: usize) {
        if self.remove(index).is_some_and(|write| write.ends_round) {
            self.window.abandon_round();
        }
    }

    /// Records that the write that was admitted last did not enter the log.
    pub(super) fn cancel_last(&mut self) {
        self.abandon(self.in_flight.len().saturating_sub(1));
    }

    /// Frees the window after a leader change, in which any write in flight may have been lost.
    pub(super) fn abandon_all(&mut self) {
        while !self.in_flight.is_empty() {
            self.abandon(0);
        }
    }

    /// Records the result of a write, and returns how long the write was queued. Returns `None` if it was not in flight.
    pub(super) fn complete(&mut self, sequence: u64, now: Instant) -> Option<Duration> {
        // Results arrive almost in order of admission, so the search is short.
        let mut writes = self.in_flight.iter();
        let index = writes.position(|write| write.sequence == sequence)?;
        let write = self.remove(index)?;
        if write.ends_round {
            self.window.end_round(self.contention.goal(now), now);
        }
        Some(write.queue_time)
    }

    /// Records that `count` entries of other members were applied. Their sizes are not known here.
    pub(super) fn record_foreign_entries(&mut self, count: u64) {
        let cost = count.saturating_mul(OPERATION_COST.into());
        self.contention.record_foreign(cost);
        self.window.record_foreign(cost);
    }
}
