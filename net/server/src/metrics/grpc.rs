//! Per-method gRPC metrics, under the standard names of Go's gRPC servers.

use super::cells::{Sums, count, count_grpc};
use super::names::Count;
use super::requests;
use super::{Exposition, Kind};
use crate::runtime::scope::MemberLocal;
use reeve_api::schema::{METHODS, Method};
use reeve_http2::grpc::{CODE_NAMES, Code};
use std::cell::Cell;
use std::time::{Duration, Instant};

/// The bucket bounds in seconds: the defaults of the Go Prometheus client.
const BUCKETS: [f64; 11] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];

/// The cells of one method: RPCs started, messages received and sent, completions by status code, and the latency histogram (one
/// cell per bucket, one for `+Inf`, and the sum in nanoseconds).
const STARTED: usize = 0;
const RECEIVED: usize = 1;
const SENT: usize = 2;
const HANDLED: usize = 3;
const LATENCY: usize = HANDLED + CODE_NAMES.len();
const LATENCY_SUM: usize = LATENCY + BUCKETS.len() + 1;
const STRIDE: usize = LATENCY_SUM + 1;

/// The extra row collects test-only methods, and is not exported.
pub(super) const CELLS: usize = (METHODS.len() + 1) * STRIDE;

/// Whether RPCs are timed, which reads the clock twice per RPC.
static IS_TIMED: MemberLocal<bool> = MemberLocal::new();

thread_local! {
    /// This reactor's copy of `IS_TIMED`, which avoids the lock.
    static IS_TIMED_HERE: Cell<bool> = const { Cell::new(false) };
}

/// Times all RPCs of this reactor from now on (`--metrics=extensive`).
pub(crate) fn enable_latency_histograms() {
    IS_TIMED.with(|is_timed| *is_timed = true);
    IS_TIMED_HERE.set(true);
}

/// The metrics of one method.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MethodCounts {
    start: usize,
    /// The request kind for the latency metrics, if the method has one.
    kind: Option<usize>,
}

/// The metrics of an RPC in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallCounts {
    method: MethodCounts,
    started_at: Option<Instant>,
}

impl MethodCounts {
    /// The metrics of the method with this path.
    pub(crate) fn of(path: &str) -> Self {
        let index = METHODS.iter().position(|method| method.path == path);
        let start = index.unwrap_or(METHODS.len()) * STRIDE;
        let kind = requests::kind_of(path);
        MethodCounts { start, kind }
    }

    /// Records the start of an RPC.
    pub(crate) fn begin(self) -> CallCounts {
        count_grpc(self.start + STARTED, 1);
        let is_timed = IS_TIMED_HERE.get();
        CallCounts {
            method: self,
            started_at: is_timed.then(Instant::now),
        }
    }

    /// The same metrics, with the request kind of a read-only transaction.
    pub(crate) fn of_read_only_txn(self) -> Self {
        let kind = Some(requests::READ_ONLY_TXN);
        MethodCounts { kind, ..self }
    }

    /// Records the latency of a request.
    pub(crate) fn record_latency(self, took: Duration, is_success: bool) {
        if let Some(kind) = self.kind {
            requests::record(kind, took, is_success);
        }
    }

    /// Records a received message.
    pub(crate) fn received(self, bytes: usize) {
        count_grpc(self.start + RECEIVED, 1);
        count(Count::ClientReceivedBytes, bytes as u64);
    }

    /// Records a sent message.
    pub(crate) fn sent(self, bytes: usize) {
        count_grpc(self.start + SENT, 1);
        count(Count::ClientSentBytes, bytes as u64);
    }
}

impl CallCounts {
    /// Records the end of the RPC.
    pub(crate) fn end(self, code: Code) {
        count_grpc(self.method.start + HANDLED + code as usize, 1);
        self.record_duration();
    }

    /// Records the time since the RPC began.
    #[inline]
    pub(crate) fn record_duration(self) {
        if let Some(started_at) = self.started_at {
            let start = self.method.start;
            let took = started_at.elapsed();
            let seconds = took.as_secs_f64();
            let bucket = BUCKETS.iter().position(|bound| seconds <= *bound);
            count_grpc(start + LATENCY + bucket.unwrap_or(BUCKETS.len()), 1);
            count_grpc(start + LATENCY_SUM, took.as_nanos() as u64);
        }
    }

    /// Records the start of a large response. As in etcd, the RPC now counts as handled. Its duration is recorded later.
    pub(crate) fn begin_message(self, bytes: usize) {
        self.method.sent(bytes);
        count_grpc(self.method.start + HANDLED + Code::Ok as usize, 1);
    }

    /// Records a successful end with one response message.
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

/// Writes `grpc_server_*` for every method, including those that were never called.
pub(super) fn write(sums: &Sums, to: &mut Exposition) {
    let rows = || METHODS.iter().zip(sums.grpc().chunks_exact(STRIDE));
    let name = "grpc_server_handled_total";
    to.family(Kind::Counter, name, "RPCs completed, by status code.");
    for (method, cells) in rows() {
        for (code, count) in CODE_NAMES.iter().zip(cells.iter().skip(HANDLED)) {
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
    if IS_TIMED.get() {
        let name = "grpc_server_handling_seconds";
        to.family(Kind::Histogram, name, "RPC latency.");
        for (method, cells) in rows() {
            let buckets = cells.get(LATENCY..LATENCY_SUM).unwrap_or_default();
            let sum = cells.get(LATENCY_SUM).copied().unwrap_or_default();
            to.histogram(name, &labels(method), &BUCKETS, buckets, sum as f64 / 1e9);
        }
    }
}
