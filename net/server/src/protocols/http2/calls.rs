//! The calls of one connection, as a state machine without I/O or a clock.
//!
//! [`reeve_http2::Connection`] handles frames, windows and limits. This module turns its streams into gRPC calls with messages,
//! deadlines and waiting handlers. [`receive`](Calls::receive) processes one socket read and reports the calls that are ready to
//! run. Responses accumulate in [`output`](Calls::output), which the driver (`serve`) writes to the socket once per iteration of
//! the event loop.

use super::call::{BodyHandling, Call, CallTable, UnsentData};
use super::debug_log;
use super::inflow::Inflow;
use super::limits::{Limits, UNSENT_HIGH_WATER, UNSENT_LOW_WATER};
use super::request::{AdmittedRequest, Refusal, admit};
use crate::protocols::grpc::{
    CallId, ConnectionInfo, Metadata, Method, MethodIndex, RequestContext, Router, Status,
    decompress, message_failure,
};
use crate::protocols::http::Request;
use crate::runtime::budget::{Charge, MemoryBudget};
use crate::runtime::client_load::start_of_request;
use crate::runtime::transport::Traffic;
use bytes::Bytes;
use reeve_http2::{Connection, ErrorCode, Event, Field, Output, RequestHead};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// How long a client has to acknowledge the first GOAWAY. Calls that it starts until then are still served.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);

/// A call that is ready to run.
#[derive(Debug)]
pub(super) enum ReadyCall {
    /// A unary call. Its request counts against the budget until it is passed to [`Calls::begin_service`].
    Unary {
        call: CallId,
        method: MethodIndex,
        context: RequestContext,
        request: UnaryRequest,
    },
    /// A streaming call; its messages are fetched by [`Calls::poll_message`].
    Streaming {
        call: CallId,
        method: MethodIndex,
        context: RequestContext,
    },
    /// A unary call whose message of `bytes` gets no window until the limits on its client admit it.
    Held {
        call: CallId,
        context: RequestContext,
        bytes: usize,
    },
    /// A request that is not gRPC; its body is fetched by [`Calls::poll_message`].
    Plain { call: CallId, request: Box<Request> },
}

/// The request message of a unary call as it arrived.
#[derive(Debug)]
pub(super) struct UnaryRequest {
    pub(super) message: Bytes,
    pub(super) is_compressed: bool,
    /// The memory that was reserved for this request while it was arriving, or 0.
    pub(super) reserved: usize,
}

impl ReadyCall {
    /// The ID of the call.
    pub(super) fn call(&self) -> CallId {
        match self {
            ReadyCall::Unary { call, .. }
            | ReadyCall::Streaming { call, .. }
            | ReadyCall::Held { call, .. }
            | ReadyCall::Plain { call, .. } => *call,
        }
    }
}

/// The inputs and outputs for processing one read.
struct ReadContext<'a> {
    input: &'a [u8],
    router: &'a Router,
    now: Instant,
    ready: &'a mut Vec<ReadyCall>,
}

/// The calls of one connection.
#[derive(Debug)]
pub(super) struct Calls {
    pub(super) limits: Rc<Limits>,
    pub(super) budget: &'static MemoryBudget,
    pub(super) info: Rc<ConnectionInfo>,
    /// The protocols that the listener allows.
    pub(super) traffic: Traffic,
    pub(super) connection: Connection,
    /// The zero point of the times that are passed to `connection`.
    origin: Instant,
    pub(super) table: CallTable,
    /// A reusable buffer for the events of `connection`. It is empty between uses.
    events: Vec<Event>,
    /// Accounts for the memory of requests.
    pub(super) inflow: Inflow,
    /// Open requests that are not gRPC.
    pub(super) plain: usize,
    /// Open streaming calls.
    pub(super) streaming: usize,
    /// The total of the calls' send queues.
    pub(super) unsent: UnsentData,
    /// The memory overhead of those queues. The buffers in them are counted separately.
    pub(super) queue_charge: Charge,
    /// A lower bound on the deadlines of all open calls.
    next_deadline: Option<Instant>,
    /// When the graceful shutdown began.
    drain_started_at: Option<Instant>,
}

impl Calls {
    /// A connection that was accepted at `now`.
    pub(super) fn new(
        limits: Rc<Limits>,
        budget: &'static MemoryBudget,
        info: Rc<ConnectionInfo>,
        traffic: Traffic,
        now: Instant,
    ) -> Calls {
        Calls {
            connection: Connection::new(limits.connection(budget, traffic), Duration::ZERO),
            inflow: Inflow::new(budget, limits.max_message_bytes, now),
            limits,
            budget,
            info,
            traffic,
            origin: now,
            table: CallTable::default(),
            events: Vec::new(),
            plain: 0,
            streaming: 0,
            unsent: UnsentData::default(),
            queue_charge: budget.responses.charge(),
            next_deadline: None,
            drain_started_at: None,
        }
    }

