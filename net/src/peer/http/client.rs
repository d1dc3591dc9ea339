//! A blocking HTTP client for the peer port, used at startup and on blocking threads.

use crate::config::Url;
use crate::tls::{ClientSession, Credentials};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum response size, enough for a list of hundreds of members.
const MAX_RESPONSE_BYTES: u64 = 4 << 20;

/// The maximum number of response headers.
const MAX_HEADERS: usize = 64;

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
    /// No TLS session can be set up for the URL.
    #[error("{url}: {why}")]
    Unusable { url: String, why: String },
    /// The response is not valid HTTP.
    #[error("{url} did not send a valid HTTP response")]
    NotHttp { url: String },
}

/// An HTTP response from a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerResponse {
    /// The HTTP status.
    pub(crate) status: u16,
    headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
}

impl PeerResponse {
    /// Creates a response without headers.
    #[cfg(test)]
    pub(crate) fn new(status: u16, body: Vec<u8>) -> Self {
        let headers = Vec::new();
        PeerResponse {
            status,
            headers,
            body,
        }
    }

    /// Looks up a header, ignoring case.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.headers.iter();
        let found = headers.find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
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
    /// Sends a request without a body and reads the whole response.
    ///
    /// # Errors
    /// [`PeerClientError`].
    pub(crate) fn request(
        &self,
        method: &str,
        url: &Url,
        path: &str,
    ) -> Result<PeerResponse, PeerClientError> {
        self.request_with(method, url, path, "", "")
    }

    /// Sends a request with a body and extra headers, each terminated by CRLF.
    ///
    /// # Errors
    /// [`PeerClientError`].
    pub(crate) fn request_with(
        &self,
        method: &str,
        url: &Url,
        path: &str,
        headers: &str,
        body: &str,
    ) -> Result<PeerResponse, PeerClientError> {
        let deadline = Instant::now() + self.timeout;
        let unreachable = |source| PeerClientError::Unreachable {
            url: format!("{url}{path}"),
            source,
        };
        // With HTTP/1.0, the response is not chunked and the connection closes after it.
        let length = match body.len() {
            0 => String::new(),
            length => format!("Content-Length: {length}\r\n"),
        };
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: {}\r\n{headers}{length}\r\n{body}",
            host(url)
        );
        let stream = Timed::connect(url, deadline).map_err(unreachable)?;
        let bytes = if url.is_secure() {
            let session = self.credentials.client_session(url);
            let session = session.map_err(|why| PeerClientError::Unusable {
                url: url.to_string(),
                why,
            })?;
            exchange_encrypted(stream, session, &request)
        } else {
            exchange(stream, &request)
        };
        let bytes = bytes.map_err(unreachable)?;
        parse(&bytes).ok_or_else(|| PeerClientError::NotHttp {
            url: url.to_string(),
        })
    }
}

fn host(url: &Url) -> String {
    match (url.is_unix(), url.host.contains(':'), url.port) {
        (true, ..) => "localhost".to_owned(),
        (_, true, port) => format!("[{}]:{}", url.host, port.unwrap_or(0)),
        (_, false, port) => format!("{}:{}", url.host, port.unwrap_or(0)),
    }
}

fn connect(url: &Url, deadline: Instant) -> io::Result<TcpStream> {
    // A simulated process must never open a real connection.
    #[cfg(feature = "simulation")]
    if crate::simulation::host().is_some() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let port = url.port.ok_or(io::ErrorKind::InvalidInput)?;
    let addresses: Vec<SocketAddr> = (url.host.as_str(), port).to_socket_addrs()?.collect();
    connect_to_any(&addresses, deadline)
}

/// Connects to the first address that accepts. Each address gets an equal share of the remaining time, so that an address that
/// drops packets cannot use up the whole timeout.
fn connect_to_any(addresses: &[SocketAddr], deadline: Instant) -> io::Result<TcpStream> {
    let mut last = io::Error::from(io::ErrorKind::NotFound);
    for (address, untried) in addresses.iter().zip((1..=addresses.len()).rev()) {
        let share = time_left(deadline)? / u32::try_from(untried).unwrap_or(u32::MAX);
        match TcpStream::connect_timeout(address, share) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// The time until the deadline. Fails if no time is left, because sockets do not accept a zero timeout.
fn time_left(deadline: Instant) -> io::Result<Duration> {
    let time_left = deadline.saturating_duration_since(Instant::now());
    if time_left.is_zero() {
        return Err(io::ErrorKind::TimedOut.into());
    }
    Ok(time_left)
}

/// A stream whose operations fail after a deadline.
struct Timed {
    stream: TimedStream,
    deadline: Instant,
}

enum TimedStream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Timed {
    fn connect(url: &Url, deadline: Instant) -> io::Result<Timed> {
        let stream = if url.is_unix() {
            TimedStream::Unix(UnixStream::connect(&url.path)?)
        } else {
            TimedStream::Tcp(connect(url, deadline)?)
        };
        Ok(Timed { stream, deadline })
    }

    fn limit(&self) -> io::Result<()> {
        let time_left = time_left(self.deadline)?;
        match &self.stream {
            TimedStream::Tcp(stream) => {
                stream.set_read_timeout(Some(time_left))?;
                stream.set_write_timeout(Some(time_left))
            }
            TimedStream::Unix(stream) => {
                stream.set_read_timeout(Some(time_left))?;
                stream.set_write_timeout(Some(time_left))
            }
        }
    }
}

/// The kernel reports an expired socket timeout as EWOULDBLOCK.
fn timed_out(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
        _ => error,
    }
}

impl Read for Timed {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.limit()?;
        let read = match &mut self.stream {
            TimedStream::Tcp(stream) => stream.read(into),
            TimedStream::Unix(stream) => stream.read(into),
        };
        read.map_err(timed_out)
    }
}

