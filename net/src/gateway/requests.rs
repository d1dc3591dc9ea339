//! Parses request messages from the JSON values in an HTTP body.

use super::json::{Progress, Scanner, to_protobuf};
use crate::grpc::{Code, Status};
use crate::http::BodyStream;
use bytes::{Bytes, BytesMut};
use reeve_api::schema::Message;
use std::cell::Cell;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

/// The factor by which JSON may exceed the message size limit. Base64 adds a third, and escapes and field names add more.
const TEXT_PER_BYTE: usize = 4;

/// A connection may buffer as much JSON as this many requests of the maximum size.
const LARGEST_AT_ONCE: usize = 4;

/// The bytes of JSON that one connection has buffered.
pub(super) type HeldText = Rc<Cell<usize>>;

/// The requests of one call.
pub(super) enum Requests {
    /// A single message that has already been parsed.
    Known(Option<Bytes>),
    /// Messages that are parsed as the handler asks for them.
    Read(JsonRequests),
}

impl Requests {
    pub(super) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        match self {
            Requests::Known(message) => Poll::Ready(Ok(message.take())),
            Requests::Read(requests) => requests.poll_next(cx),
        }
    }
}

/// Reads consecutive JSON values from a body.
pub(super) struct JsonRequests {
    body: BodyStream,
    descriptor: &'static Message,
    limit: usize,
    scanner: Scanner,
    /// Input that has not been converted yet.
    text: BytesMut,
    /// Bytes of `text` that the scanner has seen.
    seen: usize,
    /// The total bytes of JSON that the connection has buffered. `counted` is this call's part of the total.
    held: HeldText,
    counted: usize,
}

impl Drop for JsonRequests {
    fn drop(&mut self) {
        self.held.set(self.held.get() - self.counted);
    }
}

impl JsonRequests {
    /// Reads messages of the type `descriptor`, each of up to `limit` bytes.
    pub(super) fn new(
        body: BodyStream,
        descriptor: &'static Message,
        limit: usize,
        held: HeldText,
    ) -> Self {
        JsonRequests {
            body,
            descriptor,
            limit,
            scanner: Scanner::new(),
            text: BytesMut::new(),
            seen: 0,
            held,
            counted: 0,
        }
    }

    /// The next request; `None` after the last one.
    pub(super) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        loop {
            if let Some(length) = self.scan().map_err(invalid)? {
                return Poll::Ready(self.take(length).map(Some));
            }
            let largest = self.limit.saturating_mul(TEXT_PER_BYTE);
            if self.text.len() > largest {
                return Poll::Ready(Err(too_large(self.text.len(), self.limit)));
            }
            if self.count() > largest.saturating_mul(LARGEST_AT_ONCE) {
                let text = "too many bytes of unfinished requests on one connection";
                return Poll::Ready(Err(Status::new(Code::ResourceExhausted, text)));
            }
            match ready!(self.body.as_mut().poll_next(cx)) {
                Some(Ok(piece)) => self.text.extend_from_slice(&piece),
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

    /// Updates the connection's total with this call's buffer, and returns the total.
    fn count(&mut self) -> usize {
        let all = self.held.get() - self.counted + self.text.len();
        self.held.set(all);
        self.counted = self.text.len();
        all
    }

    /// The length of the first value, if it is complete.
    fn scan(&mut self) -> Result<Option<usize>, String> {
        while let Some(byte) = self.text.get(self.seen) {
            let progress = self.scanner.step(*byte)?;
            match progress {
                Progress::Before => return Ok(Some(self.seen)),
                Progress::Last => return Ok(Some(self.seen + 1)),
                Progress::Within | Progress::Space => self.seen += 1,
            }
        }
        if !self.scanner.has_begun() {
            self.text.clear();
            self.seen = 0;
        }
        Ok(None)
    }

    fn take(&mut self, length: usize) -> Result<Bytes, Status> {
        let value = self.text.split_to(length);
        if self.text.is_empty() {
            // The empty buffer would otherwise keep the value's allocation until the call ends.
            self.text = BytesMut::new();
        }
        self.count();
        self.seen = 0;
        self.scanner = Scanner::new();
        let message = to_protobuf(value.trim_ascii_start(), self.descriptor).map_err(invalid)?;
        if message.len() > self.limit {
            return Err(too_large(message.len(), self.limit));
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::{StreamExt, stream};
    use reeve_api::etcdserverpb::kv_methods;
    use reeve_api::schema;
    use std::task::Waker;

    #[test]
    fn unfinished_requests_of_a_connection_are_bounded() {
        let held = HeldText::default();
        let descriptor = schema::method(kv_methods::PUT).unwrap().request;
        let begin = || {
            let text = Bytes::from_static(b"{\"key\":\"aaaaaaaaaaaaaaaaaaaaaaaaaaa");
            let body = stream::iter([Ok(text)]).chain(stream::pending());
            let mut requests = JsonRequests::new(Box::pin(body), descriptor, 10, Rc::clone(&held));
            let outcome = requests.poll_next(&mut Context::from_waker(Waker::noop()));
            (requests, outcome)
        };
        let mut all: Vec<_> = (0..4).map(|_| begin()).collect();
        assert!(all.iter().all(|(_, outcome)| outcome.is_pending()));
        let refused = |outcome| match outcome {
            Poll::Ready(Err(Status { code, .. })) => Some(code),
            _ => None,
        };
        assert_eq!(refused(begin().1), Some(Code::ResourceExhausted));
        all.pop();
        assert!(begin().1.is_pending());
        all.clear();
        assert_eq!(held.get(), 0);
    }
}
