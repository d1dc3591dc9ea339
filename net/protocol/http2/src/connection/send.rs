//! Sending responses.

use super::{Connection, StreamClosed};
use crate::{
    error::ErrorCode,
    frame::{HEADER_BYTES, flag, header, kind},
    grpc,
    hpack::ResponseEncoder,
    limits::{CONTROL_CREDIT, CONTROL_FRAMES, LATE_FRAME_CREDIT},
    streams::{CloseReason, Stream, StreamHandle},
};
use bytes::Bytes;
use std::collections::VecDeque;

/// The size limit of DATA frames, even if the client accepts larger ones, so that streams are interleaved.
const LARGEST_FRAME_BYTES: usize = 64 * 1024;

impl Connection {
    /// Sends a complete unary gRPC response: the headers, one message concatenated from `message`, and status OK.
    ///
    /// Returns false without sending anything if the message does not currently fit in the windows, in one frame or in the output.
    /// The application must then use [`Connection::send_headers_grpc`], [`Connection::send_data`] and
    /// [`Connection::send_trailers`].
    ///
    /// # Errors
    /// The stream is no longer open.
    ///
    /// # Panics
    /// If headers were already sent on this stream.
    pub fn respond_unary(
        &mut self,
        stream: StreamHandle,
        message: &[&[u8]],
    ) -> Result<bool, StreamClosed> {
        let length = message.iter().map(|slice| slice.len()).sum::<usize>();
        if !self.reserve_message(stream, length)? {
            return Ok(false);
        }
        let entry = self.streams.get_mut(stream).ok_or(StreamClosed)?;
        assert!(!entry.headers_sent, "response headers were already sent");
        let buffer = self.output.buffer();
        buffer.reserve(length + 64);
        write_block(buffer, flag::END_HEADERS, stream.id(), |block| {
            self.encoder.grpc_headers(block);
        });
        let payload = length + grpc::PREFIX_BYTES;
        buffer.extend_from_slice(&header(payload, kind::DATA, 0, stream.id()));
        write_message(buffer, length, message);
        write_block(
            buffer,
            flag::END_HEADERS | flag::END_STREAM,
            stream.id(),
            |block| {
                self.encoder.grpc_ok(block);
            },
        );
        self.sent(3);
        self.finish_local(stream);
        Ok(true)
    }

    /// Sends one gRPC message, preceded by the headers if they are not sent yet. Like [`Connection::respond_unary`], it sends the
    /// whole message or returns false. Consecutive small messages of a stream share a DATA frame.
    ///
    /// # Errors
    /// The stream is no longer open.
    pub fn send_message(
        &mut self,
        stream: StreamHandle,
        message: &[&[u8]],
    ) -> Result<bool, StreamClosed> {
        let length = message.iter().map(|slice| slice.len()).sum::<usize>();
        self.send_headers_grpc(stream)?;
        if !self.reserve_message(stream, length)? {
            return Ok(false);
        }
        let (payload, largest) = (length + grpc::PREFIX_BYTES, self.largest_frame());
        self.output.begin_data(stream.id(), payload, 0, largest);
        write_message(self.output.buffer(), length, message);
        self.sent(1);
        Ok(true)
    }

    /// Charges a message to the windows, if it can be sent immediately as one frame.
    #[inline]
    fn reserve_message(
        &mut self,
        stream: StreamHandle,
        length: usize,
    ) -> Result<bool, StreamClosed> {
        let total = length + grpc::PREFIX_BYTES;
        let entry = self.streams.get(stream).ok_or(StreamClosed)?;
        if entry.send_window < total as i64
            || total > self.peer.max_frame_bytes
            || self.available_bytes(entry) < total
        {
            return Ok(false);
        }
        self.consume_windows(stream, total);
        Ok(true)
    }

    /// Bytes that [`Connection::send_data`] would accept now. If there are none,
    /// [`Event::WindowOpened`](super::Event::WindowOpened) reports when to ask again.
    ///
    /// # Errors
    /// The stream is no longer open.
    pub fn request_capacity(&mut self, stream: StreamHandle) -> Result<usize, StreamClosed> {
        let entry = self.streams.get(stream).ok_or(StreamClosed)?;
        let window = usize::try_from(entry.send_window).unwrap_or_default();
        let capacity = window.min(self.available_bytes(entry));
        if capacity == 0
            && let Some(entry) = self.streams.get_mut(stream)
        {
            self.scheduler.wait(stream, entry);
        }
        Ok(capacity)
    }

    /// The bytes of connection window and output space that this stream may use now.
    #[inline]
    fn available_bytes(&self, entry: &Stream) -> usize {
        if entry.grant == 0 && !self.scheduler.is_idle() {
            return 0;
        }
        self.free_bytes() + entry.grant
    }

