//! Starts `reeve gateway` and `reeve grpc-proxy`.

use super::launch::reactor_count;
use super::memory::fit_into_memory;
use crate::config::Config;
use crate::replica::storage::memory_limit;
use crate::runtime::reactor::available_cores;
use std::process::ExitCode;

/// Runs the proxy that the command line selects, sized for the process's memory limit.
#[must_use]
pub fn run_proxy(arguments: &[String]) -> ExitCode {
    // Each worker has its own heap, like a reactor, so the server's default sizing applies.
    let workers = reactor_count(&Config::default()).min(available_cores());
    fit_into_memory();
    reeve_proxy::run(
        arguments,
        reeve_platform::names::services,
        workers,
        memory_limit(),
    )
}
