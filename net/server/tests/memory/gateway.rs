//! Large requests and responses in the JSON gateway.

use std::thread;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::fixture::{END, FIRST, Fixture, key, load, scaled, value};
use reeve_testing::http1::{Http, HttpResponse};
use reeve_testing::{run, timeouts};

const BODIES: &str = "reeve_client_memory_bytes{pool=\"bodies\"}";
const RESPONSES: &str = "reeve_client_memory_bytes{pool=\"responses\"}";

fn request_head(path: &str, length: usize) -> String {
    format!("POST {path} HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n")
}

fn range_of_everything() -> String {
    let (key, end) = (STANDARD.encode(FIRST), STANDARD.encode(END));
    format!(r#"{{"key":"{key}","range_end":"{end}"}}"#)
}

/// Waits for a response that may take longer than the client's read timeout.
fn wait_for_response(http: &mut Http) -> HttpResponse {
    http.set_timeout(std::time::Duration::from_secs(300));
    http.response("POST")
}

/// The most bytes that the kernel holds for sending on any of the server's connections at `endpoint`.
fn largest_send_queue(pid: u32, endpoint: &str) -> u64 {
    let port = endpoint.rsplit(':').next().expect("invalid port");
    let port = format!(":{:04X}", port.parse::<u16>().expect("invalid port"));
    let sockets = std::fs::read_to_string(format!("/proc/{pid}/net/tcp"))
        .expect("failed to list the sockets");
    let queues = sockets.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (queued, _) = fields[4].split_once(':')?;
        let queued = u64::from_str_radix(queued, 16).ok();
        queued.filter(|_| fields[1].ends_with(&port))
    });
    queues.max().unwrap_or(0)
}

