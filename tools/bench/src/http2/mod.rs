//! A minimal HTTP/2 and gRPC client without I/O.
//!
//! The load generator must use far less CPU than the server it measures. This client therefore encodes requests directly into one
//! output buffer per connection (one `write` per connection and event loop iteration), sends request headers as one-byte HPACK
//! indexes, and returns messages as slices of the read buffer. It follows RFC 9113 and gRPC's HTTP/2 mapping, and uses
//! [`reeve_http2::hpack`] for header compression.

pub(crate) mod connection;
mod flow;
pub mod frame;
mod receive;
mod request_headers;
mod response;
pub(crate) mod status;

#[cfg(test)]
mod connection_test;

pub(crate) use connection::{Connection, Event};
pub use status::{Code, Status};