    #[inline]
    fn consume_windows(&mut self, stream: StreamHandle, bytes: usize) {
        let Some(entry) = self.streams.get_mut(stream) else {
            return;
        };
        entry.send_window -= bytes as i64;
        self.scheduler.release(entry);
        self.send_window -= bytes as i64;
        debug_assert!(entry.send_window >= 0 && self.send_window >= 0);
    }

    /// Records that `frames` HEADERS or DATA frames were written.
    #[inline]
    fn sent(&mut self, frames: u32) {
        self.keepalive.sent_data_since_ping = true;
        self.scheduler.record_progress();
        self.rate_limits.control.earn(CONTROL_CREDIT * frames);
    }

    /// Closes a stream after sending END_STREAM. If the request is not complete, RST_STREAM with NO_ERROR tells the client to stop
    /// sending (RFC 9113, section 8.1).
    #[inline]
    fn finish_local(&mut self, stream: StreamHandle) {
        if self
            .streams
            .get(stream)
            .is_some_and(|entry| entry.remote_ended)
        {
            self.remove_stream(stream, CloseReason::Complete);
        } else {
            let streams = self.config.max_concurrent_streams;
            let ceiling = CONTROL_FRAMES
                .burst
                .saturating_add(streams.saturating_mul(LATE_FRAME_CREDIT));
            self.rate_limits
                .control
                .earn_up_to(LATE_FRAME_CREDIT, ceiling);
            self.write_rst(stream.id(), ErrorCode::NO_ERROR);
            self.remove_stream(stream, CloseReason::OwnReset);
        }
    }

    /// Sends the headers of a gRPC response, if they are not sent yet.
    ///
    /// # Errors
    /// The stream is no longer open.
    pub fn send_headers_grpc(&mut self, stream: StreamHandle) -> Result<(), StreamClosed> {
        let entry = self.streams.get_mut(stream).ok_or(StreamClosed)?;
        if entry.headers_sent {
            return Ok(());
        }
        entry.headers_sent = true;
        write_block(
            self.output.buffer(),
            flag::END_HEADERS,
            stream.id(),
            |block| {
                self.encoder.grpc_headers(block);
            },
        );
        self.sent(1);
        Ok(())
    }

    /// Sends the headers of any response. Names must be in lower case; with `end_stream` there is no body.
    ///
    /// # Errors
    /// The stream is no longer open.
    ///
    /// # Panics
    /// If headers were sent on this stream.
    pub fn send_headers(
        &mut self,
        stream: StreamHandle,
        status: u16,
        fields: &[(&str, &[u8])],
        end_stream: bool,
    ) -> Result<(), StreamClosed> {
        let entry = self.streams.get_mut(stream).ok_or(StreamClosed)?;
        assert!(!entry.headers_sent, "response headers were already sent");
        entry.headers_sent = true;
        self.write_long_block(stream.id(), end_stream, |encoder, block| {
            encoder.headers(status, fields, block);
        });
        if end_stream {
            self.finish_local(stream);
        }
        Ok(())
    }

    /// Sends as much of `data` as the windows and the output allow, removes it from `data`, and returns its length.
    /// [`Event::WindowOpened`](super::Event::WindowOpened) reports when the rest can be sent. With `end_stream`, the last byte ends
    /// the response; if `data` is empty, an empty frame does.
    ///
    /// # Errors
    /// The stream is no longer open.
    ///
    /// # Panics
    /// If no headers were sent on this stream.
    pub fn send_data(
        &mut self,
        stream: StreamHandle,
        data: &mut Bytes,
        end_stream: bool,
    ) -> Result<usize, StreamClosed> {
        self.send_from(stream, data.len(), end_stream, |count| data.split_to(count))
    }

    /// [`Connection::send_data`] for data in several pieces. A frame may span pieces.
    ///
    /// # Errors
    /// The stream is no longer open.
    ///
    /// # Panics
    /// If no headers were sent on this stream.
    pub fn send_pieces(
        &mut self,
        stream: StreamHandle,
        data: &mut VecDeque<Bytes>,
        end_stream: bool,
    ) -> Result<usize, StreamClosed> {
        let length = data.iter().map(Bytes::len).sum();
        let sent = self.send_from(stream, length, end_stream, |count| {
            let Some(first) = data.front_mut() else {
                unreachable!("attempted to send more bytes than the pieces hold");
            };
            if count < first.len() {
                return first.split_to(count);
            }
            data.pop_front().unwrap_or_default()
        });
        if sent == Ok(length) {
            data.clear();
        }
        sent
    }

