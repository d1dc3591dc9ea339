//! Gateway calls over a WebSocket, with one JSON value per WebSocket message. Browsers need this for watches, because they cannot
//! read an HTTP response while they are still sending the request.
//!
//! The rest of the gateway sees an ordinary request whose body has one line per message.

use super::Gateway;
use crate::protocols::http::{BodyAborted, BodyStream, Request, Response};
use crate::runtime::budget::{Charge, budget};
use bytes::{Bytes, BytesMut};
use futures_lite::Stream;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use tungstenite::handshake::derive_accept_key;
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Data, OpCode};
use tungstenite::protocol::{Role, WebSocketConfig};
use tungstenite::{Error, Message, WebSocket};

/// Reading pauses while more than this many bytes wait for the handler.
const BUFFER_LIMIT: usize = 256 * 1024;

/// The approximate memory overhead of a queued message.
const MESSAGE_OVERHEAD: usize = 64;

/// The size of the WebSocket's read buffer.
const BUFFER_BYTES: usize = 4 * 1024;

/// Some clients drop fragmented messages, and etcd sends none. But a frame starts with its length, so it must be in memory as a whole.
/// A message is therefore fragmented above a quarter of the memory budget for responses, clamped to this range.
const FRAME_BYTES: RangeInclusive<usize> = 64 << 10..=64 << 20;

fn frame_limit() -> usize {
    let pool = &budget().responses;
    if pool.is_exhausted() {
        return *FRAME_BYTES.start();
    }
    (pool.limit() / 4).clamp(*FRAME_BYTES.start(), *FRAME_BYTES.end())
}

/// Whether a request asks for a WebSocket upgrade.
pub(super) fn is_wanted(request: &Request) -> bool {
    let has_word = |name, wanted: &str| {
        let value = request.header(name).unwrap_or_default();
        value
            .split(',')
            .any(|word| word.trim().eq_ignore_ascii_case(wanted))
    };
    has_word("connection", "upgrade") && has_word("upgrade", "websocket")
}

/// Accepts the upgrade and serves the call over the WebSocket.
pub(super) fn respond(gateway: Gateway, request: &Request, body: BodyStream) -> Response {
    let key = request.header("sec-websocket-key");
    let is_known = request.header("sec-websocket-version") == Some("13");
    let (Some(key), true, "GET") = (key, is_known, request.method.as_str()) else {
        return Response::error(400, "Bad Request").with("Sec-Websocket-Version", "13");
    };
    let accepted = derive_accept_key(key.as_bytes());
    let limit = gateway.max_message_bytes * 4;
    let config = WebSocketConfig::default()
        .read_buffer_size(BUFFER_BYTES)
        .max_message_size(Some(limit))
        .max_frame_size(Some(limit));
    let inbound = Rc::new(RefCell::new(Inbound::default()));
    let inner = inner_request(request);
    let inbound_body = Box::pin(InboundBody(Rc::clone(&inbound)));
    let session = Session {
        socket: WebSocket::from_raw_socket(Pipe::default(), Role::Server, Some(config)),
        body,
        inbound,
        stage: Stage::Waiting(Box::pin(async move {
            gateway.respond_plain(&inner, inbound_body).await
        })),
        line: Vec::new(),
        line_charge: budget().responses.charge(),
        is_fragmented: false,
    };
    let response = Response::upgrade("websocket", Box::pin(session));
    let response = response.with("Sec-WebSocket-Accept", accepted);
    let protocol = request.header("sec-websocket-protocol").unwrap_or_default();
    if protocol.starts_with("Bearer") {
        response.with("Sec-WebSocket-Protocol", "Bearer")
    } else {
        response
    }
}

/// Builds the HTTP request whose body is the WebSocket messages. Browsers cannot set headers on a WebSocket, so the auth token
/// arrives as a subprotocol name or in a cookie.
fn inner_request(request: &Request) -> Request {
    let protocol = request.header("sec-websocket-protocol").unwrap_or_default();
    let by_protocol = protocol.split_once("Bearer,").map(|(_, token)| token);
    let cookies = request.header("cookie").unwrap_or_default().split(';');
    let by_cookie = cookies
        .filter_map(|cookie| cookie.trim().strip_prefix("token="))
        .next();
    let token = by_cookie.or(by_protocol);
    let token = token.map(|token| format!("Bearer {}", token.trim()));
    let forwarded_headers = ["origin", "referer", "host"];
    let forwarded_headers = forwarded_headers.map(|name| (name, request.header(name)));
    let authorization = ("authorization", token.as_deref());
    let headers = forwarded_headers.into_iter().chain([authorization]);
    let headers = headers.filter_map(|(name, value)| Some((name, value?)));
    Request::synthetic("POST", &request.path, headers)
}

/// Received messages that the handler has not taken yet.
#[derive(Default)]
struct Inbound {
    messages: VecDeque<Bytes>,
    bytes: usize,
    has_ended: bool,
    method: Option<Waker>,
    session: Option<Waker>,
}

/// The received messages as a request body.
struct InboundBody(Rc<RefCell<Inbound>>);

impl Stream for InboundBody {
    type Item = io::Result<Bytes>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut inbound = self.0.borrow_mut();
        if let Some(message) = inbound.messages.pop_front() {
            inbound.bytes -= message.len() - 1 + MESSAGE_OVERHEAD;
            inbound.session.take().into_iter().for_each(Waker::wake);
            return Poll::Ready(Some(Ok(message)));
        }
        if inbound.has_ended {
            return Poll::Ready(None);
        }
        inbound.method = Some(cx.waker().clone());
        Poll::Pending
    }
}

