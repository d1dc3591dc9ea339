//! Gateway responses: messages as JSON, and errors as a JSON code and message with an HTTP status.

use super::call::{ResponseEvent, ResponseReceiver, piece_bytes};
use super::json::{JsonWriter, to_json, write_text};
use crate::protocols::grpc::{Code, Status};
use crate::protocols::http::{BodyAborted, Response};
use crate::runtime::budget::{Charge, Overdraft, UNRESERVED_BYTES, budget};
use crate::runtime::reactor;
use futures_lite::{Stream, future};
use reeve_api::schema::Message;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

const JSON: &str = "application/json";

/// How long a line waits for memory before it is split. Clients that do not read can keep the memory for minutes.
const LINE_TIMEOUT: Duration = Duration::from_secs(30);

/// The HTTP response for a unary method.
pub(super) async fn unary(receiver: ResponseReceiver, descriptor: &'static Message) -> Response {
    let length = match poll_fn(|cx| receiver.poll_next(cx)).await {
        ResponseEvent::Begin(length) => length,
        ResponseEvent::End(Err(status)) => return failure(&status),
        other => {
            return failure(&Status::internal(format!(
                "expected a response, got {other:?}"
            )));
        }
    };
    if let Some(message) = receiver.take_last(length) {
        return match to_json(&message, descriptor) {
            Ok(text) => success(Response::new(200, JSON, text)),
            Err(error) => failure(&Status::internal(error.to_string())),
        };
    }
    let body_stream = Messages::new(receiver, descriptor, length, false);
    success(Response::stream(200, JSON, Box::pin(body_stream)))
}

/// Adds the gRPC content type header that etcd's gateway sends.
fn success(response: Response) -> Response {
    response.with("Grpc-Metadata-Content-Type", "application/grpc")
}

/// The HTTP response for a server-streaming method, with one message per line.
pub(super) async fn stream(receiver: ResponseReceiver, descriptor: &'static Message) -> Response {
    match poll_fn(|cx| receiver.poll_next(cx)).await {
        ResponseEvent::Begin(length) => {
            let body_stream = Messages::new(receiver, descriptor, length, true);
            success(Response::stream(200, JSON, Box::pin(body_stream)))
        }
        ResponseEvent::End(Err(status)) => {
            Response::new(http_status(status.code), JSON, last_line(&status))
        }
        _ => Response::new(200, JSON, ""),
    }
}

/// The HTTP response for an error.
pub(super) fn failure(status: &Status) -> Response {
    let response = Response::new(http_status(status.code), JSON, describe(status));
    match status.code {
        Code::Unauthenticated => response.with("WWW-Authenticate", status.message.clone()),
        _ => response,
    }
}

fn describe(status: &Status) -> Vec<u8> {
    let mut text = format!("{{\"code\":{},\"message\":", status.code as u8).into_bytes();
    write_text(&status.message, &mut text);
    text.push(b'}');
    text
}

/// An error as the last line of a stream.
fn last_line(status: &Status) -> Vec<u8> {
    [b"{\"error\":", &*describe(status), b"}\n"].concat()
}

fn http_status(code: Code) -> u16 {
    match code {
        Code::Ok => 200,
        Code::Canceled => 499,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::DeadlineExceeded => 504,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::PermissionDenied => 403,
        Code::Unauthenticated => 401,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
    }
}

/// The wait for the memory of a line. Its result is `None` after a timeout.
type Reserving = Pin<Box<dyn Future<Output = Option<(Charge, Option<Overdraft>)>>>>;

/// Converts response messages to JSON as they arrive.
struct Messages {
    receiver: ResponseReceiver,
    descriptor: &'static Message,
    /// The writer of the current message, and the number of its bytes that have not arrived yet.
    current: Option<(JsonWriter, usize)>,
    /// Whether each message is wrapped in a `result` object on its own line.
    lines: bool,
    has_ended: bool,
    text: Vec<u8>,
    text_charge: Charge,
    reserving: Option<Reserving>,
    reserved_bytes: usize,
    overdraft: Option<Overdraft>,
    /// Zero after a wait has timed out, so that a lasting shortage does not delay every line.
    line_timeout: Duration,
}

impl Messages {
    fn new(
        receiver: ResponseReceiver,
        descriptor: &'static Message,
        length: usize,
        lines: bool,
    ) -> Self {
        let mut messages = Messages {
            receiver,
            descriptor,
            current: None,
            lines,
            has_ended: false,
            text: Vec::new(),
            text_charge: budget().responses.charge(),
            reserving: None,
            reserved_bytes: 0,
            overdraft: None,
            line_timeout: LINE_TIMEOUT,
        };
        // `Begin` cannot fail.
        let _ = messages.handle_event(ResponseEvent::Begin(length));
        messages
    }

