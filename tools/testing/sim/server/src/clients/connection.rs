//! The client side of an HTTP/2 connection, with flow control in both directions.
//!
//! A stream's window is replenished only when its caller asks for the next message, so a caller that reads slowly or not at all
//! causes real back-pressure in the server.

use crate::platform::Network;
use crate::report::fail;
use crate::scheduler::{self, sleep};
use bytes::{Buf, Bytes, BytesMut};
use reeve_http2::PREFACE;
use reeve_http2::grpc::Code;
use reeve_http2::grpc::{PREFIX_BYTES, prefix};
use reeve_http2::hpack::{StreamingDecoder, write_string};
use reeve_net::simulation::SocketId;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io::{ErrorKind, IoSlice};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const INITIAL_WINDOW_SIZE: u16 = 4;
const INTERNAL_ERROR: u32 = 2;
const REFUSED_STREAM: u32 = 7;
const CANCEL: u32 = 8;
const FRAME_HEADER_BYTES: usize = 9;
const MAX_FRAME_BYTES: usize = 16_384;
const DEFAULT_WINDOW: i64 = 65_535;
/// The receive window of the connection. No run transfers this much on one connection, so it is never replenished.
const CONNECTION_WINDOW: u32 = 0x7fff_0000;

/// A server sends watch events in pieces only if they exceed 64 KiB, which several watchers may share.
const LARGE_MESSAGE_BYTES: usize = MAX_FRAME_BYTES;

/// The error of a stream that the server reset because trailers cannot interrupt a message.
pub(super) const RESET_IN_LARGE_MESSAGE: &str =
    "the stream was reset in the middle of a large message";

/// The same if a compaction has overtaken the read, which the client may retry.
pub(super) const REFUSED_IN_LARGE_MESSAGE: &str =
    "the stream was refused in the middle of a large message";

/// The error of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    code: u32,
    /// The status message.
    pub message: String,
}

impl Failure {
    pub(crate) fn new(code: Code, message: &str) -> Self {
        Failure {
            code: code as u32,
            message: message.to_owned(),
        }
    }

    /// Whether it has this status code.
    #[must_use]
    pub fn is(&self, code: Code) -> bool {
        self.code == code as u32
    }

    /// Whether the request has certainly had no effect.
    pub(super) fn is_rejection(&self) -> bool {
        use Code::{InvalidArgument, NotFound, OutOfRange, PermissionDenied, Unauthenticated};
        [
            InvalidArgument,
            NotFound,
            OutOfRange,
            PermissionDenied,
            Unauthenticated,
        ]
        .into_iter()
        .any(|code| self.is(code))
    }

    fn connection_lost() -> Self {
        Failure::new(Code::Unavailable, "the connection was closed")
    }
}

#[derive(Default)]
struct Stream {
    /// Request bytes that wait for flow control.
    outgoing: BytesMut,
    /// END_STREAM follows the last of `outgoing`.
    is_last_request: bool,
    send_window: i64,
    incoming: BytesMut,
    /// Received bytes that have not been added back to the stream's window.
    consumed: u32,
    end: Option<Result<(), Failure>>,
    waker: Option<Waker>,
}

impl Stream {
    fn take_message(&mut self) -> Option<Bytes> {
        let length = self.incoming.get(1..PREFIX_BYTES)?.get_u32() as usize;
        self.incoming.get(PREFIX_BYTES + length - 1)?;
        self.incoming.advance(PREFIX_BYTES);
        Some(self.incoming.split_to(length).freeze())
    }

    /// The length of a message that has arrived in part, or `usize::MAX` if even its prefix is incomplete.
    fn partial_message_length(&self) -> Option<usize> {
        let mut rest = &self.incoming[..];
        while !rest.is_empty() {
            let Some(mut prefix) = rest.get(1..PREFIX_BYTES) else {
                return Some(usize::MAX);
            };
            let length = prefix.get_u32() as usize;
            let Some(next) = rest.get(PREFIX_BYTES + length..) else {
                return Some(length);
            };
            rest = next;
        }
        None
    }

