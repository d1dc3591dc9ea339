//! The sending side of watch streams, and their back-pressure.

use super::internal::Inbox;
use super::response::Head;
use super::streamed::StreamedEvents;
use crate::metrics::{Gauge, adjust_gauge};
use crate::protocols::grpc::{ResponseSink, Status};
use crate::runtime::budget::budget;
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::Signal;
use crate::services::watch_guard::WatchGuard;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

/// When a stream has more unsent bytes than a limit, its watchers stop getting live events and start to lag. The limit is 1/16 of
/// the memory budget for responses, clamped to this range.
const UNSENT_BYTES: std::ops::RangeInclusive<usize> = 1 << 20..=4 << 20;

/// The limit on unsent bytes while the memory budget for responses is exhausted.
const LOW_MEMORY_UNSENT_BYTES: usize = 4 * 1024;

/// Events up to this size are copied into one buffer with their header, if the message can be sent immediately.
const MAX_COPIED_BYTES: usize = 2 * 1024;

/// The receiver of a stream's messages.
pub(super) enum Sink {
    Client(Rc<Outbox>),
    /// An internal watch of a service on this reactor.
    Service(Rc<Inbox>),
}

impl Sink {
    /// Queues a message, regardless of how many are already queued.
    pub(super) fn push(&self, message: Vec<u8>) {
        self.push_pieces(message, &[]);
    }

    /// Copies a message with one small event straight to the connection's output, if it need not wait. Returns whether it has done
    /// so. `previous` is the event's encoded `prev_kv` field, or empty.
    pub(super) fn try_push_event(
        &self,
        head: &Head,
        watch_id: i64,
        event: &[u8],
        previous: &[u8],
    ) -> bool {
        let length = event.len() + previous.len();
        match self {
            Sink::Client(outbox) if length <= MAX_COPIED_BYTES && !outbox.is_busy.get() => {
                let before = head.before_event(watch_id, length);
                outbox.sink.try_push(&[before.as_ref(), event, previous])
            }
            Sink::Client(_) | Sink::Service(_) => false,
        }
    }

    /// Queues a message with encoded events, which are shared rather than copied.
    pub(super) fn push_events(
        &self,
        head: &Head,
        watch_id: i64,
        is_fragment: bool,
        events: &[Bytes],
    ) {
        let length: usize = events.iter().map(Bytes::len).sum();
        let is_copied = match self {
            Sink::Client(outbox) => length <= MAX_COPIED_BYTES && outbox.sink.unsent() == 0,
            Sink::Service(inbox) => length <= MAX_COPIED_BYTES && inbox.bytes() == 0,
        };
        if !is_copied && !is_planted(Bug::EventCopiedPerWatcher) {
            return self.push_pieces(head.encode(watch_id, is_fragment, 0), events);
        }
        let mut message = head.encode(watch_id, is_fragment, length);
        events
            .iter()
            .for_each(|piece| message.extend_from_slice(piece));
        self.push(message);
    }

    fn push_pieces(&self, first: Vec<u8>, rest: &[Bytes]) {
        match self {
            Sink::Client(outbox) if outbox.is_busy.get() => {
                outbox.defer(Deferred::Message(first, rest.to_vec()))
            }
            // On failure, defer the error: the stream's task returns it and ends the call.
            Sink::Client(outbox) => {
                if let Err(status) = outbox.send(first, rest) {
                    outbox.defer(Deferred::Failure(status));
                }
            }
            Sink::Service(inbox) => inbox.push(first.into(), rest),
        }
    }

