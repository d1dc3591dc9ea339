//! Support for tests that run servers: processes, clients, certificates, and comparisons with etcd.
//!
//! The test targets in `net/server/tests` and those of the proxy and the tools share this crate. It does not depend on `reeve-net`.
//!
//! This crate is internal to Reeve, and its interface can change in any release.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::print_stderr,
    missing_docs,
    reason = "test support"
)]

pub mod background_client;
pub mod certificates;
pub mod cluster;
pub mod command;
pub mod differential;
pub mod etcdctl;
pub mod grpc;
pub mod http1;
pub mod http2;
pub mod launch;
mod log;
pub mod ports;
pub mod process;
pub mod programs;
pub mod random;
pub mod router;
pub mod s3_mock;
pub mod scheduler;
pub mod server;
pub mod session;
pub mod slow_disk;
pub mod small_disk;
mod target;
pub mod timeouts;
pub mod wait;
pub mod watch;

pub use reeve_tier as tier;
pub use reeve_tier::skip;

use std::io::Write as _;

/// Prints a notice, such as a seed, bypassing libtest's output capture.
pub fn notice(text: &str) {
    let _ = std::io::stderr().write_all(format!("note: {text}\n").as_bytes());
}

/// Reads a number from an environment variable, with a default. This is for modes and for the parameters of benchmarks; tests
/// use [`tier::size`].
pub fn env_number(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text
            .parse()
            .unwrap_or_else(|error| panic!("{name}={text}: {error}")),
        Err(_) => default,
    }
}

/// Runs a future on a single-threaded tokio runtime.
pub fn run<T>(clients: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("failed to start tokio")
        .block_on(clients)
}

/// Prints a benchmark's figures, and also writes them to the file that `REEVE_FIGURES` names, if it is set.
pub fn report_figures(figures: &serde_json::Value) {
    notice(&figures.to_string());
    if let Some(path) = std::env::var_os("REEVE_FIGURES") {
        std::fs::write(path, format!("{figures}\n")).expect("failed to write the figures");
    }
}