    fn finish(&mut self, outcome: Result<(), Failure>) {
        self.end.get_or_insert(outcome);
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

#[derive(Default)]
struct State {
    streams: BTreeMap<u32, Stream>,
    /// The streams with request bytes to send. They take turns, one frame at a time, as in grpc-go.
    sending: VecDeque<u32>,
    next_stream: u32,
    send_window: i64,
    initial_send_window: i64,
    input: BytesMut,
    output: BytesMut,
    decoder: StreamingDecoder,
    /// The server has sent GOAWAY.
    is_draining: bool,
    is_closed: bool,
    driver: Option<Waker>,
}

impl State {
    fn frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let length = (payload.len() as u32).to_be_bytes();
        for part in [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload] {
            self.output.extend_from_slice(part);
        }
        self.wake_driver();
    }

    fn wake_driver(&mut self) {
        self.driver.take().into_iter().for_each(Waker::wake);
    }

    /// Sends as much request data as the windows allow.
    fn send_data(&mut self) {
        let mut blocked = VecDeque::new();
        while self.send_window > 0
            && let Some(id) = self.sending.pop_front()
        {
            let stream = self.streams.get_mut(&id);
            let Some(stream) = stream.filter(|stream| stream.end.is_none()) else {
                continue;
            };
            let window = stream.send_window.min(self.send_window).max(0) as usize;
            let length = stream.outgoing.len().min(window).min(MAX_FRAME_BYTES);
            if length == 0 {
                blocked.push_back(id);
                continue;
            }
            let data = stream.outgoing.split_to(length);
            stream.send_window -= length as i64;
            self.send_window -= length as i64;
            let is_done = stream.outgoing.is_empty();
            let flags = END_STREAM * u8::from(is_done && stream.is_last_request);
            self.frame(DATA, flags, id, &data);
            self.sending.extend((!is_done).then_some(id));
        }
        self.sending.append(&mut blocked);
    }

    fn receive_frames(&mut self) {
        while let Some(mut header) = self.input.get(..FRAME_HEADER_BYTES) {
            let length = header.get_uint(3) as usize;
            let (kind, flags, id) = (header.get_u8(), header.get_u8(), header.get_u32());
            if self.input.len() < FRAME_HEADER_BYTES + length {
                return;
            }
            let frame = self.input.split_to(FRAME_HEADER_BYTES + length);
            self.receive(kind, flags, id, &frame[FRAME_HEADER_BYTES..]);
        }
    }

    fn receive(&mut self, kind: u8, flags: u8, id: u32, mut payload: &[u8]) {
        match (kind, self.streams.get_mut(&id)) {
            (DATA, Some(stream)) => {
                stream.incoming.extend_from_slice(payload);
                stream.consumed += payload.len() as u32;
                stream.waker.take().into_iter().for_each(Waker::wake);
            }
            (HEADERS, _) => self.receive_headers(id, payload),
            (RST_STREAM, Some(stream)) => stream.finish(Err(match payload.get_u32() {
                _ if self.is_draining => Failure::connection_lost(),
                CANCEL => Failure::new(Code::DeadlineExceeded, "the stream was cancelled"),
                INTERNAL_ERROR if stream.partial_message_length() > Some(LARGE_MESSAGE_BYTES) => {
                    Failure::new(Code::Internal, RESET_IN_LARGE_MESSAGE)
                }
                REFUSED_STREAM if stream.partial_message_length() > Some(LARGE_MESSAGE_BYTES) => {
                    Failure::new(Code::Internal, REFUSED_IN_LARGE_MESSAGE)
                }
                code => Failure::new(Code::Internal, &format!("RST_STREAM with code {code}")),
            })),
            (SETTINGS, _) if flags & ACK == 0 => self.receive_settings(payload),
            (PING, _) if flags & ACK == 0 => self.frame(PING, ACK, 0, payload),
            (GOAWAY, _) => {
                self.is_draining = true;
                let (_last_stream, code) = (payload.get_u32(), payload.get_u32());
                if code != 0 {
                    let reason = String::from_utf8_lossy(payload);
                    fail!(Error, "GOAWAY with code {code}: {reason}");
                }
            }
            (WINDOW_UPDATE, Some(stream)) => stream.send_window += i64::from(payload.get_u32()),
            (WINDOW_UPDATE, None) if id == 0 => self.send_window += i64::from(payload.get_u32()),
            _ => {}
        }
    }

    fn receive_settings(&mut self, mut payload: &[u8]) {
        while payload.has_remaining() {
            let (setting, value) = (payload.get_u16(), i64::from(payload.get_u32()));
            if setting == INITIAL_WINDOW_SIZE {
                let change = value - std::mem::replace(&mut self.initial_send_window, value);
                let streams = self.streams.values_mut();
                streams.for_each(|stream| stream.send_window += change);
            }
        }
        self.frame(SETTINGS, ACK, 0, &[]);
    }

    fn receive_headers(&mut self, id: u32, block: &[u8]) {
        let (mut code, mut message) = (None, String::new());
        let decoded = self.decoder.decode(block, |name, value| match name {
            b"grpc-status" => code = String::from_utf8_lossy(value).parse().ok(),
            b"grpc-message" => message = String::from_utf8_lossy(value).into_owned(),
            _ => {}
        });
        if let Err(error) = decoded {
            fail!(Error, "malformed response headers: {error:?}");
        }
        if let (Some(code), Some(stream)) = (code, self.streams.get_mut(&id)) {
            stream.finish(match code {
                // grpc-go ignores the status of trailers that arrive in the middle of a message.
                _ if stream.partial_message_length().is_some() => {
                    Err(Failure::new(Code::Internal, "unexpected EOF"))
                }
                0 => Ok(()),
                code => Err(Failure { code, message }),
            });
        }
    }

    fn close(&mut self) {
        self.is_closed = true;
        for stream in self.streams.values_mut() {
            stream.finish(Err(Failure::connection_lost()));
        }
        self.wake_driver();
    }

    /// Exchanges bytes with the socket. Ready once the connection is closed.
    fn poll_socket(
        &mut self,
        network: &Rc<Network>,
        socket: SocketId,
        context: &Context<'_>,
    ) -> Poll<()> {
        let mut buffer = [0; MAX_FRAME_BYTES];
        while !self.is_closed && network.poll_readable(socket, context).is_ready() {
            match network.read(socket, &mut buffer) {
                Ok(count @ 1..) => self.input.extend_from_slice(&buffer[..count]),
                _ => self.close(),
            }
            self.receive_frames();
        }
        self.send_data();
        while !self.is_closed
            && !self.output.is_empty()
            && network.poll_writable(socket, context).is_ready()
        {
            match network.write(socket, &[IoSlice::new(&self.output)]) {
                Ok(count) => self.output.advance(count),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => self.close(),
            }
        }
        if self.is_closed {
            network.close(socket);
            return Poll::Ready(());
        }
        self.driver = Some(context.waker().clone());
        Poll::Pending
    }
}

/// How a client reads its responses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadPacing {
    /// The receive window of each stream.
    pub(crate) window: u32,
    /// The delay before the window is replenished.
    pub(crate) delay: u64,
}

