//! A new member and the cluster through which it is to meet the others: how long it waits for an answer, and that it logs in.

use super::lonely;
use reeve_testing::http1::Http;
use reeve_testing::server::Launch;
use reeve_testing::{ports, programs, run, scheduler};
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};
use tokio::net::TcpSocket;

const PATIENCE: Duration = Duration::from_secs(60);

/// The first thing that a member says of an endpoint that does not answer, and how long after its start.
fn complaint(endpoint: SocketAddr, arguments: &[&str]) -> (String, Duration) {
    let at = (ports::free(), ports::free());
    let launch = lonely(programs::under_test(), "m1", at, "127.0.0.1")
        .argument("--discovery-token=waiting")
        .argument(format!("--discovery-endpoints=http://{endpoint}"));
    let launch = arguments
        .iter()
        .fold(launch, |launch, argument| launch.argument(*argument));
    let begin = Instant::now();
    let member = launch.spawn();
    let complains = |line: &String| line.contains("retry connecting to discovery service");
    member
        .stderr
        .wait(PATIENCE, |lines| lines.iter().any(complains));
    let waited = begin.elapsed();
    let lines = member.stderr.so_far();
    let told = lines.iter().find(|line| complains(line)).cloned();
    (told.unwrap_or_else(|| lines.concat()), waited)
}

/// A port at which the kernel takes no further connection, and does not refuse it either; and what makes it so.
fn full() -> (SocketAddr, impl Sized) {
    let listener = run(async {
        let socket = TcpSocket::new_v4().expect("a socket");
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        socket.bind(any).expect("a port");
        socket.listen(0).expect("it listens").into_std()
    });
    let listener = listener.expect("a listener");
    let address = listener.local_addr().expect("its address");
    let first = TcpStream::connect(address).expect("room for one");
    (address, (listener, first))
}

/// Where a server of HTTP/2 greets everybody, and says nothing more.
fn mute() -> SocketAddr {
    let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
    let address = listener.local_addr().expect("its address");
    thread::spawn(move || {
        let mut kept = Vec::new();
        while let Ok((mut client, _)) = listener.accept() {
            // Settings that are none.
            let _ = client.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]);
            kept.push(client);
        }
    });
    address
}

/// Nothing can be said too early. Each time is another than the default, and the texts tell which of them was over.
#[test]
fn a_member_waits_for_the_other_cluster_as_long_as_it_is_told() {
    let _permit = scheduler::shared();
    let test = "a_member_waits_for_the_other_cluster_as_long_as_it_is_told";
    if !programs::only_for_reeve(test) {
        return;
    }
    let mute = mute();
    let (full, _kept) = full();
    let cases: [(SocketAddr, &[&str], u64, &str); 3] = [
        (full, &["--discovery-dial-timeout=3s"], 3000, "i/o timeout"),
        (
            mute,
            &["--discovery-request-timeout=300ms"],
            300,
            "no answer within 300ms",
        ),
        // A connection is not checked more often than every ten seconds.
        (
            mute,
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
        for (endpoint, arguments, least, text) in cases {
            scope.spawn(move || {
                let (told, waited) = complaint(endpoint, arguments);
                let least = Duration::from_millis(least);
                assert!(
                    told.contains(text) && waited >= least,
                    "{arguments:?}: after {waited:?}: {told}"
                );
            });
        }
    });
}

#[test]
fn a_member_logs_in_to_the_other_cluster() {
    let _permit = scheduler::shared();
    let registry = Launch::under_test().start();
    let mut http = Http::connect(&registry.endpoint());
    // "/_etcd/registry/secret/_config/size" and "1".
    let size = r#"{"key":"L19ldGNkL3JlZ2lzdHJ5L3NlY3JldC9fY29uZmlnL3NpemU=","value":"MQ=="}"#;
    for (path, body) in [
        ("kv/put", size),
        ("auth/user/add", r#"{"name":"root","password":"secret"}"#),
        ("auth/user/grant", r#"{"user":"root","role":"root"}"#),
        ("auth/enable", "{}"),
    ] {
        let answer = http.ask("POST", &format!("/v3/{path}"), &[], body);
        assert_eq!(answer.status, 200, "{path}: {}", answer.body);
    }
    let at = (ports::free(), ports::free());
    // It is never ready if it cannot read there.
    lonely(programs::under_test(), "m1", at, "127.0.0.1")
        .argument("--discovery-token=secret")
        .argument(format!("--discovery-endpoints={}", registry.endpoint()))
        .argument("--discovery-user=root")
        .argument("--discovery-password=secret")
        .start();
}
