//! An HTTP/2 client connection without I/O: it turns calls into output bytes, and input bytes into events.

use std::borrow::Cow;
use std::collections::VecDeque;

use reeve_http2::hpack::{DecodeError, StreamingDecoder};

use super::flow::SendFlow;
use super::frame::{self, FrameHeader};
use super::request_headers::RequestHeaders;
use super::response::{Call, Calls, PREFIX};
use super::status::Status;
use crate::method::Method;

/// Receive window of each stream and of the connection, in bytes. The load generator reads as fast as it can, so it needs no
/// back-pressure.
pub(super) const RECEIVE_WINDOW: u32 = 1 << 30;
/// Stream identifiers have 31 bits; the connection drains before they run out.
const LAST_STREAM: u32 = 0x7fff_fff0;

/// A protocol violation by the peer. The connection must be closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProtocolError {
    /// A header block could not be decoded.
    #[error(transparent)]
    Headers(#[from] DecodeError),
    /// A frame is malformed or unexpected.
    #[error("unexpected frame: {0}")]
    Frame(&'static str),
    /// The peer does not speak HTTP/2.
    #[error("the peer does not speak HTTP/2 (it sent {0:?})")]
    NotHttp2(String),
    /// A gRPC message is compressed or too long.
    #[error("bad gRPC message: {0}")]
    Message(&'static str),
}

/// A gRPC message: borrowed from the input, or owned if it spanned several frames.
pub(crate) type Payload<'a> = Cow<'a, [u8]>;

/// An event decoded from the input.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Event<'a> {
    /// The peer's SETTINGS arrived: the connection is up.
    Ready,
    /// A response message arrived.
    Message {
        /// The tag of the call.
        tag: u32,
        /// The protobuf bytes.
        payload: Payload<'a>,
    },
    /// A call has ended.
    Ended {
        /// The tag of the call.
        tag: u32,
        /// The call's gRPC status.
        status: Status,
    },
    /// The peer sent GOAWAY and accepts no new calls on this connection.
    GoingAway {
        /// HTTP/2 error code, 0 for a clean shutdown.
        code: u32,
        /// The debug data of the GOAWAY frame.
        reason: String,
    },
}

/// A call that waits because the peer limits concurrent streams.
pub(super) struct QueuedCall {
    pub(super) method: Method,
    pub(super) tag: u32,
    pub(super) end: bool,
    pub(super) message: Vec<u8>,
}

/// A DATA frame whose messages have not all been returned yet.
#[derive(Clone, Copy)]
pub(super) struct Data {
    pub(super) stream: u32,
    pub(super) end_of_frame: usize,
    pub(super) next_frame: usize,
    pub(super) end_stream: bool,
}

/// An incomplete header block that awaits CONTINUATION frames.
pub(super) struct Headers {
    pub(super) stream: u32,
    pub(super) end_stream: bool,
    pub(super) block: Vec<u8>,
}

/// A client connection. The caller writes [`Connection::output`] to the socket and passes received bytes to
/// [`Connection::next_event`].
pub(crate) struct Connection {
    pub(super) out: Vec<u8>,
    pub(super) headers: RequestHeaders,
    pub(super) decoder: StreamingDecoder,
    pub(super) calls: Calls,
    pub(super) next_stream: u32,
    pub(super) flow: SendFlow,
    pub(super) received: u32,
    pub(super) max_streams: usize,
    pub(super) waiting: VecDeque<QueuedCall>,
    pub(super) ended: VecDeque<(u32, Status)>,
    pub(super) data: Option<Data>,
    pub(super) block: Option<Headers>,
    pub(super) ready: bool,
    pub(super) going_away: bool,
}

impl Connection {
    /// Creates a connection to `authority` (`host:port`). `secure` selects the `https` scheme, and `token` is etcd's auth token.
    /// The output starts with the preface and our SETTINGS.
    #[must_use]
    pub(crate) fn new(secure: bool, authority: String, token: Option<String>) -> Self {
        let mut out = Vec::with_capacity(16 << 10);
        out.extend_from_slice(frame::PREFACE);
        let mut settings = Vec::new();
        let values = [
            (frame::SETTINGS_ENABLE_PUSH, 0),
            (frame::SETTINGS_INITIAL_WINDOW_SIZE, RECEIVE_WINDOW),
        ];
        for (identifier, value) in values {
            settings.extend_from_slice(&identifier.to_be_bytes());
            settings.extend_from_slice(&u32::to_be_bytes(value));
        }
        frame::write(&mut out, frame::SETTINGS, 0, 0, &settings);
        let increment = RECEIVE_WINDOW - 65_535;
        frame::write(
            &mut out,
            frame::WINDOW_UPDATE,
            0,
            0,
            &increment.to_be_bytes(),
        );
        Self {
            out,
            headers: RequestHeaders::new(secure, authority, token),
            decoder: StreamingDecoder::default(),
            calls: Calls::default(),
            next_stream: 1,
            flow: SendFlow::default(),
            received: 0,
            max_streams: usize::MAX,
            waiting: VecDeque::new(),
            ended: VecDeque::new(),
            data: None,
            block: None,
            ready: false,
            going_away: false,
        }
    }

    /// Sets the auth token for subsequent calls.
    pub(crate) fn set_token(&mut self, token: Option<String>) {
        self.headers.set_token(token);
    }

    /// The bytes to send to the peer. The caller removes the bytes that it has written.
    pub(crate) fn output(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    /// Whether the connection accepts no new calls, after a GOAWAY or because its stream IDs are exhausted.
    #[must_use]
    pub(crate) fn is_going_away(&self) -> bool {
        self.going_away
    }

    /// The number of unfinished calls, including those that wait for a free stream.
    #[must_use]
    pub(crate) fn calls(&self) -> usize {
        self.calls.len() + self.waiting.len()
    }

    /// Starts a call. `encode` appends its first message, and `end` half-closes the stream. The call's events carry `tag`.
    ///
    /// Must not be called once the connection is going away.
    pub(crate) fn call(
        &mut self,
        method: Method,
        tag: u32,
        end: bool,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        if self.calls.len() >= self.max_streams {
            let mut message = Vec::new();
            encode(&mut message);
            self.waiting.push_back(QueuedCall {
                method,
                tag,
                end,
                message,
            });
            return;
        }
        let stream = self.next_stream;
        self.next_stream += 2;
        self.going_away |= self.next_stream >= LAST_STREAM;
        let head = self.out.len();
        self.out.extend_from_slice(&[0; frame::HEADER_LENGTH]);
        self.headers.write(method, &mut self.out);
        self.patch_header(head, frame::HEADERS, frame::END_HEADERS, stream);
        self.calls
            .insert(stream, Call::new(tag, self.flow.initial, end));
        self.write_message(stream, end, encode);
    }

    /// Sends another message on the streaming call with `tag`. Returns false if no such call is open.
    pub(crate) fn send(&mut self, tag: u32, end: bool, encode: impl FnOnce(&mut Vec<u8>)) -> bool {
        let open = self
            .calls
            .iter_mut()
            .find(|(_, call)| call.tag == tag && !call.closed_by_us);
        let Some((&stream, call)) = open else {
            return false;
        };
        call.closed_by_us = end;
        self.write_message(stream, end, encode);
        true
    }

    /// Cancels the call with `tag`. It produces no further events.
    pub(crate) fn cancel(&mut self, tag: u32) {
        self.waiting.retain(|waiting| waiting.tag != tag);
        let found = self
            .calls
            .iter()
            .find(|(_, call)| call.tag == tag)
            .map(|(&stream, _)| stream);
        if let Some(stream) = found {
            self.reset(stream);
        }
    }

    /// Drops all calls of a lost connection and returns their tags.
    pub(crate) fn abandon(&mut self) -> Vec<u32> {
        let mut tags: Vec<u32> = self.calls.drain().map(|(_, call)| call.tag).collect();
        tags.extend(self.waiting.drain(..).map(|waiting| waiting.tag));
        tags.extend(self.ended.drain(..).map(|(tag, _)| tag));
        tags.sort_unstable();
        tags
    }

    /// Appends the message as one DATA frame, or queues it if it exceeds the flow-control windows or the frame size.
    fn write_message(&mut self, stream: u32, end: bool, encode: impl FnOnce(&mut Vec<u8>)) {
        let head = self.out.len();
        self.out
            .extend_from_slice(&[0; frame::HEADER_LENGTH + PREFIX]);
        encode(&mut self.out);
        let start = head + frame::HEADER_LENGTH;
        let length = self.out.len() - start;
        let message_length = (length - PREFIX) as u32;
        self.out[start + 1..start + PREFIX].copy_from_slice(&message_length.to_be_bytes());
        let Some(call) = self.calls.get_mut(&stream) else {
            unreachable!("the stream must have an open call")
        };
        let allowed = self.flow.window.min(call.send_window);
        if length > self.flow.frame_size
            || (length as i64) > allowed
            || self.flow.is_blocked(stream)
        {
            let bytes = self.out.split_off(start);
            self.out.truncate(head);
            self.flow.queue(stream, bytes, end);
            self.write_queued();
            return;
        }
        self.flow.window -= length as i64;
        call.send_window -= length as i64;
        self.patch_header(
            head,
            frame::DATA,
            if end { frame::END_STREAM } else { 0 },
            stream,
        );
    }

    fn patch_header(&mut self, head: usize, kind: u8, flags: u8, stream: u32) {
        let length = self.out.len() - head - frame::HEADER_LENGTH;
        let bytes = FrameHeader {
            length,
            kind,
            flags,
            stream,
        }
        .bytes();
        self.out[head..head + frame::HEADER_LENGTH].copy_from_slice(&bytes);
    }

    /// Sends as much queued data as the flow-control windows allow.
    pub(super) fn write_queued(&mut self) {
        self.flow.write_queued(&mut self.out, &mut self.calls);
    }

    /// Drops a stream and sends RST_STREAM.
    pub(super) fn reset(&mut self, stream: u32) {
        self.calls.remove(&stream);
        self.flow.forget(stream);
        let code = frame::ERROR_CANCEL.to_be_bytes();
        frame::write(&mut self.out, frame::RST_STREAM, 0, stream, &code);
        self.start_queued_calls();
    }

    /// Starts calls that waited for a free stream.
    pub(super) fn start_queued_calls(&mut self) {
        while self.calls.len() < self.max_streams && !self.going_away {
            let Some(QueuedCall {
                method,
                tag,
                end,
                message,
            }) = self.waiting.pop_front()
            else {
                return;
            };
            self.call(method, tag, end, |out| out.extend_from_slice(&message));
        }
    }
}
