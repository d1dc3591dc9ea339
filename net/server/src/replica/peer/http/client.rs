//! A blocking HTTP client for the peer port, used at startup and on blocking threads.

use crate::config::Url;
use crate::replica::peer::proof;
use crate::runtime::simulation;
use crate::runtime::tls::Credentials;
use bytes::Bytes;
use reeve_client::{BlockingHttp, HttpError, HttpSocket};
use reeve_tls::Reason;
use socket2::{Domain, Socket, Type};
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum response size, enough for a list of hundreds of members.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// The maximum size of a response to [`PeerClient::exchange`].
const MAX_RAW_RESPONSE_BYTES: u64 = 1024;

/// Why a request to a peer failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerClientError {
    /// The peer is unreachable, or the connection broke.
    #[error("{url}: {source}")]
    Unreachable {
        /// The request URL.
        url: String,
        source: io::Error,
    },
    /// No request or TLS session can be set up for the URL.
    #[error("{url}: {why}")]
    Unusable { url: String, why: String },
    /// The peer sent nothing, for example because it rejected this member's certificate after the TLS handshake.
    #[error("{url} closed the connection without a response: check that member's log")]
    Closed { url: String },
    /// The response is not valid HTTP.
    #[error("{url} did not send a valid HTTP response")]
    NotHttp { url: String },
}

/// An HTTP response from a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerResponse {
    /// The HTTP status.
    pub(crate) status: u16,
    headers: http::HeaderMap,
    pub(crate) body: Vec<u8>,
}

impl PeerResponse {
    /// Creates a response without headers.
    #[cfg(test)]
    pub(crate) fn new(status: u16, body: Vec<u8>) -> Self {
        let headers = http::HeaderMap::new();
        PeerResponse {
            status,
            headers,
            body,
        }
    }

    /// Looks up a header, ignoring case.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

impl From<http::Response<Bytes>> for PeerResponse {
    fn from(response: http::Response<Bytes>) -> Self {
        let (head, body) = response.into_parts();
        PeerResponse {
            status: head.status.as_u16(),
            headers: head.headers,
            body: body.into(),
        }
    }
}

/// Sends HTTP requests to peers.
#[derive(Clone, Debug)]
pub(crate) struct PeerClient {
    /// The timeout for a whole request.
    pub(crate) timeout: Duration,
    /// The credentials for peers that use TLS.
    pub(crate) credentials: Arc<Credentials>,
}

impl PeerClient {
    /// Sends a GET request and reads the whole response.
    ///
    /// # Errors
    /// [`PeerClientError`].
    pub(crate) fn get(&self, url: &Url, path: &str) -> Result<PeerResponse, PeerClientError> {
        self.request("GET", url, path, &[], "")
    }

