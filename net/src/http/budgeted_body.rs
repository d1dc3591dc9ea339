//! Back-pressure on request bodies that are buffered in memory.

use super::request::{Body, BodyStream, Request};
use crate::budget::{Charge, Reservation, UNRESERVED_BYTES, budget};
use bytes::Bytes;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// A request body whose messages are buffered until they are complete.
///
/// After the first few kilobytes of a message, reading pauses until memory for the whole message has been reserved. Reserving it
/// piece by piece could fill the pool with messages of which none can finish.
pub(crate) struct BudgetedBody {
    body: BodyStream,
    /// The `Content-Length`, if there is one.
    announced: Option<usize>,
    /// The size limit of one message.
    limit: usize,
    memory: Memory,
}

enum Memory {
    Unreserved,
    Waiting(Pin<Box<dyn Future<Output = Charge>>>),
    /// For a message that is still arriving.
    Receiving(Reservation),
    /// For a complete message.
    Serving {
        _reservation: Reservation,
    },
}

impl BudgetedBody {
    /// Wraps the body of `request`. The caller must stop reading when a message exceeds `limit` bytes.
    pub(crate) fn new(request: &Request, body: BodyStream, limit: usize) -> Self {
        let announced = match request.body {
            Body::Length(length @ 1..) => usize::try_from(length).ok(),
            _ => request
                .header("content-length")
                .and_then(|length| length.parse().ok()),
        };
        BudgetedBody {
            body,
            announced,
            limit,
            memory: Memory::Unreserved,
        }
    }

    /// The next piece of the body. `buffered` is the number of bytes that the caller holds of the current message. The error is of
    /// the kind [`io::ErrorKind::TimedOut`] if the client is so slow that it has lost its reservation.
    pub(crate) fn poll_next(
        &mut self,
        buffered: usize,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Bytes>>> {
        if let Memory::Serving { .. } = self.memory {
            self.memory = Memory::Unreserved;
        }
        if buffered <= UNRESERVED_BYTES {
            return self.body.as_mut().poll_next(cx);
        }
        if self.announced.is_some_and(|length| buffered > length) {
            let text = "the body is longer than its Content-Length";
            return Poll::Ready(Some(Err(io::Error::new(io::ErrorKind::InvalidData, text))));
        }
        loop {
            match &mut self.memory {
                Memory::Unreserved | Memory::Serving { .. } => {
                    let bytes = self.announced.unwrap_or(usize::MAX).min(self.limit);
                    self.memory = Memory::Waiting(Box::pin(budget().bodies.reserve(bytes)));
                }
                Memory::Waiting(reserve) => {
                    self.memory = Memory::Receiving(ready!(reserve.as_mut().poll(cx)).into());
                }
                Memory::Receiving(reservation) => {
                    let Poll::Ready(piece) = self.body.as_mut().poll_next(cx) else {
                        let error = ready!(reservation.poll_too_slow(cx));
                        self.memory = Memory::Unreserved;
                        let error = io::Error::new(io::ErrorKind::TimedOut, error);
                        return Poll::Ready(Some(Err(error)));
                    };
                    if let Some(Ok(piece)) = &piece {
                        reservation.record_transfer(piece.len());
                    }
                    return Poll::Ready(piece);
                }
            }
        }
    }

    /// Ends the current message. Up to `bytes` bytes stay reserved for serving it, until the body is read again or dropped.
    pub(crate) fn end_message(&mut self, bytes: usize) {
        if let Memory::Receiving(mut reservation) =
            std::mem::replace(&mut self.memory, Memory::Unreserved)
        {
            reservation.shrink_to(bytes);
            self.memory = Memory::Serving {
                _reservation: reservation,
            };
        }
    }
}
