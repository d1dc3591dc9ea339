//! HEADERS and CONTINUATION: requests and their trailers.

use super::{Connection, Event};
use crate::{
    error::{ConnectionError, ErrorCode},
    field::Field,
    frame::{FrameHeader, flag, header, kind},
    head::{Block, RequestHead},
    hpack::HpackError,
    limits::{MAX_CONTINUATION_FRAMES, MAX_HEADER_BLOCK_BYTES},
    streams::{CloseReason, Stream, StreamHandle},
};
use std::{rc::Rc, time::Duration};

/// The fields of a HEADERS frame other than its header block.
#[derive(Clone, Copy, Debug)]
struct HeadersFrame {
    id: u32,
    end_stream: bool,
    /// The stream declares a priority dependency on itself.
    self_dependent: bool,
}

/// A header block that waits for CONTINUATION frames.
#[derive(Debug)]
pub(super) struct PendingBlock {
    headers_frame: HeadersFrame,
    block: Vec<u8>,
    continuations: u32,
    /// When its HEADERS frame arrived.
    pub(super) since: Duration,
}

impl PendingBlock {
    pub(super) fn id(&self) -> u32 {
        self.headers_frame.id
    }
}

fn compression_error(error: HpackError) -> ConnectionError {
    ConnectionError::new(ErrorCode::COMPRESSION_ERROR, error.reason())
}

impl Connection {
    #[inline]
    pub(super) fn headers(
        &mut self,
        frame: &FrameHeader,
        payload: &[u8],
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        if frame.stream == 0 {
            return Err(ConnectionError::protocol("HEADERS on stream 0"));
        }
        let end_stream = frame.has(flag::END_STREAM);
        let mut headers_frame = HeadersFrame {
            id: frame.stream,
            end_stream,
            self_dependent: false,
        };
        let mut block = payload;
        if frame.has(flag::PADDED | flag::PRIORITY) {
            block = strip_padding_and_priority(frame, payload, &mut headers_frame)?;
        }
        if frame.has(flag::END_HEADERS) {
            return self.header_block(headers_frame, block, events);
        }
        let block = block.to_vec();
        self.pending_block = Some(PendingBlock {
            headers_frame,
            block,
            continuations: 0,
            since: self.now,
        });
        Ok(())
    }

    pub(super) fn continuation(
        &mut self,
        frame: &FrameHeader,
        payload: &[u8],
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        let Some(pending) = &mut self.pending_block else {
            return Err(ConnectionError::protocol(
                "CONTINUATION without a header block",
            ));
        };
        pending.continuations += 1;
        if pending.continuations > MAX_CONTINUATION_FRAMES
            || pending.block.len() + payload.len() > MAX_HEADER_BLOCK_BYTES
        {
            return Err(ConnectionError::enhance_your_calm("too_much_header_data"));
        }
        pending.block.extend_from_slice(payload);
        if !frame.has(flag::END_HEADERS) {
            return Ok(());
        }
        let Some(pending) = self.pending_block.take() else {
            unreachable!("a header block must be pending");
        };
        self.header_block(pending.headers_frame, &pending.block, events)
    }

    /// Handles a complete header block, which is either a new request or trailers.
    #[inline]
    fn header_block(
        &mut self,
        headers_frame: HeadersFrame,
        block: &[u8],
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        if headers_frame.id > self.last_stream {
            return self.request(headers_frame, block, events);
        }
        if let Some(stream) = self.streams.find(headers_frame.id) {
            return self.trailers(stream, headers_frame, block, events);
        }
        match self.ended.find(headers_frame.id) {
            Some(CloseReason::OwnReset) => {
                self.heads.skip(block).map_err(compression_error)?;
                self.charge_control_frame()
            }
            Some(CloseReason::Complete | CloseReason::PeerReset) => Err(ConnectionError::new(
                ErrorCode::STREAM_CLOSED,
                "HEADERS on a closed stream",
            )),
            None => Err(ConnectionError::protocol(
                "HEADERS on a stream that is not new",
            )),
        }
    }

