//! Calls a method of the gRPC router from inside the server, with encoded messages.

use super::call::{GatewayCall, ResponseEvent, ResponseReceiver};
use super::requests::Requests;
use crate::protocols::grpc::{
    ConnectionInfo, Metadata, Method, RequestContext, Responder, Router, Status, start_streaming,
};
use crate::runtime::budget::{Pool, UNRESERVED_BYTES};
use crate::runtime::reactor;
use bytes::{Bytes, BytesMut};
use futures_lite::{Stream, future, stream};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

/// The response messages of a call. Dropping it cancels the call.
pub(crate) struct LocalCall {
    responses: ResponseReceiver,
    message: BytesMut,
    /// The bytes that `message` still lacks.
    remaining_bytes: usize,
    has_ended: bool,
}

impl LocalCall {
    /// Starts a call with one request message. It is authorized and counted like a call over gRPC.
    pub(crate) fn start(
        router: &Router,
        method: &str,
        request: Bytes,
        metadata: Metadata,
        connection: Rc<ConnectionInfo>,
    ) -> Result<Self, Status> {
        let index = router.find(method.as_bytes())?;
        let (path, handler) = router.method(index);
        let context = RequestContext {
            path,
            metadata,
            deadline: None,
            connection,
            counts: router.counts(index),
            passes: None,
        };
        let responses = if let Method::Unary(handler) = handler {
            let (transport, id, responses) = GatewayCall::begin(Requests::Buffered(None));
            responses.list_as(&context, &request);
            let responder = Responder::new(transport, id, context.counts, request.len());
            handler(context, request, responder);
            responses
        } else {
            let (transport, id, responses) =
                GatewayCall::begin(Requests::Buffered(Some(request.clone())));
            responses.list_as(&context, &request);
            start_streaming(handler, context, transport, id);
            responses
        };
        Ok(LocalCall {
            responses,
            message: BytesMut::new(),
            remaining_bytes: 0,
            has_ended: false,
        })
    }

    /// The response messages of a call that has not been polled yet. Memory is reserved in `pool` while the handler produces a
    /// large message. The handler must not use `pool` itself, or the call could wait for its own reservation.
    pub(crate) fn reserving(
        self,
        pool: &'static Pool,
    ) -> impl Stream<Item = Result<Bytes, Status>> {
        stream::try_unfold(self.responses, move |responses| {
            next_reserved(responses, pool)
        })
    }
}

impl Stream for LocalCall {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while !self.has_ended {
            match ready!(self.responses.poll_next(cx)) {
                ResponseEvent::Begin(length) => {
                    self.message = BytesMut::with_capacity(length);
                    self.remaining_bytes = length;
                }
                ResponseEvent::More(piece) => {
                    self.remaining_bytes = self.remaining_bytes.saturating_sub(piece.len());
                    self.message.extend_from_slice(&piece);
                }
                ResponseEvent::End(outcome) => {
                    self.has_ended = true;
                    return Poll::Ready(outcome.err().map(Err));
                }
            }
            if self.remaining_bytes == 0 {
                return Poll::Ready(Some(Ok(std::mem::take(&mut self.message).freeze())));
            }
        }
        Poll::Ready(None)
    }
}

/// Receives the next message, and returns the receiver with it. Returns `None` at the end of the call.
async fn next_reserved(
    responses: ResponseReceiver,
    pool: &'static Pool,
) -> Result<Option<(Bytes, ResponseReceiver)>, Status> {
    let length = match poll_fn(|cx| responses.poll_next(cx)).await {
        ResponseEvent::Begin(length) => length,
        ResponseEvent::More(_) => return Err(wrong_length()),
        ResponseEvent::End(outcome) => return outcome.map(|()| None),
    };
    let mut message = PartialMessage {
        responses,
        pieces: Vec::new(),
        remaining_bytes: length,
    };
    // Queued pieces are already in memory, so a message that is complete never waits for the pool.
    future::poll_once(message.receive()).await.transpose()?;
    if message.remaining_bytes <= UNRESERVED_BYTES {
        message.receive().await?;
    } else {
        // A separate task owns the reservation, because nothing polls the call of a client that has stopped reading.
        let task = reactor::spawn(async move {
            let _memory = pool.reserve_in_time(message.remaining_bytes).await?;
            message.receive().await.map(|()| message)
        });
        message = task.await?;
    }
    Ok(Some((message.pieces.concat().into(), message.responses)))
}

/// A message that is being received.
struct PartialMessage {
    responses: ResponseReceiver,
    /// The handler's own buffers. Unlike a copy, they count against the `responses` pool and can be shared between calls.
    pieces: Vec<Bytes>,
    remaining_bytes: usize,
}

impl PartialMessage {
    /// Receives the remaining pieces. This is cancel-safe: dropping the future loses no piece.
    async fn receive(&mut self) -> Result<(), Status> {
        while self.remaining_bytes > 0 {
            match poll_fn(|cx| self.responses.poll_next(cx)).await {
                ResponseEvent::More(piece) => {
                    self.remaining_bytes = self.remaining_bytes.saturating_sub(piece.len());
                    self.pieces.push(piece);
                }
                ResponseEvent::End(Err(status)) => return Err(status),
                ResponseEvent::Begin(_) | ResponseEvent::End(Ok(())) => return Err(wrong_length()),
            }
        }
        Ok(())
    }
}

fn wrong_length() -> Status {
    Status::unavailable("a response message does not have its announced length")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;

    const LENGTH: usize = 1 << 16;
    const PREFIX: Option<[u8; 5]> = Some([0, 0, 1, 0, 0]);

    async fn run_other_tasks() {
        reactor::spawn(async {}).await;
    }

    #[test]
    fn a_reservation_is_released_even_if_the_caller_stops_polling() {
        static POOL: Pool = Pool::new(1);
        reactor::run_here(async {
            let (transport, id, responses) = GatewayCall::begin(Requests::Buffered(None));
            let mut next = pin!(next_reserved(responses, &POOL));
            transport.send(id, PREFIX, Bytes::new()).unwrap();
            assert!(future::poll_once(&mut next).await.is_none());
            run_other_tasks().await;
            assert_eq!(POOL.used(), LENGTH);
            transport.send(id, None, vec![7; LENGTH].into()).unwrap();
            run_other_tasks().await;
            assert_eq!(POOL.used(), 0);
            assert_eq!(next.await.unwrap().unwrap().0, vec![7; LENGTH]);
        });
    }

    #[test]
    fn a_complete_message_does_not_wait_for_a_full_pool() {
        static POOL: Pool = Pool::new(0);
        reactor::run_here(async {
            let (transport, id, responses) = GatewayCall::begin(Requests::Buffered(None));
            transport.send(id, PREFIX, vec![7; LENGTH].into()).unwrap();
            let next = future::poll_once(next_reserved(responses, &POOL)).await;
            assert_eq!(next.unwrap().unwrap().unwrap().0.len(), LENGTH);
        });
    }
}