    /// Bytes for the socket. The driver removes what it has written, then calls [`resume`](Self::resume).
    pub(super) fn output(&mut self) -> &mut Output {
        self.connection.output()
    }

    /// Whether the connection ends once the output is written.
    pub(super) fn is_finished(&self) -> bool {
        self.connection.error().is_some() || self.connection.is_drained()
    }

    /// Whether the output buffer has space for the responses to further input.
    pub(super) fn wants_input(&self) -> bool {
        self.connection.wants_input()
    }

    /// The bytes of unary responses that are queued and not yet sent.
    pub(super) fn unsent(&self) -> usize {
        self.unsent.bytes
    }

    /// Whether the client has so many unread responses that its further calls must wait.
    pub(super) fn is_congested(&self) -> bool {
        self.unsent() >= UNSENT_LOW_WATER
            && (self.unsent() >= UNSENT_HIGH_WATER || self.budget.responses.is_exhausted())
    }

    /// Whether further calls must wait before they start: for the client to read, or for its pending writes.
    pub(super) fn is_paused(&self) -> bool {
        self.is_congested() || self.info.load.is_paused.get()
    }

    /// Whether the call can still send a response.
    pub(super) fn is_open(&mut self, id: CallId) -> bool {
        self.table
            .get(id)
            .is_some_and(|call| call.outgoing.end.is_none())
    }

