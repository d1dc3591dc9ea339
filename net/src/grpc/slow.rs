//! Unary calls that take long.

use super::context::RequestContext;
use super::status::Code;
use bytes::Bytes;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Requests up to this size are kept until they are answered, so that what is told of a slow one can name it. Larger ones
/// would take their memory twice.
const KEPT_BYTES: usize = 4 * 1024;

/// A unary call that took long.
pub(crate) struct SlowCall<'a> {
    pub(crate) context: &'a RequestContext,
    /// `None` for a large one.
    pub(crate) request: Option<&'a Bytes>,
    pub(crate) request_bytes: usize,
    pub(crate) outcome: CallOutcome<'a>,
    pub(crate) took: Duration,
    /// What part of it certain stages took, as far as they are known.
    pub(crate) stages: &'a [Stage],
}

/// A stage of a call, and how long it took.
pub(crate) type Stage = (&'static str, Duration);

/// Shorter stages are not noted: that would cost every call something.
const SHORT_STAGE: Duration = Duration::from_millis(5);

/// What a call was answered with.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CallOutcome<'a> {
    /// A message.
    Message(&'a Bytes),
    /// A message of so many bytes that is made in pieces.
    Pieces(usize),
    /// A failure.
    Failure(Code),
}

/// Begins to trace a call, unless it is not to be traced.
pub(crate) type BeginTrace = Box<dyn Fn(&RequestContext) -> Option<EndTrace>>;

/// Is told how a call that is traced has ended.
pub(crate) type EndTrace = Box<dyn FnOnce(Code)>;

/// Who is told, and of what.
pub(crate) struct SlowCalls {
    /// Calls that take longer are told.
    pub(crate) limit: Duration,
    /// Is told.
    pub(crate) report: Box<dyn Fn(&SlowCall<'_>)>,
    /// Traces calls, whether they are slow or not.
    pub(crate) trace: Option<BeginTrace>,
}

/// The time of one call.
pub(super) struct Timer {
    calls: Rc<SlowCalls>,
    context: RequestContext,
    request: Option<Bytes>,
    request_bytes: usize,
    since: Instant,
    stages: Vec<Stage>,
    trace: Option<EndTrace>,
}

impl Timer {
    pub(super) fn start(calls: &Rc<SlowCalls>, context: &RequestContext, request: &Bytes) -> Self {
        Timer {
            calls: Rc::clone(calls),
            context: context.clone(),
            request: (request.len() <= KEPT_BYTES).then(|| request.clone()),
            request_bytes: request.len(),
            since: Instant::now(),
            stages: Vec::new(),
            trace: calls.trace.as_ref().and_then(|begin| begin(context)),
        }
    }

    /// Takes note of a stage.
    pub(super) fn record_stage(&mut self, name: &'static str, took: Duration) {
        if took >= SHORT_STAGE {
            self.stages.push((name, took));
        }
    }

    /// The call turns out to be a transaction that only reads.
    pub(super) fn mark_read_only(&mut self) {
        self.context.counts = self.context.counts.of_read_only_txn();
    }

    /// The call is answered.
    pub(super) fn stop(mut self, outcome: CallOutcome<'_>) {
        let took = self.since.elapsed();
        let is_success = !matches!(outcome, CallOutcome::Failure(_));
        self.context.counts.answered(took, is_success);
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
                stages: &self.stages,
            });
        }
    }
}
