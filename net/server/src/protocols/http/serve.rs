//! Serving one HTTP/1.1 connection.

use super::connection::Connection;
use super::handler::Handler;
use super::inbox::{BodyReader, Inbox, NO_TIMEOUT};
use super::request::{Body, MAX_BODY_BYTES, MAX_HEADER_BYTES, ParseError, Request};
use super::response::{Framing, Response, ResponseBodyStream};
use crate::runtime::budget::budget;
use crate::runtime::reactor;
use crate::runtime::transport::Connections;
use bytes::{Buf, BytesMut};
use futures_lite::{StreamExt, future};
use std::io;
use std::net::Shutdown;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

/// A client is disconnected unless it reads this many bytes of a response within each timeout period.
const WRITE_BYTES: usize = 64 * 1024;

/// After responding to a request whose body was not fully read, the server discards input for up to this long and up to this many
/// bytes. Closing immediately could reset the connection before the client has read the response.
const LINGER: Duration = Duration::from_millis(500);
const LINGER_BYTES: usize = 4 << 20;

/// Serves requests one after another until either side closes the connection. `first` holds the bytes already read. `timeout`
/// applies to each request head and to each piece of a response.
pub(crate) async fn serve(
    connections: &Rc<Connections>,
    connection: &Rc<Connection>,
    first: Vec<u8>,
    handler: &dyn Handler,
    timeout: Duration,
) {
    let inbox = Inbox::new(connection, first);
    let read_task = reactor::spawn(Rc::clone(&inbox).fill(Rc::clone(connections)));
    let session = Session {
        connection,
        handler,
        timeout,
        inbox,
    };
    // A socket error is treated like the end of the stream.
    while let Ok(true) = session.serve_one().await {
        if connection.is_draining.get() {
            break;
        }
    }
    if !session.inbox.is_at_boundary() {
        session.linger().await;
    }
    connection.stream.shutdown(Shutdown::Both);
    drop(read_task);
}

struct Session<'a> {
    connection: &'a Connection,
    handler: &'a dyn Handler,
    timeout: Duration,
    inbox: Rc<Inbox>,
}

