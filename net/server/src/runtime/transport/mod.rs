//! The socket layer: listening, accepting, assigning connections to reactors, and streams with the same interface for plain and TLS
//! connections.
//!
//! This module knows no application protocol. The state that the connections of one reactor share is in `connections`.

mod acceptor;
mod connections;
mod listener;
mod rejections;
mod remote_address;
mod socket;
mod stream;
mod tls_stream;

pub(crate) use acceptor::{Acceptor, Arrival, Placement};
pub(crate) use listener::{BindError, ListenAddress, Listener, Traffic, UrlListener};
pub(crate) use remote_address::RemoteAddress;

pub(crate) use connections::{Connections, PendingOutput, Supervised};
pub(crate) use rejections::Rejections;
pub(crate) use socket::{Socket, Stream};
pub(crate) use stream::TransportStream;
pub(crate) use tls_stream::TlsStream;

#[cfg(test)]
mod black_hole;
#[cfg(test)]
pub(crate) use black_hole::BlackHole;
