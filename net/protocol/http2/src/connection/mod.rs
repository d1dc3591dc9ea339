//! The connection state machine, its configuration and its events.

mod control;
mod data;
mod headers;
mod lifecycle;
mod receive;
mod scheduler;
mod send;

use crate::{
    error::{ConnectionError, ErrorCode},
    field::Field,
    head::{HeadReader, RequestHead},
    hpack::ResponseEncoder,
    limits::RateLimits,
    output::Output,
    settings::PeerSettings,
    streams::{ClosedStreams, StreamHandle, Streams},
};
use data::IncomingData;
use headers::PendingBlock;
use lifecycle::{Keepalive, Shutdown};
use receive::Phase;
use scheduler::Scheduler;
use std::{ops::Range, rc::Rc, time::Duration};

/// The settings that an application may choose. The fixed limits are in [`limits`](crate::limits).
#[derive(Clone, Debug)]
pub struct Config {
    /// The number of streams that a client may have open at once; more are refused with REFUSED_STREAM. Each open stream uses about
    /// 100 bytes in this crate.
    pub max_concurrent_streams: u32,
    /// Bytes that a client may send on a stream before the application grants more; 65,535 to 2^31-1.
    pub stream_window: u32,
    /// Bytes that a client may have in flight on all streams together; 65,535 to 2^31-1.
    pub connection_window: u32,
    /// The limit, in bytes, on the memory for the request headers of all open streams. Above it, new streams are refused. Requests
    /// that repeat earlier headers share them and do not count.
    pub held_head_bytes: usize,
    /// Client pings at shorter intervals violate the ping policy (etcd: 5 s).
    pub min_ping_interval: Duration,
    /// Whether the client may ping every `min_ping_interval` while it has no open stream (etcd: false).
    pub permit_ping_without_stream: bool,
    /// The client is pinged after being idle for this long; [`Duration::MAX`] disables that.
    pub keepalive_time: Duration,
    /// The connection is closed if that ping is not acknowledged within this time.
    pub keepalive_timeout: Duration,
    /// A client must send its preface and SETTINGS within this time.
    pub handshake_timeout: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            max_concurrent_streams: 4_096,
            stream_window: 64 * 1024,
            connection_window: 1024 * 1024,
            held_head_bytes: 512 * 1024,
            min_ping_interval: Duration::from_secs(5),
            permit_ping_without_stream: false,
            keepalive_time: Duration::from_secs(2 * 60 * 60),
            keepalive_timeout: Duration::from_secs(20),
            handshake_timeout: Duration::from_secs(5),
        }
    }
}

/// A range of the input that was passed to [`Connection::receive`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    start: u32,
    end: u32,
}

impl Piece {
    const EMPTY: Piece = Piece { start: 0, end: 0 };

    /// The range as an index into the input.
    #[inline]
    pub fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }

    /// Length in bytes.
    #[inline]
    pub fn len(self) -> usize {
        (self.end - self.start) as usize
    }

    /// Whether the range is empty.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.start == self.end
    }
}

/// An event for the application to handle.
#[derive(Clone, Debug)]
pub enum Event {
    /// A request; its stream is open.
    Request {
        /// The stream on which to respond.
        stream: StreamHandle,
        /// The request headers.
        head: Rc<RequestHead>,
        /// The unparsed `grpc-timeout` header.
        timeout: Option<Rc<Field>>,
        /// There is no body.
        end_stream: bool,
    },
    /// A part of a request body. The bytes are in the caller's input and are not copied.
    Data {
        /// The stream.
        stream: StreamHandle,
        /// The position in the input. It may be empty at the end of the stream.
        piece: Piece,
        /// The body ends here.
        end_stream: bool,
    },
    /// The stream was reset, either by the client or because of a client error. The handle is no longer valid.
    Reset {
        /// The stream.
        stream: StreamHandle,
        /// The error code of the reset.
        code: ErrorCode,
    },
    /// The stream may send again with [`Connection::send_data`]. Capacity that it does not use before the next call of
    /// [`Connection::resume`] or [`Connection::receive`] goes to other streams.
    WindowOpened {
        /// The stream.
        stream: StreamHandle,
    },
    /// The acknowledgement of a [`Connection::ping`].
    Pong {
        /// The payload of that ping.
        payload: [u8; 8],
    },
    /// The client will open no more streams.
    PeerGoAway {
        /// The error code of its GOAWAY.
        code: ErrorCode,
    },
}

