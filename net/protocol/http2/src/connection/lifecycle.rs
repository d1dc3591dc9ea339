//! The lifecycle of a connection: handshake, timeouts, keepalive and shutdown.

use super::{Config, Connection, Event, receive::Phase};
use crate::{
    error::{ConnectionError, ErrorCode},
    frame::{header, kind},
    limits::{HEADER_BLOCK_TIMEOUT, IDLE_PING_INTERVAL, MAX_PING_STRIKES},
    settings,
    streams::{CloseReason, StreamHandle, Streams},
};
use std::time::Duration;

/// The payload of the ping that follows the first GOAWAY of a graceful shutdown.
const SHUTDOWN_PING: [u8; 8] = *b"reeve-go";
/// The payload of keepalive pings.
const KEEPALIVE_PING: [u8; 8] = *b"reeve-ka";
/// The last-stream-ID field of the first GOAWAY. It is the maximum, so no stream is refused yet.
const MAX_STREAM_ID: u32 = (1 << 31) - 1;

/// The ping state of both sides.
#[derive(Debug)]
pub(super) struct Keepalive {
    accepted_at: Duration,
    last_received: Duration,
    /// When the server sent its unacknowledged keepalive ping.
    ping_sent_at: Option<Duration>,
    last_peer_ping: Option<Duration>,
    strikes: u32,
    /// Whether the server has sent HEADERS or DATA since the client's last ping. Clients legitimately ping in response to those
    /// frames.
    pub(super) sent_data_since_ping: bool,
    /// When output began to wait for the client, and the progress counter at that time.
    stalled: Option<(Duration, u64)>,
}

impl Keepalive {
    pub(super) fn new(now: Duration) -> Self {
        Keepalive {
            accepted_at: now,
            last_received: now,
            ping_sent_at: None,
            last_peer_ping: None,
            strikes: 0,
            sent_data_since_ping: false,
            stalled: None,
        }
    }

    #[inline]
    pub(super) fn received(&mut self, now: Duration) {
        self.last_received = now;
        self.ping_sent_at = None;
    }

    /// Applies grpc-go's ping policy: one ping per `min_ping_interval` while streams are open, and one per two hours otherwise.
    /// Each ping that comes sooner is a strike, and sending HEADERS or DATA clears the strikes. Returns false after more than two
    /// strikes.
    fn peer_ping(&mut self, now: Duration, config: &Config, streams: usize) -> bool {
        let before = self.last_peer_ping.replace(now);
        if std::mem::take(&mut self.sent_data_since_ping) {
            self.strikes = 0;
            return true;
        }
        let idle = streams == 0 && !config.permit_ping_without_stream;
        let interval = if idle {
            IDLE_PING_INTERVAL
        } else {
            config.min_ping_interval
        };
        if before.is_some_and(|before| now.saturating_sub(before) < interval) {
            self.strikes += 1;
        }
        self.strikes <= MAX_PING_STRIKES
    }
}

/// The progress of a graceful shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shutdown {
    /// Not begun.
    None,
    /// The first GOAWAY was sent. Streams that are already in flight are still served.
    Announced,
    /// The final GOAWAY was sent. New streams are ignored.
    Final,
}

impl Shutdown {
    pub(super) fn is_final(self) -> bool {
        self == Shutdown::Final
    }
}

impl Connection {
    /// Writes the server's SETTINGS and its initial connection window update.
    pub(super) fn write_server_preface(&mut self) {
        let buffer = self.output.buffer();
        settings::write_server_preface(
            self.config.max_concurrent_streams,
            self.config.stream_window,
            buffer,
        );
        self.raise_connection_window(self.connection_window as usize);
    }

    /// Removes a stream and releases everything that is accounted to it.
    #[inline]
    pub(super) fn remove_stream(&mut self, handle: StreamHandle, close_reason: CloseReason) {
        let Some(stream) = self.streams.remove(handle) else {
            return;
        };
        self.held_head_bytes -= stream.head_bytes;
        self.scheduler.leave(&stream, &self.streams);
        self.ended.push(handle.id(), close_reason);
        if close_reason == CloseReason::Complete {
            self.rate_limits.peer_resets.earn(1);
        }
    }

