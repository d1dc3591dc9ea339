//! One member's address and the connections to it.

use super::stream_limit::{self, MAX_STREAMS, StreamLimit};
use crate::memory::RESPONSE_WINDOW;
use crate::tls::ClientTls;
use bytes::Bytes;
use http::{StatusCode, Uri};
use hyper_util::rt::TokioIo;
use reeve_platform::log;
use reeve_platform::names::authority;
use rustix::net::sockopt::set_tcp_user_timeout;
use rustls::pki_types::ServerName;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// Timeout for connecting to a member, including the TLS handshake.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// `TCP_USER_TIMEOUT`: a connection fails when sent data remains unacknowledged for this long.
const TCP_USER_TIMEOUT_MS: u32 = 20_000;

/// Timeout for an HTTP request to a member.
const HTTP_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum size of an HTTP response body.
const MAX_HTTP_BODY_BYTES: usize = 32 << 20;

/// What a connection is used for. Each purpose has its own connections.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// Requests with a single message.
    Requests,
    /// Watch and keep-alive streams.
    Streams,
}

impl Purpose {
    /// The HTTP/2 receive windows per stream and per connection.
    fn windows(self) -> (u32, u32) {
        match self {
            // Responses that wait for memory must not use up the connection window.
            Purpose::Requests => (RESPONSE_WINDOW, RESPONSE_WINDOW * MAX_STREAMS as u32),
            Purpose::Streams => (4 << 20, 64 << 20),
        }
    }
}

/// The connections for one purpose. The reference count of each slot tracks the streams in use.
type Connections = Mutex<Vec<(Channel, StreamSlot)>>;

/// A stream's slot on a connection, released on drop.
pub(super) type StreamSlot = Arc<()>;

/// Settings for connections to members.
pub(crate) struct DialOptions {
    /// The configuration for members that use TLS.
    pub(crate) tls: ClientTls,
    /// Whether endpoints without a scheme use TLS.
    pub(crate) is_secure: bool,
    pub(crate) keepalive: Option<(Duration, Duration)>,
    pub(crate) keepalive_while_idle: bool,
    pub(crate) max_request_bytes: usize,
    pub(crate) max_response_bytes: usize,
}

#[cfg(test)]
impl DialOptions {
    /// The settings without any flags.
    pub(super) fn for_tests() -> Self {
        use crate::options::{Command, GrpcProxyCommand, read};
        let args = ["reeve", "grpc-proxy", "start"].map(str::to_owned);
        let Command::GrpcProxy(GrpcProxyCommand::Start(options)) = read(&args).unwrap().command
        else {
            panic!("parsed as the wrong subcommand");
        };
        DialOptions {
            tls: ClientTls::new(&options).unwrap(),
            is_secure: false,
            keepalive: None,
            keepalive_while_idle: false,
            max_request_bytes: 1 << 20,
            max_response_bytes: 1 << 20,
        }
    }
}

