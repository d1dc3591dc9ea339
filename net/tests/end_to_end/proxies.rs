//! Chains `reeve gateway` and `reeve grpc-proxy` in front of a server. `net/features/proxy` tests their behavior in detail.

use reeve_testing::http1::Http;
use reeve_testing::server::{Launch, Log};
use reeve_testing::{etcdctl, ports, process, programs, scheduler};
use rustix::process::Signal;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// A proxy process that is killed on drop, even if the test fails.
struct Proxy(Child);

impl Drop for Proxy {
    fn drop(&mut self) {
        // Usually it has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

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
    for (command, ready) in [
        ("gateway", "ready to proxy client requests"),
        ("grpc-proxy", "started gRPC proxy"),
    ] {
        let address = format!("127.0.0.1:{}", ports::free());
        let mut proxy = Command::new("sh")
            .args(["-c", r#"ulimit -m 131072 && exec "$0" "$@""#])
            .arg(programs::under_test())
            // Makes tokio's default that of a host with many cores.
            .env("TOKIO_WORKER_THREADS", "32")
            .args([command, "start", "--endpoints", &upstream])
            .args(["--listen-addr", &address])
            .stderr(Stdio::piped())
            .spawn()
            .expect("failed to start the proxy");
        let log = Log::read(proxy.stderr.take().expect("missing pipe"));
        let is_ready = log.wait(Duration::from_secs(60), |lines| {
            lines.iter().any(|line| line.contains(ready))
        });
        let pid = proxy.id();
        proxies.push(Proxy(proxy));
        assert!(is_ready, "{:?}", log.lines_so_far());
        assert_sized_for_little_memory(pid);
        upstream = address;
    }
    let health = Http::connect(&upstream).request("GET", "/health", &[], "");
    assert_eq!(health.body, r#"{"health":"true","reason":""}"#);
    for mut proxy in proxies.into_iter().rev() {
        process::signal(proxy.0.id(), Signal::TERM);
        let status = etcdctl::wait(&mut proxy.0, Duration::from_secs(60));
        let status = status.expect("timed out waiting for the proxy to exit");
        assert!(status.success());
    }
}
