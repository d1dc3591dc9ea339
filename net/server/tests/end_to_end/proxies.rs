//! Chains `reeve gateway` and `reeve grpc-proxy` in front of a server. `net/features/proxy` tests their behavior in detail.

use reeve_testing::command::Running;
use reeve_testing::http1::Http;
use reeve_testing::server::Launch;
use reeve_testing::{ports, programs, scheduler};
use rustix::process::Signal;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;

/// The subcommands, and the log lines that announce readiness.
const PROXIES: [(&str, &str); 2] = [
    ("gateway", "ready to proxy client requests"),
    ("grpc-proxy", "started gRPC proxy"),
];

/// Asserts that a process has few threads and has disabled transparent huge pages.
fn assert_sized_for_little_memory(pid: u32) {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"));
    let status = status.expect("failed to read the process status");
    assert!(!status.contains("THP_enabled:\t1"), "{status}");
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"));
    let threads = threads.expect("failed to list the threads").count();
    // Two workers, the main thread, and a few threads for blocking calls.
    assert!(threads <= 8, "{threads} threads");
}

#[test]
fn the_binary_has_both_proxies() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("the_binary_has_both_proxies") {
        return;
    }
    let server = Launch::under_test().start();
    let mut upstream = server.endpoint();
    let mut proxies = Vec::new();
    for (name, ready) in PROXIES {
        let address = format!("127.0.0.1:{}", ports::free());
        let mut command = Command::new("sh");
        command
            .args(["-c", r#"ulimit -m 131072 && exec "$0" "$@""#])
            .arg(programs::under_test())
            // Makes tokio's default that of a host with many cores.
            .env("TOKIO_WORKER_THREADS", "32")
            .args([name, "start", "--endpoints", &upstream])
            .args(["--listen-addr", &address]);
        let proxy = Running::start(&mut command);
        proxy.wait_for_log(ready);
        assert_sized_for_little_memory(proxy.process.pid());
        proxies.push(proxy);
        upstream = address;
    }
    let health = Http::connect(&upstream).request("GET", "/health", &[], "");
    assert_eq!(health.body, r#"{"health":"true","reason":""}"#);
    for mut proxy in proxies.into_iter().rev() {
        proxy.process.signal(Signal::TERM);
        assert_eq!(proxy.finish(Duration::from_secs(60)).code, Some(0));
    }
}

#[test]
fn a_proxy_that_has_announced_readiness_stops_gracefully() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("a_proxy_that_has_announced_readiness_stops_gracefully") {
        return;
    }
    let server = Launch::under_test().start();
    for (name, ready) in PROXIES {
        // A full notification socket holds the proxy just after its log line.
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let notifications = UnixDatagram::bind(&path).unwrap();
        let has_room = || {
            let sender = UnixDatagram::unbound().unwrap();
            sender.set_nonblocking(true).unwrap();
            sender.send_to(b"-", &path).is_ok()
        };
        while has_room() {}

        let mut command = Command::new(programs::under_test());
        command
            .env("NOTIFY_SOCKET", &path)
            .args([name, "start", "--endpoints", &server.endpoint()])
            .args(["--listen-addr", &format!("127.0.0.1:{}", ports::free())]);
        let mut proxy = Running::start(&mut command);
        proxy.wait_for_log(ready);
        proxy.process.signal(Signal::TERM);
        drop(notifications);

        let output = proxy.finish(Duration::from_secs(60));
        assert_eq!(output.code, Some(0), "{name}: {output:?}");
    }
}
