//! The proxy's Prometheus metrics, under etcd's names.

use super::methods::Method;
use reeve_api::policy::{Forwarding, POLICIES};
use reeve_http2::grpc::CODE_NAMES;
use reeve_platform::metrics::{Exposition, Kind};
use std::sync::atomic::{AtomicU64, Ordering};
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
}

impl Metrics {
    pub(super) fn new() -> Self {
        Metrics {
            methods: POLICIES.iter().map(|_| MethodCounters::default()).collect(),
            cache_hits: Count::default(),
            cache_misses: Count::default(),
            cache_keys: Count::default(),
        }
    }

    pub(super) fn of(&self, method: Method) -> Option<&MethodCounters> {
        self.methods.get(method.index)
    }

    /// Renders the Prometheus text format. The argument holds the numbers of coalesced watchers and responses.
    pub(super) fn text(&self, (watchers, responses): (u64, u64)) -> String {
        let mut text = Exposition::default();
        for (kind, name, help, value) in [
            (
                Kind::Gauge,
                "cache_hits_total",
                "Total number of cache hits",
                self.cache_hits.get(),
            ),
            (
                Kind::Gauge,
                "cache_keys_total",
                "Total number of keys/ranges cached",
                self.cache_keys.get(),
            ),
            (
                Kind::Gauge,
                "cache_misses_total",
                "Total number of cache misses",
                self.cache_misses.get(),
            ),
            (
                Kind::Counter,
                "events_coalescing_total",
                "Total number of events coalescing",
                responses,
            ),
            (
                Kind::Gauge,
                "watchers_coalescing_total",
                "Total number of current watchers coalescing",
                watchers,
            ),
        ] {
            let name = format!("etcd_grpc_proxy_{name}");
            text.single(kind, &name, help, value as f64);
        }

        self.write_methods(&mut text);
        reeve_platform::process::write_metrics(&mut text);
        text.finish()
    }

    fn write_methods(&self, text: &mut Exposition) {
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
            let name = format!("grpc_server_{name}");
            text.family(Kind::Counter, &name, help);
            for (labels, counts) in self.called_methods() {
                text.sample(&name, &labels, read(counts) as f64);
            }
        }

        let name = "grpc_server_handled_total";
        let help =
            "Total number of RPCs completed on the server, regardless of success or failure.";
        text.family(Kind::Counter, name, help);
        for ([method, service, kind], counts) in self.called_methods() {
            for (code, count) in CODE_NAMES.iter().zip(&counts.handled) {
                if count.get() > 0 {
                    let labels = [("grpc_code", *code), method, service, kind];
                    text.sample(name, &labels, count.get() as f64);
                }
            }
        }
    }

    /// The methods that have been called, with their labels.
    fn called_methods(&self) -> impl Iterator<Item = ([(&str, &str); 3], &MethodCounters)> {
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
            let labels = [
                ("grpc_method", method),
                ("grpc_service", service),
                ("grpc_type", kind),
            ];
            (labels, counts)
        })
    }
}
