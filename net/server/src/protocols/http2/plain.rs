//! Plain (non-gRPC) HTTP requests over HTTP/2. Browsers, curl and probes send them when they negotiate HTTP/2 over TLS.

use super::call::{BodyHandling, Call, End};
use super::calls::{Calls, ReadyCall};
use super::serve::Connection;
use crate::protocols::grpc::{CallId, CallTransport, Disconnected};
use crate::protocols::http::{Request, Response};
use crate::runtime::budget::budget;
use crate::runtime::reactor;
use crate::runtime::transport::Traffic;
use bytes::Bytes;
use futures_lite::{Stream, StreamExt, future};
use reeve_http2::{ContentKind, ErrorCode, Field, RequestHead};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

/// The limit on open plain requests per connection, which is the default of Go's servers. Each may hold a body in memory.
const MAX_OPEN_REQUESTS: usize = 250;

/// The next piece of a response is produced once fewer than this many bytes are unsent. While the memory budget for responses is
/// exhausted, it is produced only once all earlier pieces have been sent.
const HIGH_WATER: usize = 64 * 1024;

/// If a response ends while the client is still sending, the stream is reset, which some clients treat as an error. So the rest of
/// the request body is discarded first, up to this many bytes and for up to this long.
const DISCARD_BYTES: usize = 64 * 1024;
const DISCARD_TIMEOUT: Duration = Duration::from_millis(500);

/// The status and headers of a response.
pub(super) struct ResponseHead<'a> {
    pub(super) status: u16,
    /// Names are in lower case.
    pub(super) fields: &'a [(&'a str, &'a [u8])],
    pub(super) has_body: bool,
}

impl Calls {
    /// Whether a request goes to the HTTP handler.
    pub(super) fn is_plain(&self, head: &RequestHead) -> bool {
        match self.traffic {
            Traffic::Grpc => false,
            Traffic::Http => true,
            // A content type that contains `application/grpc` but is invalid is still rejected by the gRPC layer.
            Traffic::Any => {
                let name = b"application/grpc";
                let kind = head.content_type().unwrap_or_default();
                head.content_kind() != ContentKind::Grpc
                    && !kind.windows(name.len()).any(|part| part == name)
            }
        }
    }

    pub(super) fn start_plain(
        &mut self,
        id: CallId,
        head: Rc<RequestHead>,
        timeout: Option<&Field>,
        complete: bool,
        ready: &mut Vec<ReadyCall>,
    ) {
        if self.plain >= MAX_OPEN_REQUESTS {
            let text = "too many requests at once on one connection\n".to_owned();
            return self.refuse_with_text(id, head, (429, text), complete);
        }
        let request = Box::new(Request::of_head(&head, timeout.map(Field::value)));
        let mut call = Call::new(id, head, BodyHandling::Plain);
        call.incoming.complete = complete;
        self.plain += 1;
        self.table.insert(call);
        ready.push(ReadyCall::Plain { call: id, request });
    }

    /// Sends the response headers, and ends the stream if there is no body.
    pub(super) fn begin_plain(
        &mut self,
        id: CallId,
        head: &ResponseHead<'_>,
    ) -> Result<(), Disconnected> {
        let call = self.table.get(id).ok_or(Disconnected)?;
        let ResponseHead {
            status,
            fields,
            has_body,
        } = *head;
        call.outgoing.headers_sent = true;
        let sent = self.connection.send_headers(id, status, fields, !has_body);
        if !has_body || sent.is_err() {
            self.remove(id);
        }
        sent.map_err(|_| Disconnected)
    }

    /// Ends a response after the queued data.
    pub(super) fn end_plain(&mut self, id: CallId) {
        let Some(call) = self.table.get(id) else {
            return;
        };
        if call.outgoing.unsent > 0 {
            // END_STREAM is sent with the last DATA frame.
            call.outgoing.end = Some(End::Plain);
            return self.send_pending(id);
        }
        // An error means that the stream is already closed.
        let _ = self.connection.send_data(id, &mut Bytes::new(), true);
        self.remove(id);
    }

