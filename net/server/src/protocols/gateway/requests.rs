//! Parses request messages from the JSON values in an HTTP body.

use super::json::{Progress, Scanner, to_protobuf};
use crate::protocols::grpc::{Code, Status};
use crate::protocols::http::{BodyStream, BudgetedBody, Request};
use crate::runtime::budget::{Reservation, UNRESERVED_BYTES};
use crate::runtime::reactor::yield_to_requests;
use bytes::{Bytes, BytesMut};
use futures_lite::future::BoxedLocal;
use futures_lite::stream;
use reeve_api::schema::Message;
use std::io;
use std::task::{Context, Poll, ready};

/// The factor by which JSON may exceed the message size limit. Base64 adds a third, and escapes and field names add more.
const MAX_JSON_EXPANSION: usize = 4;

/// The requests of one call.
pub(super) enum Requests {
    /// A single message that has already been parsed.
    Buffered(Option<Bytes>),
    /// Messages that are parsed as the handler asks for them.
    Read(Box<JsonRequests>),
    /// Messages that the server adds on the caller's behalf.
    Generated(stream::BoxedLocal<Bytes>),
}

impl Requests {
    pub(super) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        match self {
            Requests::Buffered(message) => Poll::Ready(Ok(message.take())),
            Requests::Read(requests) => requests.poll_next(cx),
            Requests::Generated(messages) => messages.as_mut().poll_next(cx).map(Ok),
        }
    }
}

/// Reads consecutive JSON values from a body.
pub(super) struct JsonRequests {
    body: BudgetedBody,
    descriptor: &'static Message,
    limit: usize,
    scanner: Scanner,
    /// Input that has not been converted yet.
    text: BytesMut,
    /// Bytes of `text` that the scanner has seen.
    scanned_bytes: usize,
    /// Lets other requests run before the latest piece of a large message is scanned.
    yielding: Option<BoxedLocal<()>>,
}

impl JsonRequests {
    /// Reads messages of the type `descriptor`, each of up to `limit` bytes.
    pub(super) fn new(
        request: &Request,
        body: BodyStream,
        descriptor: &'static Message,
        limit: usize,
    ) -> Self {
        JsonRequests {
            body: BudgetedBody::new(request, body, limit.saturating_mul(MAX_JSON_EXPANSION)),
            descriptor,
            limit,
            scanner: Scanner::new(),
            text: BytesMut::new(),
            scanned_bytes: 0,
            yielding: None,
        }
    }

    /// The next request; `None` after the last one.
    pub(super) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        loop {
            if let Some(yielding) = &mut self.yielding {
                ready!(yielding.as_mut().poll(cx));
                self.yielding = None;
            }
            if let Some(length) = self.scan().map_err(invalid)? {
                return Poll::Ready(self.take(length).map(Some));
            }
            let largest = self.limit.saturating_mul(MAX_JSON_EXPANSION);
            if self.text.len() > largest {
                return Poll::Ready(Err(too_large(self.text.len(), self.limit)));
            }
            match ready!(self.body.poll_next(self.text.len(), cx)) {
                Some(Ok(piece)) => {
                    self.text.extend_from_slice(&piece);
                    if self.text.len() > UNRESERVED_BYTES {
                        self.yielding = Some(Box::pin(yield_to_requests()));
                    }
                }
                Some(Err(error)) if error.kind() == io::ErrorKind::TimedOut => {
                    return Poll::Ready(Err(Status::unavailable(error.to_string())));
                }
                Some(Err(error)) => return Poll::Ready(Err(invalid(error.to_string()))),
                None if self.scanner.is_complete_number() => {
                    return Poll::Ready(self.take(self.text.len()).map(Some));
                }
                None if self.scanner.has_begun() => {
                    return Poll::Ready(Err(invalid("unexpected EOF".to_owned())));
                }
                None => return Poll::Ready(Ok(None)),
            }
        }
    }

    /// Takes the memory that is reserved for serving the latest request.
    pub(super) fn take_reservation(&mut self) -> Option<Reservation> {
        self.body.take_reservation()
    }

    /// The length of the first value, if it is complete.
    fn scan(&mut self) -> Result<Option<usize>, String> {
        while let Some(byte) = self.text.get(self.scanned_bytes) {
            let progress = self.scanner.step(*byte)?;
            match progress {
                Progress::Before => return Ok(Some(self.scanned_bytes)),
                Progress::Last => return Ok(Some(self.scanned_bytes + 1)),
                Progress::Within | Progress::Space => self.scanned_bytes += 1,
            }
            self.scanned_bytes += self.scanner.skippable(&self.text[self.scanned_bytes..]);
        }
        if !self.scanner.has_begun() {
            self.text.clear();
            self.scanned_bytes = 0;
        }
        Ok(None)
    }

    fn take(&mut self, length: usize) -> Result<Bytes, Status> {
        let value = self.text.split_to(length);
        if self.text.is_empty() {
            // The empty buffer would otherwise keep the value's allocation until the call ends.
            self.text = BytesMut::new();
        }
        self.scanned_bytes = 0;
        self.scanner = Scanner::new();
        let message = to_protobuf(value.trim_ascii_start(), self.descriptor).map_err(invalid)?;
        if message.len() > self.limit {
            return Err(too_large(message.len(), self.limit));
        }
        // The message and the command that is encoded from it are in memory at the same time.
        self.body.end_message(2 * message.len());
        Ok(Bytes::from(message))
    }
}

fn invalid(text: String) -> Status {
    Status::new(Code::InvalidArgument, text)
}

fn too_large(length: usize, limit: usize) -> Status {
    let text = format!("grpc: received message larger than max ({length} vs. {limit})");
    Status::new(Code::ResourceExhausted, text)
}
