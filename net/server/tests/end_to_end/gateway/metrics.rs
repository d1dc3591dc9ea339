//! Checks that the metrics used by etcd's dashboards and alerts exist, and that shared metrics have the same shape as etcd's.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::time::Duration;

use bytes::Bytes;
use reeve_api::etcdserverpb::watch_methods;

use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::programs::Oracle;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler, wait};

/// The metrics that etcd's own alerts and dashboard use.
const DASHBOARD_METRICS: &[&str] = &[
    "etcd_server_has_leader",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_applied_total",
    "etcd_server_proposals_pending",
    "etcd_server_quota_backend_bytes",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_failed_total",
    "etcd_disk_wal_fsync_duration_seconds",
    "etcd_disk_backend_commit_duration_seconds",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_network_client_grpc_sent_bytes_total",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_peer_sent_bytes_total",
    "etcd_network_peer_received_bytes_total",
    "etcd_network_peer_sent_failures_total",
    "etcd_network_peer_round_trip_time_seconds",
    "grpc_server_started_total",
    "grpc_server_handled_total",
    "grpc_server_handling_seconds",
    "process_resident_memory_bytes",
];

/// The type of a metric, the names of its labels, and the bounds of its buckets.
#[derive(Debug, Default, PartialEq, Eq)]
struct Shape {
    kind: String,
    labels: BTreeSet<String>,
    bounds: BTreeSet<String>,
}

/// Parses the shapes of all metrics from the Prometheus text format.
fn shapes(text: &str) -> BTreeMap<String, Shape> {
    let mut shapes: BTreeMap<String, Shape> = BTreeMap::new();
    for line in text.lines() {
        if let Some(declared) = line.strip_prefix("# TYPE ") {
            let (name, kind) = declared.split_once(' ').expect("missing type");
            let before = shapes.insert(name.to_owned(), Shape::default());
            assert!(before.is_none(), "{name} is declared twice");
            kind.clone_into(&mut shapes.get_mut(name).expect("unknown name").kind);
        }
        if line.starts_with('#') {
            continue;
        }
        let (series, value) = line.rsplit_once(' ').expect("missing value");
        assert!(value.parse::<f64>().is_ok() || value == "+Inf", "{line}");
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let family = ["_bucket", "_sum", "_count"]
            .iter()
            .filter_map(|ending| name.strip_suffix(ending))
            .find(|family| {
                let kind = shapes.get(*family).map(|shape| shape.kind.as_str());
                matches!(kind, Some("histogram" | "summary"))
            });
        let shape = shapes.get_mut(family.unwrap_or(name));
        let shape = shape.unwrap_or_else(|| panic!("{name} is not declared"));
        for label in labels.trim_end_matches('}').split("\",") {
            match label.split_once("=\"") {
                Some(("le", bound)) => {
                    shape.bounds.insert(bound.trim_end_matches('"').to_owned());
                }
                Some((label, _)) => {
                    shape.labels.insert(label.to_owned());
                }
                None => {}
            }
        }
    }
    shapes
}

fn scrape(endpoint: &str) -> String {
    let response = Http::connect(endpoint).request("GET", "/metrics", &[], "");
    assert_eq!(response.status, 200);
    let kind = response.header("content-type").expect("missing type");
    assert!(kind.starts_with("text/plain; version=0.0.4"), "{kind}");
    response.body
}

#[test]
fn metrics_used_by_etcd_dashboards_exist() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().argument("--metrics=extensive").start();
    let put =
        Http::connect(&server.endpoint()).request("POST", "/v3/kv/put", &[], r#"{"key":"YQ=="}"#);
    assert_eq!(put.status, 200);
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let truncated_request = tokio_stream::once(Bytes::from_static(b"\x0a\x05abc"));
        let responses = client
            .stream_raw(watch_methods::WATCH, truncated_request)
            .await;
        let refused = match responses {
            Ok(mut responses) => responses.message().await.is_err(),
            Err(_) => true,
        };
        assert!(refused);
    });
    let text = scrape(&server.endpoint());
    let exported = shapes(&text);
    let missing: Vec<_> = DASHBOARD_METRICS
        .iter()
        .filter(|name| !exported.contains_key(**name))
        .collect();
    assert!(missing.is_empty(), "{missing:?}");
    let value = |series: &str| {
        let found = text
            .lines()
            .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        found.map_or(-1.0, |value| value.parse::<f64>().expect("not a number"))
    };
    assert_eq!(value("etcd_server_has_leader"), 1.0);
    assert_eq!(value("etcd_server_proposals_pending"), 0.0);
    assert_eq!(value("etcd_mvcc_put_total"), 1.0);
    assert!(value("etcd_disk_wal_fsync_duration_seconds_count") >= 1.0);
    assert!(value("etcd_network_client_grpc_received_bytes_total") >= 3.0);
    let handled = r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#;
    assert_eq!(value(handled), 1.0);
    let failed = r#"etcd_network_server_stream_failures_total{API="watch",Type="receive"}"#;
    assert_eq!(value(failed), 1.0);
}

