//! The input buffer of an HTTP/1 connection. A separate task reads the socket into this bounded buffer, so that a handler notices
//! immediately when the client disconnects.

use super::connection::Connection;
use super::request::Body;
use crate::runtime::reactor;
use crate::runtime::transport::Connections;
use bytes::{Bytes, BytesMut};
use futures_lite::Stream;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Disables the connection's timeout while a response is being produced.
pub(super) const NO_TIMEOUT: Duration = Duration::from_secs(1 << 32);

/// Reading from the socket pauses while this many bytes are buffered.
const BUFFER_LIMIT: usize = 64 * 1024;

/// The maximum length of a chunk size line or a trailer line.
const MAX_CHUNK_LINE: usize = 4 * 1024;

/// The state of the request body parser.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BodyState {
    /// This many body bytes remain. The flag is true if they belong to a chunk.
    Data(u64, bool),
    /// Expects the line ending after a chunk.
    ChunkEnd,
    /// Expects the size of the next chunk.
    ChunkLength,
    /// Expects trailer lines, up to an empty one.
    Trailers,
    Complete,
}

/// Bytes that have been received but not consumed.
pub(super) struct Inbox {
    connection: Rc<Connection>,
    state: RefCell<State>,
}

struct State {
    bytes: BytesMut,
    body_state: BodyState,
    /// The sequence number of the current request. It keeps the body reader of an earlier request from reading a later request's
    /// body.
    request: u64,
    /// The client has closed its side of the connection.
    has_ended: bool,
    reader: Option<Waker>,
    filler: Option<Waker>,
    close_waiter: Option<Waker>,
}

impl Inbox {
    /// Creates an inbox that contains `first`.
    pub(super) fn new(connection: &Rc<Connection>, first: Vec<u8>) -> Rc<Self> {
        let state = State {
            bytes: BytesMut::from(&*first),
            body_state: BodyState::Complete,
            request: 0,
            has_ended: false,
            reader: None,
            filler: None,
            close_waiter: None,
        };
        Rc::new(Inbox {
            connection: Rc::clone(connection),
            state: RefCell::new(state),
        })
    }

    /// Reads from the socket until the end of the stream.
    pub(super) async fn fill(self: Rc<Self>, connections: Rc<Connections>) {
        // A socket error is treated like the end of the stream.
        let _ = self.read(&connections).await;
        let mut state = self.state.borrow_mut();
        state.has_ended = true;
        for waker in [state.reader.take(), state.close_waiter.take()] {
            waker.into_iter().for_each(Waker::wake);
        }
    }