#[test]
fn a_burst_of_large_json_requests_is_not_refused() {
    let mut fixture = Fixture::new("large JSON requests");
    fixture.start_bystander(None);
    // An unknown field makes the request large without making the store large.
    let rest = format!(r#"","padding":"{}"}}"#, "x".repeat(3_000_000));
    let (count, endpoint) = (scaled(30).max(80), fixture.server.endpoint());
    thread::scope(|scope| {
        for number in 0..count {
            let (rest, endpoint) = (&rest, &endpoint);
            scope.spawn(move || {
                let start = format!(r#"{{"key":"{}"#, STANDARD.encode(key(number)));
                let head = request_head("/v3/kv/put", start.len() + rest.len());
                let mut http = Http::connect(endpoint);
                assert!(http.send((head + &start).as_bytes()) && http.send(rest.as_bytes()));
                let response = wait_for_response(&mut http);
                assert!(
                    !timeouts::is_timeout_error(&response.body),
                    "timed out: {response:?}"
                );
                assert_eq!(response.status, 200, "{}", response.body);
            });
        }
    });
    let stored = run(async { fixture.client().await.count(&FIRST, &END).await });
    assert_eq!(stored.expect("count failed") as u64, count);
    fixture.wait_for_metric(BODIES, |bytes| bytes == 0.0);
    fixture.finish();
}

#[test]
fn waiting_campaigns_hold_no_memory_for_their_bodies() {
    let fixture = Fixture::new("waiting JSON campaigns");
    let (endpoint, value) = (fixture.server.endpoint(), "A".repeat(100_000));
    let _campaigns = [1, 2].map(|lease| {
        let mut http = Http::connect(&endpoint);
        let granted = http.request(
            "POST",
            "/v3/lease/grant",
            &[],
            &format!(r#"{{"ID":{lease},"TTL":600}}"#),
        );
        assert_eq!(granted.status, 200, "{}", granted.body);
        let body = format!(r#"{{"name":"AA==","lease":{lease},"value":"{value}"}}"#);
        http.send((request_head("/v3/election/campaign", body.len()) + &body).as_bytes());
        http
    });
    fixture.wait_for_metric("etcd_debugging_mvcc_watcher_total", |count| count == 2.0);
    fixture.wait_for_metric(BODIES, |bytes| bytes == 0.0);
    fixture.finish();
}

#[test]
fn a_json_request_that_stalls_loses_its_reservation() {
    let fixture = Fixture::new("stalled JSON requests");
    let endpoint = fixture.server.endpoint();
    let start = format!(r#"{{"key":"AA==","value":"{}"#, "A".repeat(40_000));
    let mut stalled = Http::connect(&endpoint);
    stalled.send((request_head("/v3/kv/put", 9_000_000) + &start).as_bytes());
    fixture.wait_for_metric(BODIES, |bytes| bytes >= 8e6);
    let mut http = Http::connect(&endpoint);
    let small = http.request("POST", "/v3/kv/put", &[], r#"{"key":"AA=="}"#);
    assert_eq!((small.status, fixture.metric(BODIES) >= 8e6), (200, true));
    // A body of up to an eighth of the pool would not have to wait.
    let body = format!(r#"{start}{}"}}"#, "A".repeat(1_500_000));
    http.send((request_head("/v3/kv/put", body.len()) + &body).as_bytes());
    assert_eq!(wait_for_response(&mut http).status, 200);
    let evicted = wait_for_response(&mut stalled);
    assert_eq!(evicted.status, 503);
    assert!(evicted.body.contains("short of memory"), "{}", evicted.body);
    fixture.finish();
}

#[test]
fn unread_json_responses_count_against_the_budget() {
    const KEYS: u64 = 20;
    const BYTES: usize = 1_000_000;
    let mut fixture = Fixture::new("unread JSON responses");
    run(async { load(&mut fixture.client().await, KEYS, BYTES).await });
    fixture.start_bystander(None);
    let (endpoint, range) = (fixture.server.endpoint(), range_of_everything());
    let txn = format!(r#"{{"success":[{{"request_range":{range}}}]}}"#);
    let requests = [("/v3/kv/range", &range), ("/v3/kv/txn", &txn)];
    let mut unread = Vec::new();
    for (path, body) in requests.iter().cycle().take(scaled(20).max(50) as usize) {
        let mut http = Http::connect(&endpoint);
        http.send((request_head(path, body.len()) + body).as_bytes());
        unread.push(http);
    }
    fixture.wait_for_metric(RESPONSES, |bytes| bytes >= 20e6);
    let mut http = Http::connect(&endpoint);
    http.send((request_head("/v3/kv/txn", txn.len()) + &txn).as_bytes());
    let response = serde_json::from_str::<serde_json::Value>(&wait_for_response(&mut http).body);
    let pairs = &response.expect("invalid JSON")["responses"][0]["response_range"]["kvs"];
    for number in 0..KEYS {
        assert!(pairs[number as usize]["value"] == STANDARD.encode(value(number, BYTES)));
    }
    let queued = largest_send_queue(fixture.server.pid(), &endpoint);
    assert!((1..500_000).contains(&queued), "{queued} bytes");
    drop(unread);
    fixture.wait_for_metric(RESPONSES, |bytes| bytes == 0.0);
    fixture.finish();
}

fn read_until(http: &mut Http, end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        text.push(http.take(1)[0].into());
    }
    text
}

fn read_chunk(http: &mut Http) -> Vec<u8> {
    let length = usize::from_str_radix(read_until(http, "\r\n").trim(), 16);
    let chunk = http.take(length.expect("invalid chunk length"));
    http.take(2);
    chunk
}

fn watch_everything(fixture: &Fixture) -> Http {
    let create = format!(r#"{{"create_request":{}}}"#, range_of_everything());
    let mut http = Http::connect(&fixture.server.endpoint());
    http.set_timeout(std::time::Duration::from_secs(300));
    http.send((request_head("/v3/watch", create.len()) + &create).as_bytes());
    read_until(&mut http, "\r\n\r\n");
    read_chunk(&mut http);
    http
}

#[test]
fn an_event_stays_one_chunk_although_its_copies_exceed_the_budget() {
    const WATCHERS: usize = 40;
    let fixture = Fixture::new("large JSON event");
    let watchers = (0..WATCHERS).map(|_| {
        let mut http = watch_everything(&fixture);
        thread::spawn(move || read_chunk(&mut http))
    });
    let watchers = Vec::from_iter(watchers);

    run(async { load(&mut fixture.client().await, 1, 1_000_000).await });
    for watcher in watchers {
        let chunk = watcher.join().expect("a watcher failed");
        assert!(chunk.ends_with(b"\n"), "a chunk of {} bytes", chunk.len());
    }
    fixture.finish();
}

#[test]
fn events_stay_whole_while_other_clients_keep_the_budget_exhausted() {
    let fixture = Fixture::new("JSON events without memory");
    run(async { load(&mut fixture.client().await, 20, 1_000_000).await });
    let mut watchers = [(); 2].map(|()| watch_everything(&fixture));
    let range = range_of_everything();
    let unread = [(); 60].map(|()| {
        let mut http = Http::connect(&fixture.server.endpoint());
        http.send((request_head("/v3/kv/range", range.len()) + &range).as_bytes());
        http
    });
    fixture.wait_for_metric(RESPONSES, |bytes| bytes >= f64::from(32 << 20));

    run(async { load(&mut fixture.client().await, 1, 200_000).await });
    thread::scope(|scope| {
        for http in &mut watchers {
            scope.spawn(move || assert!(read_chunk(http).ends_with(b"\n")));
        }
    });
    drop(unread);
    fixture.wait_for_metric(RESPONSES, |bytes| bytes == 0.0);
    fixture.finish();
}

#[test]
fn a_large_websocket_message_is_sent_in_fragments() {
    const KEYS: u64 = 8;
    let fixture = Fixture::new("large WebSocket message");
    run(async { load(&mut fixture.client().await, KEYS, 1_000_000).await });
    let mut http = Http::connect(&fixture.server.endpoint());
    let upgrade = [
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
    ];
    assert_eq!(
        http.request("GET", "/v3/kv/range", &upgrade, "").status,
        101
    );
    let request = range_of_everything();
    http.send(
        &[
            &[0x81, 0x80 | request.len() as u8, 0, 0, 0, 0],
            request.as_bytes(),
        ]
        .concat(),
    );
    let (mut text, mut is_last) = (Vec::new(), false);
    while !is_last {
        let head = http.take(2);
        let number = |bytes: Vec<u8>| bytes.iter().fold(0, |sum, byte| sum << 8 | *byte as usize);
        let length = match head[1] {
            126 => number(http.take(2)),
            127 => number(http.take(8)),
            short => short.into(),
        };
        assert!(length < 9 << 20, "a frame of {length} bytes");
        // The first frame has the opcode for text, and the others continue it.
        assert_eq!(head[0] & 0x0f, u8::from(text.is_empty()));
        is_last = head[0] & 0x80 != 0;
        text.extend(http.take(length));
    }
    let response: serde_json::Value = serde_json::from_slice(&text).expect("invalid JSON");
    let last = &response["kvs"][KEYS as usize - 1]["value"];
    assert!(*last == STANDARD.encode(value(KEYS - 1, 1_000_000)));
    fixture.finish();
}
