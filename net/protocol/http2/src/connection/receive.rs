//! Parses input bytes into frames.

use super::{Connection, Event};
use crate::{
    error::ConnectionError,
    frame::{FrameHeader, HEADER_BYTES, PREFACE, flag, kind},
    limits::{MAX_FRAME_BYTES, OUTPUT_LIMIT_BYTES},
};
use std::time::Duration;

/// A buffer for partial frames is kept up to this capacity.
const KEPT_PARTIAL_BYTES: usize = 1_024;

/// The progress of the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// This many bytes of the preface have arrived.
    Preface(usize),
    /// The next frame must be the client's SETTINGS.
    Settings,
    /// The handshake is complete.
    Open,
}

impl Connection {
    /// Processes all of `input` and appends the resulting events to `events`.
    ///
    /// Frames may be split anywhere between calls. DATA is not copied: [`Event::Data`] holds ranges of `input`, so the application
    /// must handle the events before it reuses the buffer.
    ///
    /// # Errors
    /// The connection is closed. `events` holds the events before the error, but their stream handles are no longer valid.
    ///
    /// # Panics
    /// If `input` is 4 GiB or longer.
    pub fn receive(
        &mut self,
        now: Duration,
        input: &[u8],
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        assert!(
            u32::try_from(input.len()).is_ok(),
            "input must be under 4 GiB"
        );
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        self.now = now;
        if !input.is_empty() {
            self.keepalive.received(now);
        }
        if let Err(error) = self.handle_input(input, events) {
            return Err(self.end(error));
        }
        self.credit_connection();
        self.resume(events);
        Ok(())
    }

    fn handle_input(
        &mut self,
        input: &[u8],
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        let mut at = self.handle_preface(input)?;
        while at < input.len() {
            at = if self.incoming.is_some() {
                self.handle_data(input, at, events)?
            } else if self.partial.is_empty() {
                self.handle_frame(input, at, events)?
            } else {
                self.handle_partial_frame(input, at, events)?
            };
        }
        if self.output.len() > OUTPUT_LIMIT_BYTES {
            return Err(ConnectionError::enhance_your_calm("responses_not_read"));
        }
        Ok(())
    }

    fn handle_preface(&mut self, input: &[u8]) -> Result<usize, ConnectionError> {
        let Phase::Preface(seen) = self.phase else {
            return Ok(0);
        };
        let expected = PREFACE.get(seen..).unwrap_or_default();
        let taken = expected.len().min(input.len());
        if expected.get(..taken) != input.get(..taken) {
            return Err(ConnectionError::protocol(
                "not an HTTP/2 connection preface",
            ));
        }
        let seen = seen + taken;
        self.phase = if seen == PREFACE.len() {
            Phase::Settings
        } else {
            Phase::Preface(seen)
        };
        Ok(taken)
    }

    /// Processes the frame that starts at `at`, or buffers it if it is incomplete. Returns the new position in `input`.
    fn handle_frame(
        &mut self,
        input: &[u8],
        at: usize,
        events: &mut Vec<Event>,
    ) -> Result<usize, ConnectionError> {
        let rest = input.get(at..).unwrap_or_default();
        let Some(frame) = FrameHeader::parse(rest) else {
            self.partial.extend_from_slice(rest);
            return Ok(input.len());
        };
        self.check_frame(&frame)?;
        if frame.kind == kind::DATA {
            self.begin_data(&frame, events)?;
            return Ok(at + HEADER_BYTES);
        }
        match rest.get(HEADER_BYTES..HEADER_BYTES + frame.length) {
            Some(payload) => {
                self.frame(&frame, payload, events)?;
                Ok(at + HEADER_BYTES + frame.length)
            }
            None => {
                self.partial.extend_from_slice(rest);
                Ok(input.len())
            }
        }
    }

    /// Continues a frame that started in earlier input.
    fn handle_partial_frame(
        &mut self,
        input: &[u8],
        mut at: usize,
        events: &mut Vec<Event>,
    ) -> Result<usize, ConnectionError> {
        if self.partial.len() < HEADER_BYTES {
            at = self.fill_partial(input, at, HEADER_BYTES);
            let Some(frame) = FrameHeader::parse(&self.partial) else {
                return Ok(at);
            };
            self.check_frame(&frame)?;
            if frame.kind == kind::DATA {
                self.partial.clear();
                self.begin_data(&frame, events)?;
                return Ok(at);
            }
        }
        let Some(frame) = FrameHeader::parse(&self.partial) else {
            unreachable!("the frame header must be complete");
        };
        at = self.fill_partial(input, at, HEADER_BYTES + frame.length);
        if self.partial.len() < HEADER_BYTES + frame.length {
            return Ok(at);
        }
        let mut partial = std::mem::take(&mut self.partial);
        let payload = partial.get(HEADER_BYTES..).unwrap_or_default();
        self.frame(&frame, payload, events)?;
        if partial.capacity() <= KEPT_PARTIAL_BYTES {
            partial.clear();
            self.partial = partial;
        }
        Ok(at)
    }

    /// Copies from `input` until `partial` is `length` bytes long; returns where it stopped.
    fn fill_partial(&mut self, input: &[u8], at: usize, length: usize) -> usize {
        let rest = input.get(at..).unwrap_or_default();
        let taken = rest.len().min(length - self.partial.len());
        self.partial
            .extend_from_slice(rest.get(..taken).unwrap_or_default());
        at + taken
    }

    /// The checks that need only the frame header.
    #[inline]
    fn check_frame(&mut self, frame: &FrameHeader) -> Result<(), ConnectionError> {
        if frame.length > MAX_FRAME_BYTES {
            return Err(ConnectionError::frame_size(
                "a frame is larger than SETTINGS_MAX_FRAME_SIZE",
            ));
        }
        if self.phase != Phase::Open {
            if frame.kind != kind::SETTINGS || frame.has(flag::ACK) {
                return Err(ConnectionError::protocol("the first frame is not SETTINGS"));
            }
            self.phase = Phase::Open;
        }
        if let Some(pending) = &self.pending_block
            && (frame.kind != kind::CONTINUATION || frame.stream != pending.id())
        {
            return Err(ConnectionError::protocol("a header block is interrupted"));
        }
        Ok(())
    }

    #[inline]
    fn frame(
        &mut self,
        frame: &FrameHeader,
        payload: &[u8],
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        match frame.kind {
            kind::HEADERS => self.headers(frame, payload, events),
            kind::WINDOW_UPDATE => self.window_update(frame, payload, events),
            kind::CONTINUATION => self.continuation(frame, payload, events),
            kind::RST_STREAM => self.rst_stream(frame, payload, events),
            kind::SETTINGS => self.settings(frame, payload),
            kind::PING => self.ping_frame(frame, payload, events),
            kind::GOAWAY => self.go_away_frame(frame, payload, events),
            kind::PRIORITY => self.priority(frame, payload, events),
            kind::PUSH_PROMISE => Err(ConnectionError::protocol("a client cannot push")),
            _ => self.charge_control_frame(),
        }
    }

    /// Charges a frame without useful payload to the rate limit for control frames.
    #[inline]
    pub(super) fn charge_control_frame(&mut self) -> Result<(), ConnectionError> {
        self.rate_limits
            .control
            .take(self.now)
            .map_err(ConnectionError::enhance_your_calm)
    }
}
