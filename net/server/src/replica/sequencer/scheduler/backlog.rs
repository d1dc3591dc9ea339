//! The writes that wait for the window, and the order in which they leave.
//!
//! Fair queueing alone lets an expensive write wait until every other connection has been served as much, which can take longer
//! than any timeout. So while the oldest write is overdue, it gets every other share of the served cost. A write therefore leaves
//! within [`OVERDUE_AFTER`], plus the time to serve twice the cost that was queued when it arrived.

use super::Write;
use super::fair_queue::{FairQueue, Flow as _};
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

pub(super) const OVERDUE_AFTER: Duration = Duration::from_millis(500);

/// A connection's writes, each with its cost and its arrival number.
type ConnectionQueue<T> = VecDeque<(u64, (u64, Write<T>))>;

#[derive(Debug)]
pub(super) struct Backlog<T> {
    /// The writes by user, then by connection.
    queue: FairQueue<FairQueue<ConnectionQueue<T>>>,
    /// The arrival time, user and connection of each write, by arrival number.
    arrivals: BTreeMap<u64, (Instant, [u32; 2])>,
    next_arrival: u64,
    /// The cost that is served in fair order before the next overdue write.
    fair_credit: u64,
}

impl<T> Backlog<T> {
    pub(super) fn new() -> Self {
        Backlog {
            queue: FairQueue::default(),
            arrivals: BTreeMap::new(),
            next_arrival: 0,
            fair_credit: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.arrivals.is_empty()
    }

    pub(super) fn push(&mut self, [user, connection]: [u32; 2], cost: u64, write: Write<T>) {
        let number = self.next_arrival;
        self.next_arrival += 1;
        self.arrivals
            .insert(number, (write.arrived_at, [user, connection]));
        self.queue.push(user, |connections| {
            connections.push(connection, |writes| {
                writes.push_back((cost, (number, write)));
            });
        });
    }

    /// Removes the next write, and returns it with its cost.
    pub(super) fn pop(&mut self, now: Instant) -> Option<(u64, Write<T>)> {
        if self.fair_credit == 0
            && let Some((cost, write)) = self.pop_oldest(now, OVERDUE_AFTER)
        {
            self.fair_credit = cost;
            return Some((cost, write));
        }
        let (cost, (number, write)) = self.queue.pop()?;
        self.arrivals.remove(&number);
        self.fair_credit = self.fair_credit.saturating_sub(cost);
        Some((cost, write))
    }

    /// Removes the oldest write if it has waited for `age`. It is not charged to its connection's share.
    pub(super) fn pop_oldest(&mut self, now: Instant, age: Duration) -> Option<(u64, Write<T>)> {
        let oldest = self.arrivals.first_entry()?;
        if now.saturating_duration_since(oldest.get().0) < age {
            return None;
        }
        let (cost, (_, write)) = self.queue.pop_from(&oldest.remove().1)?;
        Some((cost, write))
    }
}
