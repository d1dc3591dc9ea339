//! How an operator names a client.

use super::MAX_NAME_BYTES;
use reeve_api::clientspb as pb;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Instant;

/// What is known about a connection when it opens.
#[derive(Debug)]
pub(crate) struct Origin {
    /// `None` for a Unix socket.
    pub(crate) socket: Option<SocketAddr>,
    /// The IP address and port, or the path of the Unix socket.
    pub(crate) address: String,
    /// Empty without a verified client certificate.
    pub(crate) common_name: String,
    pub(crate) opened_at: Instant,
    /// How many calls the client may have open at once.
    pub(crate) max_calls: u32,
}

/// A client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Selector {
    Host(IpAddr),
    Connection(SocketAddr),
    UnixSocket(String),
    User(String),
    Certificate(String),
}

/// Why a request does not name a client.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SelectorError {
    #[error("a client is named by exactly one of address, user and common name")]
    NotOne,
    #[error("a client's name must be at most {MAX_NAME_BYTES} bytes long")]
    TooLong,
    #[error("invalid address {0:?}: must be IP, IP:PORT or the absolute path of a Unix socket")]
    Address(String),
}

/// A dual-stack listener reports an IPv4 client as `::ffff:a.b.c.d`.
fn canonical(socket: SocketAddr) -> SocketAddr {
    SocketAddr::new(socket.ip().to_canonical(), socket.port())
}

impl Selector {
    pub(crate) fn parse(client: &pb::Selector) -> Result<Self, SelectorError> {
        let names = [&*client.address, &*client.user, &*client.common_name];
        if names.iter().any(|name| name.len() > MAX_NAME_BYTES) {
            return Err(SelectorError::TooLong);
        }

        match names {
            ["", "", ""] => Err(SelectorError::NotOne),
            ["", user, ""] => Ok(Selector::User(user.to_owned())),
            ["", "", name] => Ok(Selector::Certificate(name.to_owned())),
            [path, "", ""] if path.starts_with('/') => Ok(Selector::UnixSocket(path.to_owned())),
            [address, "", ""] => {
                let host = address.trim_start_matches('[').trim_end_matches(']');
                match (host.parse::<IpAddr>(), address.parse()) {
                    (Ok(host), _) => Ok(Selector::Host(host.to_canonical())),
                    (_, Ok(socket)) => Ok(Selector::Connection(canonical(socket))),
                    _ => Err(SelectorError::Address(address.to_owned())),
                }
            }
            _ => Err(SelectorError::NotOne),
        }
    }

    pub(crate) fn to_message(&self) -> pb::Selector {
        let mut client = pb::Selector::default();
        match self {
            Selector::Host(host) => client.address = host.to_string(),
            Selector::Connection(socket) => client.address = socket.to_string(),
            Selector::UnixSocket(path) => client.address.clone_from(path),
            Selector::User(user) => client.user.clone_from(user),
            Selector::Certificate(name) => client.common_name.clone_from(name),
        }
        client
    }

    /// The label `kind` of a limit's metrics.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Selector::Host(_) | Selector::Connection(_) | Selector::UnixSocket(_) => "address",
            Selector::User(_) => "user",
            Selector::Certificate(_) => "certificate",
        }
    }

    pub(crate) fn matches(&self, origin: &Origin, is_user: impl FnOnce(&[u8]) -> bool) -> bool {
        let socket = origin.socket.map(canonical);
        match self {
            Selector::Host(host) => socket.is_some_and(|socket| socket.ip() == *host),
            Selector::Connection(wanted) => socket == Some(*wanted),
            // A listener's path may be relative to the member's working directory.
            Selector::UnixSocket(path) => {
                socket.is_none() && Path::new(path).ends_with(&origin.address)
            }
            Selector::User(user) => is_user(user.as_bytes()),
            Selector::Certificate(name) => origin.common_name == *name,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in super::super) fn origin(address: &str) -> Origin {
        Origin {
            socket: address.parse().ok(),
            address: address.to_owned(),
            common_name: String::new(),
            opened_at: Instant::now(),
            max_calls: 100,
        }
    }

    fn parse(address: &str, user: &str) -> Result<Selector, SelectorError> {
        Selector::parse(&pb::Selector {
            address: address.to_owned(),
            user: user.to_owned(),
            common_name: String::new(),
        })
    }

    #[test]
    fn an_address_matches_its_host_or_its_port() {
        for (selector, address, matches) in [
            ("10.0.0.1", "10.0.0.1:5", true),
            ("10.0.0.1", "10.0.0.11:5", false),
            ("10.0.0.1", "[::ffff:10.0.0.1]:5", true),
            ("10.0.0.1:5", "[::ffff:10.0.0.1]:5", true),
            ("10.0.0.1:5", "10.0.0.1:50", false),
            ("[::1]", "[::1]:5", true),
            ("/run/reeve.sock", "/run/reeve.sock", true),
            ("/run/reeve.sock", "reeve.sock", true),
            ("/run/reeve.sock", "/run/other.sock", false),
        ] {
            let found = parse(selector, "").unwrap();
            let found = found.matches(&origin(address), |_| true);
            assert_eq!(found, matches, "{selector} {address}");
        }
    }

    #[test]
    fn a_client_has_exactly_one_valid_name() {
        assert_eq!(parse("", ""), Err(SelectorError::NotOne));
        assert_eq!(parse("10.0.0.1", "a"), Err(SelectorError::NotOne));
        assert_eq!(parse("", &"a".repeat(257)), Err(SelectorError::TooLong));
        assert!(parse("", &"a".repeat(256)).is_ok());
        assert!(matches!(parse("app1", ""), Err(SelectorError::Address(_))));
    }
}