    /// Whether no further events may be queued. Ask after the hub has reached their revision, so that the guard sees every auth
    /// change that precedes them.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.is_congested()
            || matches!(self, Sink::Client(outbox) if !outbox.guard.allows_delivery())
    }

    /// Whether the rights of the stream's user have changed, so that its watchers get no events.
    pub(super) fn is_withheld(&self) -> bool {
        matches!(self, Sink::Client(outbox) if !outbox.guard.allows_delivery() && outbox.guard.is_in_doubt())
    }

    /// Whether the receiver has too many unread bytes.
    #[inline]
    pub(super) fn is_congested(&self) -> bool {
        match self {
            Sink::Client(outbox) => {
                outbox.is_busy.get()
                    || exceeds_unsent_limit(outbox.sink.unsent())
                    || outbox.sink.is_held()
            }
            Sink::Service(inbox) => {
                inbox.bytes() > *UNSENT_BYTES.start() || exceeds_unsent_limit(inbox.bytes())
            }
        }
    }

    /// Whether the receiver itself is too slow, and is not held back by an operator's limit.
    pub(super) fn reads_too_slowly(&self) -> bool {
        self.is_congested() && !matches!(self, Sink::Client(outbox) if outbox.sink.is_held())
    }

    /// Arranges for the hub to be woken once the client has read enough.
    pub(super) fn wake_hub_when_read(&self) {
        if let Sink::Client(outbox) = self {
            outbox.needs_flush.raise();
        }
    }
}

fn exceeds_unsent_limit(unsent: usize) -> bool {
    unsent > LOW_MEMORY_UNSENT_BYTES && unsent > unsent_limit()
}

fn unsent_limit() -> usize {
    let pool = &budget().responses;
    if pool.is_exhausted() {
        return LOW_MEMORY_UNSENT_BYTES;
    }
    (pool.limit() / 16).clamp(*UNSENT_BYTES.start(), *UNSENT_BYTES.end())
}

/// An item that the stream's task must send, in queue order.
enum Deferred {
    Streamed(Box<StreamedEvents>),
    Message(Vec<u8>, Vec<Bytes>),
    Failure(Status),
}

/// The sending side of a Watch call.
pub(super) struct Outbox {
    sink: ResponseSink,
    guard: Rc<WatchGuard>,
    deferred: RefCell<VecDeque<Deferred>>,
    /// A deferred item is queued or being sent, so further messages must be queued behind it.
    is_busy: Cell<bool>,
    /// Raised when the stream's task should call [`Outbox::flush`].
    pub(super) needs_flush: Signal,
}

impl Drop for Outbox {
    fn drop(&mut self) {
        let unsent = i64::try_from(self.deferred.get_mut().len()).unwrap_or(0);
        adjust_gauge(Gauge::PendingEvents, -unsent);
    }
}

impl Outbox {
    pub(super) fn new(sink: ResponseSink, guard: &Rc<WatchGuard>) -> Rc<Self> {
        Rc::new(Outbox {
            sink,
            guard: Rc::clone(guard),
            deferred: RefCell::default(),
            is_busy: Cell::new(false),
            needs_flush: Signal::default(),
        })
    }

    /// Queues events that are read from the store while they are sent.
    pub(super) fn stream(&self, events: StreamedEvents) {
        self.defer(Deferred::Streamed(Box::new(events)));
    }

    fn defer(&self, deferred: Deferred) {
        self.deferred.borrow_mut().push_back(deferred);
        adjust_gauge(Gauge::PendingEvents, 1);
        self.is_busy.set(true);
        self.needs_flush.raise();
    }

    fn send(&self, first: Vec<u8>, rest: &[Bytes]) -> Result<(), Status> {
        let length = first.len() + rest.iter().map(Bytes::len).sum::<usize>();
        self.sink.begin(length, first.into())?;
        for piece in rest {
            self.sink.push_piece(piece.clone())?;
        }
        Ok(())
    }

    /// Sends the deferred items, and waits until the client has read enough for more to be queued.
    pub(super) async fn flush(&self) -> Result<(), Status> {
        loop {
            let next = self.deferred.borrow_mut().pop_front();
            adjust_gauge(Gauge::PendingEvents, -i64::from(next.is_some()));
            match next {
                Some(Deferred::Streamed(events)) => events.send(&self.sink).await?,
                Some(Deferred::Message(first, rest)) => self.send(first, &rest)?,
                Some(Deferred::Failure(status)) => return Err(status),
                None => {
                    // Further items may be deferred during this wait, and must be sent before the flush ends.
                    self.is_busy.set(false);
                    self.sink.unsent_below(unsent_limit() + 1).await?;
                    if !self.is_busy.get() {
                        return Ok(());
                    }
                }
            }
        }
    }
}