    /// Checks the timeouts and pings an idle client. Call it about once a second.
    ///
    /// # Errors
    /// The connection is closed because the handshake, a header block or a keepalive ping timed out.
    pub fn tick(&mut self, now: Duration) -> Result<(), ConnectionError> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        self.now = now;
        if let Err(error) = self.check_timeouts(now) {
            return Err(self.end(error));
        }
        self.track_stall(now);
        Ok(())
    }

    fn check_timeouts(&mut self, now: Duration) -> Result<(), ConnectionError> {
        let since = |before: Duration| now.saturating_sub(before);
        if self.phase != Phase::Open
            && since(self.keepalive.accepted_at) >= self.config.handshake_timeout
        {
            return Err(ConnectionError::new(
                ErrorCode::SETTINGS_TIMEOUT,
                "timed out waiting for the preface",
            ));
        }
        let pending = self.pending_block.as_ref();
        if pending.is_some_and(|pending| since(pending.since) >= HEADER_BLOCK_TIMEOUT) {
            return Err(ConnectionError::enhance_your_calm(
                "timed out waiting for the header block",
            ));
        }
        match self.keepalive.ping_sent_at {
            Some(sent) if since(sent) >= self.config.keepalive_timeout => Err(
                ConnectionError::new(ErrorCode::NO_ERROR, "keepalive ping not answered"),
            ),
            Some(_) => Ok(()),
            None => {
                if since(self.keepalive.last_received) >= self.config.keepalive_time {
                    self.keepalive.ping_sent_at = Some(now);
                    self.write_ping(0, KEEPALIVE_PING);
                }
                Ok(())
            }
        }
    }

    /// Records the time since which output has been waiting for the client without any progress.
    fn track_stall(&mut self, now: Duration) {
        let waiting = self.scheduler.has_waiters() || !self.output.is_empty();
        let progress = self.scheduler.progress();
        self.keepalive.stalled = match self.keepalive.stalled {
            _ if !waiting => None,
            Some((since, before)) if before == progress => Some((since, before)),
            _ => Some((now, progress)),
        };
    }

    /// The time since which responses have been stalled because the client opens no window or does not read, as observed by
    /// [`Connection::tick`]. This crate's memory stays bounded during a stall. The application decides how long to wait, based on
    /// the memory that it holds for those responses.
    pub fn stalled_since(&self) -> Option<Duration> {
        self.keepalive.stalled.map(|(since, _)| since)
    }

    /// Sends a PING; [`Event::Pong`] follows.
    pub fn ping(&mut self, payload: [u8; 8]) {
        if self.error.is_none() {
            self.write_ping(0, payload);
        }
    }

    pub(super) fn write_ping(&mut self, flags: u8, payload: [u8; 8]) {
        let buffer = self.output.buffer();
        buffer.extend(header(8, kind::PING, flags, 0));
        buffer.extend(payload);
    }

    pub(super) fn pong(&mut self, payload: [u8; 8], events: &mut Vec<Event>) {
        match payload {
            SHUTDOWN_PING if self.shutdown == Shutdown::Announced => self.finish_shutdown(),
            KEEPALIVE_PING => {}
            _ => events.push(Event::Pong { payload }),
        }
    }

    pub(super) fn check_ping_policy(&mut self) -> Result<(), ConnectionError> {
        if self
            .keepalive
            .peer_ping(self.now, &self.config, self.streams.len())
        {
            return Ok(());
        }
        Err(ConnectionError::enhance_your_calm("too_many_pings"))
    }

    /// Starts a graceful shutdown by telling the client to open no more streams. Streams that are already in flight are still
    /// served. Later ones are ignored once the client has acknowledged a ping, or once the application calls
    /// [`Connection::finish_shutdown`].
    pub fn shut_down(&mut self) {
        if self.error.is_none() && self.shutdown == Shutdown::None {
            self.shutdown = Shutdown::Announced;
            self.write_go_away(MAX_STREAM_ID, ErrorCode::NO_ERROR, "");
            self.write_ping(0, SHUTDOWN_PING);
        }
    }

    /// Sends the final GOAWAY of a graceful shutdown. Streams after the last one seen are ignored.
    pub fn finish_shutdown(&mut self) {
        if self.error.is_none() && self.shutdown != Shutdown::Final {
            self.shutdown = Shutdown::Final;
            self.write_go_away(self.last_stream, ErrorCode::NO_ERROR, "");
        }
    }

    /// Whether a graceful shutdown is complete, so that the socket can be closed once the output is written.
    pub fn is_drained(&self) -> bool {
        self.shutdown.is_final() && self.streams.len() == 0
    }

    /// Closes the connection immediately with GOAWAY, and drops all streams.
    pub fn close(&mut self, code: ErrorCode, reason: &'static str) -> ConnectionError {
        match &self.error {
            Some(error) => error.clone(),
            None => self.end(ConnectionError::new(code, reason)),
        }
    }

    /// Writes the last GOAWAY and drops all state.
    #[cold]
    pub(super) fn end(&mut self, error: ConnectionError) -> ConnectionError {
        self.write_go_away(self.last_stream, error.code, error.reason);
        self.error = Some(error.clone());
        self.streams = Streams::default();
        self.scheduler = Default::default();
        self.partial = Vec::new();
        self.incoming = None;
        self.pending_block = None;
        self.held_head_bytes = 0;
        error
    }

    fn write_go_away(&mut self, last_stream: u32, code: ErrorCode, reason: &str) {
        let buffer = self.output.buffer();
        buffer.extend(header(8 + reason.len(), kind::GOAWAY, 0, 0));
        buffer.extend(last_stream.to_be_bytes());
        buffer.extend(code.0.to_be_bytes());
        buffer.extend_from_slice(reason.as_bytes());
    }
}
