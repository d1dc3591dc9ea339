//! Incoming DATA frames and the receive windows.

use super::{Connection, Event, Piece, StreamClosed};
use crate::{
    error::{ConnectionError, ErrorCode},
    frame::{FrameHeader, MAX_WINDOW, flag, header, kind},
    limits::MIN_DATA_BYTES,
    settings,
    streams::{CloseReason, StreamHandle},
};

/// A DATA frame that is being received. Its payload is passed on as it arrives, without buffering.
#[derive(Debug)]
pub(super) struct IncomingData {
    /// The receiving stream; `None` if the payload is discarded.
    stream: Option<StreamHandle>,
    /// The pad length byte has not arrived yet.
    padded: bool,
    /// The remaining payload bytes. While `padded` is set, this includes the padding.
    left: usize,
    padding_left: usize,
    end_stream: bool,
}

impl Connection {
    /// Validates the header of a DATA frame and charges it to the windows.
    #[inline]
    pub(super) fn begin_data(
        &mut self,
        frame: &FrameHeader,
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        let length = frame.length;
        self.receive_window -= length as i64;
        if self.receive_window < 0 {
            return Err(ConnectionError::flow_control(
                "more DATA than the connection window",
            ));
        }
        if frame.has(flag::PADDED) && length == 0 {
            return Err(ConnectionError::frame_size(
                "DATA without its padding length",
            ));
        }
        let end_stream = frame.has(flag::END_STREAM);
        if length < MIN_DATA_BYTES && !end_stream {
            self.charge_tiny_data(frame.stream)?;
        }
        let stream = self.data_stream(frame, events)?;
        let padded = frame.has(flag::PADDED);
        let incoming = IncomingData {
            stream,
            padded,
            left: length,
            padding_left: 0,
            end_stream,
        };
        if length > 0 {
            self.incoming = Some(incoming);
            return Ok(());
        }
        match stream {
            Some(stream) if end_stream => self.end_of_body(stream, Piece::EMPTY, events),
            _ => Ok(()),
        }
    }

    /// Counts a tiny DATA frame as a control frame, unless it is the first one of an open stream. While the connection window is
    /// exhausted, Rust's hyper library starts every request body with a frame of one byte.
    #[cold]
    fn charge_tiny_data(&mut self, id: u32) -> Result<(), ConnectionError> {
        let handle = self.streams.find(id);
        if let Some(stream) = handle.and_then(|handle| self.streams.get_mut(handle))
            && !std::mem::replace(&mut stream.had_tiny_data, true)
        {
            return Ok(());
        }
        self.charge_control_frame()
    }

    /// The stream that receives the payload of a DATA frame, if any.
    #[inline]
    fn data_stream(
        &mut self,
        frame: &FrameHeader,
        events: &mut Vec<Event>,
    ) -> Result<Option<StreamHandle>, ConnectionError> {
        let handle = self.streams.find(frame.stream);
        let Some((handle, stream)) =
            handle.and_then(|handle| Some((handle, self.streams.get_mut(handle)?)))
        else {
            self.data_without_stream(frame.stream)?;
            return Ok(None);
        };
        stream.receive_window -= frame.length as i64;
        let error_code = if stream.remote_ended {
            ErrorCode::STREAM_CLOSED
        } else if stream.receive_window < 0 && frame.length > 0 && !self.awaits_smaller_window_ack {
            ErrorCode::FLOW_CONTROL_ERROR
        } else {
            return Ok(Some(handle));
        };
        self.stream_error(handle, error_code, events)?;
        Ok(None)
    }

    #[cold]
    fn data_without_stream(&mut self, id: u32) -> Result<(), ConnectionError> {
        if id == 0 || id > self.last_stream || id.is_multiple_of(2) {
            return Err(ConnectionError::protocol(
                "DATA on a stream that is not open",
            ));
        }
        match self.ended.find(id) {
            Some(CloseReason::Complete) => Err(ConnectionError::new(
                ErrorCode::STREAM_CLOSED,
                "DATA after the end of the stream",
            )),
            Some(CloseReason::PeerReset) => {
                self.rate_limits
                    .provoked_resets
                    .take(self.now)
                    .map_err(ConnectionError::enhance_your_calm)?;
                self.write_rst(id, ErrorCode::STREAM_CLOSED);
                Ok(())
            }
            Some(CloseReason::OwnReset) | None => self.charge_control_frame(),
        }
    }