impl Session<'_> {
    /// Serves one request. Returns true if the connection can be reused.
    async fn serve_one(&self) -> io::Result<bool> {
        self.connection.is_idle.set(true);
        self.connection.set_timeout(self.timeout);
        let parsed = self.read_header().await;
        self.connection.is_idle.set(false);
        let mut request = match parsed {
            Some(Ok(request)) => request,
            None | Some(Err(ParseError::NotHttp | ParseError::Incomplete)) => {
                // The client uses another protocol and would not understand an HTTP error.
                return Ok(false);
            }
            Some(Err(error)) => {
                let (status, text) = match error {
                    ParseError::TooLarge => (431, "431 header too large"),
                    _ => (400, "400 Bad Request"),
                };
                let refusal = Response::error(status, text).encode(true, false, SystemTime::now());
                self.write(&refusal).await?;
                return Ok(false);
            }
        };
        request.rewrite_legacy_path();
        if self.handler.switches_protocol(&request) {
            request.body = Body::UntilClosed;
        }
        let body = self.inbox.begin_body(request.body);
        let Some(response) = self.respond(&request, body).await? else {
            return Ok(false);
        };
        if response.body_stream.is_none() && !request.expects_continue {
            self.finish_body(&request).await;
        }
        let is_reusable = request.keep_alive && self.inbox.is_at_boundary();
        self.send(&request, response, is_reusable).await
    }

    /// Reads the next request head; `None` at the end of the connection.
    async fn read_header(&self) -> Option<Result<Request, ParseError>> {
        let mut seen = 0;
        let parse = |bytes: &mut BytesMut| {
            // Parse the first bytes to reject other protocols early. After that, parse again only when an empty line may complete
            // the head.
            let new = bytes.get(seen.max(3) - 3..).unwrap_or_default();
            let should_parse = seen == 0
                || bytes.len() >= MAX_HEADER_BYTES
                || new.windows(2).any(|pair| pair == b"\n\n")
                || new.windows(3).any(|three| three == b"\n\r\n");
            seen = bytes.len();
            if bytes.is_empty() || !should_parse {
                return None;
            }
            match Request::parse(bytes) {
                Ok((request, length)) => {
                    bytes.advance(length);
                    Some(Ok(request))
                }
                Err(ParseError::Incomplete) => None,
                Err(error) => Some(Err(error)),
            }
        };
        self.inbox.find(parse).await
    }

    /// Runs the handler. Returns `None` if the client disconnects first.
    async fn respond(&self, request: &Request, body: BodyReader) -> io::Result<Option<Response>> {
        if let Some(response) = self.handler.respond_to_head(request).await {
            return Ok(Some(response));
        }
        if request.expects_continue && self.inbox.is_empty() {
            self.write(b"HTTP/1.1 100 Continue\r\n\r\n").await?;
        }
        let response = self.handler.respond(request, Box::pin(body));
        Ok(if self.handler.cancels_on_disconnect() {
            self.unless_closed(response).await
        } else {
            Some(response.await)
        })
    }

    /// Awaits `response`, or returns `None` if the client disconnects first.
    async fn unless_closed<T>(&self, response: impl Future<Output = T>) -> Option<T> {
        let response = async { Some(response.await) };
        let closed = async {
            self.inbox.closed().await;
            None
        };
        future::or(response, closed).await
    }

    /// Discards the rest of a small body so that the connection can be reused. Gives up after a short time, since it delays the
    /// response.
    async fn finish_body(&self, request: &Request) {
        let is_large = matches!(request.body, Body::Length(length) if length > MAX_BODY_BYTES);
        if is_large || self.inbox.is_at_boundary() {
            return;
        }
        let mut rest = self.inbox.rest_of_body();
        let discarded = async {
            let mut bytes = 0;
            while let Some(Ok(piece)) = rest.next().await {
                bytes += piece.len() as u64;
                if bytes > MAX_BODY_BYTES {
                    break;
                }
            }
        };
        let time = async {
            reactor::sleep(LINGER).await;
        };
        future::or(discarded, time).await;
    }

    /// Sends a response. Returns true if the connection can be reused.
    async fn send(
        &self,
        request: &Request,
        mut response: Response,
        is_reusable: bool,
    ) -> io::Result<bool> {
        let keep = is_reusable && !self.connection.is_draining.get();
        let (head, now) = (request.method == "HEAD", SystemTime::now());
        // Without this header, an HTTP/1.0 client waits for the connection to close.
        if keep && !request.accepts_chunked && response.body_stream.is_none() {
            response = response.with("Connection", "keep-alive");
        }
        let Some(body_stream) = response.body_stream.take() else {
            let encoded = response.encode(!keep, head, now);
            drop(response);
            self.write(&encoded).await?;
            return Ok(keep);
        };
        let (framing, keep) = if request.accepts_chunked && response.status != 101 {
            (Framing::Chunks, keep)
        } else {
            (Framing::UntilClosed, false)
        };
        let close = !keep && response.status != 101;
        self.write(&response.encode_head(framing, close, now))
            .await?;
        let is_whole = self.send_body_stream(body_stream, framing).await?;
        Ok(keep && is_whole)
    }

    /// Sends a streamed body. Returns whether it was sent completely.
    async fn send_body_stream(
        &self,
        mut body_stream: ResponseBodyStream,
        framing: Framing,
    ) -> io::Result<bool> {
        loop {
            let next = async { Some(body_stream.next().await) };
            let closed = async {
                self.inbox.closed().await;
                None
            };
            let piece = match future::or(next, closed).await {
                Some(Some(Ok(piece))) => piece,
                Some(None) => break,
                // The missing last chunk tells the client that the body is truncated.
                Some(Some(Err(_))) | None => return Ok(false),
            };
            if framing == Framing::Chunks {
                let length = format!("{:x}\r\n", piece.len());
                let chunk = [length.as_bytes(), &piece, b"\r\n"].concat();
                drop(piece);
                self.write(&chunk).await?;
            } else {
                self.write(&piece).await?;
            }
        }
        if framing == Framing::Chunks {
            self.write(b"0\r\n\r\n").await?;
        }
        Ok(true)
    }

    /// Writes all of `bytes`. A client that stops reading is disconnected after the timeout.
    async fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let mut charge = budget().responses.charge();
        charge.set(bytes.len());
        for piece in bytes.chunks(WRITE_BYTES) {
            self.connection.set_timeout(self.timeout);
            self.connection.stream.write_all(piece).await?;
        }
        self.connection.set_timeout(NO_TIMEOUT);
        Ok(())
    }

    async fn linger(&self) {
        self.connection.stream.shutdown(Shutdown::Write);
        let mut left = LINGER_BYTES;
        let rest = self.inbox.find(|bytes| {
            left = left.saturating_sub(bytes.len());
            bytes.clear();
            (left == 0).then_some(())
        });
        let time = async {
            reactor::sleep(LINGER).await;
            None
        };
        future::or(rest, time).await;
    }
}
