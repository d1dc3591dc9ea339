//! Calls a method of the gRPC router from inside the server, with encoded messages.

use super::call::{GatewayCall, ResponseEvent, ResponseReceiver};
use super::requests::Requests;
use crate::grpc::{
    ConnectionInfo, Metadata, Method, RequestContext, Responder, Router, Status, start_streaming,
};
use bytes::{Bytes, BytesMut};
use futures_lite::Stream;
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
        };
        let responses = if let Method::Unary(handler) = handler {
            let (transport, id, responses) = GatewayCall::begin(Requests::Buffered(None));
            let responder = Responder::new(transport, id, context.counts, request.len());
            handler(context, request, responder);
            responses
        } else {
            let (transport, id, responses) = GatewayCall::begin(Requests::Buffered(Some(request)));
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
