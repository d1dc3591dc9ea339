//! Back-pressure on request bodies that are buffered in memory.

use super::request::{Body, BodyStream, Request};
use crate::runtime::budget::{Reservation, UNRESERVED_BYTES, budget};
use crate::runtime::reactor::{self, Task};
use bytes::Bytes;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// A request body whose messages are buffered until they are complete.
///
/// After the first few kilobytes of a message, reading pauses until memory for the whole message has been reserved. Reserving it
/// piece by piece could fill the pool with messages of which none can finish.
pub(crate) struct BudgetedBody {
    body: BodyStream,
    /// The `Content-Length`, if there is one.
    content_length: Option<usize>,
    /// The size limit of one message.
    limit: usize,
    memory: Memory,
}

enum Memory {
    Unreserved,
    /// For a message that is still arriving.
    Receiving {
        claim: Rc<RefCell<Claim>>,
        _task: Task<()>,
    },
    /// For a complete message.
    Serving {
        reservation: Reservation,
    },
}

/// The reservation for a message that is still arriving.
#[derive(Default)]
struct Claim {
    /// `None` until the pool has granted it, and after the client has lost it.
    reservation: Option<Reservation>,
    /// Why the body will not be read any further.
    failure: Option<io::Error>,
    /// Wakes the reader of the body.
    reader: Option<Waker>,
}

impl Claim {
    fn grant(&mut self, reservation: Reservation) {
        self.reservation = Some(reservation);
        self.reader.take().into_iter().for_each(Waker::wake);
    }

    fn fail(&mut self, cause: impl std::error::Error + Send + Sync + 'static) {
        self.reservation = None;
        self.failure = Some(io::Error::new(io::ErrorKind::TimedOut, cause));
        self.reader.take().into_iter().for_each(Waker::wake);
    }
}

/// Reserves `bytes` bytes of memory, and revokes the reservation if the client is too slow. This runs in its own task, because
/// the handler of a stream stops polling the body while its client does not read. The handler would then keep its place in the
/// pool's queue forever.
async fn reserve_and_watch(claim: Rc<RefCell<Claim>>, bytes: usize) {
    match budget().bodies.reserve_in_time(bytes).await {
        Ok(charge) => claim.borrow_mut().grant(charge.into()),
        Err(timeout) => return claim.borrow_mut().fail(timeout),
    }
    let too_slow = poll_fn(|cx| match &mut claim.borrow_mut().reservation {
        Some(reservation) => reservation.poll_too_slow(cx),
        None => Poll::Pending,
    })
    .await;
    claim.borrow_mut().fail(too_slow);
}

impl BudgetedBody {
    /// Wraps the body of `request`. The caller must stop reading when a message exceeds `limit` bytes.
    pub(crate) fn new(request: &Request, body: BodyStream, limit: usize) -> Self {
        let content_length = match request.body {
            Body::Length(length @ 1..) => usize::try_from(length).ok(),
            _ => request
                .header("content-length")
                .and_then(|length| length.parse().ok()),
        };
        BudgetedBody {
            body,
            content_length,
            limit,
            memory: Memory::Unreserved,
        }
    }

    /// The next piece of the body. `buffered` is how many bytes of the current message the caller has buffered. The error is of
    /// the kind [`io::ErrorKind::TimedOut`] if no memory became free, or the client is so slow that it has lost its reservation.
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
        if self.content_length.is_some_and(|length| buffered > length) {
            let text = "the body is longer than its Content-Length";
            return Poll::Ready(Some(Err(io::Error::new(io::ErrorKind::InvalidData, text))));
        }
        let claim = self.claim();
        claim.borrow_mut().reader = Some(cx.waker().clone());
        if let Some(failure) = claim.borrow_mut().failure.take() {
            self.memory = Memory::Unreserved;
            return Poll::Ready(Some(Err(failure)));
        }
        if claim.borrow().reservation.is_none() {
            return Poll::Pending;
        }
        let piece = self.body.as_mut().poll_next(cx);
        if let Poll::Ready(Some(Ok(piece))) = &piece
            && let Some(reservation) = &mut claim.borrow_mut().reservation
        {
            reservation.record_transfer(piece.len());
        }
        piece
    }

    /// The claim for the current message. The first call for a message starts to reserve its memory.
    fn claim(&mut self) -> Rc<RefCell<Claim>> {
        if let Memory::Receiving { claim, .. } = &self.memory {
            return Rc::clone(claim);
        }
        let bytes = self.content_length.unwrap_or(usize::MAX).min(self.limit);
        let claim = Rc::default();
        self.memory = Memory::Receiving {
            claim: Rc::clone(&claim),
            _task: reactor::spawn(reserve_and_watch(Rc::clone(&claim), bytes)),
        };
        claim
    }

    /// Takes the reservation of the message that has just ended.
    pub(crate) fn take_reservation(&mut self) -> Option<Reservation> {
        match std::mem::replace(&mut self.memory, Memory::Unreserved) {
            Memory::Serving { reservation } => Some(reservation),
            Memory::Unreserved | Memory::Receiving { .. } => None,
        }
    }

    /// Ends the current message. Up to `bytes` bytes stay reserved for serving it, until the body is read again or dropped.
    pub(crate) fn end_message(&mut self, bytes: usize) {
        let Memory::Receiving { claim, .. } =
            std::mem::replace(&mut self.memory, Memory::Unreserved)
        else {
            return;
        };
        if let Some(mut reservation) = claim.take().reservation {
            reservation.shrink_to(bytes);
            self.memory = Memory::Serving { reservation };
        }
    }
}
