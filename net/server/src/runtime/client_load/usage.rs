//! The usage counters of one connection. Only the connection's reactor updates them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct Usage {
    requests: AtomicU64,
    writes: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    queue_microseconds: AtomicU64,
}

/// The values of the counters, or their increase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) requests: u64,
    pub(crate) writes: u64,
    pub(crate) received_bytes: u64,
    pub(crate) sent_bytes: u64,
    pub(crate) queue_microseconds: u64,
}

impl Totals {
    /// Combines each counter with the same counter of `other`.
    pub(crate) fn combine(self, other: Totals, combine: fn(u64, u64) -> u64) -> Totals {
        Totals {
            requests: combine(self.requests, other.requests),
            writes: combine(self.writes, other.writes),
            received_bytes: combine(self.received_bytes, other.received_bytes),
            sent_bytes: combine(self.sent_bytes, other.sent_bytes),
            queue_microseconds: combine(self.queue_microseconds, other.queue_microseconds),
        }
    }
}

/// There is only one writer, so this needs no atomic read-modify-write.
#[inline]
fn add(counter: &AtomicU64, amount: u64) {
    let sum = counter.load(Ordering::Relaxed).wrapping_add(amount);
    counter.store(sum, Ordering::Relaxed);
}

impl Usage {
    #[inline]
    pub(crate) fn add_request(&self) {
        add(&self.requests, 1);
    }

    pub(super) fn add_write(&self, queue_time: Duration) {
        add(&self.writes, 1);
        add(&self.queue_microseconds, queue_time.as_micros() as u64);
    }

    pub(crate) fn add_received(&self, bytes: usize) {
        add(&self.received_bytes, bytes as u64);
    }

    pub(crate) fn add_sent(&self, bytes: usize) {
        add(&self.sent_bytes, bytes as u64);
    }

    pub(crate) fn totals(&self) -> Totals {
        Totals {
            requests: self.requests.load(Ordering::Relaxed),
            writes: self.writes.load(Ordering::Relaxed),
            received_bytes: self.received_bytes.load(Ordering::Relaxed),
            sent_bytes: self.sent_bytes.load(Ordering::Relaxed),
            queue_microseconds: self.queue_microseconds.load(Ordering::Relaxed),
        }
    }
}