    /// Resets the stream, so that the client sees that the response is missing or truncated.
    pub(super) fn reset_stream(&mut self, id: CallId) {
        if self.table.get(id).is_some() {
            let _ = self.connection.reset(id, ErrorCode::INTERNAL_ERROR);
            self.remove(id);
        }
    }
}

/// Serves a request in its own task, which is cancelled if the client disconnects.
pub(super) fn start(connection: Rc<Connection>, call: CallId, request: Box<Request>) {
    reactor::spawn(async move {
        let disconnected = async {
            poll_fn(|cx| connection.poll_closed(call, cx)).await;
            Err(Disconnected)
        };
        if let Err(Disconnected) =
            future::or(serve(&connection, call, &request), disconnected).await
        {
            connection.change().reset_stream(call);
        }
        connection.end_reader_if_finished();
    })
    .detach();
}

async fn serve(
    connection: &Rc<Connection>,
    call: CallId,
    request: &Request,
) -> Result<(), Disconnected> {
    let handler = &connection.service.http_handler;
    let response = match handler.respond_to_head(request).await {
        Some(response) => response,
        None => {
            let body = Body {
                connection: Rc::clone(connection),
                call,
            };
            handler.respond(request, Box::pin(body)).await
        }
    };
    send(connection, call, response, request.method == "HEAD").await
}

async fn send(
    connection: &Connection,
    call: CallId,
    mut response: Response,
    is_head: bool,
) -> Result<(), Disconnected> {
    let body_stream = response.body_stream.take();
    let mut fields = response.fields(SystemTime::now());
    if body_stream.is_none() {
        fields.push(("content-length", response.body.len().to_string()));
    }
    let names = fields.iter().map(|(name, _)| name.to_ascii_lowercase());
    let names: Vec<String> = names.collect();
    let values = fields.iter().map(|(_, value)| value.as_bytes());
    let fields: Vec<(&str, &[u8])> = names.iter().map(|name| &**name).zip(values).collect();
    let has_body = !is_head && (body_stream.is_some() || !response.body.is_empty());
    if body_stream.is_none() {
        discard_body(connection, call).await;
    }
    connection.change().begin_plain(
        call,
        &ResponseHead {
            status: response.status,
            fields: &fields,
            has_body,
        },
    )?;
    if !has_body {
        return Ok(());
    }
    let responses = &budget().responses;
    let Some(mut body_stream) = body_stream else {
        connection.send(call, None, responses.count(response.body))?;
        connection.change().end_plain(call);
        return Ok(());
    };
    while let Some(piece) = body_stream.next().await {
        let piece = piece.map_err(|_| Disconnected)?;
        connection.send(call, None, responses.count(piece))?;
        let threshold = if responses.is_exhausted() {
            1
        } else {
            HIGH_WATER
        };
        poll_fn(|cx| connection.poll_unsent_below(call, threshold, cx)).await?;
    }
    drop(body_stream);
    discard_body(connection, call).await;
    connection.change().end_plain(call);
    Ok(())
}

async fn discard_body(connection: &Connection, call: CallId) {
    let read = async {
        let mut left = DISCARD_BYTES;
        while let Ok(Some(piece)) = poll_fn(|cx| connection.poll_message(call, cx)).await
            && piece.len() <= left
        {
            left -= piece.len();
        }
    };
    let timeout = async {
        reactor::sleep(DISCARD_TIMEOUT).await;
    };
    future::or(read, timeout).await;
}

/// The body of a request, as a stream.
struct Body {
    connection: Rc<Connection>,
    call: CallId,
}

impl Stream for Body {
    type Item = io::Result<Bytes>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let piece = self.connection.poll_message(self.call, cx);
        piece.map(|piece| match piece {
            Ok(piece) => piece.map(Ok),
            Err(_) => Some(Err(io::ErrorKind::UnexpectedEof.into())),
        })
    }
}
