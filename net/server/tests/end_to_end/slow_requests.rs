//! Slow requests must be logged in etcd's format, which operators and their tools search for.

use std::time::Duration;

use reeve_api::etcdserverpb::{RangeRequest, RangeResponse, kv_methods};
use serde_json::Value;

use reeve_testing::grpc::Client;
use reeve_testing::programs::Oracle;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

const LOG_TIMEOUT: Duration = Duration::from_secs(20);

/// With a threshold so low that every request is slow, returns one log line per distinct request.
fn slow_request_lines(launch: Launch) -> Vec<Value> {
    let server = launch
        .argument("--warning-unary-request-duration=1ns")
        .start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for number in 0..3 {
            let key = format!("key {number}");
            client
                .put(key.as_bytes(), b"secret")
                .await
                .expect("put failed");
        }
        let request = RangeRequest {
            key: "key ".into(),
            range_end: "key!".into(),
            ..RangeRequest::default()
        };
        let found: RangeResponse = client
            .call(kv_methods::RANGE, &request)
            .await
            .expect("range failed");
        assert_eq!(found.count, 3);
    });
    let all_logged = |lines: &[String]| {
        let ranges = lines.iter().filter(|line| line.contains("KV/Range"));
        ranges.filter(|line| line.contains("request stats")).count() == 1
    };
    assert!(server.stderr.wait(LOG_TIMEOUT, all_logged), "timed out");
    let lines = server.stderr.lines_so_far();
    assert!(!lines.iter().any(|line| line.contains("secret")));
    lines
        .iter()
        .map(|line| serde_json::from_str(line).expect("invalid JSON"))
        .filter(|line: &Value| line["msg"] == "request stats")
        .collect()
}

#[test]
fn slow_requests_are_logged_as_in_etcd() {
    let _permit = scheduler::shared();
    let actual = slow_request_lines(Launch::under_test());
    assert_eq!(actual.len(), 4);
    let Some(oracle) = Oracle::find("slow_requests_are_logged_as_in_etcd") else {
        return;
    };
    let expected = slow_request_lines(Launch::program(oracle.etcd()));
    assert_eq!(actual.len(), expected.len());
    for (actual, expected) in actual.iter().zip(&expected) {
        for name in [
            "level",
            "response type",
            "request count",
            "request size",
            "response count",
        ] {
            assert_eq!(
                actual[name], expected[name],
                "{name} in {actual} and {expected}"
            );
        }
        // Go's protobuf text format has one or two spaces between fields.
        let content = |line: &Value| {
            let text = line["request content"].as_str().expect("not a string");
            text.split_whitespace().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(content(actual), content(expected));
        let fields = |line: &Value| {
            let fields = line.as_object().expect("not a JSON object");
            let is_etcds = |name: &&String| !["likely-cause", "remedy"].contains(&name.as_str());
            fields.keys().filter(is_etcds).cloned().collect::<Vec<_>>()
        };
        assert_eq!(fields(actual), fields(expected));
    }
}
