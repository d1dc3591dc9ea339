//! `reeve-soak`: runs a long mixed workload on a store much larger than the server's cache, and verifies every response.
//!
//! The program starts a server with a low memory limit ([`server`]) and sends requests on several connections. Each [`worker`] is
//! the only writer of its own keys ([`keyspace`]), so it can predict every read of them at any revision. All workers also write a
//! set of shared keys ([`contested`]), whose reads are verified once all writes that could precede them are known. Meanwhile
//! [`maintenance`] compacts and hashes, and [`record`] samples the server's memory and disk usage. At the end, [`final_check`]
//! verifies the whole store before and after a restart.

mod contested;
mod context;
mod final_check;
mod growth;
mod keyspace;
mod maintenance;
pub mod program;
mod record;
mod server;
mod values;
mod worker;

use reeve_bench::error::BenchError;

/// Creates an error for a wrong response from a format string.
macro_rules! violation {
    ($($part:tt)*) => { reeve_bench::error::BenchError::Violation(format!($($part)*)) };
}
use violation;

/// The result of a check.
type SoakResult<T = ()> = Result<T, BenchError>;