    async fn read(&self, connections: &Connections) -> io::Result<()> {
        let stream = &self.connection.stream;
        loop {
            poll_fn(|cx| self.poll_capacity(cx)).await;
            let count = {
                let mut buffer = connections.read_buffer.borrow_mut();
                match stream.try_read(&mut buffer) {
                    Ok(0) => return Ok(()),
                    Ok(count) => {
                        self.push(buffer.get(..count).unwrap_or_default());
                        count
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
                    Err(error) => return Err(error),
                }
            };
            match count {
                0 => stream.readable().await?,
                _ => reactor::yield_if_needed().await,
            }
        }
    }

    fn push(&self, bytes: &[u8]) {
        let mut state = self.state.borrow_mut();
        state.bytes.extend_from_slice(bytes);
        if let Some(reader) = state.reader.take() {
            reader.wake();
        }
    }

    fn poll_capacity(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state.borrow_mut();
        if state.bytes.len() < BUFFER_LIMIT {
            return Poll::Ready(());
        }
        state.filler = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Whether no bytes are buffered.
    pub(super) fn is_empty(&self) -> bool {
        self.state.borrow().bytes.is_empty()
    }

    /// Waits until the client has closed the connection.
    pub(super) async fn closed(&self) {
        poll_fn(|cx| {
            let mut state = self.state.borrow_mut();
            if state.has_ended {
                return Poll::Ready(());
            }
            state.close_waiter = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Calls `take` on the buffer whenever data arrives, until it returns a value. Returns `None` if the stream ends first. Bytes
    /// that `take` does not consume stay in the buffer.
    pub(super) async fn find<T>(
        &self,
        mut take: impl FnMut(&mut BytesMut) -> Option<T>,
    ) -> Option<T> {
        poll_fn(|cx| {
            let mut state = self.state.borrow_mut();
            if let Some(found) = take(&mut state.bytes) {
                state.wake_filler();
                return Poll::Ready(Some(found));
            }
            state.wait(cx).map(|()| None)
        })
        .await
    }

    /// Starts reading the body of the request whose head was just consumed. Once the body is complete, the connection's timeout is
    /// disabled.
    pub(super) fn begin_body(self: &Rc<Self>, framing: Body) -> BodyReader {
        let mut state = self.state.borrow_mut();
        state.request += 1;
        state.body_state = match framing {
            Body::Length(0) => BodyState::Complete,
            Body::Length(length) => BodyState::Data(length, false),
            Body::Chunked => BodyState::ChunkLength,
            Body::UntilClosed => BodyState::Data(u64::MAX, false),
        };
        if state.body_state == BodyState::Complete {
            self.connection.set_timeout(NO_TIMEOUT);
        }
        drop(state);
        self.rest_of_body()
    }

    /// A reader for the unread part of the current body.
    pub(super) fn rest_of_body(self: &Rc<Self>) -> BodyReader {
        BodyReader {
            inbox: Rc::clone(self),
            request: self.state.borrow().request,
        }
    }

    /// Whether the current request has been read completely.
    pub(super) fn is_at_boundary(&self) -> bool {
        self.state.borrow().body_state == BodyState::Complete
    }
}

impl State {
    /// Ready at the end of the stream. Otherwise registers the reader's waker.
    fn wait(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.has_ended {
            return Poll::Ready(());
        }
        self.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    fn wake_filler(&mut self) {
        if self.bytes.is_empty() {
            // Free the buffer, so that an idle connection holds no memory.
            self.bytes = BytesMut::new();
        }
        if self.bytes.len() < BUFFER_LIMIT
            && let Some(filler) = self.filler.take()
        {
            filler.wake();
        }
    }

    /// The next available piece of the body; `Ok(None)` if there is none at the moment.
    fn next_piece(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            self.body_state = match self.body_state {
                BodyState::Complete => return Ok(None),
                BodyState::Data(left, is_chunk) => {
                    if self.bytes.is_empty() {
                        return Ok(None);
                    }
                    let length = self
                        .bytes
                        .len()
                        .min(usize::try_from(left).unwrap_or(usize::MAX));
                    let piece = self.bytes.split_to(length).freeze();
                    self.body_state = match (left - length as u64, is_chunk) {
                        (0, true) => BodyState::ChunkEnd,
                        (0, false) => BodyState::Complete,
                        (left, _) => BodyState::Data(left, is_chunk),
                    };
                    return Ok(Some(piece));
                }
                BodyState::ChunkEnd => match self.take_line()? {
                    Some(line) if line.is_empty() => BodyState::ChunkLength,
                    Some(_) => return Err(malformed()),
                    None => return Ok(None),
                },
                BodyState::ChunkLength => match self.take_line()? {
                    Some(line) => match chunk_length(&line).ok_or_else(malformed)? {
                        0 => BodyState::Trailers,
                        length => BodyState::Data(length, true),
                    },
                    None => return Ok(None),
                },
                BodyState::Trailers => match self.take_line()? {
                    Some(line) if line.is_empty() => BodyState::Complete,
                    Some(_) => BodyState::Trailers,
                    None => return Ok(None),
                },
            };
        }
    }

    fn take_line(&mut self) -> io::Result<Option<Bytes>> {
        let end = self
            .bytes
            .iter()
            .take(MAX_CHUNK_LINE)
            .position(|byte| *byte == b'\n');
        let Some(end) = end else {
            return if self.bytes.len() < MAX_CHUNK_LINE {
                Ok(None)
            } else {
                Err(malformed())
            };
        };
        let line = self.bytes.split_to(end + 1).freeze();
        Ok(Some(line.slice_ref(line.trim_ascii_end())))
    }
}

/// Parses a hexadecimal chunk size, ignoring any extensions after a semicolon.
fn chunk_length(line: &[u8]) -> Option<u64> {
    let digits = line.split(|byte| *byte == b';').next()?.trim_ascii();
    let is_hexadecimal = !digits.is_empty() && digits.iter().all(u8::is_ascii_hexdigit);
    let digits = std::str::from_utf8(digits)
        .ok()
        .filter(|_| is_hexadecimal)?;
    u64::from_str_radix(digits, 16).ok()
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "malformed chunked encoding")
}

/// The body of one request.
pub(super) struct BodyReader {
    inbox: Rc<Inbox>,
    request: u64,
}

impl Stream for BodyReader {
    type Item = io::Result<Bytes>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut state = self.inbox.state.borrow_mut();
        if state.request != self.request {
            return Poll::Ready(None);
        }
        let piece = state.next_piece();
        state.wake_filler();
        if state.body_state == BodyState::Complete {
            self.inbox.connection.set_timeout(NO_TIMEOUT);
        }
        match piece {
            Ok(Some(piece)) => Poll::Ready(Some(Ok(piece))),
            Err(error) => Poll::Ready(Some(Err(error))),
            Ok(None) if state.body_state == BodyState::Complete => Poll::Ready(None),
            Ok(None) => state
                .wait(cx)
                .map(|()| Some(Err(io::ErrorKind::UnexpectedEof.into()))),
        }
    }
}
