//! Receive windows that grow with a client's bandwidth and delay, on memory that is lent from the `buffered` pool.
//!
//! Every connection may fill its base windows at any time, so they are small. A connection borrows more in two ways:
//!
//! - A message that exceeds its stream's window is *granted* the rest at once. That costs one further round trip, whatever its size.
//! - The windows of the whole connection grow to twice the bytes that arrive in one round trip, so that later requests do not wait.
//!
//! A loan counts against the pool from the moment that the client may use it. HTTP/2 cannot take back a connection window, so a loan
//! is repaid only as the client sends data, or when it disconnects. Loans therefore end well before the pool is full, and a client
//! that gets none still has its base windows.

use super::limits::base_windows;
use crate::runtime::budget::{MemoryBudget, Pool};
use reeve_http2::Connection;
use std::time::{Duration, Instant};

/// The largest connection window, as in grpc-go.
const MAX_WINDOW_BYTES: usize = 16 << 20;

/// Below this round-trip time, even the smallest base windows allow tens of MB/s, and a single read would pass for a full window.
const MIN_ROUND_TRIP: Duration = Duration::from_millis(1);

/// Windows return to their base size once the client has not needed them for this long.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether a message may be granted its missing `bytes`.
pub(super) fn may_grant(pool: &Pool, bytes: usize) -> bool {
    pool.used() + bytes <= pool.limit() / 2
}

/// Whether a throttled connection may borrow the window for the missing `bytes` of a message that has a reservation. The burst that
/// got it throttled may have taken the half of the pool that is for grants.
pub(super) fn may_finish(pool: &Pool, bytes: usize) -> bool {
    pool.used() + bytes <= pool.limit() / 4 * 3
}

/// Grown windows may be held for as long as their connection lasts, so they leave memory for the grants to other clients.
fn may_grow(pool: &Pool, bytes: usize) -> bool {
    pool.used() + bytes <= pool.limit() / 4
}

/// The receive windows of one connection while it is not throttled, in bytes.
#[derive(Debug)]
pub(super) struct Windows {
    base_stream: usize,
    base_connection: usize,
    /// A stream window needs to hold only one message.
    max_stream: usize,
    /// What the client needs in flight. Each window has this size, within its own bounds.
    size: usize,
    /// When the current round trip began, and the bytes that have arrived since.
    sample_started_at: Instant,
    sample_bytes: usize,
    /// When the client last sent enough to need the current windows.
    needed_at: Instant,
}

impl Windows {
    pub(super) fn new(budget: &MemoryBudget, max_message_bytes: usize, now: Instant) -> Self {
        let (stream, connection) = base_windows(budget);
        let (stream, connection) = (stream as usize, connection as usize);
        Windows {
            base_stream: stream,
            base_connection: connection,
            max_stream: max_message_bytes.max(stream),
            size: stream,
            sample_started_at: now,
            sample_bytes: 0,
            needed_at: now,
        }
    }

    pub(super) fn connection(&self) -> usize {
        self.size.max(self.base_connection)
    }

    pub(super) fn stream(&self) -> usize {
        self.size.min(self.max_stream)
    }

    /// The part of the connection window that exceeds the base window.
    #[inline]
    pub(super) fn lent_bytes(&self, connection: &Connection) -> usize {
        self.connection()
            .max(connection.connection_receive_window())
            - self.base_connection
    }

    /// Counts the bytes of one read. Returns whether the windows have grown.
    #[inline]
    pub(super) fn measure(
        &mut self,
        bytes: usize,
        round_trip: Duration,
        now: Instant,
        pool: &Pool,
    ) -> bool {
        if round_trip < MIN_ROUND_TRIP {
            return false;
        }
        if now >= self.sample_started_at + round_trip {
            (self.sample_started_at, self.sample_bytes) = (now, 0);
        }
        self.sample_bytes += bytes;
        if self.sample_bytes >= self.size / 4 {
            self.needed_at = now;
        }

        // A window is replenished once half of it is used, so a client that it limits may send no more than that half.
        let grows = self.sample_bytes >= self.size / 2
            && self.size < MAX_WINDOW_BYTES
            && may_grow(pool, self.size);
        if grows {
            self.size *= 2;
        }
        grows
    }

    /// Whether the windows are larger than the client has needed for a long time.
    pub(super) fn is_unused(&self, now: Instant) -> bool {
        self.size > self.base_stream && now >= self.needed_at + UNUSED_TIMEOUT
    }

    /// Returns to the base windows.
    pub(super) fn shrink(&mut self) {
        self.size = self.base_stream;
    }
}
