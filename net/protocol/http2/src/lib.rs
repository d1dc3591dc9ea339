//! The server side of HTTP/2 (RFC 9113, RFC 7541), designed for gRPC, as a state machine without I/O.
//!
//! A [`Connection`] represents one client connection. The application (the code that owns the socket) passes the bytes that it
//! reads and the current time to [`Connection::receive`]. It handles the [`Event`]s, responds through the sending functions, and
//! writes [`Connection::output`] to the socket once per iteration of its event loop. Then it calls [`Connection::resume`] to learn
//! which streams may send more:
//!
//! ```text
//!            bytes, time                    events
//!   socket -------------> Connection::receive ----> application
//!      ^                                             |  respond_unary, send_headers, send_data, send_trailers, ...
//!      '------ output (one vectored write) <---------'
//! ```
//!
//! The crate uses no sockets, clocks, tasks or threads, so it behaves the same on a reactor, in a simulator and in a fuzzer. Its
//! memory per connection is bounded by [`Config`] and the constants in [`limits`], whatever the client sends.
//!
//! For speed, all frames of a read are parsed at once, and DATA is passed on as a range of the caller's read buffer. A repeated
//! header block costs one comparison and shares its [`RequestHead`]. Responses use one-byte HPACK indexes. There are no locks or
//! wakeups.
//!
//! This crate is internal to Reeve, and its interface can change in any release.
#![forbid(unsafe_code)]

mod connection;
mod error;
mod field;
mod frame;
pub mod grpc;
mod head;
pub mod hpack;
pub mod limits;
mod output;
mod settings;
mod streams;

pub use connection::{Config, Connection, Event, Piece, StreamClosed};
pub use error::{ConnectionError, ErrorCode};
pub use field::{Field, FieldKind};
pub use frame::PREFACE;
pub use head::{ContentKind, Method, RequestHead};
pub use output::Output;
pub use streams::StreamHandle;
