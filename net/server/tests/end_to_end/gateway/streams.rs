//! Streaming through the gateway: watches over chunked responses and WebSockets.

use super::requests::STREAMS;
use super::{Mask, start_and_connect};
use reeve_testing::http1::Http;
use reeve_testing::programs::Oracle;
use reeve_testing::scheduler;
use reeve_testing::server::Launch;

fn line(http: &mut Http) -> serde_json::Value {
    let chunk = http.chunk().expect("the stream must be open");
    let text = String::from_utf8(chunk).expect("invalid UTF-8");
    assert!(
        text.ends_with("}\n") && text.lines().count() == 1,
        "{text:?}"
    );
    serde_json::from_str(&text).expect("invalid JSON")
}

fn put(endpoint: &str, body: &str) {
    let response = Http::connect(endpoint).request("POST", "/v3/kv/put", &[], body);
    assert_eq!(response.status, 200, "{response:?}");
}

/// The status and the first raw chunk of each response.
fn first_responses(launch: Launch) -> Vec<(u16, String)> {
    let server = launch.start();
    let mask = Mask::of(&server);
    let first = |request: &super::Request| {
        let super::Request(method, path, body) = request;
        let mut http = Http::connect(&server.endpoint());
        let length = body.len();
        let head =
            format!("{method} {path} HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n");
        http.send((head + body).as_bytes());
        let response = http.head();
        let length = response.header("content-length").map(str::parse);
        let first = match length {
            Some(length) => http.take(length.expect("invalid length")),
            None => http.chunk().expect("no valid response"),
        };
        let text = String::from_utf8(first).expect("invalid UTF-8");
        (response.status, mask.apply(&text))
    };
    STREAMS.iter().map(first).collect()
}

#[test]
fn first_stream_responses_match_etcd() {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("gateway::streams::first_stream_responses_match_etcd") else {
        return;
    };
    let expected = first_responses(Launch::program(oracle.etcd()));
    for ((request, expected), actual) in STREAMS
        .iter()
        .zip(expected)
        .zip(first_responses(Launch::under_test()))
    {
        assert_eq!(
            actual, expected,
            "{request:?} differs (left: under test, right: etcd)"
        );
    }
}

