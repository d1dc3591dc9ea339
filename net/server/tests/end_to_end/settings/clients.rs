//! Settings that are visible to clients, compared with etcd.

use std::process::Command;
use std::time::Duration;

use reeve_api::etcdserverpb::kv_methods;

use reeve_testing::http1::Http;
use reeve_testing::http2::{
    Connection, END_HEADERS, End, HEADERS, PING, SETTINGS, call_headers, frame,
};
use reeve_testing::programs::{Oracle, under_test};
use reeve_testing::server::Launch;
use reeve_testing::{scheduler, wait_until};

/// Starts etcd and the server under test with these arguments, and runs `fetch` against each.
fn fetch_from_both<T>(oracle: &Oracle, arguments: &[&str], fetch: impl Fn(&str) -> T) -> [T; 2] {
    [oracle.etcd(), under_test()].map(|program| {
        let launch = Launch::program(program);
        let server = arguments
            .iter()
            .fold(launch, |launch, flag| launch.argument(*flag));
        fetch(&server.start().endpoint())
    })
}

#[test]
fn cors_host_whitelist_and_gateway_flags_restrict_access() {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("cors_host_whitelist_and_gateway_flags_restrict_access") else {
        return;
    };
    let arguments = [
        "--cors=http://a.example:80",
        "--host-whitelist=known.example",
        "--enable-grpc-gateway=false",
    ];
    let requests = [
        (
            "GET",
            "/health",
            "Host: known.example",
            "http://a.example:80",
        ),
        (
            "GET",
            "/health",
            "Host: known.example",
            "http://b.example:80",
        ),
        (
            "GET",
            "/health",
            "Host: other.example",
            "http://a.example:80",
        ),
        (
            "POST",
            "/v3/kv/range",
            "Host: known.example",
            "http://a.example:80",
        ),
    ];
    let [etcd, mut actual] = fetch_from_both(&oracle, &arguments, |endpoint| {
        requests.map(|(method, path, host, origin)| {
            let origin = format!("Origin: {origin}");
            let response = Http::connect(endpoint).request(method, path, &[host, &origin], "");
            let allowed = response.header("access-control-allow-origin");
            // The servers word their advice about an unknown host differently.
            let body = (response.status != 421).then(|| response.body.clone());
            (response.status, allowed.map(str::to_owned), body)
        })
    });
    assert!(actual[0].1.is_some() && actual[1].1.is_none(), "{actual:?}");
    // etcd serves a foreign origin, and only omits the CORS headers.
    if reeve_testing::programs::under_test_is_reeve() {
        assert_eq!(actual[1].0, 403);
        actual[1] = etcd[1].clone();
    }
    assert_eq!(actual, etcd);
    assert_eq!(actual.map(|(status, ..)| status), [200, 200, 421, 404]);
}

#[test]
fn progress_notifications_follow_the_configured_interval() {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("progress_notifications_follow_the_configured_interval") else {
        return;
    };
    let arguments = ["--watch-progress-notify-interval=200ms"];
    let results = fetch_from_both(&oracle, &arguments, |endpoint| {
        let mut http = Http::connect(endpoint);
        let watch = r#"{"create_request":{"key":"YQ==","progress_notify":true}}"#;
        let length = watch.len();
        let head =
            format!("POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n");
        http.send(format!("{head}{watch}").as_bytes());
        assert_eq!(http.head().status, 200);
        let mut chunk =
            || String::from_utf8(http.chunk().expect("no valid response")).expect("invalid UTF-8");
        let (first, second) = (chunk(), chunk());
        (
            first.contains("created"),
            second.contains("created"),
            second.contains("events"),
        )
    });
    assert_eq!(results, [(true, false, false); 2]);
}

/// Covers the stream limit, the server's keepalive ping interval, and the minimum interval between a client's pings.
#[test]
fn stream_limit_and_keepalive_flags_take_effect() {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("stream_limit_and_keepalive_flags_take_effect") else {
        return;
    };
    let arguments = [
        "--max-concurrent-streams=17",
        "--grpc-keepalive-min-time=1ms",
        "--grpc-keepalive-interval=1s",
        "--grpc-keepalive-timeout=1s",
    ];
    let results = fetch_from_both(&oracle, &arguments, |endpoint| {
        let mut connection = Connection::open(endpoint);
        // etcd sends its settings only after it has detected gRPC.
        let headers = call_headers(kv_methods::RANGE);
        connection.send(&frame(HEADERS, END_HEADERS, 1, &headers));
        // A setting is a two-byte identifier and a four-byte value.
        let is_limit = |pair: &[u8]| pair == [0, 3, 0, 0, 0, 17];
        let mut frames = (0..5).map(|_| connection.frame(Duration::from_secs(10)));
        let is_limited =
            frames.any(|(kind, payload)| kind == SETTINGS && payload.chunks(6).any(is_limit));
        // Without `--grpc-keepalive-min-time`, a client that pings this often is disconnected.
        let ping_payload = [7; 8];
        let mut was_pinged = false;
        for _ in 0..5 {
            connection.send(&frame(PING, 0, 0, &ping_payload));
            // Wait for the acknowledgement, because a stalled server would otherwise read several pings at once.
            loop {
                match connection.frame(Duration::from_secs(10)) {
                    (PING, payload) if payload == ping_payload => break,
                    (kind, _) => was_pinged |= kind == PING,
                }
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        // The server pings too, and gets no acknowledgement.
        while !was_pinged {
            was_pinged = connection.frame(Duration::from_secs(10)).0 == PING;
        }
        let end = connection.drain(Duration::from_secs(10));
        (is_limited, end)
    });
    assert_eq!(results, [(true, End::Closed); 2]);
}

#[test]
fn self_signed_certificates_have_the_configured_validity() {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("self_signed_certificates_have_the_configured_validity") else {
        return;
    };
    for program in [oracle.etcd(), under_test()] {
        let server = Launch::program(program)
            .argument("--auto-tls")
            .argument("--self-signed-cert-validity=3")
            .spawn();
        let generated = server.data_dir().join("fixtures/client/cert.pem");
        // The file is created before it is written.
        let is_complete = |pem: String| pem.contains("-----END CERTIFICATE-----");
        wait_until!(
            Duration::from_secs(30),
            std::fs::read_to_string(&generated).is_ok_and(is_complete),
            "{}",
            server.stderr.lines_so_far().concat()
        );
        // Whether the certificate is still valid after this many days.
        let is_valid_after = |days: u32| {
            let seconds = (days * 86_400).to_string();
            let mut openssl = Command::new("openssl");
            openssl
                .args(["x509", "-noout", "-checkend", &seconds, "-in"])
                .arg(&generated);
            openssl.output().map(|output| output.status.success())
        };
        let Ok(two_years) = is_valid_after(2 * 365) else {
            return reeve_testing::skip("the validity of certificates: openssl is not installed");
        };
        assert_eq!(
            (two_years, is_valid_after(4 * 365).ok()),
            (true, Some(false))
        );
    }
}