/// The stream is no longer open: its response is complete, it was reset, or the connection is closed. No cleanup is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stream is no longer open")]
pub struct StreamClosed;

/// The server side of one HTTP/2 connection.
///
/// The [crate documentation](crate) describes how an application drives it. All times are durations since an origin that the
/// application chooses, and must be monotonic.
#[derive(Debug)]
pub struct Connection {
    config: Config,
    now: Duration,
    phase: Phase,
    error: Option<ConnectionError>,
    rate_limits: RateLimits,
    keepalive: Keepalive,
    shutdown: Shutdown,

    /// An incomplete frame of any type except DATA.
    partial: Vec<u8>,
    incoming: Option<IncomingData>,
    pending_block: Option<PendingBlock>,
    heads: HeadReader,
    held_head_bytes: usize,

    streams: Streams,
    ended: ClosedStreams,
    /// The highest stream ID seen.
    last_stream: u32,

    receive_window: i64,
    /// The size to which `receive_window` is replenished.
    connection_window: u32,
    window_updates_paused: bool,
    /// The receive window of a new stream, as last announced.
    stream_window: u32,
    /// SETTINGS that the client has not acknowledged.
    unacknowledged_settings: u32,
    /// The client may not yet know that the stream windows were reduced.
    awaits_smaller_window_ack: bool,
    /// When the server's preface was written, and how long the client took to acknowledge it.
    accepted_at: Duration,
    round_trip: Option<Duration>,

    peer: PeerSettings,
    encoder: ResponseEncoder,
    send_window: i64,
    scheduler: Scheduler,
    output: Output,
}

impl Connection {
    /// Creates a connection that was accepted at `now`, with the server's SETTINGS already in the output.
    ///
    /// # Panics
    /// If a window in `config` is out of range.
    pub fn new(config: Config, now: Duration) -> Self {
        let windows = 65_535..=(1 << 31) - 1;
        assert!(
            windows.contains(&config.stream_window),
            "stream window out of range"
        );
        assert!(
            windows.contains(&config.connection_window),
            "connection window out of range"
        );
        let mut connection = Connection {
            now,
            phase: Phase::Preface(0),
            error: None,
            rate_limits: RateLimits::new(now),
            keepalive: Keepalive::new(now),
            shutdown: Shutdown::None,
            partial: Vec::new(),
            incoming: None,
            pending_block: None,
            heads: HeadReader::new(),
            held_head_bytes: 0,
            streams: Streams::default(),
            ended: ClosedStreams::default(),
            last_stream: 0,
            receive_window: 65_535,
            connection_window: config.connection_window,
            window_updates_paused: false,
            stream_window: config.stream_window,
            unacknowledged_settings: 1,
            awaits_smaller_window_ack: false,
            accepted_at: now,
            round_trip: None,
            peer: PeerSettings::default(),
            encoder: ResponseEncoder::new(),
            send_window: 65_535,
            scheduler: Scheduler::default(),
            output: Output::default(),
            config,
        };
        connection.write_server_preface();
        connection
    }

    /// Bytes for the socket. The application writes them once per iteration of its event loop, drops what was written with
    /// [`Output::written`], and then calls [`Connection::resume`].
    #[inline]
    pub fn output(&mut self) -> &mut Output {
        &mut self.output
    }

    /// Open streams.
    pub fn open_streams(&self) -> usize {
        self.streams.len()
    }

    /// Whether the stream is still open.
    pub fn is_open(&self, stream: StreamHandle) -> bool {
        self.streams.get(stream).is_some()
    }

    /// The time that the client took to acknowledge the server's first SETTINGS; `None` until it has.
    #[inline]
    pub fn round_trip(&self) -> Option<Duration> {
        self.round_trip
    }

    /// Why the connection was closed, if it was.
    pub fn error(&self) -> Option<&ConnectionError> {
        self.error.as_ref()
    }

    /// Whether the application should read more input. False while too much output waits for the client.
    pub fn wants_input(&self) -> bool {
        self.error.is_none() && self.output.len() < crate::limits::OUTPUT_HIGH_WATER_BYTES
    }
}