    fn request(
        &mut self,
        headers_frame: HeadersFrame,
        block: &[u8],
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        let HeadersFrame { id, end_stream, .. } = headers_frame;
        if id.is_multiple_of(2) {
            return Err(ConnectionError::protocol(
                "a client's stream has an even number",
            ));
        }
        self.last_stream = id;
        let block = self.heads.request(block).map_err(compression_error)?;
        if self.shutdown.is_final() {
            self.ended.push(id, CloseReason::OwnReset);
            return Ok(());
        }
        let (head, timeout, own_bytes) = match block {
            Block::Request {
                head,
                timeout,
                own_bytes,
            } => (head, timeout, own_bytes),
            Block::Malformed => return self.reject(id, ErrorCode::PROTOCOL_ERROR),
            // grpc-go also uses FRAME_SIZE_ERROR for a header list that is too large.
            Block::TooLarge => return self.reject(id, ErrorCode::FRAME_SIZE_ERROR),
        };
        let lacks_declared_body =
            end_stream && head.content_length().is_some_and(|length| length > 0);
        if headers_frame.self_dependent || lacks_declared_body {
            return self.reject(id, ErrorCode::PROTOCOL_ERROR);
        }
        if self.streams.len() >= self.config.max_concurrent_streams as usize
            || self.held_head_bytes + own_bytes > self.config.held_head_bytes
        {
            self.charge_control_frame()?;
            self.write_rst(id, ErrorCode::REFUSED_STREAM);
            self.ended.push(id, CloseReason::OwnReset);
            return Ok(());
        }
        self.open(headers_frame, head, timeout, own_bytes, events);
        Ok(())
    }

    fn open(
        &mut self,
        headers_frame: HeadersFrame,
        head: Rc<RequestHead>,
        timeout: Option<Rc<Field>>,
        head_bytes: usize,
        events: &mut Vec<Event>,
    ) {
        let end_stream = headers_frame.end_stream;
        self.held_head_bytes += head_bytes;
        let stream = self.streams.open(Stream {
            id: headers_frame.id,
            remote_ended: end_stream,
            headers_sent: false,
            queued: false,
            starved: false,
            had_tiny_data: false,
            send_window: self.peer.initial_window,
            receive_window: i64::from(self.stream_window),
            pending_window_update: 0,
            grant: 0,
            content_left: head.content_length(),
            head_bytes,
        });
        events.push(Event::Request {
            stream,
            head,
            timeout,
            end_stream,
        });
    }

    /// Resets a stream before it is opened, because of a client error.
    fn reject(&mut self, id: u32, code: ErrorCode) -> Result<(), ConnectionError> {
        self.rate_limits
            .provoked_resets
            .take(self.now)
            .map_err(ConnectionError::enhance_your_calm)?;
        self.write_rst(id, code);
        self.ended.push(id, CloseReason::OwnReset);
        Ok(())
    }

    /// Validates and discards request trailers, which gRPC does not use.
    fn trailers(
        &mut self,
        stream: StreamHandle,
        headers_frame: HeadersFrame,
        block: &[u8],
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        let valid = self.heads.trailers(block).map_err(compression_error)?;
        let ended = self
            .streams
            .get(stream)
            .is_some_and(|stream| stream.remote_ended);
        if ended {
            return self.stream_error(stream, ErrorCode::STREAM_CLOSED, events);
        }
        if !valid || !headers_frame.end_stream || headers_frame.self_dependent {
            return self.stream_error(stream, ErrorCode::PROTOCOL_ERROR, events);
        }
        self.end_of_body(stream, super::Piece::EMPTY, events)
    }

    /// Resets an open stream because of a client error.
    #[cold]
    pub(super) fn stream_error(
        &mut self,
        stream: StreamHandle,
        code: ErrorCode,
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        self.rate_limits
            .provoked_resets
            .take(self.now)
            .map_err(ConnectionError::enhance_your_calm)?;
        self.write_rst(stream.id(), code);
        self.remove_stream(stream, CloseReason::OwnReset);
        events.push(Event::Reset { stream, code });
        Ok(())
    }

    pub(super) fn write_rst(&mut self, id: u32, code: ErrorCode) {
        let buffer = self.output.buffer();
        buffer.extend(header(4, kind::RST_STREAM, 0, id));
        buffer.extend(code.0.to_be_bytes());
    }
}

/// Removes the padding and priority fields from a HEADERS payload.
fn strip_padding_and_priority<'a>(
    frame: &FrameHeader,
    payload: &'a [u8],
    headers_frame: &mut HeadersFrame,
) -> Result<&'a [u8], ConnectionError> {
    let mut rest = payload;
    let mut padding = 0;
    if frame.has(flag::PADDED) {
        let (&length, after) = rest.split_first().ok_or(ConnectionError::frame_size(
            "HEADERS without its padding length",
        ))?;
        padding = usize::from(length);
        rest = after;
    }
    if frame.has(flag::PRIORITY) {
        let (&[a, b, c, d, _weight], after) = rest
            .split_first_chunk::<5>()
            .ok_or(ConnectionError::frame_size("HEADERS without its priority"))?;
        headers_frame.self_dependent = u32::from_be_bytes([a & 0x7f, b, c, d]) == headers_frame.id;
        rest = after;
    }
    let length = rest.len().checked_sub(padding);
    length
        .and_then(|length| rest.get(..length))
        .ok_or(ConnectionError::protocol("more padding than payload"))
}