#[test]
fn metrics_look_like_etcds() {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("gateway::metrics::metrics_look_like_etcds") else {
        return;
    };
    let launches = [Launch::program(oracle.etcd()), Launch::under_test()];
    let texts = launches.map(|launch| {
        let server = launch.argument("--metrics=extensive").start();
        scrape(&server.endpoint())
    });
    let [etcd, under_test] = texts.each_ref().map(|text| shapes(text));
    for (name, shape) in &under_test {
        let Some(expected) = etcd.get(name) else {
            continue;
        };
        assert_eq!(shape.kind, expected.kind, "{name}");
        // Skip metrics without samples, such as peer metrics in a single-member cluster.
        if texts[1].lines().any(|line| line.starts_with(name)) {
            assert_eq!(shape, expected, "{name}");
        }
    }
    let shared = under_test
        .keys()
        .filter(|name| etcd.contains_key(*name))
        .count();
    assert!(shared >= 40, "only {shared} metrics have etcd's names");
}

/// The kinds of requests in `SAMPLE_REQUESTS` that both servers send through the Raft log. Reads are excluded: etcd sends some
/// through the Raft log, and Reeve does not.
const REPLICATED_KINDS: [&str; 6] = [
    "AuthRoleAdd",
    "Compaction",
    "DeleteRange",
    "LeaseGrant",
    "Put",
    "Txn",
];

/// The values of these series, and the kinds of requests that have latency samples.
fn request_counters(text: &str, names: &[&str]) -> Vec<String> {
    let is_wanted = |line: &&str| {
        let name = line.split([' ', '{']).next().unwrap_or_default();
        names.contains(&name)
    };
    let kinds = text.lines().filter_map(|line| {
        let labels = line.strip_prefix("etcd_server_request_duration_seconds_count{")?;
        let (labels, count) = labels.rsplit_once(' ')?;
        // etcd also times its internal requests, such as revoking expired leases.
        let is_internal = ["\"Cluster", "\"LeaseRevoke"]
            .iter()
            .any(|label| labels.contains(label));
        (!is_internal).then(|| format!("{labels} {count}"))
    });
    let is_applied = |line: &&str| {
        let labels = line.strip_prefix("etcd_server_apply_duration_seconds_count{op=\"");
        let name = labels.and_then(|labels| labels.split('"').next());
        name.is_some_and(|name| REPLICATED_KINDS.contains(&name))
    };
    let found = text
        .lines()
        .filter(|line| is_wanted(line) || is_applied(line));
    let mut found: Vec<String> = found.map(str::to_owned).chain(kinds).collect();
    found.sort();
    found
}