    /// etcd sends each line as one HTTP chunk, and some clients parse each chunk as one message. A chunk starts with its length, so
    /// it must be in memory as a whole. A line is therefore split if it takes half of the budget for responses, or if it outgrows
    /// its reservation while that budget is used up.
    fn keeps_lines_whole(&self) -> bool {
        let pool = &budget().responses;
        let has_memory = self.text.len() <= self.reserved_bytes || !pool.is_exhausted();
        self.lines && self.text.len() < pool.limit() / 2 && has_memory
    }

    /// Makes long lines take turns, because one large event for many watchers would otherwise use up the budget.
    fn reserve_line(&mut self, length: usize) {
        let pool = &budget().responses;
        // This allows for base64 and the names of the fields.
        let bytes = length.saturating_mul(2).min(pool.limit() / 2);
        if bytes > UNRESERVED_BYTES {
            let timeout = self.line_timeout;
            let granted = async move { Some(pool.reserve_or_overdraw(bytes).await) };
            let timed_out = async move {
                reactor::sleep(timeout).await;
                None
            };
            self.reserving = Some(Box::pin(future::or(granted, timed_out)));
        }
    }

    fn poll_reservation(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(reserving) = &mut self.reserving {
            match ready!(reserving.as_mut().poll(cx)) {
                Some((charge, overdraft)) => {
                    (self.reserved_bytes, self.line_timeout) = (charge.bytes(), LINE_TIMEOUT);
                    (self.text_charge, self.overdraft) = (charge, overdraft);
                }
                None => self.line_timeout = Duration::ZERO,
            }
            self.reserving = None;
        }
        Poll::Ready(())
    }

    /// Whether the text must be sent before more is converted.
    fn has_chunk(&self) -> bool {
        let ends_line = self.lines && self.current.is_none() && !self.text.is_empty();
        ends_line || (self.text.len() >= piece_bytes() && !self.keeps_lines_whole())
    }

    fn begin(&mut self, length: usize) {
        if self.lines {
            self.text.extend_from_slice(b"{\"result\":");
            self.reserve_line(length);
        }
        self.current = Some((JsonWriter::new(self.descriptor), length));
    }

    fn handle_event(&mut self, event: ResponseEvent) -> Result<(), BodyAborted> {
        match event {
            ResponseEvent::Begin(length) => self.begin(length),
            ResponseEvent::More(piece) => {
                let (writer, missing) = self.current.as_mut().ok_or(BodyAborted)?;
                *missing = missing.checked_sub(piece.len()).ok_or(BodyAborted)?;
                let written = writer.push(&piece, &mut self.text);
                written.map_err(|_| BodyAborted)?;
            }
            ResponseEvent::End(outcome) => {
                self.has_ended = true;
                return match outcome {
                    Ok(()) if self.current.is_none() => Ok(()),
                    Err(status) if self.lines && self.current.is_none() => {
                        self.text.extend(last_line(&status));
                        Ok(())
                    }
                    _ => Err(BodyAborted),
                };
            }
        }
        if let Some((writer, _)) = self.current.take_if(|(_, missing)| *missing == 0) {
            writer.finish(&mut self.text).map_err(|_| BodyAborted)?;
            if self.lines {
                self.text.extend_from_slice(b"}\n");
            }
        }
        Ok(())
    }
}

impl Stream for Messages {
    type Item = Result<Vec<u8>, BodyAborted>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // The connection asks for more only once it has sent the last chunk.
        if self.text.is_empty() {
            self.overdraft = None;
        }

        let pause_at = self.text.len() + piece_bytes();
        while !self.has_ended && !self.has_chunk() {
            if self.text.len() >= pause_at {
                // Other tasks run between the pieces of a long message.
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            ready!(self.poll_reservation(cx));
            let Poll::Ready(event) = self.receiver.poll_next(cx) else {
                if self.text.is_empty() || self.lines {
                    return Poll::Pending;
                }
                break;
            };
            if let Err(error) = self.handle_event(event) {
                self.has_ended = true;
                return Poll::Ready(Some(Err(error)));
            }
            let length = self.text.len().max(self.reserved_bytes);
            self.text_charge.set(length);
        }

        self.text_charge.set(0);
        self.reserved_bytes = 0;
        let text = std::mem::take(&mut self.text);
        Poll::Ready((!text.is_empty()).then_some(Ok(text)))
    }
}