    /// Sends as many of `length` bytes as are allowed. `take(n)` removes and returns up to `n` bytes from the front of the data.
    fn send_from(
        &mut self,
        stream: StreamHandle,
        length: usize,
        end_stream: bool,
        take: impl FnMut(usize) -> Bytes,
    ) -> Result<usize, StreamClosed> {
        let entry = self.streams.get(stream).ok_or(StreamClosed)?;
        assert!(entry.headers_sent, "response headers must be sent first");
        let window = usize::try_from(entry.send_window).unwrap_or_default();
        let accepted = length.min(window).min(self.available_bytes(entry));
        self.consume_windows(stream, accepted);
        self.write_data(
            stream.id(),
            accepted,
            end_stream && accepted == length,
            take,
        );
        let Some(entry) = self.streams.get_mut(stream) else {
            unreachable!("the stream must still be open");
        };
        if accepted < length {
            self.scheduler.wait(stream, entry);
        } else if end_stream {
            self.finish_local(stream);
        }
        Ok(accepted)
    }

    /// The size limit of a DATA frame's payload.
    #[inline]
    fn largest_frame(&self) -> usize {
        self.peer.max_frame_bytes.min(LARGEST_FRAME_BYTES)
    }

    /// Writes `length` bytes as DATA frames. An empty frame is written only to end the stream.
    fn write_data(
        &mut self,
        id: u32,
        mut length: usize,
        end_stream: bool,
        mut take: impl FnMut(usize) -> Bytes,
    ) {
        let largest = self.largest_frame();
        let mut frames = 0;
        while length > 0 || (end_stream && frames == 0) {
            let mut payload = length.min(largest);
            length -= payload;
            let flags = if end_stream && length == 0 {
                flag::END_STREAM
            } else {
                0
            };
            self.output.begin_data(id, payload, flags, largest);
            while payload > 0 {
                let piece = take(payload);
                payload -= piece.len();
                self.output.push(piece);
            }
            frames += 1;
        }
        if frames > 0 {
            self.sent(frames);
        }
    }

    /// Ends a gRPC response with a status, including the response headers if they are not sent yet. `message` is percent-encoded
    /// here. Trailers are not subject to flow control, so any data that the caller still holds can no longer be sent.
    ///
    /// # Errors
    /// The stream is no longer open.
    pub fn send_trailers(
        &mut self,
        stream: StreamHandle,
        status: u32,
        message: &str,
    ) -> Result<(), StreamClosed> {
        let entry = self.streams.get(stream).ok_or(StreamClosed)?;
        let with_headers = !entry.headers_sent;
        let mut encoded = Vec::new();
        grpc::percent_encode(message, &mut encoded);
        self.write_long_block(stream.id(), true, |encoder, block| {
            encoder.grpc_status(with_headers, status, &encoded, block);
        });
        self.finish_local(stream);
        Ok(())
    }

    /// Resets a stream.
    ///
    /// # Errors
    /// The stream is no longer open.
    pub fn reset(&mut self, stream: StreamHandle, code: ErrorCode) -> Result<(), StreamClosed> {
        self.streams.get(stream).ok_or(StreamClosed)?;
        self.write_rst(stream.id(), code);
        self.remove_stream(stream, CloseReason::OwnReset);
        Ok(())
    }

    /// Writes a header block of any length, with CONTINUATION frames if it exceeds the client's frame size.
    fn write_long_block(
        &mut self,
        id: u32,
        end_stream: bool,
        encode: impl FnOnce(&mut ResponseEncoder, &mut Vec<u8>),
    ) {
        let mut block = Vec::new();
        encode(&mut self.encoder, &mut block);
        let buffer = self.output.buffer();
        let mut kind = kind::HEADERS;
        let mut flags = if end_stream { flag::END_STREAM } else { 0 };
        let mut rest = &*block;
        loop {
            let (part, after) = rest.split_at(rest.len().min(self.peer.max_frame_bytes));
            if after.is_empty() {
                flags |= flag::END_HEADERS;
            }
            buffer.extend(header(part.len(), kind, flags, id));
            buffer.extend_from_slice(part);
            if after.is_empty() {
                break;
            }
            (kind, flags, rest) = (kind::CONTINUATION, 0, after);
        }
        self.sent(1);
    }
}

/// Writes a header block that is known to be shorter than 256 bytes.
#[inline]
fn write_block(buffer: &mut Vec<u8>, flags: u8, id: u32, encode: impl FnOnce(&mut Vec<u8>)) {
    let start = buffer.len();
    buffer.extend_from_slice(&header(0, kind::HEADERS, flags, id));
    encode(buffer);
    let length = buffer.len() - start - HEADER_BYTES;
    debug_assert!(length < 256);
    buffer[start + 2] = length as u8;
}

/// Writes one gRPC message with its length prefix.
#[inline]
fn write_message(buffer: &mut Vec<u8>, length: usize, message: &[&[u8]]) {
    buffer.extend_from_slice(&grpc::prefix(length as u32));
    for slice in message {
        buffer.extend_from_slice(slice);
    }
}
