//! What is counted of each gRPC method, under the names that all Go servers use.

use super::cells::{Sums, count, count_grpc};
use super::names::Count;
use super::requests;
use super::text::{Exposition, Kind};
use reeve_api::schema::{METHODS, Method};
use reeve_http2::grpc::Code;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The codes by Go's names.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// Upper bounds of the times, in seconds: those of Go's library, when nothing else is said.
const TIMES: [f64; 11] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];

/// Cells of one method: calls begun, messages received and sent, ends by code, and how long the calls took: one for each
/// bound, one beyond, and the sum in nanoseconds.
const STARTED: usize = 0;
const RECEIVED: usize = 1;
const SENT: usize = 2;
const HANDLED: usize = 3;
const TOOK: usize = HANDLED + CODES.len();
const TOOK_IN_ALL: usize = TOOK + TIMES.len() + 1;
const EACH: usize = TOOK_IN_ALL + 1;

/// The last row is for the methods that tests have of their own, which nobody is told of.
pub(super) const CELLS: usize = (METHODS.len() + 1) * EACH;

/// Whether calls are timed, which asks for the time twice a call.
static IS_TIMED: AtomicBool = AtomicBool::new(false);

/// Times all calls from now on (`--metrics=extensive`).
pub(crate) fn time_calls() {
    IS_TIMED.store(true, Ordering::Relaxed);
}

/// Counts for one method.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MethodCounts {
    start: usize,
    /// The kind of its requests, if that is told.
    kind: Option<usize>,
}

/// A call that has begun, and will end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallCounts {
    method: MethodCounts,
    begun: Option<Instant>,
}

impl MethodCounts {
    /// For the method with this path.
    pub(crate) fn of(path: &str) -> Self {
        let place = METHODS.iter().position(|method| method.path == path);
        let start = place.unwrap_or(METHODS.len()) * EACH;
        let kind = requests::kind_of(path);
        MethodCounts { start, kind }
    }

    /// A call begins.
    pub(crate) fn begin(self) -> CallCounts {
        count_grpc(self.start + STARTED, 1);
        let is_timed = IS_TIMED.load(Ordering::Relaxed);
        CallCounts {
            method: self,
            begun: is_timed.then(Instant::now),
        }
    }

    /// The same for a transaction that only reads.
    pub(crate) fn of_read_only_txn(self) -> Self {
        let kind = Some(requests::READ_ONLY_TXN);
        MethodCounts { kind, ..self }
    }

    /// A request was answered after so long.
    pub(crate) fn answered(self, took: Duration, is_success: bool) {
        if let Some(kind) = self.kind {
            requests::note(kind, took, is_success);
        }
    }

    /// A message of so many bytes has come.
    pub(crate) fn received(self, bytes: usize) {
        count_grpc(self.start + RECEIVED, 1);
        count(Count::ClientReceivedBytes, bytes as u64);
    }

    /// A message of so many bytes is sent.
    pub(crate) fn sent(self, bytes: usize) {
        count_grpc(self.start + SENT, 1);
        count(Count::ClientSentBytes, bytes as u64);
    }
}

impl CallCounts {
    /// The call has ended.
    pub(crate) fn end(self, code: Code) {
        let start = self.method.start;
        count_grpc(start + HANDLED + code as usize, 1);
        if let Some(begun) = self.begun {
            let took = begun.elapsed();
            let seconds = took.as_secs_f64();
            let bucket = TIMES.iter().position(|bound| seconds <= *bound);
            count_grpc(start + TOOK + bucket.unwrap_or(TIMES.len()), 1);
            count_grpc(start + TOOK_IN_ALL, took.as_nanos() as u64);
        }
    }

    /// The call has ended well with one message.
    pub(crate) fn end_with_message(self, bytes: usize) {
        self.method.sent(bytes);
        self.end(Code::Ok);
    }
}

fn labels(method: &'static Method) -> [(&'static str, &'static str); 3] {
    let kind = match (method.streams_requests, method.streams_responses) {
        (false, false) => "unary",
        (true, false) => "client_stream",
        (false, true) => "server_stream",
        (true, true) => "bidi_stream",
    };
    let (service, name) = method.path.rsplit_once('/').unwrap_or_default();
    [
        ("grpc_method", name),
        ("grpc_service", service.trim_start_matches('/')),
        ("grpc_type", kind),
    ]
}

/// Writes `grpc_server_*`: every method, also those that nobody has called.
pub(super) fn write(sums: &Sums, to: &mut Exposition) {
    let rows = || METHODS.iter().zip(sums.grpc().chunks_exact(EACH));
    let name = "grpc_server_handled_total";
    to.family(Kind::Counter, name, "RPCs completed, by status code.");
    for (method, cells) in rows() {
        for (code, count) in CODES.iter().zip(cells.iter().skip(HANDLED)) {
            let [method, service, kind] = labels(method);
            let labels = [("grpc_code", *code), method, service, kind];
            to.sample(name, &labels, *count as f64);
        }
    }
    for (name, help, cell) in [
        (
            "grpc_server_msg_received_total",
            "Messages received.",
            RECEIVED,
        ),
        ("grpc_server_msg_sent_total", "Messages sent.", SENT),
        ("grpc_server_started_total", "RPCs started.", STARTED),
    ] {
        to.family(Kind::Counter, name, help);
        for (method, cells) in rows() {
            let count = cells.get(cell).copied().unwrap_or_default();
            to.sample(name, &labels(method), count as f64);
        }
    }
    if IS_TIMED.load(Ordering::Relaxed) {
        let name = "grpc_server_handling_seconds";
        to.family(Kind::Histogram, name, "RPC latency.");
        for (method, cells) in rows() {
            let buckets = cells.get(TOOK..TOOK_IN_ALL).unwrap_or_default();
            let sum = cells.get(TOOK_IN_ALL).copied().unwrap_or_default();
            to.histogram(name, &labels(method), &TIMES, buckets, sum as f64 / 1e9);
        }
    }
}
