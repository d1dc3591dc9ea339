//! What the tests of the running server share: programs, processes, clients and random numbers.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::print_stderr,
    missing_docs,
    reason = "test support"
)]

pub mod background_client;
pub mod certificates;
pub mod differential;
pub mod etcdctl;
pub mod grpc;
pub mod http1;
pub mod http2;
pub mod ports;
pub mod process;
pub mod programs;
pub mod random;
pub mod scheduler;
pub mod server;
pub mod session;
pub mod slow_disk;
pub mod small_disk;
mod target;
pub mod watch;

use std::io::Write as _;

/// Writes a line that the test runner does not swallow when the test passes: what was skipped, and which seed ran.
pub fn notice(text: &str) {
    let _ = std::io::stderr().write_all(format!("note: {text}\n").as_bytes());
}

/// A number that an environment variable may set, for example the rounds of a test.
pub fn setting(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text
            .parse()
            .unwrap_or_else(|error| panic!("{name}={text}: {error}")),
        Err(_) => default,
    }
}

/// How often something is done that rarely finds anything: `few` times while somebody waits for the tests, `many` times where
/// `REEVE_THOROUGH` is set, as in CI, or as often as the variable `name` says.
pub fn rounds(name: &str, few: u64, many: u64) -> u64 {
    let thorough = std::env::var_os("REEVE_THOROUGH").is_some();
    setting(name, if thorough { many } else { few })
}

/// Runs clients on this thread.
pub fn run<T>(clients: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime")
        .block_on(clients)
}