/// Requests of every kind. Many are inside transactions, as with Kubernetes.
const SAMPLE_REQUESTS: [(&str, &str); 19] = [
    ("kv/put", r#"{"key":"YQ==","value":"Yg=="}"#),
    ("kv/put", r#"{"key":"YQ==","value":"Yg==","prev_kv":true}"#),
    ("kv/range", r#"{"key":"YQ=="}"#),
    ("kv/txn", CREATE_TXN),
    ("kv/txn", CREATE_TXN),
    (
        "kv/txn",
        r#"{"success":[{"request_put":{"key":"Yg=="}},{"request_put":{"key":"Yw=="}}]}"#,
    ),
    (
        "kv/txn",
        r#"{"success":[{"request_range":{"key":"Yg=="}}]}"#,
    ),
    (
        "kv/txn",
        r#"{"success":[{"request_range":{"key":"Yg=="}},{"request_range":{"key":"Yg=="}}]}"#,
    ),
    (
        "kv/txn",
        r#"{"success":[{"request_txn":{"success":[{"request_put":{"key":"ZA=="}}]}}]}"#,
    ),
    (
        "kv/txn",
        r#"{"success":[{"request_delete_range":{"key":"Yg=="}}]}"#,
    ),
    ("kv/deleterange", r#"{"key":"Yg=="}"#),
    ("kv/deleterange", r#"{"key":"YQ==","prev_kv":true}"#),
    ("kv/compaction", r#"{"revision":"8","physical":true}"#),
    ("maintenance/alarm", "{}"),
    ("auth/status", "{}"),
    ("auth/role/add", r#"{"name":"r"}"#),
    ("auth/role/list", "{}"),
    ("auth/user/list", "{}"),
    ("lease/grant", r#"{"TTL":1,"ID":5}"#),
];
const CREATE_TXN: &str = r#"{"compare":[{"target":"MOD","result":"EQUAL","key":"bmV3","mod_revision":"0"}],"success":[{"request_put":{"key":"bmV3"}}],"failure":[{"request_range":{"key":"bmV3"}}]}"#;

/// Opens a watch on the first key and waits until it is created.
fn watch(endpoint: &str) -> Http {
    let mut http = Http::connect(endpoint);
    let create = r#"{"create_request":{"key":"YQ=="}}"#;
    let length = create.len();
    let head = format!("POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n");
    http.send(format!("{head}{create}").as_bytes());
    assert_eq!(http.head().status, 200);
    http.chunk().expect("no first chunk");
    http
}

#[test]
fn requests_are_counted_as_by_etcd() {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("requests_are_counted_as_by_etcd") else {
        return;
    };
    let names = [
        "etcd_mvcc_put_total",
        "etcd_mvcc_delete_total",
        "etcd_mvcc_range_total",
        "etcd_mvcc_txn_total",
        "etcd_debugging_lease_revoked_total",
        "etcd_debugging_server_lease_expired_total",
        "etcd_server_quota_backend_bytes",
        "etcd_cluster_version",
        "etcd_debugging_mvcc_keys_total",
        "etcd_debugging_mvcc_total_put_size_in_bytes",
        "etcd_debugging_mvcc_db_compaction_keys_total",
        "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count",
        "etcd_debugging_mvcc_events_total",
        "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds_count",
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds_count",
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds_count",
    ];
    let counts = [Launch::program(oracle.etcd()), Launch::under_test()].map(|launch| {
        let server = launch.argument("--quota-backend-bytes=-1").start();
        let _watching = watch(&server.endpoint());
        let mut http = Http::connect(&server.endpoint());
        for (path, body) in SAMPLE_REQUESTS {
            let response = http.request("POST", &format!("/v3/{path}"), &[], body);
            assert_eq!(response.status, 200, "{path} {body}: {}", response.body);
        }
        let status = http
            .request("POST", "/v3/maintenance/status", &[], "{}")
            .body;
        assert!(status.contains(r#""dbSizeQuota":"-1""#), "{status}");
        // Wait for the lease to expire.
        let text = wait::until_ok(Duration::from_secs(30), || {
            let text = scrape(&server.endpoint());
            let is_counted = |name| text.contains(&format!("\netcd_debugging_{name}_total 1\n"));
            if is_counted("lease_revoked") && is_counted("server_lease_expired") {
                Ok(text)
            } else {
                Err(text)
            }
        });
        request_counters(&text, &names)
    });
    assert_eq!(counts[1], counts[0]);
}

#[test]
fn scrapes_are_compressed_on_request_and_do_not_block_others() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    let mut http = Http::connect(&server.endpoint());
    http.send(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nAccept-Encoding: gzip\r\n\r\n");
    let head = http.head();
    assert_eq!(head.header("content-encoding"), Some("gzip"));
    let length = head
        .header("content-length")
        .and_then(|text| text.parse().ok());
    let compressed = http.take(length.expect("invalid length"));
    let mut text = String::new();
    let mut decoder = flate2::read::GzDecoder::new(&compressed[..]);
    decoder
        .read_to_string(&mut text)
        .expect("invalid gzip data");
    assert!(text.contains("\netcd_server_has_leader 1\n"), "{text}");
    assert!(
        compressed.len() * 5 < text.len(),
        "{} bytes compressed, {} uncompressed",
        compressed.len(),
        text.len()
    );
    // Clients that scrape repeatedly without reading the responses are delayed, and do not block other clients.
    let scrapers = (0..10).map(|_| {
        let mut http = Http::connect(&server.endpoint());
        http.send(&b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(3));
        http
    });
    let scrapers: Vec<Http> = scrapers.collect();
    let put = http.request("POST", "/v3/kv/put", &[], r#"{"key":"YQ=="}"#);
    assert_eq!(put.status, 200);
    for mut http in scrapers {
        assert_eq!([(); 3].map(|()| http.response("GET").status), [200; 3]);
    }
}
