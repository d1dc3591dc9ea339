//! Times a RangeStream call for the slow request log, which otherwise sees only unary calls.

use super::{calls, stages};
use crate::metrics::add_own_page_waits;
use crate::protocols::grpc::{CallOutcome, RequestContext, SlowCall, Stage};
use crate::replica::sequencer::SequencerHandle;
use bytes::Bytes;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::{Duration, Instant};

/// Logs a slow call when dropped, so that one which its client abandons is logged too.
pub(in crate::services) struct StreamTimer<'a> {
    handle: &'a SequencerHandle,
    context: &'a RequestContext,
    request: Bytes,
    started_at: Instant,
    response_bytes: Cell<usize>,
    page_wait: Cell<Duration>,
    pub(in crate::services) read_index_wait: Wait,
    pub(in crate::services) client_wait: Wait,
}

/// The total time of one kind of wait.
#[derive(Default)]
pub(in crate::services) struct Wait {
    ended: Cell<Duration>,
    /// The start of the current wait. The call may end during it.
    since: Cell<Option<Instant>>,
}

impl Wait {
    pub(in crate::services) async fn time<T>(&self, wait: impl Future<Output = T>) -> T {
        self.since.set(Some(Instant::now()));
        let outcome = wait.await;
        self.ended.set(self.total());
        self.since.set(None);
        outcome
    }

    fn total(&self) -> Duration {
        let current = self.since.get().map(|since| since.elapsed());
        self.ended.get() + current.unwrap_or_default()
    }
}

impl<'a> StreamTimer<'a> {
    pub(in crate::services) fn start(
        handle: &'a SequencerHandle,
        context: &'a RequestContext,
        request: Bytes,
    ) -> Self {
        StreamTimer {
            handle,
            context,
            request,
            started_at: Instant::now(),
            response_bytes: Cell::default(),
            page_wait: Cell::default(),
            read_index_wait: Wait::default(),
            client_wait: Wait::default(),
        }
    }

    pub(in crate::services) fn record_message(&self, bytes: usize) {
        self.response_bytes.set(self.response_bytes.get() + bytes);
    }

    /// Runs `work`, and counts its waits for pages as this call's.
    pub(in crate::services) async fn with_page_waits<F: Future>(
        &self,
        mut work: Pin<&mut F>,
    ) -> F::Output {
        poll_fn(|cx| add_own_page_waits(&self.page_wait, || work.as_mut().poll(cx))).await
    }
}

impl Drop for StreamTimer<'_> {
    fn drop(&mut self) {
        let took = self.started_at.elapsed();
        if took <= stages::TRACE_THRESHOLD.min(self.handle.settings.slow_request) {
            return;
        }

        let (read_index_wait, client) = (self.read_index_wait.total(), self.client_wait.total());
        let producing = took.saturating_sub(read_index_wait + client);
        (calls(self.handle).report)(&SlowCall {
            context: self.context,
            request: Some(&self.request),
            request_bytes: self.request.len(),
            outcome: CallOutcome::Pieces(self.response_bytes.get()),
            took,
            stages: &[(Stage::Produce, producing), (Stage::Client, client)],
            page_wait: self.page_wait.get(),
            read_index_wait,
            is_local: false,
        });
    }
}
