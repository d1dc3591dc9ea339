//! Runs `reeve grpc-proxy` in front of a member.

use std::process::Command;

use reeve_testing::command::Running;
use reeve_testing::{ports, programs};

/// Starts the proxy and returns it with its endpoint.
pub(crate) fn start(member: &str) -> (Running, String) {
    let endpoint = format!("127.0.0.1:{}", ports::free());
    let mut command = Command::new(programs::under_test());
    command.args(["grpc-proxy", "start", "--endpoints", member]);
    let proxy = Running::start(command.args(["--listen-addr", &endpoint]));
    proxy.wait_for_log("started gRPC proxy");
    (proxy, endpoint)
}
