//! The handles through which a handler serves a call: a responder for unary calls, and streams for streaming calls.

use super::allowance::{Allowance, SINK_HIGH_WATER};
use super::message_writer::{MessageWriter, Sending};
use super::retained::{ServingCharge, UNCHARGED_BYTES, charge_parked, charge_retained};
use super::slow::{CallOutcome, Observer, Stage, Timer};
use super::status::{Code, Status};
use super::throttle::{ResponseThrottle, Throttle};
use crate::metrics::{CallCounts, MethodCounts, add_own_page_waits};
use crate::runtime::budget::Charge;
use crate::runtime::reactor::{self, yield_to_requests};
use bytes::Bytes;
use futures_lite::future;
use reeve_http2::grpc::{PREFIX_BYTES, prefix as message_prefix};
use std::{
    cell::Cell,
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

/// A response up to this size counts as sent once it is queued, which spares the most frequent calls a look at the send queue.
const SMALL_RESPONSE_BYTES: usize = 16 * 1024;

/// A streaming handler yields after receiving this many bytes. Each message counts as its length plus [`MESSAGE_COST`].
const STREAM_SLICE_BYTES: usize = 64 * 1024;
const MESSAGE_COST: usize = 1024;

/// How long a waiting request stays in the `serving` pool. Waits are shorter than this while the server makes progress, and the full
/// pool then slows down the clients instead of letting their requests pile up.
const PARK_DELAY: Duration = Duration::from_millis(250);

/// How often a stream that a limit holds back checks whether it may send again.
const THROTTLE_INTERVAL: Duration = Duration::from_millis(20);

/// The size limit of a response message, as in grpc-go.
const MAX_SEND_BYTES: usize = i32::MAX as usize;

/// The client has disconnected or reset the call, so nothing more can be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the client has cancelled the request")]
pub(crate) struct Disconnected;

impl From<Disconnected> for Status {
    fn from(_: Disconnected) -> Self {
        Status::canceled()
    }
}

/// Identifies a call within its connection.
pub(crate) type CallId = reeve_http2::StreamHandle;

/// The transport of a call: an HTTP/2 connection or the JSON gateway. An unknown or finished `call` is not an error; late responses
/// are dropped.
pub(crate) trait CallTransport {
    /// Ends the call with an optional last message and the trailers.
    fn finish(&self, call: CallId, outcome: Result<Option<Bytes>, Status>);
    /// Like `finish` with a message, for one that the caller keeps.
    fn finish_with_copy(&self, call: CallId, message: &[u8]) {
        self.finish(call, Ok(Some(Bytes::copy_from_slice(message))));
    }
    /// Copies a whole message to the output, if it need not wait. Returns false if nothing was sent.
    fn try_send(&self, _call: CallId, _message: &[&[u8]]) -> bool {
        false
    }
    /// Queues bytes of the response body, after a message prefix if one is given.
    fn send(
        &self,
        call: CallId,
        prefix: Option<[u8; PREFIX_BYTES]>,
        piece: Bytes,
    ) -> Result<(), Disconnected>;
    /// Response bytes that wait for flow control or for the socket.
    fn unsent(&self, call: CallId) -> usize;
    /// Ready once less than `threshold` bytes are unsent.
    fn poll_unsent_below(
        &self,
        call: CallId,
        threshold: usize,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), Disconnected>>;
    /// The next request message; `None` after the client's last one.
    fn poll_message(
        &self,
        call: CallId,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>>;
    /// Ready once the call is reset or past its deadline, or the connection is gone.
    fn poll_closed(&self, call: CallId, cx: &mut Context<'_>) -> Poll<()>;
    /// Whether nothing can be sent on this call any more.
    fn is_closed(&self, call: CallId) -> bool;
    /// Acquires a response slot, which is the permission to build one response. Ready when the client is reading its responses and
    /// the connection has a free slot. Also ready when the call has ended, so that the handler does not wait forever.
    fn poll_response_slot(&self, call: CallId, cx: &mut Context<'_>) -> Poll<()>;
    /// Releases a slot acquired by `poll_response_slot`.
    fn release_response_slot(&self);
    /// Ready once the call has no unsent bytes. Returns the number of bytes that can be sent without queueing.
    fn poll_capacity(
        &self,
        call: CallId,
        cx: &mut Context<'_>,
    ) -> Poll<Result<usize, Disconnected>>;
    /// Records that the handler of a unary call has released its request. This may happen long after the client has reset the call.
    fn release_request(&self, _bytes: usize) {}
    /// Records that a large request waits for a limit, so that further ones wait before they arrive.
    fn hold_back(&self) {}
}

/// The handle for responding to one unary call, at any later time on the same reactor.
///
/// Dropping it without responding ends the call with [`Code::Internal`].
pub(crate) struct Responder {
    transport: Option<Rc<dyn CallTransport>>,
    call: CallId,
    /// The bytes that count against the `serving` pool.
    request_bytes: Cell<usize>,
    /// Replaces `request_bytes` once the request is parked.
    parked: Cell<Option<Charge>>,
    timer: Option<Timer>,
    observer: Option<Observer>,
    counts: CallCounts,
}

/// Permission to build one response. Dropping it frees the slot.
pub(crate) struct ResponseSlot(Option<Rc<dyn CallTransport>>);

impl Drop for ResponseSlot {
    fn drop(&mut self) {
        if let Some(transport) = &self.0 {
            transport.release_response_slot();
        }
    }
}

impl Responder {
    /// Creates the responder of a call whose request is `request_bytes` long.
    pub(crate) fn new(
        transport: Rc<dyn CallTransport>,
        call: CallId,
        counts: MethodCounts,
        request_bytes: usize,
    ) -> Self {
        counts.received(request_bytes);
        Responder {
            transport: Some(transport),
            call,
            request_bytes: Cell::new(request_bytes),
            parked: Cell::new(None),
            timer: None,
            observer: None,
            counts: counts.begin(),
        }
    }

    /// Attaches a timer that runs until the response is sent.
    pub(super) fn set_timer(&mut self, timer: Timer) {
        self.timer = Some(timer);
    }

    /// Calls `observer` when the response has been sent, or the call ends without one.
    pub(crate) fn observe(&mut self, observer: Observer) {
        self.observer = Some(match self.observer.take() {
            None => observer,
            Some(earlier) => Box::new(move |outcome| {
                earlier(outcome);
                observer(outcome);
            }),
        });
    }

    /// Records the duration of a stage of the call, for the slow request log.
    pub(crate) fn record_stage(&self, stage: Stage, took: Duration) {
        if let Some(timer) = &self.timer {
            timer.record_stage(stage, took);
        }
    }

    /// Records for how long the call has waited until its read was linearizable, for the slow request log.
    pub(crate) fn record_read_index_wait(&self, took: Duration) {
        if let Some(timer) = &self.timer {
            timer.read_index_wait.set(took);
        }
    }

    pub(crate) fn read_index_wait(&self) -> Duration {
        let timer = self.timer.as_ref();
        timer.map_or(Duration::ZERO, |timer| timer.read_index_wait.get())
    }

    /// When the handler began.
    pub(crate) fn started_at(&self) -> Instant {
        let timer = self.timer.as_ref();
        timer.map_or_else(Instant::now, |timer| timer.started_at)
    }

    /// Marks the call as a read-only transaction, for the metrics.
    pub(crate) fn mark_read_only(&mut self) {
        if let Some(timer) = &mut self.timer {
            timer.mark_read_only();
        }
    }

    /// Marks the call as a transaction that is served without a Raft entry, for the slow request log.
    pub(crate) fn mark_local(&mut self) {
        if let Some(timer) = &mut self.timer {
            timer.is_local = true;
        }
    }

    /// Runs `work`, and counts its waits for pages as this call's, for the slow request log.
    pub(crate) fn with_page_waits<F: Future + ?Sized>(
        &self,
        mut work: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        poll_fn(move |cx| match &self.timer {
            Some(timer) => add_own_page_waits(&timer.page_wait, || work.as_mut().poll(cx)),
            None => work.as_mut().poll(cx),
        })
    }

    /// The total of the waits that [`Responder::with_page_waits`] has counted.
    pub(crate) fn page_wait(&self) -> Duration {
        let timer = self.timer.as_ref();
        timer.map_or(Duration::ZERO, |timer| timer.page_wait.get())
    }

    /// Takes the request's memory charge, so that it can be released before the response.
    pub(crate) fn take_charge(&mut self) -> ServingCharge {
        if let Some(timer) = &mut self.timer {
            timer.drop_request_above(UNCHARGED_BYTES);
        }
        ServingCharge {
            transport: self.transport.clone(),
            bytes: self.request_bytes.take(),
        }
    }

    fn stop_timer(&mut self, outcome: CallOutcome<'_>) {
        if let Some(timer) = self.timer.take() {
            timer.stop(outcome);
        }
        self.notify_observer(outcome);
    }

    fn notify_observer(&mut self, outcome: CallOutcome<'_>) {
        if let Some(observer) = self.observer.take() {
            observer(outcome);
        }
    }

    /// Sends the response: one encoded message, or an error. Never blocks; the write is batched with others.
    pub(crate) fn finish(mut self, outcome: Result<Bytes, Status>) {
        match outcome {
            Ok(message) if message.len() > SMALL_RESPONSE_BYTES => self.finish_large(message),
            Ok(message) => {
                if let Some(transport) = self.end(Ok(&message)) {
                    transport.finish(self.call, Ok(Some(message)));
                }
            }
            Err(status) => {
                if let Some(transport) = self.end(Err(status.code)) {
                    transport.finish(self.call, Err(status));
                }
            }
        }
    }

    /// Like [`finish`](Self::finish). Returns an empty buffer, which is that of `message` if it is small enough to keep.
    pub(crate) fn finish_reusing(mut self, mut message: Vec<u8>) -> Vec<u8> {
        if message.capacity() > SMALL_RESPONSE_BYTES {
            self.finish(Ok(message.into()));
            return Vec::new();
        }
        if let Some(transport) = self.end(Ok(&message)) {
            transport.finish_with_copy(self.call, &message);
        }
        message.clear();
        message
    }

    /// Ends the measurements of a call with a small response or an error. Returns the transport that is to send it.
    fn end(&mut self, outcome: Result<&[u8], Code>) -> Option<Rc<dyn CallTransport>> {
        self.stop_timer(outcome.map_or_else(CallOutcome::Failure, CallOutcome::Message));
        let transport = self.transport.take()?;
        match outcome {
            Ok(message) => self.counts.end_with_message(message.len()),
            Err(code) => self.counts.end(code),
        }
        transport.release_request(self.request_bytes.get());
        Some(transport)
    }

    /// Sends a response that may have to wait for the client's flow-control window.
    #[cold]
    fn finish_large(mut self, message: Bytes) {
        let Some(transport) = self.transport.take() else {
            return;
        };
        let sending = self.begin_sending(message.len());
        transport.release_request(self.request_bytes.get());
        let checked = check_length(message.len());
        transport.finish(self.call, checked.map(|()| Some(message.clone())));
        sending.end_when_sent(transport, self.call, CallOutcome::Message(&message));
    }

    fn begin_sending(&mut self, length: usize) -> Sending {
        Sending::begin(self.timer.take(), self.observer.take(), self.counts, length)
    }

    /// Whether the client has stopped waiting: it reset the call, the deadline passed, or the connection closed.
    pub(crate) fn is_closed(&self) -> bool {
        self.transport
            .as_ref()
            .is_none_or(|transport| transport.is_closed(self.call))
    }

    /// Ready once the client no longer waits.
    pub(crate) fn poll_closed(&self, cx: &mut Context<'_>) -> Poll<()> {
        match &self.transport {
            Some(transport) => transport.poll_closed(self.call, cx),
            None => Poll::Ready(()),
        }
    }

    /// Moves the request from the `serving` pool, which every large request needs, to the memory for long-running calls. Fails if
    /// that is full. Call it before the handler keeps the request for a time that depends on a client.
    pub(crate) fn park(&self) -> Result<(), Status> {
        if let Some(transport) = &self.transport
            && self.request_bytes.get() > 0
        {
            self.parked
                .set(Some(charge_parked(self.request_bytes.get())?));
            transport.release_request(self.request_bytes.take());
        }
        Ok(())
    }

    /// [Parks](Self::park) a request that must wait for a limit. If it is large, the transport holds back its client's further ones.
    pub(crate) fn hold_back(&self) -> Result<(), Status> {
        if let Some(transport) = &self.transport
            && self.request_bytes.get() > UNCHARGED_BYTES
        {
            transport.hold_back();
        }
        self.park()
    }

    /// Awaits a resource that other requests hold, unless the call ends first. The request is [parked](Self::park) if that takes long.
    pub(crate) async fn wait_for<T>(
        &self,
        resource: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let closed = poll_fn(|cx| self.poll_closed(cx).map(|()| Err(Status::canceled())));
        let park = async {
            reactor::sleep(PARK_DELAY).await;
            self.park()?;
            future::pending().await
        };
        future::or(resource, future::or(closed, park)).await
    }

    /// Waits while the client has many unread responses or many are being built for it. Call this before building a response and
    /// hold the slot until the response is queued. That bounds the memory used by a client that sends requests but does not read.
    pub(crate) async fn response_slot(&self) -> Result<ResponseSlot, Status> {
        if let Some(transport) = &self.transport {
            let mut waits_since = None;
            let slot = poll_fn(|cx| {
                let slot = transport.poll_response_slot(self.call, cx);
                if slot.is_pending() {
                    waits_since.get_or_insert_with(Instant::now);
                }
                slot.map(Ok)
            });
            let outcome = self.wait_for(slot).await;
            if let Some(since) = waits_since {
                self.record_stage(Stage::Client, since.elapsed());
            }
            outcome?;
        }
        Ok(ResponseSlot(self.transport.clone()))
    }

    /// Starts a response of `length` bytes that is produced in pieces under flow control. This is for responses that are too large
    /// to hold in memory at once.
    pub(crate) fn begin(mut self, length: u32) -> MessageWriter {
        let sending = self.begin_sending(length as usize);
        if let Some(transport) = &self.transport {
            // The error is ignored, because the next write detects a disconnected client.
            let _ = transport.send(self.call, Some(message_prefix(length)), Bytes::new());
            // The client decides how long the response takes. A handler that still needs its request has parked it.
            transport.release_request(self.request_bytes.take());
        }
        MessageWriter::new(
            self.transport.take(),
            self.call,
            sending,
            self.parked.take(),
        )
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        if let Some(transport) = self.transport.take() {
            self.notify_observer(CallOutcome::Failure(Code::Internal));
            self.counts.end(Code::Internal);
            transport.release_request(self.request_bytes.get());
            transport.finish(
                self.call,
                Err(Status::internal("the call ended without a response")),
            );
        }
    }
}

impl std::fmt::Debug for Responder {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_struct("Responder")
            .field("call", &self.call)
            .finish_non_exhaustive()
    }
}

/// Rejects a response that is too large for gRPC.
pub(crate) fn check_length(length: usize) -> Result<(), Status> {
    if length <= MAX_SEND_BYTES {
        return Ok(());
    }
    let text =
        format!("grpc: trying to send message larger than max ({length} vs. {MAX_SEND_BYTES})");
    Err(Status::new(Code::ResourceExhausted, text))
}

/// The messages that a client sends on a streaming call.
///
/// The client's flow-control window is replenished only as the handler takes messages.
pub(crate) struct RequestStream {
    transport: Rc<dyn CallTransport>,
    call: CallId,
    counts: MethodCounts,
    /// The cost, in bytes, of the messages received since the last yield point.
    bytes_since_yield: usize,
    /// The charge for the message that [`single`](Self::single) returns. The call's task keeps it until the handler ends.
    pub(super) charge: Rc<Cell<Option<Charge>>>,
    pub(crate) throttle: Option<Rc<dyn Throttle>>,
}

impl RequestStream {
    pub(crate) fn new(
        transport: Rc<dyn CallTransport>,
        call: CallId,
        counts: MethodCounts,
    ) -> Self {
        RequestStream {
            transport,
            call,
            counts,
            bytes_since_yield: 0,
            charge: Rc::default(),
            throttle: None,
        }
    }

    /// Waits until the limits on the client allow the handling of a further message.
    pub(crate) async fn admit(&self, message: &Bytes) -> Result<(), Status> {
        match &self.throttle {
            Some(throttle) => throttle.admit(message.len()).await,
            None => Ok(()),
        }
    }

    /// The next message, or `None` once the client has sent its last one. Fails if the client has reset the call, or if a message
    /// is malformed or too large.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if self.bytes_since_yield >= STREAM_SLICE_BYTES {
            self.bytes_since_yield = 0;
            yield_to_requests().await;
        }
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// [`next`](Self::next) for hand-written futures.
    pub(crate) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        let message = self.transport.poll_message(self.call, cx);
        if let Poll::Ready(Ok(Some(message))) = &message {
            self.counts.received(message.len());
            self.bytes_since_yield = self
                .bytes_since_yield
                .saturating_add(message.len() + MESSAGE_COST);
        }
        message
    }

    /// Reads the only request message of a call that is not client-streaming. The message counts against the memory budget until
    /// the call ends, and is rejected with [`Code::Unavailable`] if it does not fit.
    pub(crate) async fn single(mut self) -> Result<Bytes, Status> {
        let Some(message) = self.next().await? else {
            return Err(Status::internal(
                "cardinality violation: received no request message from non-client-streaming RPC",
            ));
        };
        self.charge.set(Some(charge_retained(message.len(), 1)?));
        if let Some(throttle) = &self.throttle {
            throttle.record_request(&message);
        }
        Ok(message)
    }
}

/// The response messages of a streaming call.
///
/// [`push`](Self::push) never blocks. To keep the queue bounded, a handler checks [`unsent`](Self::unsent) or awaits
/// [`ready`](Self::ready) before it produces a message. For a slow client it should remember where to resume instead of queueing.
#[derive(Clone)]
pub(crate) struct ResponseSink {
    transport: Rc<dyn CallTransport>,
    call: CallId,
    counts: MethodCounts,
    pub(crate) throttle: Option<ResponseThrottle>,
}

impl ResponseSink {
    pub(crate) fn new(
        transport: Rc<dyn CallTransport>,
        call: CallId,
        counts: MethodCounts,
    ) -> Self {
        ResponseSink {
            transport,
            call,
            counts,
            throttle: None,
        }
    }

    #[inline]
    fn record_sent(&self, bytes: usize) {
        self.counts.sent(bytes);
        if let Some(throttle) = &self.throttle {
            throttle.record(bytes);
        }
    }

    /// Whether a limit on the client's bytes holds back further messages.
    #[inline]
    pub(crate) fn is_held(&self) -> bool {
        self.throttle.as_ref().is_some_and(ResponseThrottle::holds)
    }

    async fn until_released(&self) {
        while self.is_held() && !self.is_closed() {
            reactor::sleep(THROTTLE_INTERVAL).await;
        }
    }

    /// Waits until the sink has capacity, then queues `message`.
    pub(crate) async fn send(&self, message: Bytes) -> Result<(), Disconnected> {
        self.ready().await?;
        self.push(message)
    }

    /// Queues `message` immediately, regardless of how much is unsent. Returns [`Disconnected`] if the message is too long for the
    /// length prefix.
    pub(crate) fn push(&self, message: Bytes) -> Result<(), Disconnected> {
        let length = u32::try_from(message.len()).map_err(|_| Disconnected)?;
        self.record_sent(message.len());
        self.transport
            .send(self.call, Some(message_prefix(length)), message)
    }

    /// Sends the concatenation of `pieces` as one message, unless that would have to wait. Returns whether it was sent.
    pub(crate) fn try_push(&self, pieces: &[&[u8]]) -> bool {
        let is_sent = self.transport.try_send(self.call, pieces);
        if is_sent {
            self.record_sent(pieces.iter().map(|piece| piece.len()).sum());
        }
        is_sent
    }

    /// Begins a message of `length` bytes with `first`. [`push_piece`](Self::push_piece) must supply the rest before any other
    /// message is queued.
    pub(crate) fn begin(&self, length: usize, first: Bytes) -> Result<(), Status> {
        check_length(length)?;
        self.record_sent(length);
        let prefix = message_prefix(length as u32);
        Ok(self.transport.send(self.call, Some(prefix), first)?)
    }

    /// Queues a further piece of the message that [`begin`](Self::begin) started, without copying it.
    pub(crate) fn push_piece(&self, piece: Bytes) -> Result<(), Disconnected> {
        self.transport.send(self.call, None, piece)
    }

    /// Waits until the next piece of a message may be produced.
    pub(crate) async fn allowance(&self) -> Result<Allowance, Disconnected> {
        self.until_released().await;
        Allowance::wait(&*self.transport, self.call, SINK_HIGH_WATER).await
    }

    /// Waits until less than `threshold` bytes are unsent.
    pub(crate) async fn unsent_below(&self, threshold: usize) -> Result<(), Disconnected> {
        poll_fn(|cx| self.transport.poll_unsent_below(self.call, threshold, cx)).await
    }

    /// Waits until less than 64 KiB are unsent.
    pub(crate) async fn ready(&self) -> Result<(), Disconnected> {
        self.until_released().await;
        poll_fn(|cx| self.poll_ready(cx)).await
    }

    /// [`ready`](Self::ready) for hand-written futures. One task at a time may wait.
    pub(crate) fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<Result<(), Disconnected>> {
        self.transport
            .poll_unsent_below(self.call, SINK_HIGH_WATER, cx)
    }

    /// Bytes that are queued and wait for the client's flow control or for the socket.
    pub(crate) fn unsent(&self) -> usize {
        self.transport.unsent(self.call)
    }

    /// Whether the call has ended, so that nothing more can be sent.
    pub(crate) fn is_closed(&self) -> bool {
        self.transport.is_closed(self.call)
    }
}
