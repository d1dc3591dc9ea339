//! What the log says of slow requests: operators and their tools look for etcd's lines.

use std::time::Duration;

use reeve_api::etcdserverpb::{RangeRequest, RangeResponse, kv_methods};
use serde_json::Value;

use reeve_testing::grpc::Client;
use reeve_testing::programs::Oracle;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

const PATIENCE: Duration = Duration::from_secs(20);

/// The lines about requests that took longer than nothing, one for each path and content.
fn told(launch: Launch) -> Vec<Value> {
    let server = launch
        .argument("--warning-unary-request-duration=1ns")
        .start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for number in 0..3 {
            let key = format!("key {number}");
            client.put(key.as_bytes(), b"secret").await.expect("a put");
        }
        let request = RangeRequest {
            key: "key ".into(),
            range_end: "key!".into(),
            ..RangeRequest::default()
        };
        let found: RangeResponse = client
            .call(kv_methods::RANGE, &request)
            .await
            .expect("a range");
        assert_eq!(found.count, 3);
    });
    let is_about_all = |lines: &[String]| {
        let ranges = lines.iter().filter(|line| line.contains("KV/Range"));
        ranges.filter(|line| line.contains("request stats")).count() == 1
    };
    assert!(server.stderr.wait(PATIENCE, is_about_all));
    let lines = server.stderr.so_far();
    assert!(!lines.iter().any(|line| line.contains("secret")));
    lines
        .iter()
        .map(|line| serde_json::from_str(line).expect("a JSON line"))
        .filter(|line: &Value| line["msg"] == "request stats")
        .collect()
}

#[test]
fn slow_requests_are_told_in_etcds_lines() {
    let _permit = scheduler::shared();
    let own = told(Launch::under_test());
    assert_eq!(own.len(), 4);
    let Some(oracle) = Oracle::find("slow requests") else {
        return;
    };
    let expected = told(Launch::program(oracle.etcd()));
    assert_eq!(own.len(), expected.len());
    for (own, expected) in own.iter().zip(&expected) {
        for name in [
            "level",
            "response type",
            "request count",
            "request size",
            "response count",
        ] {
            assert_eq!(own[name], expected[name], "{name} in {own} and {expected}");
        }
        // Go's text has one blank or two between fields.
        let content = |line: &Value| {
            let text = line["request content"].as_str().expect("a text");
            text.split_whitespace().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(content(own), content(expected));
        let fields = |line: &Value| {
            let fields = line.as_object().expect("fields");
            fields.keys().cloned().collect::<Vec<_>>()
        };
        assert_eq!(fields(own), fields(expected));
    }
}
