//! What a client of HTTP/1 sends. A task of its own reads the socket, so that whoever answers learns at once when the client
//! has gone, and never reads more than it has room for.

use super::connection::Connection;
use super::request::Body;
use crate::reactor;
use crate::transport::Connections;
use bytes::{Bytes, BytesMut};
use futures_lite::Stream;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// As long as an answer is being made, the connection is not cut off.
pub(super) const UNLIMITED: Duration = Duration::from_secs(1 << 32);

/// Bytes that may wait here before the client has to.
const BUFFER_LIMIT: usize = 64 * 1024;

/// The line with the length of a chunk, and the lines after the last one, may be this long.
const MAX_CHUNK_LINE: usize = 4 * 1024;

/// Where the body of a request is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BodyState {
    /// So many bytes follow; then `true` for a chunk, behind which there are others.
    Within(u64, bool),
    /// The line end behind a chunk.
    ChunkEnd,
    /// The length of the next chunk.
    ChunkLength,
    /// Lines behind the last chunk, up to an empty one.
    Trailers,
    Complete,
}

/// What has come and is not read.
pub(super) struct Inbox {
    connection: Rc<Connection>,
    state: RefCell<State>,
}

struct State {
    bytes: BytesMut,
    body_state: BodyState,
    /// Counts the requests, so that the body of an earlier one reads nothing of a later one.
    request: u64,
    /// Nothing more will come.
    has_ended: bool,
    reader: Option<Waker>,
    filler: Option<Waker>,
    close_waiter: Option<Waker>,
}

impl Inbox {
    /// An inbox that begins with `first`.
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

    /// Fills it from the socket until the client ends.
    pub(super) async fn fill(self: Rc<Self>, connections: Rc<Connections>) {
        // An error of the socket ends the connection like its end does.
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

    /// Whether nothing has come.
    pub(super) fn is_empty(&self) -> bool {
        self.state.borrow().bytes.is_empty()
    }

    /// Returns when the client has gone.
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

    /// Looks at what has come until `take` finds what it looks for; `None` if the client ends before. What `take` leaves
    /// in the bytes stays there.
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

    /// The body of the request whose header was taken out. Once it is whole, the connection has all the time that the answer
    /// takes.
    pub(super) fn begin_body(self: &Rc<Self>, framing: Body) -> BodyReader {
        let mut state = self.state.borrow_mut();
        state.request += 1;
        state.body_state = match framing {
            Body::Length(0) => BodyState::Complete,
            Body::Length(length) => BodyState::Within(length, false),
            Body::Chunked => BodyState::ChunkLength,
            Body::Rest => BodyState::Within(u64::MAX, false),
        };
        if state.body_state == BodyState::Complete {
            self.connection.allow(UNLIMITED);
        }
        drop(state);
        self.rest_of_body()
    }

    /// What nobody has read of that body.
    pub(super) fn rest_of_body(self: &Rc<Self>) -> BodyReader {
        BodyReader {
            inbox: Rc::clone(self),
            request: self.state.borrow().request,
        }
    }

    /// Whether the last request has been read to its end.
    pub(super) fn is_at_boundary(&self) -> bool {
        self.state.borrow().body_state == BodyState::Complete
    }
}

impl State {
    /// Ready if nothing more will come.
    fn wait(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.has_ended {
            return Poll::Ready(());
        }
        self.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    fn wake_filler(&mut self) {
        if self.bytes.is_empty() {
            // An idle connection holds no memory.
            self.bytes = BytesMut::new();
        }
        if self.bytes.len() < BUFFER_LIMIT
            && let Some(filler) = self.filler.take()
        {
            filler.wake();
        }
    }

    /// The next piece of the body, as far as it has come. `Ok(None)`: not yet.
    fn next_piece(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            self.body_state = match self.body_state {
                BodyState::Complete => return Ok(None),
                BodyState::Within(left, is_chunk) => {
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
                        (left, _) => BodyState::Within(left, is_chunk),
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
                        length => BodyState::Within(length, true),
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

/// Hexadecimal, perhaps with extensions behind a semicolon.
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
            self.inbox.connection.allow(UNLIMITED);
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