    /// Delivers the available part of the payload. Returns the new position in `input`.
    #[inline]
    pub(super) fn handle_data(
        &mut self,
        input: &[u8],
        mut at: usize,
        events: &mut Vec<Event>,
    ) -> Result<usize, ConnectionError> {
        let Some(incoming) = &mut self.incoming else {
            unreachable!("a DATA frame must be in progress");
        };
        if incoming.padded {
            let padding = usize::from(input.get(at).copied().unwrap_or_default());
            at += 1;
            incoming.padded = false;
            let Some(left) = (incoming.left - 1).checked_sub(padding) else {
                return Err(ConnectionError::protocol("more padding than payload"));
            };
            (incoming.left, incoming.padding_left) = (left, padding);
            let stream = incoming.stream;
            self.return_padding(stream, padding, left, events)?;
            return Ok(at);
        }
        if incoming.left == 0 {
            let skipped = incoming.padding_left.min(input.len() - at);
            incoming.padding_left -= skipped;
            self.finish_data();
            return Ok(at + skipped);
        }
        let payload_bytes = incoming.left.min(input.len() - at);
        incoming.left -= payload_bytes;
        let (stream, last) = (incoming.stream, incoming.left == 0);
        let end_stream = last && incoming.end_stream;
        let piece = Piece {
            start: at as u32,
            end: (at + payload_bytes) as u32,
        };
        self.finish_data();
        if let Some(stream) = stream {
            self.deliver(stream, piece, end_stream, events)?;
        }
        Ok(at + payload_bytes)
    }

    /// Returns the flow-control credit for padding to the client, because the application never sees padding.
    fn return_padding(
        &mut self,
        stream: Option<StreamHandle>,
        padding: usize,
        left: usize,
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        let end_stream = self
            .incoming
            .as_ref()
            .is_some_and(|incoming| incoming.end_stream);
        self.finish_data();
        let Some(stream) = stream else { return Ok(()) };
        if left < MIN_DATA_BYTES && !end_stream {
            self.charge_control_frame()?;
        }
        // A closed stream needs no window.
        let _ = self.consumed(stream, padding + 1);
        if left == 0 && end_stream && self.is_open(stream) {
            return self.end_of_body(stream, Piece::EMPTY, events);
        }
        Ok(())
    }

    #[inline]
    fn finish_data(&mut self) {
        let done = |incoming: &IncomingData| incoming.left == 0 && incoming.padding_left == 0;
        if self.incoming.as_ref().is_some_and(done) {
            self.incoming = None;
        }
    }

    #[inline]
    fn deliver(
        &mut self,
        handle: StreamHandle,
        piece: Piece,
        end_stream: bool,
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        // The application may have finished or reset the stream since the frame began.
        let Some(stream) = self.streams.get_mut(handle) else {
            return Ok(());
        };
        if let Some(left) = &mut stream.content_left {
            let Some(rest) = left.checked_sub(piece.len() as u64) else {
                return self.stream_error(handle, ErrorCode::PROTOCOL_ERROR, events);
            };
            *left = rest;
        }
        if end_stream {
            return self.end_of_body(handle, piece, events);
        }
        events.push(Event::Data {
            stream: handle,
            piece,
            end_stream: false,
        });
        Ok(())
    }

    /// Handles END_STREAM. The body's length must match any `content-length`.
    #[inline]
    pub(super) fn end_of_body(
        &mut self,
        handle: StreamHandle,
        piece: Piece,
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        let Some(stream) = self.streams.get_mut(handle) else {
            return Ok(());
        };
        if stream.content_left.is_some_and(|left| left > 0) {
            return self.stream_error(handle, ErrorCode::PROTOCOL_ERROR, events);
        }
        stream.remote_ended = true;
        events.push(Event::Data {
            stream: handle,
            piece,
            end_stream: true,
        });
        Ok(())
    }

    /// Replenishes the connection window, in batches.
    #[inline]
    pub(super) fn credit_connection(&mut self) {
        let used = i64::from(self.connection_window) - self.receive_window;
        if used >= i64::from(self.config.connection_window / 2) {
            self.raise_connection_window(self.connection_window as usize);
        }
    }

    /// Raises the connection window to `bytes` once, if it is smaller and window updates are not paused.
    pub fn raise_connection_window(&mut self, bytes: usize) {
        // Until the client acknowledges smaller stream windows, only the connection window limits what it sends.
        let is_paused = self.window_updates_paused || self.awaits_smaller_window_ack;
        let target_window = i64::try_from(bytes).unwrap_or(MAX_WINDOW).min(MAX_WINDOW);
        let credit = target_window - self.receive_window;
        if credit > 0 && !is_paused && self.error.is_none() {
            self.receive_window = target_window;
            self.write_window_update(0, credit as u32);
        }
    }

