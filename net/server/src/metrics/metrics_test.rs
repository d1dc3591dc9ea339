//! Tests of recording metrics on several threads, and of the exposition text.

use super::{
    Count, DurationHistogram, Exposition, Kind, MethodCounts, begin_transfer, count, end_transfer,
    expose, observe, record_applied,
};
use crate::protocols::grpc::Code;
use std::{thread, time::Duration};

fn value(text: &str, name: &str) -> f64 {
    let mut lines = text.lines();
    let found = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    found.map_or_else(
        || panic!("no {name} in {text}"),
        |text| text.parse().unwrap(),
    )
}

#[test]
fn counters_are_summed_across_threads() {
    let before = value(&expose(String::new()), "etcd_mvcc_txn_total");
    let threads = [1, 2, 3].map(|amount| thread::spawn(move || count(Count::Txns, amount)));
    threads
        .into_iter()
        .for_each(|thread| thread.join().unwrap());
    let after = value(&expose(String::new()), "etcd_mvcc_txn_total");
    assert!(
        after >= before + 6.0,
        "the counter went from {before} to {after}"
    );
}

#[test]
fn histogram_buckets_are_cumulative() {
    for milliseconds in [1, 2, 3, 100_000] {
        observe(
            DurationHistogram::Commit,
            Duration::from_millis(milliseconds),
        );
    }
    let text = expose(String::new());
    let name = "etcd_disk_backend_commit_duration_seconds";
    let bucket = |bound: &str| value(&text, &format!("{name}_bucket{{le=\"{bound}\"}}"));
    let buckets = ["0.001", "0.002", "0.004", "8.192", "+Inf"].map(bucket);
    assert_eq!(buckets, [1.0, 2.0, 3.0, 3.0, 4.0]);
    assert_eq!(value(&text, &format!("{name}_count")), 4.0);
    assert_eq!(value(&text, &format!("{name}_sum")), 100.006);
}

#[test]
fn methods_are_counted_by_their_outcome() {
    let method = MethodCounts::of("/etcdserverpb.Auth/UserAdd");
    let call = method.begin();
    method.received(10);
    call.end(Code::Unauthenticated);
    let unknown = MethodCounts::of("/t.T/Unknown").begin();
    unknown.end(Code::Unauthenticated);
    let text = expose(String::new());
    let labels = "grpc_method=\"UserAdd\",grpc_service=\"etcdserverpb.Auth\",grpc_type=\"unary\"}";
    let of = |name: &str| value(&text, &format!("grpc_server_{name}{labels}"));
    assert_eq!(of("started_total{"), 1.0);
    assert_eq!(of("msg_received_total{"), 1.0);
    assert_eq!(of("msg_sent_total{"), 0.0);
    assert_eq!(of("handled_total{grpc_code=\"Unauthenticated\","), 1.0);
    assert_eq!(of("handled_total{grpc_code=\"OK\","), 0.0);
}

#[test]
fn requests_are_timed_by_kind_and_success() {
    let took = Duration::from_millis(3);
    MethodCounts::of("/etcdserverpb.KV/Range").record_latency(took, true);
    MethodCounts::of("/etcdserverpb.Lease/LeaseRevoke").record_latency(took, false);
    MethodCounts::of("/etcdserverpb.Cluster/MemberList").record_latency(took, true);
    let text = expose(String::new());
    let of = |name: &str| value(&text, &format!("etcd_server_{name}"));
    let revokes = "request_duration_seconds_bucket{success=\"false\",type=\"LeaseRevoke\"";
    assert_eq!(of(&format!("{revokes},le=\"0.002\"}}")), 0.0);
    assert_eq!(of(&format!("{revokes},le=\"0.004\"}}")), 1.0);
    let ranges = "duration_seconds_sum{success=\"true\"";
    assert_eq!(of(&format!("range_{ranges}}}")), 0.003);
    assert_eq!(of(&format!("request_{ranges},type=\"Range\"}}")), 0.003);
    assert!(!text.contains("type=\"Txn\"") && !text.contains("type=\"\""));
}

#[test]
fn snapshots_are_counted_per_peer() {
    begin_transfer(0xab, true);
    let in_progress = expose(String::new());
    end_transfer(0xab, true, false);
    begin_transfer(0xab, true);
    end_transfer(0xab, true, true);
    let text = expose(String::new());
    let of =
        |text: &str, name: &str| value(text, &format!("etcd_network_snapshot_{name}{{To=\"ab\"}}"));
    assert_eq!(of(&in_progress, "send_inflights_total"), 1.0);
    assert_eq!(of(&text, "send_inflights_total"), 0.0);
    assert_eq!(of(&text, "send_failures"), 1.0);
    assert_eq!(of(&text, "send_success"), 1.0);
    assert_eq!(of(&text, "send_total_duration_seconds_count"), 1.0);
}

#[test]
fn a_batch_of_applies_is_recorded_with_its_mean_latency() {
    let each = Duration::from_micros(250);
    record_applied("AuthRoleDelete", false, 3, each);
    record_applied("a later one", true, 1, each);
    let text = expose(String::new());
    let of = |name: &str, labels: &str| {
        value(
            &text,
            &format!("etcd_server_apply_duration_seconds_{name}{{{labels},version=\"v3\"}}"),
        )
    };
    let refused = "op=\"AuthRoleDelete\",success=\"false\"";
    assert_eq!(of("count", refused), 3.0);
    assert_eq!(of("sum", refused), 0.00075);
    assert_eq!(of("count", "op=\"unknown\",success=\"true\""), 1.0);
}

#[test]
fn labels_are_escaped() {
    let mut text = Exposition::default();
    text.family(Kind::Gauge, "a", "b");
    text.sample("a", &[("x", "\"\\\n")], 1e21);
    let expected = "# HELP a b\n# TYPE a gauge\na{x=\"\\\"\\\\\\n\"} 1e21\n";
    assert_eq!(text.finish(), expected);
}