#[test]
fn a_watch_streams_events() {
    let _permit = scheduler::shared();
    // This makes the grace period at shutdown 105 s, which is longer than `terminate` waits.
    let mut server = Launch::under_test()
        .argument("--election-timeout=50000")
        .start();
    let mut http = Http::connect(&server.endpoint());
    let head = "POST /v3/watch HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n";
    let chunk = |text: &str| format!("{:x}\r\n{text}\r\n", text.len());
    http.send((head.to_owned() + &chunk(r#"{"create_request":{"key":"YQ=="}}"#)).as_bytes());
    let response = http.head();
    assert_eq!(response.status, 200);
    assert_eq!(response.header("content-type"), Some("application/json"));
    assert_eq!(line(&mut http)["result"]["created"], true);
    put(&server.endpoint(), r#"{"key":"YQ==","value":"MQ=="}"#);
    let event = &line(&mut http)["result"]["events"][0];
    assert_eq!(
        (&event["kv"]["value"], event.get("type")),
        (&"MQ==".into(), None)
    );
    // A full-duplex client can create more watches on the same request.
    http.send(chunk(r#"{"create_request":{"key":"Yg==","watch_id":"7"}}"#).as_bytes());
    assert_eq!(line(&mut http)["result"]["watch_id"], "7");
    http.send(chunk(r#"{"cancel_request":{"watch_id":7}}"#).as_bytes());
    assert_eq!(line(&mut http)["result"]["canceled"], true);
    // An open watch does not delay shutdown.
    server.terminate();
}

#[test]
fn an_invalid_watch_request_is_rejected() {
    let _permit = scheduler::shared();
    let (_server, mut http) = start_and_connect();
    let response = http.request("POST", "/v3/watch", &[], r#"{"create_request":{"key":1}}"#);
    assert_eq!(response.status, 400);
    let text = r#"{"error":{"code":3,"message":"proto: (line 1:26): invalid value for bytes field key: 1"}}"#;
    assert_eq!(response.body, format!("{text}\n"));
}

/// Encodes a client frame with an all-zero mask.
fn frame(kind: u8, text: &[u8]) -> Vec<u8> {
    assert!(text.len() < 126);
    [&[0x80 | kind, 0x80 | text.len() as u8, 0, 0, 0, 0], text].concat()
}

/// Reads the opcode and text of the next frame.
fn next_frame(http: &mut Http) -> (u8, String) {
    let head = http.take(2);
    let length = match head[1] {
        126 => http
            .take(2)
            .iter()
            .fold(0, |sum, byte| sum << 8 | usize::from(*byte)),
        short => usize::from(short),
    };
    // A close frame has a status code before its text.
    let text = String::from_utf8_lossy(&http.take(length)).into_owned();
    (head[0] & 0x0f, text)
}

const UPGRADE: &[&str] = &[
    "Connection: keep-alive, Upgrade",
    "Upgrade: websocket",
    "Sec-WebSocket-Version: 13",
    "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
];

#[test]
fn a_watch_over_a_websocket() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    let mut http = Http::connect(&server.endpoint());
    let response = http.request("GET", "/v3/watch", UPGRADE, "");
    assert_eq!(response.status, 101, "{response:?}");
    let accepted = response.header("sec-websocket-accept");
    assert_eq!(accepted, Some("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="));
    http.send(&frame(1, br#"{"create_request":{"key":"YQ=="}}"#));
    let (kind, text) = next_frame(&mut http);
    assert!(kind == 1 && text.ends_with(r#""created":true}}"#), "{text}");
    put(&server.endpoint(), r#"{"key":"YQ=="}"#);
    assert!(next_frame(&mut http).1.contains("\"events\":["));
    http.send(&frame(9, b"ping"));
    assert_eq!(next_frame(&mut http), (10, "ping".to_owned()));
    http.send(&frame(1, br#"{"create_request":{"key":"Yg=="}}"#));
    assert!(next_frame(&mut http).1.contains(r#""watch_id":"1""#));
    http.send(&frame(8, &1000_u16.to_be_bytes()));
    assert_eq!(next_frame(&mut http).0, 8);
    assert!(!http.fill_buffer(), "the connection must close");
}

#[test]
fn a_single_call_over_a_websocket() {
    let _permit = scheduler::shared();
    let (_server, mut http) = start_and_connect();
    assert_eq!(http.request("GET", "/v3/kv/put", UPGRADE, "").status, 101);
    http.send(&frame(1, br#"{"key":"YQ=="}"#));
    assert!(next_frame(&mut http).1.contains(r#""revision":"2""#));
    assert_eq!(next_frame(&mut http).0, 8);
}

#[test]
fn a_large_event_is_one_websocket_frame() {
    let _permit = scheduler::shared();
    let (server, mut http) = start_and_connect();
    assert_eq!(http.request("GET", "/v3/watch", UPGRADE, "").status, 101);
    let create = br#"{"create_request":{"key":"YQ==","prev_kv":true}}"#;
    http.send(&frame(1, create));
    next_frame(&mut http);
    for triples in [20_000, 500_000, 500_000] {
        let value = "QUJD".repeat(triples);
        let request = format!(r#"{{"key":"YQ==","value":"{value}"}}"#);
        put(&server.endpoint(), &request);
        // The final frame of a text message, with a 64-bit length.
        assert_eq!(http.take(2), [0x81, 127]);
        let length = u64::from_be_bytes(http.take(8).try_into().expect("no length"));
        let text = http.take(length as usize);
        let event: serde_json::Value = serde_json::from_slice(&text).expect("invalid JSON");
        assert!(event["result"]["events"][0]["kv"]["value"] == value);
    }
}
