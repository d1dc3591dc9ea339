//! Runs `reeve grpc-proxy` in front of a member.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use reeve_testing::server::Log;
use reeve_testing::{ports, programs};

const TIMEOUT: Duration = Duration::from_secs(120);

/// A `grpc-proxy` process that is killed on drop.
pub(crate) struct Proxy(Child);

impl Proxy {
    /// Starts the proxy and returns it with its endpoint.
    pub(crate) fn start(member: &str) -> (Proxy, String) {
        let endpoint = format!("127.0.0.1:{}", ports::free());
        let mut command = Command::new(programs::under_test());
        command.args(["grpc-proxy", "start", "--endpoints", member]);
        command.args(["--listen-addr", &endpoint]);
        let mut proxy = Proxy(
            command
                .stderr(Stdio::piped())
                .spawn()
                .expect("failed to start the proxy"),
        );
        let log = Log::read(proxy.0.stderr.take().expect("missing pipe"));
        let is_ready = |line: &String| line.contains("started gRPC proxy");
        assert!(
            log.wait(TIMEOUT, |lines| lines.iter().any(is_ready)),
            "timed out"
        );
        (proxy, endpoint)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