    /// Bytes that the client may still send on all streams together.
    #[inline]
    pub fn connection_receive_window(&self) -> usize {
        usize::try_from(self.receive_window).unwrap_or_default()
    }

    /// Stops or resumes replenishing the connection window. The application stops it when its memory for requests is exhausted.
    /// Data in flight, at most [`Config::connection_window`](super::Config::connection_window), still arrives.
    pub fn pause_window_updates(&mut self, paused: bool) {
        self.window_updates_paused = paused;
        self.credit_connection();
    }

    /// Changes the initial receive window of all streams, open and future. Open streams are adjusted by the difference to the
    /// previous value (RFC 9113, section 6.9.2). With a small window, the application rather than the client chooses which streams
    /// may finish their messages: see [`Connection::raise_window`]. The client can still send up to one connection window of DATA
    /// under the old value. No stream's window may be so large that an increase takes it beyond 2^31-1.
    ///
    /// From now on, the connection window is replenished to `connection_bytes`.
    pub fn resize_windows(&mut self, stream_bytes: u32, connection_bytes: u32) {
        self.config.stream_window = self.config.stream_window.max(stream_bytes);
        self.announce_stream_window(stream_bytes);
        self.connection_window = connection_bytes;
        self.credit_connection();
    }

    fn announce_stream_window(&mut self, bytes: u32) {
        let difference = i64::from(bytes) - i64::from(self.stream_window);
        if difference == 0 || self.error.is_some() {
            return;
        }
        self.stream_window = bytes;
        for (_, stream) in self.streams.iter_mut() {
            stream.receive_window += difference;
        }
        self.unacknowledged_settings = self.unacknowledged_settings.saturating_add(1);
        self.awaits_smaller_window_ack |= difference < 0;
        settings::announce_window(bytes, self.output.buffer());
    }

    /// Raises the receive window of a stream to `bytes`, if it is smaller.
    ///
    /// # Errors
    /// The stream is no longer open.
    pub fn raise_window(&mut self, stream: StreamHandle, bytes: usize) -> Result<(), StreamClosed> {
        let entry = self.streams.get_mut(stream).ok_or(StreamClosed)?;
        // Leave headroom for a later increase of all stream windows.
        let ceiling = MAX_WINDOW - i64::from(self.config.stream_window - self.stream_window);
        let target_window = i64::try_from(bytes).unwrap_or(ceiling).min(ceiling);
        let credit = (target_window - entry.receive_window).clamp(0, MAX_WINDOW);
        entry.pending_window_update = 0;
        self.grant(stream, credit as u32)
    }

    /// Immediately lets the client send `bytes` more on this stream, such as the rest of a message that is larger than the window.
    pub fn grant(&mut self, stream: StreamHandle, bytes: u32) -> Result<(), StreamClosed> {
        let entry = self.streams.get_mut(stream).ok_or(StreamClosed)?;
        let ceiling = MAX_WINDOW - entry.receive_window;
        let credit = (i64::from(bytes) + i64::from(entry.pending_window_update)).min(ceiling);
        entry.pending_window_update = 0;
        if credit > 0 && !entry.remote_ended {
            entry.receive_window += credit;
            self.write_window_update(stream.id(), credit as u32);
        }
        Ok(())
    }

    /// Records that the application has consumed `bytes` of this stream. The window is replenished in batches.
    pub fn consumed(&mut self, stream: StreamHandle, bytes: usize) -> Result<(), StreamClosed> {
        let entry = self.streams.get_mut(stream).ok_or(StreamClosed)?;
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        entry.pending_window_update = entry.pending_window_update.saturating_add(bytes);
        if entry.pending_window_update >= self.stream_window / 2 {
            return self.grant(stream, 0);
        }
        Ok(())
    }

    /// Bytes that the client may still send on this stream.
    pub fn receive_window(&self, stream: StreamHandle) -> Result<usize, StreamClosed> {
        let entry = self.streams.get(stream).ok_or(StreamClosed)?;
        Ok(usize::try_from(entry.receive_window).unwrap_or_default())
    }

    fn write_window_update(&mut self, id: u32, bytes: u32) {
        let buffer = self.output.buffer();
        buffer.extend(header(4, kind::WINDOW_UPDATE, 0, id));
        buffer.extend(bytes.to_be_bytes());
    }
}
