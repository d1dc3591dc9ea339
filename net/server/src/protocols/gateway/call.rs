//! The gateway's implementation of `CallTransport`, which takes the place of an HTTP/2 stream for one call.

use super::requests::Requests;
use crate::protocols::grpc::{CallId, CallTransport, Disconnected, RequestContext, Status};
use crate::runtime::budget::{Reservation, budget};
use crate::runtime::client_load::{Carrier, OpenCall, start_of_request};
use crate::runtime::reactor;
use bytes::Bytes;
use reeve_http2::grpc::PREFIX_BYTES;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// Each gateway call has its own transport, so a constant ID is enough.
const CALL_ID: CallId = CallId::of_single_call();

/// The most bytes of a message that are converted to JSON at a time.
const PIECE_BYTES: usize = 64 * 1024;

/// Replaces [`PIECE_BYTES`] and [`MAX_UNSTREAMED_BYTES`] while the memory budget for responses is exhausted.
const LOW_MEMORY_PIECE_BYTES: usize = 16 * 1024;

/// Larger responses are converted piece by piece, because converting them at once would block the reactor.
const MAX_UNSTREAMED_BYTES: usize = 512 * 1024;

/// The current size limit of a piece of a response.
pub(super) fn piece_bytes() -> usize {
    if budget().responses.is_exhausted() {
        LOW_MEMORY_PIECE_BYTES
    } else {
        PIECE_BYTES
    }
}

/// An event in the response stream of a call.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ResponseEvent {
    /// The start of a message of this many bytes.
    Begin(usize),
    /// The next bytes of the current message.
    More(Bytes),
    /// The call has ended.
    End(Result<(), Status>),
}

/// The state that a handler and the gateway share for one call.
pub(super) struct GatewayCall {
    state: RefCell<State>,
    requests: RefCell<Requests>,
    /// The method, the start time and the start of the request, for the list of clients.
    description: OnceCell<(&'static str, Instant, Bytes)>,
}

#[derive(Default)]
struct State {
    events: VecDeque<ResponseEvent>,
    /// The bytes of the queued events.
    unsent: usize,
    /// The handler has finished.
    has_ended: bool,
    /// The client has disconnected, or the deadline has passed.
    is_closed: bool,
    receiver: Option<Waker>,
    space_waker: Option<(usize, Waker)>,
    closed_waker: Option<Waker>,
    /// See [`ResponseReceiver::hold_for_request`].
    request_memory: Weak<Cell<Option<Reservation>>>,
}

/// Receives the response events of a call. Dropping it cancels the call.
pub(super) struct ResponseReceiver(Rc<GatewayCall>);

impl GatewayCall {
    pub(super) fn begin(requests: Requests) -> (Rc<dyn CallTransport>, CallId, ResponseReceiver) {
        let call = Rc::new(GatewayCall {
            state: RefCell::default(),
            requests: RefCell::new(requests),
            description: OnceCell::new(),
        });
        (
            Rc::clone(&call) as Rc<dyn CallTransport>,
            CALL_ID,
            ResponseReceiver(call),
        )
    }

    /// Ends the call with `status`, regardless of its handler.
    fn abort(&self, status: Status) {
        let mut state = self.state.borrow_mut();
        if !state.has_ended {
            state.end(Err(status));
        }
        state.close();
    }
}

impl State {
    fn push(&mut self, event: ResponseEvent) {
        self.unsent += event.bytes();
        self.events.push_back(event);
        wake(&mut self.receiver);
    }

    fn end(&mut self, outcome: Result<(), Status>) {
        self.has_ended = true;
        self.push(ResponseEvent::End(outcome));
    }

