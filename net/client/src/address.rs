//! Endpoints as etcd's client reads them: `host:port`, a URL, or a socket in the file system.

use std::path::PathBuf;
use tonic::codegen::http::uri::Authority;

/// Where a server is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// What the server is called in requests: host and port, or the name of the socket.
    pub authority: String,
    /// The path of the socket, if it is one.
    pub socket: Option<PathBuf>,
    /// Whether it is reached by TLS.
    pub is_secure: bool,
}

impl Address {
    /// Reads an endpoint. If it leaves open whether TLS is spoken there, `is_secure` says it.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn read(text: &str, is_secure: bool) -> Result<Self, String> {
        let text = text.trim();
        if let Some(path) = text.strip_prefix("unix:") {
            return Self::socket(path, is_secure);
        }
        if let Some(path) = text.strip_prefix("unixs:") {
            return Self::socket(path, true);
        }
        let (is_secure, rest) = match text.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (true, rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (false, rest),
            Some((scheme, _)) => return Err(format!("{scheme} is no scheme for an endpoint")),
            None => (is_secure, text),
        };
        let authority = rest.split('/').next().unwrap_or_default();
        Ok(Address {
            authority: with_default_host(authority),
            socket: None,
            is_secure,
        })
    }

    /// `path`, `//path` or `///path`: the last one is absolute, and so may be the first.
    fn socket(path: &str, is_secure: bool) -> Result<Self, String> {
        let path = path.strip_prefix("//").unwrap_or(path);
        let name = path.rsplit('/').next().unwrap_or_default();
        if name.is_empty() {
            return Err("that is no path of a socket".to_owned());
        }
        // Files may have names that no host can have.
        let is_usable = Authority::try_from(name).is_ok();
        Ok(Address {
            authority: if is_usable { name } else { "localhost" }.to_owned(),
            socket: Some(path.into()),
            is_secure,
        })
    }

    /// The name that a certificate has to have.
    #[must_use]
    pub fn host(&self) -> &str {
        let authority = &*self.authority;
        let host = match authority.rsplit_once(':') {
            // Else the colon is within an address of IPv6.
            Some((host, port)) if !port.ends_with(']') => host,
            _ => authority,
        };
        host.trim_start_matches('[').trim_end_matches(']')
    }
}

/// Completes `:2379` to `localhost:2379`: in Go an address without a host is the local machine.
#[must_use]
pub fn with_default_host(authority: &str) -> String {
    let has_no_host = authority
        .strip_prefix(':')
        .is_some_and(|port| !port.contains(':'));
    let host = if has_no_host { "localhost" } else { "" };
    format!("{host}{authority}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cases of etcd's own test (client/v3/internal/endpoint).
    #[test]
    fn endpoints_are_read_as_by_etcds_client() {
        for (text, authority, socket, is_secure) in [
            ("127.0.0.1:8080", "127.0.0.1:8080", None, None),
            (":2379", "localhost:2379", None, None),
            ("https://:2379", "localhost:2379", None, Some(true)),
            ("unix:127.0.0.1", "127.0.0.1", Some("127.0.0.1"), None),
            (
                "unix:localhost:8080",
                "localhost:8080",
                Some("localhost:8080"),
                None,
            ),
            (
                "unix://localhost:8080",
                "localhost:8080",
                Some("localhost:8080"),
                None,
            ),
            (
                "unixs://localhost:8080",
                "localhost:8080",
                Some("localhost:8080"),
                Some(true),
            ),
            ("unixs:abc", "abc", Some("abc"), Some(true)),
            ("http://127.0.0.1:8080", "127.0.0.1:8080", None, Some(false)),
            ("https://localhost:1/", "localhost:1", None, Some(true)),
            ("HTTPS://localhost:1", "localhost:1", None, Some(true)),
            (
                "unix:///tmp/abc:1234",
                "abc:1234",
                Some("/tmp/abc:1234"),
                None,
            ),
            ("unixs:///tmp/abc", "abc", Some("/tmp/abc"), Some(true)),
            ("http://etcd.io/abc", "etcd.io", None, Some(false)),
            (
                "http://[2001:db8::6e8]:100/",
                "[2001:db8::6e8]:100",
                None,
                Some(false),
            ),
            (
                "unix:unexpected-file_name#123$456",
                "localhost",
                Some("unexpected-file_name#123$456"),
                None,
            ),
        ] {
            for default in [false, true] {
                let expected = Address {
                    authority: authority.to_owned(),
                    socket: socket.map(PathBuf::from),
                    is_secure: is_secure.unwrap_or(default),
                };
                assert_eq!(Address::read(text, default), Ok(expected), "{text}");
            }
        }
        for wrong in ["dns://something-other", "unix:", "unix:///", "unixs://a/"] {
            assert!(Address::read(wrong, false).is_err(), "{wrong}");
        }
    }

    #[test]
    fn certificates_are_for_the_host() {
        for (text, host) in [
            ("https://localhost:1", "localhost"),
            ("unixs:localhost:1", "localhost"),
            ("unixs:///tmp/abc", "abc"),
            ("etcd.io", "etcd.io"),
            ("[::1]:1", "::1"),
            ("[::1]", "::1"),
        ] {
            let address = Address::read(text, true).unwrap();
            assert_eq!(address.host(), host);
        }
    }
}
