//! A call that comes through the gateway: what HTTP/2's streams are to the other calls.

use super::requests::Requests;
use crate::grpc::{CallId, Carrier, Disconnected, Status};
use crate::reactor;
use bytes::Bytes;
use reeve_http2::grpc::PREFIX_BYTES;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// Each call has a carrier of its own, so its number says nothing.
const ONLY: CallId = CallId::of_single_call();

/// Bytes of a message that are taken at once.
const PIECE_BYTES: usize = 64 * 1024;

/// Larger answers are written piece by piece: their text at one go would keep everybody else waiting.
const WHOLE_BYTES: usize = 512 * 1024;

/// What the method has to say next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ResponseEvent {
    /// A message of so many bytes begins.
    Begin(usize),
    /// More of the message that began last.
    More(Bytes),
    /// The call has ended.
    End(Result<(), Status>),
}

/// One call.
pub(super) struct GatewayCall {
    state: RefCell<State>,
    requests: RefCell<Requests>,
}

#[derive(Default)]
struct State {
    events: VecDeque<ResponseEvent>,
    /// Bytes of the answers that nobody has taken.
    unsent: usize,
    /// The method has ended.
    has_ended: bool,
    /// The client has gone, or its time is over.
    is_closed: bool,
    receiver: Option<Waker>,
    space_waker: Option<(usize, Waker)>,
    closed_waker: Option<Waker>,
}

/// The side that takes the answers. Dropping it tells the method that the client has gone.
pub(super) struct ResponseReceiver(Rc<GatewayCall>);

impl GatewayCall {
    pub(super) fn begin(requests: Requests) -> (Rc<dyn Carrier>, CallId, ResponseReceiver) {
        let call = Rc::new(GatewayCall {
            state: RefCell::default(),
            requests: RefCell::new(requests),
        });
        (
            Rc::clone(&call) as Rc<dyn Carrier>,
            ONLY,
            ResponseReceiver(call),
        )
    }

    /// Ends the call from outside of the method.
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

impl ResponseReceiver {
    /// The next thing that the method has to say.
    pub(super) fn poll_next(&self, cx: &mut Context<'_>) -> Poll<ResponseEvent> {
        let mut state = self.0.state.borrow_mut();
        let event = match state.events.front_mut() {
            // A method may give much at once; what is made of it is held beside it.
            Some(ResponseEvent::More(bytes)) if bytes.len() > PIECE_BYTES => {
                Some(ResponseEvent::More(bytes.split_to(PIECE_BYTES)))
            }
            _ => state.events.pop_front(),
        };
        let Some(event) = event else {
            state.receiver = Some(cx.waker().clone());
            return Poll::Pending;
        };
        state.unsent -= event.bytes();
        let unsent = state.unsent;
        let enough = state
            .space_waker
            .take_if(|(threshold, _)| unsent < *threshold);
        if let Some((_, waker)) = enough {
            waker.wake();
        }
        Poll::Ready(event)
    }

    /// The rest of a message that is there as a whole, and the last one, unless it is large.
    pub(super) fn take_last(&self, length: usize) -> Option<Bytes> {
        if length > WHOLE_BYTES {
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

    /// Ends the call when its time is over.
    pub(super) fn limit(&self, deadline: Instant) {
        let call: Weak<GatewayCall> = Rc::downgrade(&self.0);
        reactor::spawn(async move {
            let left = deadline.saturating_duration_since(Instant::now());
            // Timers of years are as good as none.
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

impl Carrier for GatewayCall {
    fn finish(&self, _: CallId, outcome: Result<Option<Bytes>, Status>) {
        let mut state = self.state.borrow_mut();
        if state.has_ended {
            return;
        }
        if let Ok(Some(message)) = &outcome {
            state.push(ResponseEvent::Begin(message.len()));
            if !message.is_empty() {
                state.push(ResponseEvent::More(message.clone()));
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
        // One answer at a time over HTTP/1, and few over HTTP/2.
        Poll::Ready(())
    }

    fn release_response_slot(&self) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_responses_are_taken_whole() {
        for (length, is_whole) in [(WHOLE_BYTES, true), (WHOLE_BYTES + 1, false)] {
            let (carrier, id, receiver) = GatewayCall::begin(Requests::Known(None));
            carrier.finish(id, Ok(Some(vec![0; length].into())));
            let mut cx = Context::from_waker(Waker::noop());
            assert_eq!(
                receiver.poll_next(&mut cx),
                Poll::Ready(ResponseEvent::Begin(length))
            );
            assert_eq!(receiver.take_last(length).is_some(), is_whole);
        }
    }
}
