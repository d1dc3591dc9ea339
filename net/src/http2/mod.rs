//! The HTTP/2 server: [`reeve_http2`] on sockets, with gRPC calls above it.
//!
//! `calls` turns what clients do into calls and answers into what the connection sends, without I/O; `serve` drives it on
//! a socket, with one write per connection and turn; `plain` has a
//! [`Handler`](crate::http::Handler) answer what is not gRPC. `inflow` and `backlog` keep requests within the memory budget.
//! Nothing else of the server knows HTTP/2.

mod backlog;
mod call;
mod calls;
mod debug_log;
mod inflow;
mod limits;
mod plain;
mod request;
mod responses;
mod serve;
mod waiting;

pub use limits::{DEFAULT_CONCURRENT_STREAMS, Limits};

pub(crate) use reeve_http2::PREFACE;
pub(crate) use serve::{Service, serve};

#[cfg(test)]
mod calls_test;
#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod inflow_test;
#[cfg(test)]
mod plain_test;
#[cfg(test)]
mod test_host;
