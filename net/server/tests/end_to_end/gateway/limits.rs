//! Gateway limits: unfinished requests, unread responses and oversized bodies.

use super::start_and_connect;
use reeve_testing::http1::Http;
use reeve_testing::process::{raise_open_file_limit, resident_bytes};
use reeve_testing::scheduler;
use std::time::{Duration, Instant};

const CONNECTIONS: usize = 1_000;
/// The allowed server memory per connection.
const BYTES_PER_CONNECTION: u64 = 256 << 10;

#[test]
fn unfinished_requests_use_little_memory() {
    let _permit = scheduler::exclusive();
    raise_open_file_limit();
    let (mut server, mut background) = start_and_connect();
    let before = resident_bytes(server.pid());
    let partial_requests = [
        "POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000\r\n\r\n{\"key\":\"".to_owned(),
        "POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n8\r\n{\"key\":\"\r\n".to_owned(),
        format!("GET /health HTTP/1.1\r\nA: {}", "a".repeat(10_000)),
        "POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: 100\r\n\r\n{\"create_request\":".to_owned(),
    ];
    let stalled: Vec<Http> = (0..CONNECTIONS)
        .map(|number| {
            let mut http = Http::connect(&server.endpoint());
            assert!(http.send(partial_requests[number % partial_requests.len()].as_bytes()));
            http
        })
        .collect();
    let started_at = Instant::now();
    assert_eq!(background.request("GET", "/health", &[], "").status, 200);
    assert!(
        started_at.elapsed() < Duration::from_secs(20),
        "timed out: took {:?}",
        started_at.elapsed()
    );
    let growth = resident_bytes(server.pid()).saturating_sub(before);
    assert!(
        growth <= CONNECTIONS as u64 * BYTES_PER_CONNECTION,
        "{growth} bytes"
    );
    drop(stalled);
    assert!(server.is_running());
    server.assert_log_is_clean();
}

#[test]
fn unread_responses_are_not_buffered() {
    let _permit = scheduler::shared();
    let (server, mut http) = start_and_connect();
    let value = "A".repeat(1 << 16);
    for number in 0..512 {
        let put = format!(r#"{{"key":"A{number:03}","value":"{value}"}}"#);
        assert_eq!(http.request("POST", "/v3/kv/put", &[], &put).status, 200);
    }
    let before = resident_bytes(server.pid());
    let body = r#"{"key":"AA==","range_end":"AA=="}"#;
    let request = format!(
        "POST /v3/kv/range HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let stalled: Vec<Http> = (0..40)
        .map(|_| {
            let mut http = Http::connect(&server.endpoint());
            assert!(http.send(request.as_bytes()));
            assert_eq!(http.head().status, 200);
            http
        })
        .collect();
    // Each response is 32 MiB of JSON.
    let growth = resident_bytes(server.pid()).saturating_sub(before);
    assert!(growth < 400 << 20, "{growth} bytes");
    drop(stalled);
}

#[test]
fn oversized_and_deeply_nested_bodies_are_rejected_early() {
    let _permit = scheduler::shared();
    let (mut server, _) = start_and_connect();
    let fetch = |body: &str| {
        let mut http = Http::connect(&server.endpoint());
        http.request("POST", "/v3/kv/txn", &[], body)
    };
    let large = fetch(&format!(
        r#"{{"success":[{{"request_put":{{"value":"{}"}}}}]}}"#,
        "A".repeat(3 << 20)
    ));
    assert_eq!(large.status, 429);
    assert!(large.body.contains("larger than max"), "{}", large.body);
    let deep = fetch(&format!("{{\"x\":{}", "[".repeat(1 << 20)));
    assert_eq!(
        (deep.status, &*deep.body),
        (400, r#"{"code":3,"message":"exceeded max depth"}"#)
    );
    let started_at = Instant::now();
    let endless = fetch(&format!("{{\"x\":\"{}", "x".repeat(10 << 20)));
    assert_eq!(endless.status, 429, "{}", endless.body);
    assert!(
        started_at.elapsed() < Duration::from_secs(20),
        "timed out: took {:?}",
        started_at.elapsed()
    );
    assert!(server.is_running());
}
