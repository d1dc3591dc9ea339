//! The proxy's Prometheus metrics, under etcd's names.

use super::methods::Method;
use reeve_api::policy::{Forwarding, POLICIES};
use reeve_http2::grpc::CODE_NAMES;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};
use tonic::Code;

/// A counter or gauge.
#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(crate) fn add(&self, number: u64) {
        self.0.fetch_add(number, Ordering::Relaxed);
    }

    pub(crate) fn set(&self, number: u64) {
        self.0.store(number, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The counters of one method.
#[derive(Debug, Default)]
pub(super) struct MethodCounters {
    pub(super) started: Count,
    pub(super) received: Count,
    pub(super) sent: Count,
    handled: [Count; CODE_NAMES.len()],
}

impl MethodCounters {
    pub(super) fn handled(&self, code: Code) {
        if let Some(count) = self.handled.get(code as usize) {
            count.add(1);
        }
    }
}

/// All metrics of the proxy.
#[derive(Debug)]
pub(crate) struct Metrics {
    methods: Vec<MethodCounters>,
    pub(super) cache_hits: Count,
    pub(super) cache_misses: Count,
    pub(super) cache_keys: Count,
    started: f64,
}

impl Metrics {
    pub(super) fn new() -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        Metrics {
            methods: POLICIES.iter().map(|_| MethodCounters::default()).collect(),
            cache_hits: Count::default(),
            cache_misses: Count::default(),
            cache_keys: Count::default(),
            started: now.unwrap_or_default().as_secs_f64(),
        }
    }

    pub(super) fn of(&self, method: Method) -> Option<&MethodCounters> {
        self.methods.get(method.index)
    }

    /// Renders the Prometheus text format. The argument holds the numbers of coalesced watchers and responses.
    pub(super) fn text(&self, (watchers, responses): (u64, u64)) -> String {
        let mut text = String::with_capacity(64 << 10);
        for (kind, name, help, value) in [
            (
                "gauge",
                "cache_hits_total",
                "Total number of cache hits",
                self.cache_hits.get(),
            ),
            (
                "gauge",
                "cache_keys_total",
                "Total number of keys/ranges cached",
                self.cache_keys.get(),
            ),
            (
                "gauge",
                "cache_misses_total",
                "Total number of cache misses",
                self.cache_misses.get(),
            ),
            (
                "counter",
                "events_coalescing_total",
                "Total number of events coalescing",
                responses,
            ),
            (
                "gauge",
                "watchers_coalescing_total",
                "Total number of current watchers coalescing",
                watchers,
            ),
        ] {
            let name = format!("etcd_grpc_proxy_{name}");
            write_metric(&mut text, kind, &name, help, value);
        }
        self.write_methods(&mut text);
        self.write_process(&mut text);
        text
    }

    fn write_methods(&self, text: &mut String) {
        type Read = fn(&MethodCounters) -> u64;
        let families: [(&str, &str, Read); 3] = [
            (
                "msg_received_total",
                "Total number of RPC stream messages received on the server.",
                |counters| counters.received.get(),
            ),
            (
                "msg_sent_total",
                "Total number of gRPC stream messages sent by the server.",
                |counters| counters.sent.get(),
            ),
            (
                "started_total",
                "Total number of RPCs started on the server.",
                |counters| counters.started.get(),
            ),
        ];
        for (name, help, read) in families {
            write_header(text, "counter", &format!("grpc_server_{name}"), help);
            for (labels, counts) in self.called_methods() {
                let _ = writeln!(text, "grpc_server_{name}{{{labels}}} {}", read(counts));
            }
        }
        let help =
            "Total number of RPCs completed on the server, regardless of success or failure.";
        write_header(text, "counter", "grpc_server_handled_total", help);
        for (labels, counts) in self.called_methods() {
            for (code, count) in CODE_NAMES.iter().zip(&counts.handled) {
                if count.get() > 0 {
                    let count = count.get();
                    let _ = writeln!(
                        text,
                        "grpc_server_handled_total{{grpc_code=\"{code}\",{labels}}} {count}"
                    );
                }
            }
        }
    }

    /// The methods that have been called, with their labels.
    fn called_methods(&self) -> impl Iterator<Item = (String, &MethodCounters)> {
        let called = Method::all().filter_map(|method| Some((method, self.of(method)?)));
        let called = called.filter(|(_, counts)| counts.started.get() > 0);
        called.map(|(Method { path, kind, .. }, counts)| {
            let (service, method) = path
                .trim_start_matches('/')
                .split_once('/')
                .unwrap_or_default();
            let kind = match kind {
                Forwarding::NonRetryable | Forwarding::Retryable => "unary",
                Forwarding::ServerStream => "server_stream",
                Forwarding::KeepAlive | Forwarding::Watch => "bidi_stream",
            };
            let labels =
                format!("grpc_method=\"{method}\",grpc_service=\"{service}\",grpc_type=\"{kind}\"");
            (labels, counts)
        })
    }

    fn write_process(&self, text: &mut String) {
        let help = "Start time of the process since unix epoch in seconds.";
        write_metric(
            text,
            "gauge",
            "process_start_time_seconds",
            help,
            self.started,
        );
        if let Some(bytes) = resident_bytes() {
            let help = "Resident memory size in bytes.";
            write_metric(text, "gauge", "process_resident_memory_bytes", help, bytes);
        }
        if let Ok(files) = std::fs::read_dir("/proc/self/fd") {
            let help = "Number of open file descriptors.";
            write_metric(text, "gauge", "process_open_fds", help, files.count());
        }
    }
}

fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = line.trim().trim_end_matches(" kB").parse().ok()?;
    Some(kibibytes << 10)
}

fn write_header(text: &mut String, kind: &str, name: &str, help: &str) {
    let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
}

fn write_metric(
    text: &mut String,
    kind: &str,
    name: &str,
    help: &str,
    value: impl std::fmt::Display,
) {
    write_header(text, kind, name, help);
    let _ = writeln!(text, "{name} {value}");
}
