//! Socket options of client listeners and connections.

use std::process::Command;
use std::time::Duration;

use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::programs::under_test_is_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{ports, run, scheduler};

/// The test binds the wildcard address in a separate network namespace that has only a loopback interface.
#[test]
fn the_wildcard_address_covers_ipv4_and_ipv6() {
    let _permit = scheduler::shared();
    let has_network = Command::new("unshare").args(["--net", "true"]).status();
    if !has_network.is_ok_and(|status| status.success()) {
        return reeve_testing::skip(
            "the test of 0.0.0.0: a network namespace is not permitted here",
        );
    }
    let script =
        "ip link set lo up && exec \"$0\" --ignored --exact sockets::within_its_own_network";
    let program = std::env::current_exe().expect("cannot locate the test executable");
    let output = Command::new("unshare")
        .args(["--net", "sh", "-c", script])
        .arg(program)
        .output()
        .expect("failed to run unshare");
    let printed = String::from_utf8_lossy(&output.stdout);
    let is_passed = output.status.success() && printed.contains("1 passed");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(is_passed, "{printed}{errors}");
}

#[test]
#[ignore = "the test above runs it"]
fn within_its_own_network() {
    let port = ports::free();
    let all = format!("--listen-client-urls=http://0.0.0.0:{port}");
    let _server = Launch::under_test().argument(all).start();
    run(async {
        for host in ["127.0.0.1", "[::1]"] {
            let endpoint = format!("{host}:{port}");
            let client = Client::try_connect(&endpoint, Duration::from_secs(60)).await;
            let mut client = client.unwrap_or_else(|error| panic!("{host}: {error}"));
            client.put(b"key", b"value").await.expect("put failed");
        }
    });
}

/// `GODEBUG=http2debug=2` logs the `:authority` of requests, but no secrets.
#[test]
fn http2debug_logs_the_authority_header() {
    let _permit = scheduler::shared();
    let launch = Launch::under_test().environment("GODEBUG", "madvdontneed=1,http2debug=2");
    let server = launch.start();
    run(async {
        let client = Client::connect(&server.endpoint()).await;
        let mut client = client.with("token", "secret");
        client.put(b"key", b"value").await.expect("put failed");
    });
    let line = format!(
        "http2: decoded hpack field header field \":authority\" = {:?}\n",
        server.endpoint()
    );
    let is_logged = |lines: &[String]| lines.iter().any(|logged| logged.ends_with(&line));
    assert!(
        server.stderr.wait(Duration::from_secs(60), is_logged),
        "timed out"
    );
    let lines = server.stderr.lines_so_far().concat();
    assert!(
        !lines.contains("secret") || !under_test_is_reeve(),
        "{lines}"
    );
}

/// TCP keepalive detects dead clients, and keeps middleboxes from dropping idle connections.
#[test]
fn idle_connections_are_probed() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        client.put(b"key", b"value").await.expect("put failed");
        // Retry, because the socket shows a retransmission timer until its last data has been acknowledged.
        for _ in 0..100 {
            if let Some(seconds) = keepalive_timer(&server.endpoint()) {
                assert!(seconds <= 30.0, "probed after {seconds} s");
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        panic!("the connection has no keepalive timer");
    });
}

/// With `TCP_USER_TIMEOUT`, the kernel would close the connection, as it would during a network outage.
#[test]
fn a_client_may_stop_reading_for_longer_than_the_keepalive_timeout() {
    const VALUE_BYTES: usize = 1 << 20;
    let _permit = scheduler::shared();
    let launch = Launch::under_test().argument("--grpc-keepalive-timeout=1s");
    let server = launch.start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let value = vec![7; VALUE_BYTES];
        client.put(b"a", &value).await.expect("put failed");
    });
    let mut http = Http::connect(&server.endpoint());
    http.send(b"POST /v3/kv/range HTTP/1.1\r\nHost: a\r\nContent-Length: 14\r\n\r\n");
    http.send(br#"{"key":"YQ=="}"#);
    std::thread::sleep(Duration::from_secs(5));
    assert!(http.response("POST").body.len() > VALUE_BYTES);
}

/// The time until the next keepalive probe on the server's side of a connection to this endpoint (proc(5), `/proc/net/tcp`).
fn keepalive_timer(endpoint: &str) -> Option<f64> {
    /// The value of the timer type column for the keepalive timer.
    const KEEPALIVE: &str = "02";
    const ESTABLISHED: &str = "01";
    const TICKS_PER_SECOND: f64 = 100.0;
    let port: u16 = endpoint.rsplit(':').next()?.parse().ok()?;
    let local = format!("0100007F:{port:04X}");
    let table = std::fs::read_to_string("/proc/net/tcp").expect("failed to read the file");
    let mut connections = table.lines().map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        (fields[1] == local && fields[3] == ESTABLISHED).then(|| fields[5].to_string())
    });
    let timer = connections.find_map(|timer| timer)?;
    let (kind, ticks) = timer.split_once(':')?;
    let ticks = u32::from_str_radix(ticks, 16).ok()?;
    (kind == KEEPALIVE).then(|| f64::from(ticks) / TICKS_PER_SECOND)
}