    fn time(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.origin)
    }

    /// Processes the bytes of one read, which need not end at a frame boundary, and appends the calls that are ready to run to
    /// `ready`. Protocol errors are handled internally; see [`is_finished`](Self::is_finished).
    pub(super) fn receive(
        &mut self,
        input: &[u8],
        router: &Router,
        now: Instant,
        ready: &mut Vec<ReadyCall>,
    ) {
        let mut events = std::mem::take(&mut self.events);
        let received = self.connection.receive(self.time(now), input, &mut events);
        if received.is_err() {
            // A protocol error ends the connection, so the requests before it must not start either.
            events.clear();
            self.drop_calls();
        }

        let mut read_context = ReadContext {
            input,
            router,
            now,
            ready,
        };
        for event in events.drain(..) {
            self.handle(event, &mut read_context);
        }
        // `resume` uses the same buffer, so it is put back first.
        self.events = events;

        self.grow_windows(input.len(), now);
        self.update_back_pressure();
        self.resume();
    }

    fn handle(&mut self, event: Event, read_context: &mut ReadContext<'_>) {
        match event {
            Event::Request {
                stream,
                head,
                timeout,
                end_stream,
            } => self.request(stream, head, timeout.as_deref(), end_stream, read_context),
            Event::Data {
                stream,
                piece,
                end_stream,
            } => {
                let body = read_context.input.get(piece.range()).unwrap_or_default();
                self.handle_body(stream, body, end_stream, read_context);
            }
            Event::Reset { stream, .. } => self.remove(stream),
            Event::WindowOpened { stream } => self.continue_sending(stream),
            Event::Pong { .. } | Event::PeerGoAway { .. } => {}
        }
    }

    /// Resumes the calls that are waiting to send. Call it after output was written.
    pub(super) fn resume(&mut self) {
        let mut events = std::mem::take(&mut self.events);
        loop {
            self.connection.resume(&mut events);
            if events.is_empty() {
                break;
            }
            for event in events.drain(..) {
                if let Event::WindowOpened { stream } = event {
                    self.continue_sending(stream);
                }
            }
        }
        self.events = events;
    }

    fn request(
        &mut self,
        id: CallId,
        head: Rc<RequestHead>,
        timeout: Option<&Field>,
        complete: bool,
        read_context: &mut ReadContext<'_>,
    ) {
        debug_log::log_request(&head);
        if self.is_plain(&head) {
            return self.start_plain(id, head, timeout, complete, read_context.ready);
        }
        match admit(&head, timeout, read_context.router) {
            Ok(admitted) => self.start(id, head, admitted, complete, read_context),
            Err(Refusal::Status(http, status)) => self.refuse(id, http, &status),
            Err(Refusal::Text(http, text)) => {
                self.refuse_with_text(id, head, (http, text), complete);
            }
        }
    }

    /// Rejects a request with an HTTP status and a text, which are sent once the request is complete.
    pub(super) fn refuse_with_text(
        &mut self,
        id: CallId,
        head: Rc<RequestHead>,
        (http, text): (u16, String),
        complete: bool,
    ) {
        let mut call = Call::new(id, head, BodyHandling::Refused(http, text));
        call.incoming.complete = complete;
        self.table.insert(call);
        if complete {
            self.send_refusal(id);
        }
    }

    /// Starts a call for an admitted request.
    fn start(
        &mut self,
        id: CallId,
        head: Rc<RequestHead>,
        admitted: AdmittedRequest,
        complete: bool,
        read_context: &mut ReadContext<'_>,
    ) {
        let index = admitted.method;
        let deadline = admitted
            .timeout
            .and_then(|timeout| read_context.now.checked_add(timeout));
        self.track_deadline(deadline);

        let (path, method) = read_context.router.method(index);
        let context = RequestContext {
            path,
            metadata: Metadata::of(Rc::clone(&head)),
            deadline,
            connection: Rc::clone(&self.info),
            counts: read_context.router.counts(index),
            passes: None,
        };
        let mut call = Call::new(id, head, BodyHandling::Streaming);
        call.deadline = deadline;
        call.started_at = Some(read_context.now);
        call.incoming.complete = complete;

        // A streaming handler fetches its own messages, so it is ready at once. A unary call waits for its message.
        if matches!(method, Method::Streaming(_)) {
            self.table.insert(call);
            self.streaming += 1;
            read_context.ready.push(ReadyCall::Streaming {
                call: id,
                method: index,
                context,
            });
        } else {
            call.body_handling = BodyHandling::Unary(index, context);
            self.table.insert(call);
            if complete {
                self.abort(id, Status::internal("the request has no message"));
            }
        }
    }

    /// Feeds body bytes to a call, and completes it if they were the last.
    fn handle_body(
        &mut self,
        id: CallId,
        body: &[u8],
        complete: bool,
        read_context: &mut ReadContext<'_>,
    ) {
        let Some(call) = self.table.get(id) else {
            return;
        };
        call.incoming.complete = complete;
        let limit = self.limits.max_message_bytes;
        let failure = split_messages(call, body, limit, &mut self.inflow, read_context.ready);
        self.inflow.recount(&mut call.incoming);
        if complete {
            call.wake_message();
        }

        let failure = match failure {
            None if complete => missing_message(call),
            failure => failure,
        };
        if let Some(status) = failure {
            self.abort(id, status);
        } else if complete {
            self.send_refusal(id);
        } else {
            let held = self.hold_if_limited(id, read_context.router);
            read_context.ready.extend(held);
            self.replenish_window(id);
        }
    }

    /// Decompresses a request message. This happens only just before the handler runs, so that waiting requests stay compressed in
    /// memory.
    pub(super) fn decompress(&mut self, id: CallId, message: &[u8]) -> Result<Bytes, Status> {
        let call = self.table.get(id).ok_or_else(Status::canceled)?;
        let message = decompress(message, call.encoding(), self.limits.max_message_bytes);
        match &message {
            Ok(_) => call.outgoing.compresses |= !call.outgoing.headers_sent,
            Err(status) => self.abort(id, status.clone()),
        }
        message
    }

    /// The next message of a streaming call.
    pub(super) fn poll_message(
        &mut self,
        id: CallId,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        let Some(call) = self.table.get(id).filter(|call| call.takes_input()) else {
            return Poll::Ready(Err(Status::canceled()));
        };
        if let Some((message, is_compressed)) = call.incoming.pop() {
            self.inflow.recount(&mut call.incoming);
            self.replenish_window(id);
            self.update_back_pressure();
            if is_compressed {
                return Poll::Ready(self.decompress(id, &message).map(Some));
            }
            return Poll::Ready(Ok(Some(message)));
        }
        if call.incoming.complete {
            return Poll::Ready(Ok(None));
        }
        call.message_waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Ready once the call has ended.
    pub(super) fn poll_closed(&mut self, id: CallId, cx: &mut Context<'_>) -> Poll<()> {
        let Some(call) = self.table.get(id) else {
            return Poll::Ready(());
        };
        let known = call.closed_waker.as_ref();
        if !known.is_some_and(|waker| waker.will_wake(cx.waker())) {
            call.closed_waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Removes a call from the table and wakes the tasks that wait on it.
    pub(super) fn remove(&mut self, id: CallId) {
        let Some(mut call) = self.table.remove(id) else {
            return;
        };
        self.recount_unsent(call.outgoing.counted, UnsentData::default());
        self.inflow.forget(&call.incoming);
        self.streaming -= usize::from(matches!(call.body_handling, BodyHandling::Streaming));
        self.plain -= usize::from(matches!(call.body_handling, BodyHandling::Plain));
        call.wake_all();
    }

    /// Closes the connection immediately.
    pub(super) fn close(&mut self) {
        self.connection.close(ErrorCode::NO_ERROR, "");
        self.drop_calls();
        self.update_back_pressure();
    }

    fn drop_calls(&mut self) {
        let open: Vec<CallId> = self.table.iter().map(|call| call.id).collect();
        for call in open {
            self.remove(call);
        }
    }

    /// Starts a graceful shutdown with GOAWAY. The connection closes after its last call.
    pub(super) fn drain(&mut self, now: Instant) {
        if self.drain_started_at.is_some() || self.is_finished() {
            return;
        }
        self.drain_started_at = Some(now);
        self.connection.shut_down();
    }

    /// Aborts calls whose deadline has passed. With `sweep`, which is set about once a second, also checks the connection's
    /// timeouts.
    pub(super) fn tick(&mut self, now: Instant, sweep: bool) {
        self.expire(now);
        if let Some(drain_started) = self.drain_started_at
            && now.saturating_duration_since(drain_started) >= DRAIN_TIMEOUT
        {
            self.connection.finish_shutdown();
        }
        if sweep {
            self.expire_reservations();
            self.age_hold_back();
            self.shrink_unused_windows(now);
        }
        self.update_back_pressure();
        if sweep && self.connection.tick(self.time(now)).is_err() {
            self.drop_calls();
        }
    }

    /// Whether a deadline is pending, or the connection waits for memory.
    pub(super) fn needs_ticks(&self) -> bool {
        self.next_deadline.is_some() || self.drain_started_at.is_some() || self.is_throttled()
    }

    fn track_deadline(&mut self, deadline: Option<Instant>) {
        let both = [self.next_deadline, deadline];
        self.next_deadline = both.into_iter().flatten().min();
    }

    fn expire(&mut self, now: Instant) {
        if self.next_deadline.is_none_or(|next| next > now) {
            // The deadline of a call that has ended must not keep the reactor ticking.
            let has_deadline = || self.table.iter().any(|call| call.deadline.is_some());
            self.next_deadline = self.next_deadline.filter(|_| has_deadline());
            return;
        }
        let (mut expired, mut next) = (Vec::new(), None);
        for call in self.table.iter() {
            match call.deadline {
                Some(deadline) if deadline <= now => expired.push(call.id),
                later => next = [next, later].into_iter().flatten().min(),
            }
        }
        self.next_deadline = next;
        for call in expired {
            self.abort(call, Status::deadline_exceeded());
        }
    }
}

#[cfg(test)]
impl Calls {
    /// Asserts that no calls are open and that all counters are zero.
    pub(super) fn assert_empty(&self) {
        assert_eq!(self.table.iter().count(), 0);
        let counted = [
            self.unsent.bytes,
            self.unsent.pieces,
            self.plain,
            self.streaming,
        ];
        assert_eq!(counted, [0; 4]);
        self.inflow.assert_empty();
    }
}

/// The error for a request that has ended in the middle of a message, or without the message of a unary call.
fn missing_message(call: &Call) -> Option<Status> {
    if !call.incoming.messages.at_boundary() {
        return Some(Status::internal("unexpected EOF"));
    }
    // `split_messages` changes a unary call to `Served` when its message arrives.
    matches!(call.body_handling, BodyHandling::Unary(..))
        .then(|| Status::internal("the request has no message"))
}

/// Splits `body` into messages. The message of a unary call makes the call ready, and those of a streaming call are queued for its
/// handler.
fn split_messages(
    call: &mut Call,
    body: &[u8],
    limit: usize,
    inflow: &mut Inflow,
    ready: &mut Vec<ReadyCall>,
) -> Option<Status> {
    if matches!(call.body_handling, BodyHandling::Plain) && !body.is_empty() {
        call.incoming.push(Bytes::copy_from_slice(body), false);
        call.wake_message();
    }
    let mut input = body;
    while call.wants_messages() {
        let message = match call.incoming.messages.next(&mut input, limit) {
            Ok(Some(message)) => message.into_bytes(),
            Ok(None) => return None,
            Err(error) => return Some(message_failure(error)),
        };
        let is_compressed = call.incoming.messages.is_compressed();
        if call.request.is_none() && !is_compressed {
            call.request = Some(start_of_request(&message));
        }
        let reserved = inflow.end_reservation(&mut call.incoming);
        match std::mem::replace(&mut call.body_handling, BodyHandling::Served) {
            BodyHandling::Unary(method, context) => {
                let request = UnaryRequest {
                    message,
                    is_compressed,
                    reserved,
                };
                inflow.add_ready(&request);
                ready.push(ReadyCall::Unary {
                    call: call.id,
                    method,
                    context,
                    request,
                });
            }
            body_handling => {
                call.body_handling = body_handling;
                call.incoming.push(message, is_compressed);
                call.wake_message();
            }
        }
    }
    None
}
