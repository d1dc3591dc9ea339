//! Chains `reeve gateway` and `reeve grpc-proxy` in front of a server. `net/features/proxy` tests their behavior in detail.

use reeve_testing::command::Running;
use reeve_testing::http1::Http;
use reeve_testing::server::Launch;
use reeve_testing::{ports, programs, scheduler};
use rustix::process::Signal;
use std::process::Command;
use std::time::Duration;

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
    for (name, ready) in [
        ("gateway", "ready to proxy client requests"),
        ("grpc-proxy", "started gRPC proxy"),
    ] {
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