#[derive(Clone)]
pub(super) struct Node {
    /// The endpoint as configured.
    pub(super) endpoint: String,
    /// Indexed by [`Purpose`].
    connections: Arc<[Connections; 2]>,
    stream_limit: Arc<StreamLimit>,
    /// The transport settings that all connections have in common.
    settings: Endpoint,
    /// Whether the last attempt failed, so that only changes are logged.
    has_failed: Arc<AtomicBool>,
    address: Address,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Address {
    /// The name that the member's certificate must match.
    host: String,
    /// The HTTP authority of requests.
    authority: String,
    transport: Transport,
    is_secure: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Transport {
    Tcp,
    Unix(PathBuf),
}

impl Address {
    fn read(text: &str, is_secure: bool) -> Result<Self, String> {
        let endpoint_error = |reason: &str| format!("endpoint {text:?}: {reason}");
        let parsed = reeve_client::Address::read(text, is_secure)
            .map_err(|reason| endpoint_error(&reason))?;
        if let Some(path) = parsed.socket.clone() {
            return Ok(Address {
                host: parsed.host().to_owned(),
                authority: parsed.authority,
                transport: Transport::Unix(path),
                is_secure: parsed.is_secure,
            });
        }
        let uri: Uri = parsed
            .authority
            .parse()
            .map_err(|error: http::uri::InvalidUri| endpoint_error(&error.to_string()))?;
        let host = uri.host().filter(|host| !host.is_empty());
        let host = host.ok_or_else(|| endpoint_error("missing host"))?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let port = uri
            .port_u16()
            .ok_or_else(|| endpoint_error("missing port"))?;
        Ok(Address {
            host: parsed.host().to_owned(),
            authority: authority(host, port),
            transport: Transport::Tcp,
            is_secure: parsed.is_secure,
        })
    }

    async fn dial(&self, tls: &Arc<rustls::ClientConfig>) -> io::Result<Box<dyn Stream>> {
        let dial = timeout(DIAL_TIMEOUT, self.connect(tls)).await;
        let dial = dial.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        dial.map_err(|error: io::Error| {
            let reason = reeve_tls::describe_io(&error);
            let text = match &self.transport {
                Transport::Tcp => format!("dial tcp {}: {reason}", self.authority),
                Transport::Unix(path) => format!("dial unix {}: {reason}", path.display()),
            };
            io::Error::new(error.kind(), text)
        })
    }

    async fn connect(&self, tls: &Arc<rustls::ClientConfig>) -> io::Result<Box<dyn Stream>> {
        let stream: Box<dyn Stream> = match &self.transport {
            Transport::Tcp => {
                let stream = reeve_client::dial_tcp(&self.authority, DIAL_TIMEOUT).await?;
                // Detect a powered-off host, so that the proxy can fail over.
                set_tcp_user_timeout(&stream, TCP_USER_TIMEOUT_MS)?;
                Box::new(stream)
            }
            Transport::Unix(path) => Box::new(UnixStream::connect(path).await?),
        };
        if !self.is_secure {
            return Ok(stream);
        }
        let name = ServerName::try_from(self.host.clone());
        let name = name.map_err(|error| io::Error::other(error.to_string()))?;
        let connector = TlsConnector::from(Arc::clone(tls));
        let stream = connector.connect(name, stream).await?;
        Ok(Box::new(stream))
    }
}

impl Node {
    pub(super) fn new(endpoint: &str, dial_options: &Arc<DialOptions>) -> Result<Self, String> {
        let address = Address::read(endpoint.trim(), dial_options.is_secure)?;
        Ok(Node {
            endpoint: endpoint.to_owned(),
            connections: Arc::default(),
            stream_limit: Arc::default(),
            settings: settings(&address, dial_options)?,
            has_failed: Arc::default(),
            address,
        })
    }

    pub(super) fn record_failure(&self, reason: &str) {
        if !self.has_failed.swap(true, Ordering::Relaxed) {
            log::warn!("lost the connection to a member", "endpoint" => self.endpoint, "error" => reason);
        }
    }

    pub(super) fn record_success(&self) {
        if self.has_failed.load(Ordering::Relaxed) && self.has_failed.swap(false, Ordering::Relaxed)
        {
            log::info!("reconnected to the member", "endpoint" => self.endpoint);
        }
    }

    /// Returns a new, unshared connection for one request.
    pub(super) fn new_channel(&self, dial_options: &Arc<DialOptions>) -> Channel {
        self.connect_lazily(Purpose::Requests, Arc::default(), dial_options)
    }

    fn connect_lazily(
        &self,
        purpose: Purpose,
        stream_limit: Arc<StreamLimit>,
        dial_options: &Arc<DialOptions>,
    ) -> Channel {
        let (stream_window, connection_window) = purpose.windows();
        let settings = (self.settings.clone())
            .initial_stream_window_size(stream_window)
            .initial_connection_window_size(connection_window);
        let shared = Arc::new((self.address.clone(), Arc::clone(dial_options), stream_limit));
        settings.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let shared = Arc::clone(&shared);
            async move {
                let (address, dial_options, stream_limit) = &*shared;
                let stream = address.dial(&dial_options.tls.requests).await?;
                Ok::<_, io::Error>(TokioIo::new(stream_limit.forget_with(stream)))
            }
        }))
    }

    /// Returns a connection with a free slot, so that no stream waits for another to end.
    pub(super) async fn channel(
        &self,
        purpose: Purpose,
        dial_options: &Arc<DialOptions>,
    ) -> Result<(Channel, StreamSlot), Status> {
        let mut limit = None;
        loop {
            if let Some(found) = self.take_slot(purpose, limit, dial_options) {
                return Ok(found);
            }
            let probe = || async {
                let stream = self.address.dial(&dial_options.tls.requests).await?;
                timeout(DIAL_TIMEOUT, stream_limit::probe(stream)).await?
            };
            let probed = self.stream_limit.get(probe).await;
            let unsent = |error| Status::from_error(Box::new(tonic::ConnectError(Box::new(error))));
            limit = Some(probed.map_err(unsent)?);
        }
    }

    /// Returns `None` only if `limit` is unknown and the first connection is in use.
    fn take_slot(
        &self,
        purpose: Purpose,
        limit: Option<usize>,
        dial_options: &Arc<DialOptions>,
    ) -> Option<(Channel, StreamSlot)> {
        let connections = self.connections[purpose as usize].lock();
        let mut connections = connections.unwrap_or_else(PoisonError::into_inner);
        let is_busy = |(_, slots): &(Channel, StreamSlot)| slots_in_use(slots) > 0;
        if limit.is_none() && connections.first().is_some_and(is_busy) {
            return None;
        }
        // Earlier connections are filled first, so that later ones drain and can be closed. One idle connection is kept, so that a
        // load near the limit does not reconnect all the time.
        while let [.., previous, last] = &connections[..]
            && !is_busy(previous)
            && !is_busy(last)
        {
            connections.pop();
        }
        let free = (connections.iter()).find(|(_, slots)| slots_in_use(slots) < limit.unwrap_or(1));
        Some(free.cloned().unwrap_or_else(|| {
            let stream_limit = Arc::clone(&self.stream_limit);
            let channel = self.connect_lazily(purpose, stream_limit, dial_options);
            let added = (channel, StreamSlot::default());
            connections.push(added.clone());
            added
        }))
    }

    /// Sends an HTTP/1.1 GET request and returns the body.
    pub(super) async fn get(
        &self,
        path: &str,
        dial_options: &DialOptions,
    ) -> Result<Bytes, String> {
        let request = async {
            let stream = self
                .address
                .dial(&dial_options.tls.pages)
                .await
                .map_err(|error| error.to_string())?;
            let host = &self.address.authority;
            let response = reeve_client::http_get(stream, host, path, MAX_HTTP_BODY_BYTES).await?;
            match response.status() {
                StatusCode::OK => Ok(response.into_body()),
                status => Err(format!("unexpected HTTP status {status}")),
            }
        };
        let reply = timeout(HTTP_TIMEOUT, request).await;
        reply.unwrap_or_else(|_| Err("the server is not responding".to_owned()))
    }
}

