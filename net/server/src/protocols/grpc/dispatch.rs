//! Runs handlers: inline if they complete immediately, otherwise as tasks.

use super::{
    call::{CallId, CallTransport, RequestStream, Responder, ResponseSink},
    context::RequestContext,
    status::{Code, Status},
};
use crate::runtime::reactor;
use bytes::Bytes;
use std::{
    future::{Future, poll_fn},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker},
};

type UnaryFuture = Pin<Box<dyn Future<Output = Result<Bytes, Status>>>>;
type UnaryHandler = Box<dyn Fn(RequestContext, Bytes, Responder)>;
pub(super) type StreamingFuture = Pin<Box<dyn Future<Output = Result<(), Status>>>>;
type StreamingHandler = Box<dyn Fn(RequestContext, RequestStream, ResponseSink) -> StreamingFuture>;

/// The handler of a method.
pub(crate) enum Method {
    /// One request, one response.
    Unary(UnaryHandler),
    /// The request, the response or both are streams.
    Streaming(StreamingHandler),
}

/// Polls `future` once, and moves it to its own task if it is pending.
pub(super) fn run_unary(mut future: UnaryFuture, responder: Responder) {
    let mut cx = Context::from_waker(Waker::noop());
    match future.as_mut().poll(&mut cx) {
        Poll::Ready(outcome) => responder.finish(outcome),
        Poll::Pending => {
            reactor::spawn(finish_unary(future, responder)).detach();
        }
    }
}

/// Completes a pending unary call. The future is dropped if the client cancels the call.
async fn finish_unary(mut future: UnaryFuture, responder: Responder) {
    let outcome = {
        let mut handler = std::pin::pin!(responder.with_page_waits(future.as_mut()));
        poll_fn(|cx| match handler.as_mut().poll(cx) {
            Poll::Ready(outcome) => Poll::Ready(Some(outcome)),
            Poll::Pending => responder.poll_closed(cx).map(|()| None),
        })
        .await
    };
    drop(future);
    responder.finish(outcome.unwrap_or_else(|| Err(Status::canceled())));
}

/// Starts the handler of a streaming call in a task of its own.
///
/// # Panics
/// If `method` is unary.
pub(crate) fn start_streaming(
    method: &Method,
    context: RequestContext,
    transport: Rc<dyn CallTransport>,
    call: CallId,
) {
    let Method::Streaming(handler) = method else {
        unreachable!("start_streaming was called for a unary method")
    };
    let counts = context.counts;
    let call_counts = counts.begin();
    let requests = RequestStream::new(Rc::clone(&transport), call, counts);
    let request_charge = Rc::clone(&requests.charge);
    let responses = ResponseSink::new(Rc::clone(&transport), call, counts);
    let mut future = handler(context, requests, responses);
    reactor::spawn(async move {
        let outcome = poll_fn(|cx| match future.as_mut().poll(cx) {
            Poll::Ready(outcome) => Poll::Ready(outcome),
            Poll::Pending => transport
                .poll_closed(call, cx)
                .map(|()| Err(Status::canceled())),
        })
        .await;
        drop((future, request_charge));
        call_counts.end(
            outcome
                .as_ref()
                .err()
                .map_or(Code::Ok, |status| status.code),
        );
        transport.finish(call, outcome.map(|()| None));
    })
    .detach();
}