/// A connection. It closes when it and all its calls are dropped.
pub(crate) struct Connection {
    state: Rc<RefCell<State>>,
    read_pacing: Cell<ReadPacing>,
}

impl Connection {
    pub(crate) fn new(
        network: &Rc<Network>,
        socket: SocketId,
        read_pacing: ReadPacing,
    ) -> Rc<Self> {
        let mut state = State {
            next_stream: 1,
            send_window: DEFAULT_WINDOW,
            initial_send_window: DEFAULT_WINDOW,
            output: PREFACE[..].into(),
            ..State::default()
        };
        let setting = [
            &INITIAL_WINDOW_SIZE.to_be_bytes()[..],
            &read_pacing.window.to_be_bytes(),
        ];
        state.frame(SETTINGS, 0, 0, &setting.concat());
        state.frame(WINDOW_UPDATE, 0, 0, &CONNECTION_WINDOW.to_be_bytes());
        let state = Rc::new(RefCell::new(state));
        let (driver_state, network) = (Rc::clone(&state), Rc::clone(network));
        scheduler::background(poll_fn(move |context| {
            driver_state
                .borrow_mut()
                .poll_socket(&network, socket, context)
        }));
        let read_pacing = Cell::new(read_pacing);
        Rc::new(Connection { state, read_pacing })
    }