impl Write for Timed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.limit()?;
        let written = match &mut self.stream {
            TimedStream::Tcp(stream) => stream.write(bytes),
            TimedStream::Unix(stream) => stream.write(bytes),
        };
        written.map_err(timed_out)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn exchange_encrypted(
    mut stream: Timed,
    session: ClientSession,
    request: &str,
) -> io::Result<Vec<u8>> {
    let ClientSession {
        mut connection,
        reason,
    } = session;
    let encrypted = rustls::Stream::new(&mut connection, &mut stream);
    exchange(encrypted, request)
        .map_err(|error| io::Error::new(error.kind(), reason.describe_io(&error)))
}

fn exchange(mut stream: impl Read + Write, request: &str) -> io::Result<Vec<u8>> {
    stream.write_all(request.as_bytes())?;
    stream.flush()?;
    let mut bytes = Vec::new();
    let mut piece = [0; 4096];
    loop {
        let count = match stream.read(&mut piece) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            other => other?,
        };
        if count == 0 {
            return Ok(bytes);
        }
        bytes.extend_from_slice(piece.get(..count).unwrap_or_default());
        if bytes.len() as u64 > MAX_RESPONSE_BYTES {
            return Err(io::Error::other("the response is too large"));
        }
        // etcd's peer port can keep a connection open for seconds after its response.
        if is_complete(&bytes) {
            return Ok(bytes);
        }
    }
}

/// Whether a response is complete: its body matches `Content-Length` or, without that header, is a full line of JSON.
fn is_complete(bytes: &[u8]) -> bool {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut response = httparse::Response::new(&mut headers);
    let Ok(httparse::Status::Complete(head)) = response.parse(bytes) else {
        return false;
    };
    let body = &bytes[head..];
    let mut headers = response.headers.iter();
    match headers.find(|header| header.name.eq_ignore_ascii_case("content-length")) {
        Some(length) => length.value == body.len().to_string().as_bytes(),
        None => body.ends_with(b"]\n") && serde_json::from_slice::<serde_json::Value>(body).is_ok(),
    }
}

fn parse(bytes: &[u8]) -> Option<PeerResponse> {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut response = httparse::Response::new(&mut headers);
    let Ok(httparse::Status::Complete(length)) = response.parse(bytes) else {
        return None;
    };
    let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
    let headers: Vec<(String, String)> = response
        .headers
        .iter()
        .map(|header| (header.name.to_owned(), text(header.value)))
        .collect();
    let parsed = PeerResponse {
        status: response.code?,
        headers,
        body: bytes.get(length..)?.to_vec(),
    };
    // A truncated response must not be mistaken for a complete one.
    let announced: Option<usize> = parsed
        .header("content-length")
        .and_then(|value| value.parse().ok());
    announced
        .is_none_or(|length| length == parsed.body.len())
        .then_some(parsed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::BlackHole;
    use std::net::TcpListener;

    #[test]
    fn a_complete_response_needs_no_end_of_stream() {
        for response in [
            &b"HTTP/1.0 200 OK\r\nContent-Length: 4\r\n\r\ntrue"[..],
            b"HTTP/1.0 200 OK\r\n\r\n[{\"peerURLs\":[]}]\n",
        ] {
            assert!(is_complete(response));
            assert!((0..response.len()).all(|length| !is_complete(&response[..length])));
        }
    }

    #[test]
    fn the_next_address_is_tried_if_one_drops_packets() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let reachable_address = listener.local_addr().unwrap();
        let unreachable_address = SocketAddr::from(([127, 0, 0, 2], reachable_address.port()));
        let _black_hole = BlackHole::at(unreachable_address);
        let deadline = Instant::now() + Duration::from_secs(10);
        let stream = connect_to_any(&[unreachable_address, reachable_address], deadline).unwrap();
        assert_eq!(stream.peer_addr().unwrap(), reachable_address);
        assert!(connect_to_any(&[], deadline).is_err());
    }
}
