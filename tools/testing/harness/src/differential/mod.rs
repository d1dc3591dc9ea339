//! Sends the same seeded random requests to etcd and the server under test in lockstep. All responses, error codes and error
//! messages must be equal. Some requests go over the JSON gateway.
//!
//! The tier sets the number of requests, and `REEVE_SEED` reproduces a run. Each run prints its request and
//! error counts. The `end_to_end` test target compares single-member clusters, and the `cluster` target compares three-member
//! clusters.

pub mod administration;
mod call;
mod gateway;
mod generate;
pub mod keys;
mod normalize;
pub mod permissions;
mod servers;
mod tally;
mod translate;
mod watches;

use std::path::PathBuf;

use crate::server::Server;

/// The JSON gateway's paths below `/v3/`, each with the gRPC method that it calls.
pub type Routes = &'static [(&'static str, &'static str)];

/// The parameters that differ between the single-server tests and the cluster tests.
pub struct Setup {
    /// Starts the members of one of the two clusters, given the program and extra arguments.
    pub start: fn(PathBuf, &[&str]) -> Box<dyn Members>,
    /// Number of requests to send.
    pub requests: u64,
    /// Number of times that the key-value test restarts both clusters.
    pub restarts: u64,
    pub routes: Routes,
}

/// The running members of one of the two clusters: etcd or the server under test.
pub trait Members {
    fn servers(&mut self) -> &mut [Server];

    /// Restarts the members after all have exited.
    fn restart(&mut self);

    /// Waits until membership changes are accepted.
    fn settle(&mut self) {}
}

/// Panics with `timed out` if either server timed out. The request's outcome is then unknown, so the comparison cannot continue.
fn assert_not_timed_out<T, Code>(results: [&Result<T, (Code, String)>; 2]) {
    for (server, result) in ["etcd", "under test"].into_iter().zip(results) {
        if let Err((_, text)) = result {
            assert!(
                !crate::timeouts::is_timeout_error(text),
                "timed out: {server}: {text}"
            );
        }
    }
}
