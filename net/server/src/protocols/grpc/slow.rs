//! Times unary calls, for metrics, traces and the slow request log.

use super::context::RequestContext;
use super::status::Code;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Requests up to this size are kept until the response, so that the log can describe a slow one. Keeping larger ones would double
/// their memory use.
const MAX_RETAINED_REQUEST_BYTES: usize = 4 * 1024;

/// A unary call that exceeded the slow request threshold.
pub(crate) struct SlowCall<'a> {
    pub(crate) context: &'a RequestContext,
    /// The encoded request; `None` if it was too large to keep.
    pub(crate) request: Option<&'a Bytes>,
    pub(crate) request_bytes: usize,
    pub(crate) outcome: CallOutcome<'a>,
    pub(crate) took: Duration,
    /// The durations of the recorded stages.
    pub(crate) stages: &'a [(Stage, Duration)],
    /// For how long the call's own task waited for pages from the disk.
    pub(crate) page_wait: Duration,
    /// For how long the call waited until its read was linearizable.
    pub(crate) read_index_wait: Duration,
    /// Whether the call is a transaction that was served without a Raft entry.
    pub(crate) is_local: bool,
}

/// A part of a call that is timed where it happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// A write waits for its share of the Raft log.
    Queue,
    /// A write is applied.
    Apply,
    /// A read finds its keys.
    Read,
    /// The pieces of a large response are produced.
    Produce,
    /// The call waits for the client to read its response, or earlier ones.
    Client,
}

/// Receives the outcome of a unary call.
pub(super) type Observer = Box<dyn FnOnce(CallOutcome<'_>)>;

/// Shorter stages are not recorded, so that fast calls do not allocate.
pub(crate) const SHORT_STAGE: Duration = Duration::from_millis(5);

/// The outcome of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CallOutcome<'a> {
    /// A complete response message.
    Message(&'a [u8]),
    /// A response message of this many bytes that is produced in pieces.
    Pieces(usize),
    /// An error.
    Failure(Code),
}

/// Starts the trace of a call. Returns `None` if the call is not traced.
pub(crate) type BeginTrace = Box<dyn Fn(&RequestContext) -> Option<EndTrace>>;

/// Finishes a trace with the call's status code.
pub(crate) type EndTrace = Box<dyn FnOnce(Code)>;

/// The hooks for slow calls and traces.
pub(crate) struct SlowCalls {
    /// Calls that take longer than this are reported.
    pub(crate) limit: Duration,
    /// Called for each slow call.
    pub(crate) report: Box<dyn Fn(&SlowCall<'_>)>,
    /// Traces calls, whether they are slow or not.
    pub(crate) trace: Option<BeginTrace>,
}

/// Times one call.
pub(super) struct Timer {
    calls: Rc<SlowCalls>,
    context: RequestContext,
    request: Option<Bytes>,
    request_bytes: usize,
    pub(super) started_at: Instant,
    stages: RefCell<Vec<(Stage, Duration)>>,
    pub(super) page_wait: Cell<Duration>,
    pub(super) read_index_wait: Cell<Duration>,
    pub(super) is_local: bool,
    trace: Option<EndTrace>,
}

impl Timer {
    pub(super) fn start(calls: &Rc<SlowCalls>, context: &RequestContext, request: &Bytes) -> Self {
        Timer {
            calls: Rc::clone(calls),
            context: context.clone(),
            request: (request.len() <= MAX_RETAINED_REQUEST_BYTES).then(|| request.clone()),
            request_bytes: request.len(),
            started_at: Instant::now(),
            stages: RefCell::default(),
            page_wait: Cell::default(),
            read_index_wait: Cell::default(),
            is_local: false,
            trace: calls.trace.as_ref().and_then(|begin| begin(context)),
        }
    }

    /// Records the duration of a stage.
    pub(super) fn record_stage(&self, stage: Stage, took: Duration) {
        if took >= SHORT_STAGE {
            self.stages.borrow_mut().push((stage, took));
        }
    }

    /// Drops the request if it is larger than `bytes`.
    pub(super) fn drop_request_above(&mut self, bytes: usize) {
        self.request.take_if(|request| request.len() > bytes);
    }

    /// Counts the call as a read-only transaction.
    pub(super) fn mark_read_only(&mut self) {
        self.context.counts = self.context.counts.of_read_only_txn();
    }

    /// Records the call's duration and outcome, and reports it if it was slow.
    pub(super) fn stop(mut self, outcome: CallOutcome<'_>) {
        let took = self.started_at.elapsed();
        let is_success = !matches!(outcome, CallOutcome::Failure(_));
        self.context.counts.record_latency(took, is_success);
        if let Some(end) = self.trace.take() {
            end(match outcome {
                CallOutcome::Failure(code) => code,
                CallOutcome::Message(_) | CallOutcome::Pieces(_) => Code::Ok,
            });
        }
        if took > self.calls.limit {
            (self.calls.report)(&SlowCall {
                context: &self.context,
                request: self.request.as_ref(),
                request_bytes: self.request_bytes,
                outcome,
                took,
                stages: &self.stages.borrow(),
                page_wait: self.page_wait.get(),
                read_index_wait: self.read_index_wait.get(),
                is_local: self.is_local,
            });
        }
    }
}