    /// Sends a request with a body and extra headers.
    ///
    /// # Errors
    /// [`PeerClientError`].
    pub(crate) fn request(
        &self,
        method: &str,
        url: &Url,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<PeerResponse, PeerClientError> {
        let deadline = Instant::now() + self.timeout;
        let unreachable = |source| PeerClientError::Unreachable {
            url: format!("{url}{path}"),
            source,
        };
        let unusable = |why| PeerClientError::Unusable {
            url: url.to_string(),
            why,
        };
        let mut request = http::Request::builder().method(method).uri(path);
        for (name, value) in [("host", &*host(url)), ("connection", "close")]
            .iter()
            .chain(headers)
        {
            request = request.header(*name, *value);
        }
        if let Some((name, proof)) = proof::http_header(&self.credentials) {
            request = request.header(name, proof);
        }
        let request = request.body(Bytes::copy_from_slice(body.as_bytes()));
        let request = request.map_err(|error| unusable(error.to_string()))?;
        if let Some((host, address)) = simulation::host().zip(url.socket_address()) {
            let response = host.request(address, request, self.timeout);
            return response.map(PeerResponse::from).map_err(unreachable);
        }
        let socket = if url.is_unix() {
            UnixStream::connect(&url.path).map(HttpSocket::Unix)
        } else {
            connect(url, self.credentials.source_address, deadline).map(HttpSocket::Tcp)
        };
        let socket = socket.map_err(unreachable)?;
        let reason = Reason::default();
        let tls = url
            .is_secure()
            .then(|| self.credentials.client_config(url, &reason));
        let connection = BlockingHttp {
            socket,
            tls: tls.transpose().map_err(unusable)?,
            timeout: time_left(deadline).map_err(unreachable)?,
            max_body_bytes: MAX_RESPONSE_BYTES,
        };
        let url = url.to_string();
        let response = connection.send(request).map_err(|error| match error {
            HttpError::Connection(error) => {
                unreachable(io::Error::new(error.kind(), reason.describe_io(&error)))
            }
            HttpError::TooLarge(_) => unreachable(io::Error::other(error)),
            HttpError::Closed => PeerClientError::Closed { url },
            HttpError::NotHttp => PeerClientError::NotHttp { url },
        })?;
        Ok(response.into())
    }

    /// Sends bytes that are not HTTP, and returns what the peer sends until it closes the connection.
    ///
    /// # Errors
    /// The connection failed before any response had arrived.
    pub(crate) fn exchange(&self, url: &Url, request: &[u8]) -> io::Result<Vec<u8>> {
        let mut socket = if url.is_unix() {
            Socket::from(UnixStream::connect(&url.path)?)
        } else {
            let deadline = Instant::now() + self.timeout;
            Socket::from(connect(url, self.credentials.source_address, deadline)?)
        };
        socket.set_read_timeout(Some(self.timeout))?;
        socket.set_write_timeout(Some(self.timeout))?;
        if !url.is_secure() {
            return exchange_on(socket, request);
        }
        let session = self.credentials.client_session(url);
        let mut connection = session.map_err(io::Error::other)?.connection;
        exchange_on(rustls::Stream::new(&mut connection, &mut socket), request)
    }
}

fn exchange_on(mut stream: impl Read + Write, request: &[u8]) -> io::Result<Vec<u8>> {
    stream.write_all(request)?;
    stream.flush()?;
    let mut response = Vec::new();
    match stream
        .take(MAX_RAW_RESPONSE_BYTES)
        .read_to_end(&mut response)
    {
        Err(error) if response.is_empty() => Err(error),
        _ => Ok(response),
    }
}

fn host(url: &Url) -> String {
    match (url.is_unix(), url.host.contains(':'), url.port) {
        (true, ..) => "localhost".to_owned(),
        (_, true, port) => format!("[{}]:{}", url.host_without_zone(), port.unwrap_or(0)),
        (_, false, port) => format!("{}:{}", url.host, port.unwrap_or(0)),
    }
}

fn connect(url: &Url, source: Option<IpAddr>, deadline: Instant) -> io::Result<TcpStream> {
    // A simulated process must never open a real connection.
    if simulation::host().is_some() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let port = url.port.ok_or(io::ErrorKind::InvalidInput)?;
    let addresses: Vec<SocketAddr> = (url.host.as_str(), port).to_socket_addrs()?.collect();
    connect_to_any(&addresses, source, deadline)
}

/// Connects to the first address that accepts. Each address gets an equal share of the remaining time, so that an address that
/// drops packets cannot use up the whole timeout.
fn connect_to_any(
    addresses: &[SocketAddr],
    source: Option<IpAddr>,
    deadline: Instant,
) -> io::Result<TcpStream> {
    let mut last = io::Error::from(io::ErrorKind::NotFound);
    for (address, untried) in addresses.iter().zip((1..=addresses.len()).rev()) {
        let share = time_left(deadline)? / u32::try_from(untried).unwrap_or(u32::MAX);
        match connect_from(source, *address, share) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Connects to `address`, from `source` if both are of the same address family.
fn connect_from(
    source: Option<IpAddr>,
    address: SocketAddr,
    timeout: Duration,
) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if let Some(source) = source.filter(|source| source.is_ipv4() == address.is_ipv4()) {
        socket.bind(&SocketAddr::new(source, 0).into())?;
    }
    socket.connect_timeout(&address.into(), timeout)?;
    Ok(socket.into())
}

/// The time until the deadline. Fails if no time is left, because sockets do not accept a zero timeout.
fn time_left(deadline: Instant) -> io::Result<Duration> {
    let time_left = deadline.saturating_duration_since(Instant::now());
    if time_left.is_zero() {
        return Err(io::ErrorKind::TimedOut.into());
    }
    Ok(time_left)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Outcome, load};
    use crate::runtime::transport::BlackHole;
    use std::collections::BTreeMap;
    use std::net::{Shutdown, TcpListener};

    #[test]
    fn the_next_address_is_tried_if_one_drops_packets() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let reachable_address = listener.local_addr().unwrap();
        let unreachable_address = SocketAddr::from(([127, 0, 0, 2], reachable_address.port()));
        let _black_hole = BlackHole::at(unreachable_address);
        let deadline = Instant::now() + Duration::from_secs(10);
        let stream =
            connect_to_any(&[unreachable_address, reachable_address], None, deadline).unwrap();
        assert_eq!(stream.peer_addr().unwrap(), reachable_address);
        assert!(connect_to_any(&[], None, deadline).is_err());
    }

    fn credentials_with_gate(is_enabled: bool) -> Arc<Credentials> {
        let arguments = [
            "--initial-advertise-peer-urls=http://192.0.2.1:2380".to_owned(),
            format!("--feature-gates=SetMemberLocalAddr={is_enabled}"),
        ];
        match load(&arguments, &BTreeMap::new()).unwrap() {
            Outcome::Run(loaded) => Credentials::for_peers(&loaded.config).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_request_is_sent_from_the_configured_source_address() {
        assert_eq!(credentials_with_gate(false).source_address, None);
        let mut credentials = credentials_with_gate(true);
        assert_eq!(credentials.source_address, Some([192, 0, 2, 1].into()));

        // The feature gate never selects a loopback address, but a test can bind no other.
        let source = IpAddr::from([127, 0, 0, 3]);
        Arc::get_mut(&mut credentials).unwrap().source_address = Some(source);
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let url = Url::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let server = std::thread::spawn(move || {
            let (mut stream, from) = listener.accept().unwrap();
            stream.shutdown(Shutdown::Write).unwrap();
            io::copy(&mut stream, &mut io::sink()).unwrap();
            from.ip()
        });
        let timeout = Duration::from_secs(60);
        let response = PeerClient {
            timeout,
            credentials,
        }
        .get(&url, "/members");
        assert!(
            matches!(response, Err(PeerClientError::Closed { .. })),
            "{response:?}"
        );
        assert_eq!(server.join().unwrap(), source);
    }
}
