//! Per-connection limits and timeouts of the client port.

use crate::runtime::budget::MemoryBudget;
use crate::runtime::transport::Traffic;
use reeve_http2::Config;
use std::time::Duration;

/// Limits of each connection.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    /// Largest request message in bytes.
    pub(crate) max_message_bytes: usize,
    /// Calls that may be open at once.
    pub(crate) max_concurrent_streams: u32,
    /// A ping that arrives sooner than this after the previous one is a violation, and repeated violations close the connection
    /// (`--grpc-keepalive-min-time`).
    pub(crate) ping_min_interval: Duration,
    /// A connection that is idle for this long is pinged (`--grpc-keepalive-interval`). Zero disables these pings.
    pub(crate) ping_after_idle: Duration,
    /// A ping must be acknowledged within this time (`--grpc-keepalive-timeout`).
    pub(crate) ping_timeout: Duration,
    /// A client must send a valid preface or request within this time after connecting.
    pub(crate) handshake_timeout: Duration,
    /// The TLS handshake must finish within this time.
    pub(crate) encryption_timeout: Duration,
    /// The header of an HTTP/1 request must be complete within this time.
    pub(crate) header_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            max_message_bytes: 1_572_864 + 512 * 1024,
            max_concurrent_streams: DEFAULT_CONCURRENT_STREAMS,
            ping_min_interval: Duration::from_secs(5),
            ping_after_idle: Duration::from_secs(2 * 3600),
            ping_timeout: Duration::from_secs(20),
            handshake_timeout: Duration::from_secs(120),
            encryption_timeout: Duration::from_secs(10),
            header_timeout: Duration::from_secs(300),
        }
    }
}

impl Limits {
    /// The configuration of the HTTP/2 state machine for these limits.
    pub(super) fn connection(&self, budget: &MemoryBudget, traffic: Traffic) -> Config {
        let (stream_window, connection_window) = base_windows(budget);
        // On a TLS port that also serves HTTP, etcd neither sends pings nor restricts them, and clients have come to rely on that.
        let is_lenient = traffic != Traffic::Grpc;
        let never = is_lenient || self.ping_after_idle.is_zero();
        Config {
            max_concurrent_streams: self.max_concurrent_streams,
            stream_window,
            connection_window,
            held_head_bytes: HELD_HEAD_BYTES,
            min_ping_interval: if is_lenient {
                Duration::ZERO
            } else {
                self.ping_min_interval
            },
            permit_ping_without_stream: is_lenient,
            keepalive_time: if never {
                Duration::MAX
            } else {
                self.ping_after_idle
            },
            keepalive_timeout: self.ping_timeout,
            handshake_timeout: self.handshake_timeout,
        }
    }
}

/// The default limit on open calls per connection, far above what clients use. etcd has no default limit, so one connection can
/// exhaust its memory.
pub(crate) const DEFAULT_CONCURRENT_STREAMS: u32 = 16_384;

/// The base receive window of each stream, in bytes. It limits how much a client can send before the handler reads it.
pub(super) const STREAM_WINDOW: u32 = 256 * 1024;

/// The base receive window of a connection, in bytes.
const CONNECTION_WINDOW: u32 = 2 * 1024 * 1024;

/// If the memory pool for buffered requests is smaller than this, the windows are smaller too, because every connection can fill
/// its windows before it is throttled. The connection window is then this fraction of the pool, and at least one stream window.
const SMALL_POOL_BYTES: usize = 64 * 1024 * 1024;
const SMALL_WINDOWS_PER_POOL: usize = 256;
const SMALL_STREAM_WINDOW: u32 = 64 * 1024;

/// The receive windows of a stream and of a connection, before they [grow](super::windows).
pub(super) fn base_windows(budget: &MemoryBudget) -> (u32, u32) {
    let pool = budget.buffered.limit();
    if pool < SMALL_POOL_BYTES {
        let connection = (pool / SMALL_WINDOWS_PER_POOL) as u32;
        (SMALL_STREAM_WINDOW, connection.max(SMALL_STREAM_WINDOW))
    } else {
        (STREAM_WINDOW, CONNECTION_WINDOW)
    }
}

/// The limit on the memory for the request headers of a connection's open calls. Identical headers are stored once. The limit is
/// high enough for the maximum number of calls, each with a few unique headers.
const HELD_HEAD_BYTES: usize = 8 * 1024 * 1024;

/// With this many bytes of unary responses unread, further calls of the connection wait.
pub(super) const UNSENT_HIGH_WATER: usize = 16 * 1024 * 1024;

/// Replaces [`UNSENT_HIGH_WATER`] while the memory budget for responses is exhausted.
pub(super) const UNSENT_LOW_WATER: usize = 256 * 1024;

/// The number of responses, of up to 256 KiB each, that may be built concurrently for one connection. This bounds how far a client
/// that does not read can exceed the high-water mark.
pub(super) const MAX_RESPONSES_IN_PROGRESS: usize = 64;

/// The limit on one connection's use of each memory pool for requests: this many bytes or half of the pool, whichever is smaller.
pub(super) const CONNECTION_SHARE_BYTES: usize = 32 * 1024 * 1024;
