//! Requests that are no calls of gRPC: what browsers, curl and probes ask where a client of TLS may choose HTTP/2.

use super::call::{Call, End, Purpose};
use super::calls::{Calls, Ready};
use super::serve::Connection;
use crate::grpc::{CallId, Carrier, Disconnected};
use crate::http::{Request, Response};
use crate::reactor;
use crate::transport::Traffic;
use bytes::Bytes;
use futures_lite::{Stream, StreamExt, future};
use reeve_http2::{ContentKind, ErrorCode, Field, RequestHead};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

/// Such requests that a connection may have open, as many as with Go's servers unless they are told otherwise: each may have a
/// body in memory.
const MAX_OPEN_REQUESTS: usize = 250;

/// Less than so many bytes wait for the client before the next piece of an answer is made.
const HIGH_WATER: usize = 64 * 1024;

/// A client that still sends when its answer ends is told to stop, and some take that for a fault. So what is left of a request's
/// body is read before, up to so many bytes and for so long.
const DISCARD_BYTES: usize = 64 * 1024;
const DISCARD_TIMEOUT: Duration = Duration::from_millis(500);

/// The beginning of an answer.
pub(super) struct ResponseHead<'a> {
    pub(super) status: u16,
    /// Names are in lower case.
    pub(super) fields: &'a [(&'a str, &'a [u8])],
    pub(super) has_body: bool,
    /// Nobody knows whether the body will ever end.
    pub(super) is_endless: bool,
}

impl Calls {
    /// Whether a request is for the endpoints of HTTP.
    pub(super) fn is_plain(&self, head: &RequestHead) -> bool {
        match self.traffic {
            Traffic::Grpc => false,
            Traffic::Http => true,
            // What only looks like gRPC is told so.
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
        ready: &mut Vec<Ready>,
    ) {
        if self.plain >= MAX_OPEN_REQUESTS {
            let text = "too many requests at once on one connection\n".to_owned();
            return self.refuse_with_text(id, head, (429, text), complete);
        }
        let request = Box::new(Request::of_head(&head, timeout.map(Field::value)));
        let mut call = Call::new(id, head, Purpose::Plain { is_endless: false });
        call.incoming.complete = complete;
        self.plain += 1;
        self.table.insert(call);
        ready.push(Ready::Plain { call: id, request });
    }

    /// Begins an answer, and ends it if it has no body.
    pub(super) fn begin_plain(
        &mut self,
        id: CallId,
        head: &ResponseHead<'_>,
    ) -> Result<(), Disconnected> {
        let is_draining = self.is_draining();
        let call = self.table.get(id).ok_or(Disconnected)?;
        let ResponseHead {
            status,
            fields,
            has_body,
            is_endless,
        } = *head;
        if is_endless && is_draining {
            return Err(Disconnected);
        }
        call.purpose = Purpose::Plain { is_endless };
        call.outgoing.begun = true;
        let sent = self.connection.send_headers(id, status, fields, !has_body);
        if !has_body || sent.is_err() {
            self.remove(id);
        }
        sent.map_err(|_| Disconnected)
    }

    /// Ends an answer after what has been queued.
    pub(super) fn end_plain(&mut self, id: CallId) {
        let Some(call) = self.table.get(id) else {
            return;
        };
        if call.outgoing.unsent > 0 {
            // The end goes with the last byte.
            call.outgoing.end = Some(End::Plain);
            return self.pump(id);
        }
        // A stream that is gone has ended as well.
        let _ = self.connection.send_data(id, &mut Bytes::new(), true);
        self.remove(id);
    }

    /// Has the client see that an answer is not whole, or that there will be none.
    pub(super) fn reset_stream(&mut self, id: CallId) {
        if self.table.get(id).is_some() {
            let _ = self.connection.reset(id, ErrorCode::INTERNAL_ERROR);
            self.remove(id);
        }
    }
}

/// Answers a request in a task of its own, which ends with its client.
pub(super) fn start(connection: Rc<Connection>, call: CallId, request: Box<Request>) {
    reactor::spawn(async move {
        let gone = async {
            poll_fn(|cx| connection.poll_closed(call, cx)).await;
            Err(Disconnected)
        };
        if let Err(Disconnected) = future::or(serve(&connection, call, &request), gone).await {
            connection.change().reset_stream(call);
        }
        connection.end_reader_if_over();
    })
    .detach();
}

async fn serve(
    connection: &Rc<Connection>,
    call: CallId,
    request: &Request,
) -> Result<(), Disconnected> {
    let handler = &connection.service.http_handler;
    let response = match handler.answer_header(request).await {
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
    let pieces = response.pieces.take();
    let mut fields = response.fields(SystemTime::now());
    if pieces.is_none() {
        fields.push(("content-length", response.body.len().to_string()));
    }
    let names = fields.iter().map(|(name, _)| name.to_ascii_lowercase());
    let names: Vec<String> = names.collect();
    let values = fields.iter().map(|(_, value)| value.as_bytes());
    let fields: Vec<(&str, &[u8])> = names.iter().map(|name| &**name).zip(values).collect();
    let has_body = !is_head && (pieces.is_some() || !response.body.is_empty());
    if pieces.is_none() {
        discard_body(connection, call).await;
    }
    connection.change().begin_plain(
        call,
        &ResponseHead {
            status: response.status,
            fields: &fields,
            has_body,
            is_endless: response.is_endless,
        },
    )?;
    if !has_body {
        return Ok(());
    }
    let Some(mut pieces) = pieces else {
        connection.send(call, None, response.body.into())?;
        connection.change().end_plain(call);
        return Ok(());
    };
    while let Some(piece) = pieces.next().await {
        let piece = piece.map_err(|_| Disconnected)?;
        connection.send(call, None, piece.into())?;
        poll_fn(|cx| connection.poll_unsent_below(call, HIGH_WATER, cx)).await?;
    }
    drop(pieces);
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

/// The body of a request as it comes.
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