/// The number of streams that hold a slot.
fn slots_in_use(slots: &StreamSlot) -> usize {
    Arc::strong_count(slots) - 1
}

fn settings(address: &Address, dial_options: &DialOptions) -> Result<Endpoint, String> {
    let authority = &address.authority;
    let endpoint_error = |error: &dyn std::fmt::Display| format!("endpoint {authority}: {error}");
    let scheme = if address.is_secure { "https" } else { "http" };
    let origin = format!("{scheme}://{authority}").parse::<Uri>();
    // The connector does the TLS handshake, so tonic is configured for plaintext.
    let mut endpoint = Endpoint::from_shared(format!("http://{authority}"))
        .map_err(|error| endpoint_error(&error))?
        .origin(origin.map_err(|error| endpoint_error(&error))?)
        // Disable this limit, because any number of late responses to cancelled requests may arrive.
        .http2_max_local_error_reset_streams(None);
    if let Some((interval, keepalive_timeout)) = dial_options.keepalive {
        endpoint = endpoint
            .http2_keep_alive_interval(interval)
            .keep_alive_timeout(keepalive_timeout)
            .keep_alive_while_idle(dial_options.keepalive_while_idle);
    }
    Ok(endpoint)
}

/// A plaintext or TLS connection over TCP or a Unix socket.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn many_streams_are_spread_over_connections() {
        let dial_options = Arc::new(DialOptions::for_tests());
        let node = Node::new("127.0.0.1:1", &dial_options).unwrap();
        let count = || {
            node.connections[Purpose::Streams as usize]
                .lock()
                .unwrap()
                .len()
        };
        let open = || {
            let taken = node.take_slot(Purpose::Streams, Some(MAX_STREAMS), &dial_options);
            taken.unwrap().1
        };
        let mut slots: Vec<StreamSlot> = (0..=2 * MAX_STREAMS).map(|_| open()).collect();
        assert_eq!(count(), 3);
        slots.truncate(MAX_STREAMS);
        drop(slots.pop());
        slots.push(open());
        assert_eq!(count(), 2);
    }

    #[test]
    fn addresses_have_a_host_and_a_port() {
        let read = |text, is_secure| {
            Address::read(text, is_secure)
                .map(|address| (address.host, address.authority, address.is_secure))
        };
        assert_eq!(
            read("a:1", false),
            Ok(("a".to_owned(), "a:1".to_owned(), false))
        );
        assert_eq!(
            read("a:1", true),
            Ok(("a".to_owned(), "a:1".to_owned(), true))
        );
        assert_eq!(
            read("http://a:1/", true),
            Ok(("a".to_owned(), "a:1".to_owned(), false))
        );
        assert_eq!(
            read("https://[::1]:2", false),
            Ok(("::1".to_owned(), "[::1]:2".to_owned(), true))
        );
        assert_eq!(
            read("http://:1", true),
            Ok(("localhost".to_owned(), "localhost:1".to_owned(), false))
        );
        for text in ["a", "ftp://a:1", "a:b", ""] {
            let endpoint_error = read(text, false).unwrap_err();
            assert!(
                endpoint_error.contains(&format!("{text:?}")),
                "{endpoint_error}"
            );
        }
    }

    #[test]
    fn unixs_uses_the_file_name_for_tls() {
        let expected = Address {
            host: "member".to_owned(),
            authority: "member:1".to_owned(),
            transport: Transport::Unix("/run/member:1".into()),
            is_secure: true,
        };
        assert_eq!(Address::read("unixs:///run/member:1", false), Ok(expected));
    }

    #[tokio::test]
    async fn connects_to_a_unix_socket() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("member.sock");
        let dial_options = Arc::new(DialOptions::for_tests());
        let node = Node::new(&format!("unix://{}", path.display()), &dial_options).unwrap();
        let error = node.get("/health", &dial_options).await.unwrap_err();
        assert!(error.starts_with("dial unix /"), "{error}");

        let listener = tokio::net::UnixListener::bind(&path).unwrap();
        tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request: Vec<u8> = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(socket.read_u8().await.unwrap());
            }
            let response = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
            socket.write_all(response).await.unwrap();
        });
        assert_eq!(node.get("/health", &dial_options).await.unwrap(), "ok");
    }
}
