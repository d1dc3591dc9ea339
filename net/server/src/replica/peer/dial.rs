//! Connects to a peer URL and performs the handshake.

use super::links::{LinkOptions, Links};
use super::origin::{self, OriginMismatch, StatedOrigin};
use super::proof;
use crate::config::Url;
use crate::runtime::reactor::{self, Requester};
use crate::runtime::transport::{Socket, Stream, TlsStream, TransportStream};
use reeve_peer::{
    Direction, FrameError, FrameKind, FrameReader, HANDSHAKE_BYTES, Hello, Lane, MAGIC, Malformed,
    Output, Refusal, Welcome,
};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The timeout for connecting and completing the handshake.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a connection to a peer failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    /// A socket operation failed.
    #[error("{0}")]
    Socket(#[from] io::Error),
    /// The host name cannot be resolved.
    #[error("cannot resolve the host of {url}: {source}")]
    Host {
        /// The peer URL.
        url: String,
        /// The resolver's error.
        source: io::Error,
    },
    /// TLS cannot be set up, because of a certificate file or the URL.
    #[error("{0}")]
    Credentials(String),
    #[error("no response within {} s", HANDSHAKE_TIMEOUT.as_secs())]
    TimedOut,
    /// The peer closed the connection without responding.
    #[error("the peer closed the connection during the handshake")]
    Ended,
    /// The listener does not speak Reeve's peer protocol.
    #[error("the listener is not a Reeve member{0}")]
    WrongProtocol(&'static str),
    /// The response is not a valid frame.
    #[error("invalid handshake response: {0}")]
    Frame(#[from] FrameError),
    /// The response frame has invalid content.
    #[error("invalid handshake response: {0}")]
    Response(#[from] Malformed),
    /// The peer rejected the connection, or runs a release that this member rejects.
    #[error("{0}")]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Foreign(#[from] OriginMismatch),
}

impl DialError {
    /// Whether the peer's host, or a proxy in front of it, reported that nothing listens on the port. A timeout does not count,
    /// because the peer may still be running.
    pub(super) fn is_refused_connection(&self) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
        match self {
            DialError::Socket(error) => matches!(
                error.kind(),
                ConnectionRefused | ConnectionReset | BrokenPipe | UnexpectedEof
            ),
            DialError::Ended => true,
            _ => false,
        }
    }
}

/// Runs `work` with a timeout.
pub(super) async fn with_timeout<T>(
    timeout: Duration,
    work: impl Future<Output = Result<T, DialError>>,
) -> Result<T, DialError> {
    futures_lite::future::or(work, async {
        reactor::sleep(timeout).await;
        Err(DialError::TimedOut)
    })
    .await
}

/// A connection whose hello was accepted.
pub(super) struct Connected {
    pub(super) stream: Rc<TransportStream>,
    pub(super) welcome: Welcome,
    /// The origin of the peer's log.
    pub(super) origin: Option<StatedOrigin>,
    /// Bytes that were read after the welcome. Only a reverse link has any.
    pub(super) rest: Vec<u8>,
}

/// Connects to `url` and performs the handshake. `requester` tells the resolver whether the DNS lookup is for a member or for an
/// unknown peer.
pub(super) async fn dial(
    url: &Url,
    hello: Hello,
    links: &Links,
    requester: Requester,
) -> Result<Connected, DialError> {
    let (options, end) = (&links.options, Instant::now() + HANDSHAKE_TIMEOUT);
    with_timeout(HANDSHAKE_TIMEOUT, async {
        let socket = if url.is_unix() {
            connect_unix(&url.path)?
        } else {
            let addresses = resolve(url, options, requester).await?;
            connect(&addresses, options.local_address, end).await?
        };
        let stream = if url.is_secure() {
            tls_handshake(socket, url, options).await?
        } else {
            TransportStream::plain(socket)
        };
        exchange_hello(stream, hello, links).await
    })
    .await
}

/// Performs the TLS handshake. The certificate files are read on a blocking thread.
async fn tls_handshake(
    socket: Rc<Socket>,
    url: &Url,
    options: &LinkOptions,
) -> Result<TransportStream, DialError> {
    let (credentials, target) = (Arc::clone(&options.credentials), url.clone());
    let session = reactor::spawn_blocking(move || credentials.client_session(&target));
    let session = session.await.map_err(DialError::Credentials)?;
    let stream = TlsStream::connected(socket, session);
    stream.handshake().await?;
    Ok(TransportStream::encrypted(stream))
}

/// Connects without waiting. If the listener's backlog is full, the caller retries later.
fn connect_unix(path: &Path) -> io::Result<Rc<Socket>> {
    let socket = socket2::Socket::new(socket2::Domain::UNIX, socket2::Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.connect(&socket2::SockAddr::unix(path)?)?;
    Ok(Rc::new(Socket::new(Stream::Unix(socket.into()))))
}

/// Connects to the first address that accepts before the deadline `end`. Each address gets an equal share of the remaining time, so
/// that an address that drops packets cannot use up the whole timeout.
pub(super) async fn connect(
    addresses: &[SocketAddr],
    from: Option<IpAddr>,
    end: Instant,
) -> Result<Rc<Socket>, DialError> {
    let mut last = None;
    for (address, left) in addresses.iter().zip((1..=addresses.len()).rev()) {
        let time = end.saturating_duration_since(Instant::now());
        let share = time / u32::try_from(left).unwrap_or(u32::MAX);
        match with_timeout(share, async { Ok(connect_tcp(*address, from).await?) }).await {
            Ok(socket) => return Ok(socket),
            Err(error) => last = Some(error),
        }
    }
    let none = || io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    Err(last.unwrap_or_else(|| none().into()))
}

/// Resolves the URL's host.
async fn resolve(
    url: &Url,
    options: &LinkOptions,
    requester: Requester,
) -> Result<Vec<SocketAddr>, DialError> {
    let port = url.port.unwrap_or(0);
    if let Some(address) = url.bind_address() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let found = options.names.look_up(&url.host, requester).await;
    let mut addresses = found.map_err(|source| DialError::Host {
        url: url.to_string(),
        source,
    })?;
    addresses
        .iter_mut()
        .for_each(|address| address.set_port(port));
    Ok(addresses)
}

async fn connect_tcp(address: SocketAddr, from: Option<IpAddr>) -> io::Result<Rc<Socket>> {
    if let Some(host) = crate::runtime::simulation::host() {
        let socket = crate::runtime::simulation::SimulatedSocket::new(host.connect(address).await?);
        return Ok(Rc::new(Socket::new(Stream::Simulated(socket))));
    }
    let domain = socket2::Domain::for_address(address);
    let socket = socket2::Socket::new(domain, socket2::Type::STREAM, Some(socket2::Protocol::TCP))?;
    socket.set_nonblocking(true)?;
    socket.set_tcp_nodelay(true)?;
    if let Some(own) = from.filter(|own| own.is_ipv4() == address.is_ipv4()) {
        socket.bind(&SocketAddr::new(own, 0).into())?;
    }
    match socket.connect(&address.into()) {
        Err(error) if error.raw_os_error() != Some(IN_PROGRESS) => return Err(error),
        _ => {}
    }
    let socket = Socket::new(Stream::Tcp(socket.into()));
    socket.writable().await?;
    match socket.error()? {
        Some(error) => Err(error),
        None => Ok(Rc::new(socket)),
    }
}

/// The first bytes of a TLS server's response to plaintext: the alert content type and the major version.
const TLS_ALERT: &[u8] = &[21, 3];

/// EINPROGRESS: a non-blocking connect has started.
const IN_PROGRESS: i32 = rustix::io::Errno::INPROGRESS.raw_os_error();

/// Sends the hello and reads the response.
async fn exchange_hello(
    stream: TransportStream,
    mut hello: Hello,
    links: &Links,
) -> Result<Connected, DialError> {
    hello.origin = origin::encode(links.origin.stated_to(hello.to));
    let mut output = Output::default();
    hello.push(&mut output);
    stream.write_all(&output.to_vec()).await?;

    let stream = Rc::new(stream);
    stream.close_when_revoked(&links.options.credentials);
    let response = read_response(&stream, &hello, links).await;
    if let Err(DialError::Refused(refusal)) = &response
        && let Some(proof) = proof::answer(&links.options.credentials, refusal).await
    {
        stream.write_all(proof.as_bytes()).await?;
        return read_response(&stream, &hello, links).await;
    }

    // A peer with a secret would have sent a challenge. One line is enough for all the links to a peer.
    let is_first_link = hello.lane == Lane::Prompt && hello.direction == Direction::Forward;
    if response.is_ok() && is_first_link && links.options.credentials.has_peer_secret() {
        crate::warn!(
            "replicating with a member that has no peer secret",
            "remote-peer-id" => format!("{:x}", hello.to),
            "what-to-do" => "set --peer-secret-file on that member, or remove it from the cluster",
        );
    }
    response
}

async fn read_response(
    stream: &Rc<TransportStream>,
    hello: &Hello,
    links: &Links,
) -> Result<Connected, DialError> {
    let mut reader = FrameReader::new(HANDSHAKE_BYTES);
    let mut received = Vec::new();
    let mut buffer = [0; 512];
    loop {
        let count = stream.read(&mut buffer).await?;
        if count == 0 {
            return Err(DialError::Ended);
        }
        received.extend_from_slice(buffer.get(..count).unwrap_or_default());
        let Some(mut rest) = after_magic(&received)? else {
            continue;
        };
        if let Some(frame) = reader.next(&mut rest)? {
            return match frame.kind {
                FrameKind::Welcome if rest.is_empty() || hello.direction == Direction::Reverse => {
                    let welcome = Welcome::read(&frame.content, hello)?;
                    welcome.from.check_release()?;
                    let origin = StatedOrigin::from_bytes(&welcome.origin);
                    // The origin comes before the ID, because a restore can give the member at this URL another ID.
                    links.check_handshake(hello.to, links.local.member, origin)?;
                    let (meant, answering) = (hello.to, welcome.from.member);
                    if meant != answering {
                        return Err(Refusal::WrongMember { meant, answering }.into());
                    }

                    Ok(Connected {
                        origin,
                        stream: Rc::clone(stream),
                        welcome,
                        rest: rest.to_vec(),
                    })
                }
                FrameKind::Refusal => Err(Refusal::read(&frame.content)?.into()),
                _ => Err(DialError::WrongProtocol("")),
            };
        }
        // The reader has consumed the partial frame. Reset it, because the next iteration parses everything received so far again.
        reader = FrameReader::new(HANDSHAKE_BYTES);
    }
}

/// The bytes after the magic; `None` while the magic is incomplete.
fn after_magic(received: &[u8]) -> Result<Option<&[u8]>, DialError> {
    match received.strip_prefix(MAGIC) {
        Some(rest) => Ok(Some(rest)),
        None if MAGIC.starts_with(received) => Ok(None),
        None if received.starts_with(b"HTTP/") => {
            Err(DialError::WrongProtocol(": it responds with HTTP"))
        }
        None if received.starts_with(TLS_ALERT) => Err(DialError::WrongProtocol(
            ": it accepts only TLS, so its peer URL must start with https",
        )),
        None => Err(DialError::WrongProtocol("")),
    }
}