    fn close(&mut self) {
        self.is_closed = true;
        wake(&mut self.closed_waker);
        if let Some((_, waker)) = self.space_waker.take() {
            waker.wake();
        }
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

impl ResponseEvent {
    fn bytes(&self) -> usize {
        match self {
            ResponseEvent::Begin(_) => PREFIX_BYTES,
            ResponseEvent::More(bytes) => bytes.len(),
            ResponseEvent::End(_) => 0,
        }
    }
}

impl Carrier for GatewayCall {
    fn visit_calls(&self, visit: &mut dyn FnMut(OpenCall<'_>)) {
        let state = self.state.borrow();
        if let Some((path, started_at, request)) = self.description.get()
            && !state.is_closed
        {
            visit(OpenCall {
                path: path.as_bytes(),
                started_at: *started_at,
                request,
                unsent_bytes: state.unsent,
            });
        }
    }

    fn disconnect(&self) {
        self.abort(Status::unavailable("the connection was closed"));
    }
}

impl ResponseReceiver {
    /// Adds the call to the open calls of its connection.
    pub(super) fn list_as(&self, context: &RequestContext, request: &Bytes) {
        let describe = || (context.path(), Instant::now(), start_of_request(request));
        self.0.description.get_or_init(describe);
        let carrier = Rc::downgrade(&self.0) as Weak<dyn Carrier>;
        context.connection.load.add_carrier(carrier);
    }

    /// Keeps `reservation` until the handler releases its request, or until the result is dropped. A handler that waits for a lock
    /// releases its request first, because the request that ends the wait may need the memory.
    pub(super) fn hold_for_request(
        &self,
        reservation: Reservation,
    ) -> Rc<Cell<Option<Reservation>>> {
        let held = Rc::new(Cell::new(Some(reservation)));
        self.0.state.borrow_mut().request_memory = Rc::downgrade(&held);
        held
    }

    /// The next response event.
    pub(super) fn poll_next(&self, cx: &mut Context<'_>) -> Poll<ResponseEvent> {
        let mut state = self.0.state.borrow_mut();
        let max_bytes = piece_bytes();
        let event = match state.events.front_mut() {
            // Split large pieces, because a piece and its JSON form are in memory at the same time.
            Some(ResponseEvent::More(bytes)) if bytes.len() > max_bytes => {
                Some(ResponseEvent::More(bytes.split_to(max_bytes)))
            }
            _ => state.events.pop_front(),
        };
        let Some(event) = event else {
            state.receiver = Some(cx.waker().clone());
            return Poll::Pending;
        };
        state.unsent -= event.bytes();
        let unsent = state.unsent;
        let unblocked = state
            .space_waker
            .take_if(|(threshold, _)| unsent < *threshold);
        if let Some((_, waker)) = unblocked {
            waker.wake();
        }
        Poll::Ready(event)
    }

    /// Takes the current message in one piece, provided that it is small, has arrived completely and is the call's last message.
    pub(super) fn take_last(&self, length: usize) -> Option<Bytes> {
        if length > MAX_UNSTREAMED_BYTES
            || length > LOW_MEMORY_PIECE_BYTES && budget().responses.is_exhausted()
        {
            return None;
        }
        let mut state = self.0.state.borrow_mut();
        let whole = match (state.events.front(), state.events.get(1)) {
            (Some(ResponseEvent::More(bytes)), Some(ResponseEvent::End(Ok(()))))
                if bytes.len() == length =>
            {
                bytes.clone()
            }
            (Some(ResponseEvent::End(Ok(()))), None) if length == 0 => Bytes::new(),
            _ => return None,
        };
        state.events.clear();
        state.unsent = 0;
        Some(whole)
    }

    /// Aborts the call at `deadline`.
    pub(super) fn set_deadline(&self, deadline: Instant) {
        let call: Weak<GatewayCall> = Rc::downgrade(&self.0);
        reactor::spawn(async move {
            let left = deadline.saturating_duration_since(Instant::now());
            // Cap the sleep to avoid an overflow. A deadline that is decades away never expires in practice.
            reactor::sleep(left.min(Duration::from_secs(1 << 30))).await;
            if let Some(call) = call.upgrade() {
                call.abort(Status::deadline_exceeded());
            }
        })
        .detach();
    }
}

impl Drop for ResponseReceiver {
    fn drop(&mut self) {
        self.0.abort(Status::canceled());
        self.0.state.borrow_mut().events.clear();
    }
}

impl CallTransport for GatewayCall {
    fn release_request(&self, _bytes: usize) {
        let held = self.state.borrow().request_memory.upgrade();
        drop(held.and_then(|held| held.take()));
    }

    fn finish(&self, _: CallId, outcome: Result<Option<Bytes>, Status>) {
        let mut state = self.state.borrow_mut();
        if state.has_ended {
            return;
        }
        if let Ok(Some(message)) = &outcome {
            state.push(ResponseEvent::Begin(message.len()));
            if !message.is_empty() {
                let counted = budget().responses.count_as(message.clone(), message.len());
                state.push(ResponseEvent::More(counted));
            }
        }
        state.end(outcome.map(|_| ()));
    }

    fn send(
        &self,
        _: CallId,
        prefix: Option<[u8; PREFIX_BYTES]>,
        piece: Bytes,
    ) -> Result<(), Disconnected> {
        let mut state = self.state.borrow_mut();
        if state.has_ended || state.is_closed {
            return Err(Disconnected);
        }
        if let Some([_, length @ ..]) = prefix {
            state.push(ResponseEvent::Begin(u32::from_be_bytes(length) as usize));
        }
        if !piece.is_empty() {
            state.push(ResponseEvent::More(piece));
        }
        Ok(())
    }

    fn unsent(&self, _: CallId) -> usize {
        self.state.borrow().unsent
    }

    fn poll_unsent_below(
        &self,
        _: CallId,
        threshold: usize,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), Disconnected>> {
        let mut state = self.state.borrow_mut();
        if state.is_closed {
            return Poll::Ready(Err(Disconnected));
        }
        if state.unsent < threshold {
            return Poll::Ready(Ok(()));
        }
        state.space_waker = Some((threshold, cx.waker().clone()));
        Poll::Pending
    }

    fn poll_message(&self, _: CallId, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        if self.state.borrow().is_closed {
            return Poll::Ready(Err(Status::canceled()));
        }
        self.requests.borrow_mut().poll_next(cx)
    }

    fn poll_closed(&self, _: CallId, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state.borrow_mut();
        if state.is_closed {
            return Poll::Ready(());
        }
        let known = state.closed_waker.as_ref();
        if !known.is_some_and(|waker| waker.will_wake(cx.waker())) {
            state.closed_waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    fn is_closed(&self, _: CallId) -> bool {
        let state = self.state.borrow();
        state.is_closed || state.has_ended
    }

    fn poll_response_slot(&self, _: CallId, _: &mut Context<'_>) -> Poll<()> {
        // No limit is needed: HTTP/1 has one response at a time, and the HTTP/2 server limits the number of open gateway requests.
        Poll::Ready(())
    }

    fn release_response_slot(&self) {}

    fn poll_capacity(
        &self,
        call: CallId,
        cx: &mut Context<'_>,
    ) -> Poll<Result<usize, Disconnected>> {
        self.poll_unsent_below(call, 1, cx)
            .map_ok(|()| LOW_MEMORY_PIECE_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_responses_are_taken_whole() {
        for (length, is_whole) in [
            (MAX_UNSTREAMED_BYTES, true),
            (MAX_UNSTREAMED_BYTES + 1, false),
        ] {
            let (transport, id, receiver) = GatewayCall::begin(Requests::Buffered(None));
            transport.finish(id, Ok(Some(vec![0; length].into())));
            let mut cx = Context::from_waker(Waker::noop());
            assert_eq!(
                receiver.poll_next(&mut cx),
                Poll::Ready(ResponseEvent::Begin(length))
            );
            assert_eq!(receiver.take_last(length).is_some(), is_whole);
        }
    }
}