/// In-memory buffers that adapt the synchronous WebSocket library to the asynchronous connection.
#[derive(Default)]
struct Pipe {
    input: BytesMut,
    output: Vec<u8>,
    has_ended: bool,
}

impl Read for Pipe {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.input.is_empty() && !self.has_ended {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let count = self.input.len().min(into.len());
        let piece = self.input.split_to(count);
        into.iter_mut().zip(piece).for_each(|(to, byte)| *to = byte);
        Ok(count)
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.output.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The progress of the call.
enum Stage {
    /// Waiting for the response to start.
    Waiting(Pin<Box<dyn Future<Output = Response>>>),
    /// Sending the response body.
    Responding(Response),
    /// The response is complete.
    Done,
}

/// Drives both directions of a WebSocket. As a stream, it yields the bytes to send.
struct Session {
    socket: WebSocket<Pipe>,
    body: BodyStream,
    inbound: Rc<RefCell<Inbound>>,
    stage: Stage,
    /// An incomplete line of the response.
    line: Vec<u8>,
    line_charge: Charge,
    /// The start of that line has already been sent.
    is_fragmented: bool,
}

impl Session {
    /// Reads messages from the client while the buffer has capacity.
    fn read_messages(&mut self, cx: &mut Context<'_>) -> Result<(), Error> {
        loop {
            {
                let mut inbound = self.inbound.borrow_mut();
                if inbound.bytes > BUFFER_LIMIT {
                    inbound.session = Some(cx.waker().clone());
                    return Ok(());
                }
            }
            match self.socket.read() {
                Ok(Message::Text(text)) => self.enqueue(text.as_bytes()),
                Ok(Message::Binary(bytes)) => self.enqueue(&bytes),
                Ok(_) => {}
                Err(Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                    match self.body.as_mut().poll_next(cx) {
                        Poll::Pending => return Ok(()),
                        Poll::Ready(Some(Ok(piece))) => {
                            self.socket.get_mut().input.extend_from_slice(&piece);
                        }
                        Poll::Ready(_) => self.socket.get_mut().has_ended = true,
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn enqueue(&self, message: &[u8]) {
        let mut inbound = self.inbound.borrow_mut();
        inbound.bytes += message.len() + MESSAGE_OVERHEAD;
        // The newline ends any value, such as a number, that could otherwise continue in the next message.
        inbound.messages.push_back([message, b"\n"].concat().into());
        inbound.method.take().into_iter().for_each(Waker::wake);
    }

    /// Sends each line of the response as a message. Ready when the response is complete.
    fn write_messages(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        loop {
            match &mut self.stage {
                Stage::Done => return Poll::Ready(Ok(())),
                Stage::Waiting(waiting) => {
                    let response = ready!(waiting.as_mut().poll(cx));
                    self.send_lines(&response.body)?;
                    self.stage = Stage::Responding(response);
                }
                Stage::Responding(response) => {
                    let piece = match response.body_stream_mut() {
                        Some(body_stream) => ready!(body_stream.as_mut().poll_next(cx)),
                        None => None,
                    };
                    let Some(Ok(piece)) = piece else {
                        self.stage = Stage::Done;
                        self.send_lines(b"\n")?;
                        self.socket.close(None)?;
                        continue;
                    };
                    self.send_lines(&piece)?;
                    if self.socket.get_ref().output.is_empty() {
                        // Other tasks run between the pieces of a long message.
                        cx.waker().wake_by_ref();
                    }
                    return Poll::Pending;
                }
            }
        }
    }

    /// Sends the lines that `text` completes, and keeps the rest.
    fn send_lines(&mut self, text: &[u8]) -> Result<(), Error> {
        for (index, part) in text.split(|byte| *byte == b'\n').enumerate() {
            if index > 0 && (!self.line.is_empty() || self.is_fragmented) {
                self.send_frame(true)?;
            }
            self.line.extend_from_slice(part);
        }
        if self.line.len() >= frame_limit() {
            self.send_frame(false)?;
        }
        self.line_charge.set(self.line.len());
        Ok(())
    }

    /// Sends the buffered part of a line. The JSON writer produces only valid UTF-8, and a fragment may end inside a character.
    fn send_frame(&mut self, is_last: bool) -> Result<(), Error> {
        let is_continued = std::mem::replace(&mut self.is_fragmented, !is_last);
        let kind = if is_continued {
            Data::Continue
        } else {
            Data::Text
        };
        let header = FrameHeader {
            is_final: is_last,
            opcode: OpCode::Data(kind),
            ..FrameHeader::default()
        };
        // The library's write buffer is bypassed, because it would keep the size of the largest frame.
        let output = &mut self.socket.get_mut().output;
        header.format(self.line.len() as u64, output)?;
        output.extend(std::mem::take(&mut self.line));
        Ok(())
    }
}

impl Stream for Session {
    type Item = Result<Vec<u8>, BodyAborted>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let read = self.read_messages(cx);
        if read.is_err() {
            // The client has closed the WebSocket or violated the protocol.
            self.inbound.borrow_mut().has_ended = true;
            self.stage = Stage::Done;
        }
        let written = self.write_messages(cx);
        let output = std::mem::take(&mut self.socket.get_mut().output);
        match (output.is_empty(), written) {
            (false, _) => Poll::Ready(Some(Ok(output))),
            (true, Poll::Pending) => Poll::Pending,
            (true, Poll::Ready(_)) => Poll::Ready(None),
        }
    }
}
