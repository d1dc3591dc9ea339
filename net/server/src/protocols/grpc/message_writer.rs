//! Sends a large response as fast as the client reads it, and times the call until its last byte.

use super::allowance::{Allowance, SINK_HIGH_WATER};
use super::call::{CallId, CallTransport, Disconnected};
use super::slow::{CallOutcome, Observer, Stage, Timer};
use super::status::Status;
use crate::metrics::{CallCounts, add_own_page_waits};
use crate::runtime::budget::{Charge, budget};
use crate::runtime::reactor;
use bytes::Bytes;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The measurements of a call whose response has begun.
pub(super) struct Sending {
    timer: Option<Timer>,
    observer: Option<Observer>,
    counts: CallCounts,
    length: usize,
    begun_at: Instant,
    client_wait: Duration,
    /// The start of the current wait for the client. The call may end during that wait.
    waits_since: Option<Instant>,
}

impl Sending {
    pub(super) fn begin(
        timer: Option<Timer>,
        observer: Option<Observer>,
        counts: CallCounts,
        length: usize,
    ) -> Self {
        counts.begin_message(length);
        Sending {
            timer,
            observer,
            counts,
            length,
            begun_at: Instant::now(),
            client_wait: Duration::ZERO,
            waits_since: None,
        }
    }

    async fn wait_for_client<T>(&mut self, wait: impl Future<Output = T>) -> T {
        self.waits_since.get_or_insert_with(Instant::now);
        let outcome = wait.await;
        self.end_wait();
        outcome
    }

    fn end_wait(&mut self) {
        if let Some(since) = self.waits_since.take() {
            self.client_wait += since.elapsed();
        }
    }

    /// Ends the measurements once the transport has sent the response, which is completely queued.
    pub(super) fn end_when_sent(
        mut self,
        transport: Rc<dyn CallTransport>,
        call: CallId,
        response: CallOutcome<'_>,
    ) {
        if transport.unsent(call) == 0 {
            return self.end(response);
        }

        // The task does not keep the message, which the memory budget counts only as far as the transport holds it.
        let rest = async move {
            let sent = poll_fn(|cx| transport.poll_unsent_below(call, 1, cx));
            // The transport forgets a call after its last byte, so an error is the usual end.
            let _ = self.wait_for_client(sent).await;
            let response = CallOutcome::Pieces(self.length);
            self.end(response);
        };
        reactor::spawn(rest).detach();
    }

    fn end(mut self, outcome: CallOutcome<'_>) {
        self.end_wait();
        if let Some(timer) = self.timer {
            let producing = self.begun_at.elapsed().saturating_sub(self.client_wait);
            timer.record_stage(Stage::Produce, producing);
            timer.record_stage(Stage::Client, self.client_wait);
            timer.stop(outcome);
        }
        if let Some(observer) = self.observer {
            observer(outcome);
        }
        self.counts.record_duration();
    }
}

/// Writes one large message in pieces.
///
/// Dropping it before the message is complete ends the call with [`Code::Internal`](super::Code::Internal).
pub(crate) struct MessageWriter {
    /// `None` once the call has ended.
    open: Option<(Rc<dyn CallTransport>, Box<Sending>)>,
    call: CallId,
    _parked: Option<Charge>,
    remaining_bytes: usize,
    /// Whether the message prefix has been sent to the client.
    prefix_sent: bool,
}

impl MessageWriter {
    pub(super) fn new(
        transport: Option<Rc<dyn CallTransport>>,
        call: CallId,
        sending: Sending,
        parked: Option<Charge>,
    ) -> Self {
        MessageWriter {
            remaining_bytes: sending.length,
            open: transport.map(|transport| (transport, Box::new(sending))),
            call,
            _parked: parked,
            prefix_sent: false,
        }
    }

    async fn unsent_below(&mut self, threshold: usize) -> Result<(), Disconnected> {
        let (transport, sending) = self.open.as_mut().ok_or(Disconnected)?;
        let call = self.call;
        let space = poll_fn(|cx| transport.poll_unsent_below(call, threshold, cx));
        sending.wait_for_client(space).await
    }

    /// Waits until the unsent data is below the high-water mark. Before the first piece, waits until the prefix has been sent. Call
    /// this before producing each piece, so that no memory is held for a client that does not read.
    pub(crate) async fn ready(&mut self) -> Result<(), Disconnected> {
        let threshold = if self.prefix_sent { SINK_HIGH_WATER } else { 1 };
        self.unsent_below(threshold).await?;
        self.prefix_sent = true;
        Ok(())
    }

    /// Like [`ready`](Self::ready), but also returns the size limit of the next piece.
    pub(crate) async fn allowance(&mut self) -> Result<Allowance, Disconnected> {
        self.ready().await?;
        let (transport, sending) = self.open.as_mut().ok_or(Disconnected)?;
        let allowance = Allowance::wait(&**transport, self.call, SINK_HIGH_WATER);
        // While memory is short, it waits for the client's window. Otherwise it only lets other requests run.
        if budget().responses.is_exhausted() {
            return sending.wait_for_client(allowance).await;
        }
        allowance.await
    }

    /// Runs `work`, and counts its waits for pages as this call's, for the slow request log.
    pub(crate) fn with_page_waits<F: Future + ?Sized>(
        &self,
        mut work: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        let timer = (self.open.as_ref()).and_then(|(_, sending)| sending.timer.as_ref());
        poll_fn(move |cx| match timer {
            Some(timer) => add_own_page_waits(&timer.page_wait, || work.as_mut().poll(cx)),
            None => work.as_mut().poll(cx),
        })
    }

    /// Ends the call with an error.
    pub(crate) fn fail(mut self, status: Status) {
        self.abort(status);
    }

    fn abort(&mut self, status: Status) {
        if let Some((transport, sending)) = self.open.take() {
            sending.end(CallOutcome::Failure(status.code));
            transport.finish(self.call, Err(status));
        }
    }

    /// Waits until the unsent data is below the high-water mark, then queues `piece`.
    ///
    /// # Panics
    /// If the pieces exceed the announced length.
    pub(crate) async fn write(&mut self, piece: Bytes) -> Result<(), Disconnected> {
        assert!(
            piece.len() <= self.remaining_bytes,
            "more bytes than announced"
        );
        self.unsent_below(SINK_HIGH_WATER).await?;
        self.remaining_bytes -= piece.len();
        let (transport, _) = self.open.as_ref().ok_or(Disconnected)?;
        transport.send(self.call, None, piece)
    }

    /// Ends the call successfully.
    ///
    /// # Panics
    /// If fewer bytes were written than announced.
    pub(crate) fn finish(mut self) {
        assert_eq!(self.remaining_bytes, 0, "fewer bytes than announced");
        if let Some((transport, sending)) = self.open.take() {
            transport.finish(self.call, Ok(None));
            let response = CallOutcome::Pieces(sending.length);
            sending.end_when_sent(transport, self.call, response);
        }
    }
}

impl Drop for MessageWriter {
    fn drop(&mut self) {
        self.abort(Status::internal("the response is incomplete"));
    }
}
