//! The HTTP/2 server: runs [`reeve_http2`] on sockets and turns its streams into gRPC calls.
//!
//! `calls` is the state machine for calls and responses, without I/O. `serve` drives it on a socket, with one write per connection
//! in each iteration of the event loop. `plain` passes requests other than gRPC to a [`Handler`](crate::protocols::http::Handler). `inflow`,
//! `windows` and `backlog` keep requests within the memory budget, and `held` within their client's limits. The rest of the server does not depend on HTTP/2.

mod backlog;
mod call;
mod calls;
mod carrier;
mod debug_log;
mod held;
mod inflow;
mod limits;
mod plain;
mod request;
mod responses;
mod serve;
mod waiting;
mod windows;

pub(crate) use limits::{DEFAULT_CONCURRENT_STREAMS, Limits};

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
#[cfg(test)]
mod windows_test;
