//! The remote address of a connection.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

/// The remote end of an accepted connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RemoteAddress {
    /// A TCP peer.
    Ip(SocketAddr),
    /// A client of the Unix socket at this path.
    Unix(PathBuf),
}

impl fmt::Display for RemoteAddress {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RemoteAddress::Ip(address) => address.fmt(to),
            RemoteAddress::Unix(path) => path.display().fmt(to),
        }
    }
}

impl RemoteAddress {
    /// The key for deduplicating log lines. It omits the port, which changes with every connection.
    pub(crate) fn source(&self) -> String {
        match self {
            RemoteAddress::Ip(address) => address.ip().to_string(),
            RemoteAddress::Unix(_) => String::new(),
        }
    }
}
