//! Runs the proxies as processes against test servers and etcd, and compares them with etcd's proxy.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::print_stderr)]
// A test binary exports nothing.
#![allow(unreachable_pub)]

mod compare_etcd;
mod connections;
mod memory;
mod operation;
mod queues;
mod request_limits;
mod stream_limit;
mod support;
mod watches;

use reeve_platform::names::{Lookup, Service};

/// The SRV records of `example.org`: one plaintext server, on a port taken from the environment.
const RECORDS: Lookup = |name| {
    let port = std::env::var("RECORDED_PORT").unwrap_or_default();
    match (name, port.parse()) {
        ("_etcd-client._tcp.example.org", Ok(port)) => Ok(vec![Service {
            target: "127.0.0.1".to_owned(),
            port,
            priority: 0,
            weight: 0,
        }]),
        _ => Err(format!("lookup {name}: no such host")),
    }
};

/// Not a test: the entry point through which the test binary runs itself as the proxy.
#[test]
fn program() {
    let Ok(args) = std::env::var("PROXY_WORDS") else {
        return;
    };
    let args: Vec<String> = args.lines().map(str::to_owned).collect();
    assert!(reeve_proxy::is_proxy_command(&args));
    let code = reeve_proxy::run(&args, RECORDS, 2, Some(256 << 20));
    std::process::exit(i32::from(code != std::process::ExitCode::SUCCESS));
}
