//! The connection from a new member to the discovery cluster: timeouts and authentication.

use super::without_initial_cluster;
use reeve_testing::http1::Http;
use reeve_testing::server::Launch;
use reeve_testing::{ports, programs, run, scheduler};
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};
use tokio::net::TcpSocket;

const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The member's first warning about an unresponsive endpoint, and the time from startup until that warning.
fn first_warning(endpoint: SocketAddr, arguments: &[&str]) -> (String, Duration) {
    let member_ports = (ports::free(), ports::free());
    let launch = without_initial_cluster(programs::under_test(), "m1", member_ports, "127.0.0.1")
        .argument("--discovery-token=waiting")
        .argument(format!("--discovery-endpoints=http://{endpoint}"));
    let launch = arguments
        .iter()
        .fold(launch, |launch, argument| launch.argument(*argument));
    let started_at = Instant::now();
    let member = launch.spawn();
    let is_warning = |line: &String| line.contains("retry connecting to discovery service");
    member
        .stderr
        .wait(DISCOVERY_TIMEOUT, |lines| lines.iter().any(is_warning));
    let waited = started_at.elapsed();
    let lines = member.stderr.lines_so_far();
    let warning = lines.iter().find(|line| is_warning(line)).cloned();
    (warning.unwrap_or_else(|| lines.concat()), waited)
}

/// A port whose listen backlog is full, so connections hang. Also returns the sockets that keep it full.
fn full_backlog() -> (SocketAddr, impl Sized) {
    let listener = run(async {
        let socket = TcpSocket::new_v4().expect("failed to create a socket");
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        socket.bind(any).expect("bind failed");
        socket.listen(0).expect("listen failed").into_std()
    });
    let listener = listener.expect("failed to listen");
    let address = listener.local_addr().expect("getsockname failed");
    let first = TcpStream::connect(address).expect("failed to connect");
    (address, (listener, first))
}

/// An HTTP/2 server that sends its settings and then never responds.
fn silent_server() -> SocketAddr {
    let listener = TcpListener::bind(("127.0.0.1", 0)).expect("bind failed");
    let address = listener.local_addr().expect("getsockname failed");
    thread::spawn(move || {
        let mut sockets = Vec::new();
        while let Ok((mut client, _)) = listener.accept() {
            // An empty SETTINGS frame.
            let _ = client.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]);
            sockets.push(client);
        }
    });
    address
}

/// No warning may be logged before its timeout. Each timeout is set to a non-default value, and the message shows which timeout
/// expired.
#[test]
fn discovery_timeouts_follow_their_flags() {
    let _permit = scheduler::shared();
    let test = "discovery_timeouts_follow_their_flags";
    if !programs::only_for_reeve(test) {
        return;
    }
    let silent_server = silent_server();
    let (full_backlog, _sockets) = full_backlog();
    let cases: [(SocketAddr, &[&str], u64, &str); 3] = [
        (
            full_backlog,
            &["--discovery-dial-timeout=3s"],
            3000,
            "i/o timeout",
        ),
        (
            silent_server,
            &["--discovery-request-timeout=300ms"],
            300,
            "no response within 300ms",
        ),
        // The minimum keepalive interval is ten seconds.
        (
            silent_server,
            &[
                "--discovery-request-timeout=15s",
                "--discovery-keepalive-time=11s",
                "--discovery-keepalive-timeout=500ms",
            ],
            11_500,
            "http2 error",
        ),
    ];
    thread::scope(|scope| {
        for (endpoint, arguments, min_wait, text) in cases {
            scope.spawn(move || {
                let (warning, waited) = first_warning(endpoint, arguments);
                let min_wait = Duration::from_millis(min_wait);
                assert!(
                    warning.contains(text) && waited >= min_wait,
                    "{arguments:?}: after {waited:?}: {warning}"
                );
            });
        }
    });
}

#[test]
fn a_member_authenticates_to_the_discovery_cluster() {
    let _permit = scheduler::shared();
    let registry = Launch::under_test().start();
    let mut http = Http::connect(&registry.endpoint());
    // The base64 encodings of the key "/_etcd/registry/secret/_config/size" and the value "1".
    let size = r#"{"key":"L19ldGNkL3JlZ2lzdHJ5L3NlY3JldC9fY29uZmlnL3NpemU=","value":"MQ=="}"#;
    for (path, body) in [
        ("kv/put", size),
        ("auth/user/add", r#"{"name":"root","password":"secret"}"#),
        ("auth/user/grant", r#"{"user":"root","role":"root"}"#),
        ("auth/enable", "{}"),
    ] {
        let response = http.request("POST", &format!("/v3/{path}"), &[], body);
        assert_eq!(response.status, 200, "{path}: {}", response.body);
    }
    let member_ports = (ports::free(), ports::free());
    // The member becomes ready only if it can read that key.
    without_initial_cluster(programs::under_test(), "m1", member_ports, "127.0.0.1")
        .argument("--discovery-token=secret")
        .argument(format!("--discovery-endpoints={}", registry.endpoint()))
        .argument("--discovery-user=root")
        .argument("--discovery-password=secret")
        .start();
}