    /// Whether the connection accepts new calls.
    pub(crate) fn is_usable(&self) -> bool {
        let state = self.state.borrow();
        !state.is_closed && !state.is_draining
    }

    /// Starts a call of the method `path`.
    pub(crate) fn open(self: &Rc<Self>, path: &str, metadata: &[(&str, &str)]) -> Call {
        // The static table's entries for ":method: POST" and ":scheme: http".
        let mut block = vec![0x83, 0x86];
        let fixed_headers = [(":path", path), ("content-type", "application/grpc")];
        for (name, value) in fixed_headers.iter().chain(metadata) {
            block.push(0);
            write_string(&mut block, name.as_bytes());
            write_string(&mut block, value.as_bytes());
        }
        let state = &mut *self.state.borrow_mut();
        let id = state.next_stream;
        state.next_stream += 2;
        state.frame(HEADERS, END_HEADERS, id, &block);
        let stream = Stream {
            send_window: state.initial_send_window,
            end: state.is_closed.then(|| Err(Failure::connection_lost())),
            ..Stream::default()
        };
        state.streams.insert(id, stream);
        Call {
            connection: Rc::clone(self),
            id,
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.state.borrow_mut().close();
    }
}

/// A gRPC call. Dropping it before it has ended resets the stream.
pub struct Call {
    connection: Rc<Connection>,
    id: u32,
}

impl Call {
    /// Queues a request message. `is_last` ends the request stream.
    pub fn send(&self, message: &impl prost::Message, is_last: bool) {
        let state = &mut *self.connection.state.borrow_mut();
        let Some(stream) = state.streams.get_mut(&self.id) else {
            return;
        };
        state
            .sending
            .extend(stream.outgoing.is_empty().then_some(self.id));
        let message = message.encode_to_vec();
        let outgoing = &mut stream.outgoing;
        outgoing.extend_from_slice(&prefix(message.len() as u32));
        outgoing.extend_from_slice(&message);
        stream.is_last_request = is_last;
        state.wake_driver();
    }

    /// Makes a slow client read this call's connection without delays from now on.
    pub(crate) fn disable_read_delay(&self) {
        let read_pacing = &self.connection.read_pacing;
        read_pacing.set(ReadPacing {
            delay: 0,
            ..read_pacing.get()
        });
    }

    /// The next response message, or `None` if the call has ended successfully.
    ///
    /// # Errors
    /// The call has failed.
    pub async fn next<M: prost::Message + Default>(&self) -> Result<Option<M>, Failure> {
        loop {
            if let Some(next) = poll_fn(|context| self.poll_next(context)).await {
                let malformed = |_| Failure::new(Code::Internal, "malformed response");
                return next?.map(M::decode).transpose().map_err(malformed);
            }
            sleep(self.connection.read_pacing.get().delay).await;
            let state = &mut *self.connection.state.borrow_mut();
            let stream = state.streams.get_mut(&self.id);
            if let Some(stream) = stream.filter(|stream| stream.end.is_none()) {
                let consumed = std::mem::take(&mut stream.consumed);
                state.frame(WINDOW_UPDATE, 0, self.id, &consumed.to_be_bytes());
            }
        }
    }

    /// Ready with `None` if the window must be replenished first.
    fn poll_next(&self, context: &Context<'_>) -> Poll<Option<Result<Option<Bytes>, Failure>>> {
        let state = &mut *self.connection.state.borrow_mut();
        let stream = state.streams.entry(self.id).or_default();
        if let Some(message) = stream.take_message() {
            return Poll::Ready(Some(Ok(Some(message))));
        }
        if let Some(end) = stream.end.clone() {
            return Poll::Ready(Some(end.map(|()| None)));
        }
        if stream.consumed >= self.connection.read_pacing.get().window / 2 {
            return Poll::Ready(None);
        }
        stream.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let state = &mut *self.connection.state.borrow_mut();
        let stream = state.streams.remove(&self.id);
        if stream.is_some_and(|stream| stream.end.is_none() || !stream.is_last_request) {
            state.frame(RST_STREAM, 0, self.id, &CANCEL.to_be_bytes());
        }
    }
}
