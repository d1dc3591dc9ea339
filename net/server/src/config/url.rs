//! Listen and advertise URLs.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::{fmt, path::PathBuf};

/// Why a URL is invalid, with its text. The messages are etcd's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum UrlError {
    #[error("URL scheme must be http, https, unix, or unixs: {0}")]
    Scheme(String),
    #[error("parse {0:?}: first path segment in URL cannot contain colon")]
    Colon(String),
    #[error("URL address does not have the form \"host:port\": {0}")]
    NoPort(String),
    #[error("parse {url:?}: invalid port {suffix:?} after host")]
    Port { url: String, suffix: String },
    #[error("URL must not contain a path: {0}")]
    Path(String),
    #[error("URL must name a socket: {0}")]
    NoSocket(String),
}

/// The transport of a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    /// TCP.
    Http,
    /// TLS over TCP.
    Https,
    /// A Unix socket.
    Unix,
    /// TLS over a Unix socket.
    Unixs,
}

/// A URL of a listener or of a member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Url {
    /// The original text, by which members compare URLs.
    text: String,
    /// The transport.
    pub scheme: Scheme,
    /// Host name or address, without the brackets of IPv6 and with a plain `%` before a zone; empty for Unix sockets.
    pub host: String,
    /// The port; 0 for Unix sockets. `None` if the number is too large, which is an error only for listen URLs.
    pub port: Option<u16>,
    /// The path of a Unix socket.
    pub path: PathBuf,
}

impl fmt::Display for Url {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(&self.text)
    }
}

impl Url {
    /// Parses one URL. The errors are etcd's.
    pub fn parse(text: &str) -> Result<Url, UrlError> {
        let text = text.trim();
        let Some((scheme, rest)) = text.split_once(':') else {
            return Err(UrlError::Scheme(text.to_owned()));
        };
        let letters = |letter: char| letter.is_ascii_alphanumeric() || "+-.".contains(letter);
        if !scheme.starts_with(|first: char| first.is_ascii_alphabetic())
            || !scheme.chars().all(letters)
        {
            return Err(if scheme.contains('/') {
                UrlError::Scheme(text.to_owned())
            } else {
                UrlError::Colon(text.to_owned())
            });
        }
        // The scheme is case-insensitive, and is stored in lowercase.
        let scheme = scheme.to_ascii_lowercase();
        let lowered = format!("{scheme}:{rest}");
        let text = lowered.as_str();
        let scheme = match &*scheme {
            "http" => Scheme::Http,
            "https" => Scheme::Https,
            "unix" => Scheme::Unix,
            "unixs" => Scheme::Unixs,
            _ => return Err(UrlError::Scheme(text.to_owned())),
        };
        if matches!(scheme, Scheme::Unix | Scheme::Unixs) {
            return Url::unix(text, scheme, rest);
        }
        let authority = rest.strip_prefix("//").unwrap_or("");
        let end = authority.find(['/', '?', '#']).unwrap_or(authority.len());
        let (authority, path) = authority.split_at(end);
        let no_port = || UrlError::NoPort(text.to_owned());
        let (host, port) = split_host_port(authority).ok_or_else(no_port)?;
        if !path.is_empty() {
            return Err(UrlError::Path(text.to_owned()));
        }
        if port.is_empty() || !port.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(UrlError::Port {
                url: text.to_owned(),
                suffix: format!(":{port}"),
            });
        }
        let number = port.parse().ok();
        let (text, host, path) = (
            text.to_owned(),
            host.replacen("%25", "%", 1),
            PathBuf::new(),
        );
        Ok(Url {
            text,
            scheme,
            host,
            port: number,
            path,
        })
    }

    fn unix(text: &str, scheme: Scheme, rest: &str) -> Result<Url, UrlError> {
        // Both unix:///absolute and unix://relative name a path, as does unix:path.
        let path = rest.strip_prefix("//").unwrap_or(rest);
        if path.is_empty() {
            return Err(UrlError::NoSocket(text.to_owned()));
        }
        let (text, path) = (text.to_owned(), PathBuf::from(path));
        Ok(Url {
            text,
            scheme,
            host: String::new(),
            port: Some(0),
            path,
        })
    }

    /// Parses a comma-separated list, then sorts and deduplicates it as etcd does.
    pub(super) fn parse_list(text: &str) -> Result<Vec<Url>, UrlError> {
        let urls: Result<Vec<Url>, UrlError> = text.split(',').map(Url::parse).collect();
        let mut urls = urls?;
        urls.sort();
        urls.dedup();
        Ok(urls)
    }

    /// Whether it uses TLS.
    pub fn is_secure(&self) -> bool {
        matches!(self.scheme, Scheme::Https | Scheme::Unixs)
    }

    /// Whether it is a Unix socket.
    pub fn is_unix(&self) -> bool {
        matches!(self.scheme, Scheme::Unix | Scheme::Unixs)
    }

    /// The IP address to bind, if the host is one. `localhost` maps to the IPv4 loopback address.
    pub fn bind_address(&self) -> Option<IpAddr> {
        if self.host == "localhost" {
            return Some(IpAddr::from([127, 0, 0, 1]));
        }
        self.host.parse().ok()
    }

    /// The host without an IPv6 zone. A zone has no meaning on another machine, so it belongs in no header or certificate.
    pub(crate) fn host_without_zone(&self) -> &str {
        self.host.split('%').next().unwrap_or_default()
    }

    /// The address to bind, if the host is an IP address and the interface in its zone exists. Makes no DNS query.
    pub(crate) fn socket_address(&self) -> Option<SocketAddr> {
        let port = self.port.unwrap_or(0);
        if let Some(address) = self.bind_address() {
            return Some(SocketAddr::new(address, port));
        }
        self.host_without_zone().parse::<Ipv6Addr>().ok()?;
        (self.host.as_str(), port).to_socket_addrs().ok()?.next()
    }
}

/// Splits `host:port` or `[address]:port`.
fn split_host_port(text: &str) -> Option<(&str, &str)> {
    if let Some(rest) = text.strip_prefix('[') {
        let (host, after) = rest.split_once(']')?;
        return Some((host, after.strip_prefix(':')?));
    }
    let (host, port) = text.rsplit_once(':')?;
    (!host.contains(':')).then_some((host, port))
}
