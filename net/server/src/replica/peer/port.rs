//! The peer port, which accepts Raft connections (links) from other members, and HTTP/1 requests from tools and joining members.

use super::incoming::{self, Accepted};
use super::links::Links;
use super::pending::PendingConnections;
use crate::runtime::reactor::{self, Background, Capacity, MailboxReceiver, mailbox};
use crate::runtime::tls::{Credentials, check_origin};
use crate::runtime::transport::{
    Acceptor, Arrival, Placement, RemoteAddress, Socket, TlsStream, TransportStream, UrlListener,
};
use reeve_peer::MAGIC;
use std::net::Shutdown;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of concurrent connections.
const MAX_CONNECTIONS: usize = 1024;

/// The timeout for a new connection to complete its TLS handshake and send its first bytes.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a rejected connection stays open so that the client can read the TLS alert.
const LINGER: Duration = Duration::from_millis(500);

/// The scheduling weight of TLS handshakes on a busy reactor, where other work has a weight of 1000. It is low so that a flood of
/// handshakes cannot delay heartbeats.
const HANDSHAKE_SHARES: usize = 100;

/// The first bytes from a TLS client: the handshake content type and the major version.
const TLS_HANDSHAKE: &[u8] = &[22, 3];

/// Serves HTTP/1 on a connection until it closes. The second argument holds the bytes that were already read.
pub(crate) type HttpHandler =
    Rc<dyn Fn(Rc<TransportStream>, Vec<u8>) -> Pin<Box<dyn Future<Output = ()>>>>;

/// The running peer port, on the sequencer's reactor. It closes when this is dropped.
pub(crate) struct PeerPort {
    _tasks: Vec<reactor::Task<()>>,
}

struct Shared {
    links: Rc<Links>,
    http: HttpHandler,
    credentials: Arc<Credentials>,
    /// The background queue for TLS handshakes, if any listener uses TLS.
    handshakes: Option<Background>,
    /// Connections whose protocol is not known yet, and links whose hello has not been accepted yet.
    unidentified: Rc<PendingConnections>,
    /// HTTP connections.
    http_connections: Rc<PendingConnections>,
}

/// The maximum number of unidentified connections. Together with the HTTP connections and the few links per member, this stays far
/// below [`MAX_CONNECTIONS`], so accepting never stalls.
const MAX_UNIDENTIFIED: usize = 256;

/// The maximum number of HTTP connections.
const MAX_HTTP: usize = 64;

impl PeerPort {
    /// Starts accepting connections.
    pub(crate) fn start(
        listeners: Vec<UrlListener>,
        links: &Rc<Links>,
        http: HttpHandler,
    ) -> PeerPort {
        let queue = || Background::new(HANDSHAKE_SHARES);
        let is_secure = listeners.iter().any(|listener| listener.is_secure);
        let shared = Rc::new(Shared {
            links: Rc::clone(links),
            http,
            credentials: Arc::clone(&links.options.credentials),
            handshakes: is_secure.then(queue),
            unidentified: PendingConnections::new(MAX_UNIDENTIFIED),
            http_connections: PendingConnections::new(MAX_HTTP),
        });
        let capacity = Capacity {
            system: 1,
            client: MAX_CONNECTIONS,
        };
        let (sender, arrivals) = mailbox(capacity);
        let placement = Placement::new(vec![sender], MAX_CONNECTIONS);
        let mut tasks = vec![reactor::spawn(receive(shared, arrivals))];
        for listener in listeners {
            let acceptor = Acceptor::new(listener, placement.clone());
            tasks.push(reactor::spawn(acceptor.run()));
        }
        PeerPort { _tasks: tasks }
    }
}

async fn receive(shared: Rc<Shared>, mut arrivals: MailboxReceiver<Arrival>) {
    loop {
        arrivals.ready().await;
        arrivals.drain(MAX_CONNECTIONS, |_, arrival| {
            reactor::spawn(serve(Rc::clone(&shared), arrival)).detach();
        });
        reactor::yield_if_needed().await;
    }
}

async fn serve(shared: Rc<Shared>, arrival: Arrival) {
    let Arrival {
        stream,
        remote,
        is_secure,
        detects_tls: _,
        slot,
        // The peer port accepts all protocols.
        traffic: _,
    } = arrival;
    let socket = Rc::new(Socket::new(stream));
    let admission = shared.unidentified.admit(&socket);
    let identifying = identify(&shared, Rc::clone(&socket), remote, is_secure);
    let identified = admission.unless_evicted(identifying).await.flatten();
    match identified {
        // The lane closes the socket.
        Some(IdentifiedConnection::Link(Accepted::Reverse)) => return,
        Some(IdentifiedConnection::Link(Accepted::Forward(link))) => {
            drop(admission);
            incoming::serve(&shared.links, *link).await;
        }
        Some(IdentifiedConnection::Http { stream, first }) => {
            drop(admission);
            let admission = shared.http_connections.admit(&socket);
            admission.unless_evicted((shared.http)(stream, first)).await;
        }
        None => {}
    }
    socket.shutdown(Shutdown::Both);
    drop(slot);
}

/// An accepted connection.
enum IdentifiedConnection {
    /// A link from a member.
    Link(Accepted),
    /// An HTTP client.
    Http {
        stream: Rc<TransportStream>,
        /// The bytes that were already read.
        first: Vec<u8>,
    },
}

/// Detects a connection's protocol and accepts it. Returns `None` if the connection is rejected or closes.
async fn identify(
    shared: &Rc<Shared>,
    socket: Rc<Socket>,
    remote: RemoteAddress,
    is_secure: bool,
) -> Option<IdentifiedConnection> {
    let owner = Rc::clone(shared);
    let preface = async move {
        futures_lite::future::or(read_preface(&owner, socket, &remote, is_secure), async {
            reactor::sleep(HANDSHAKE_TIMEOUT).await;
            None
        })
        .await
    };
    let preface = match shared.handshakes.filter(|_| is_secure) {
        Some(queue) => queue.spawn(preface).await,
        None => preface.await,
    };
    let Preface {
        stream,
        first,
        rejection,
    } = preface?;
    let is_link = first.starts_with(MAGIC);
    match rejection {
        Some(rejection) => {
            if is_link {
                incoming::refuse(&stream, &rejection).await;
            }
            stream.close();
            None
        }
        None if is_link => {
            let accepted = incoming::accept(&shared.links, stream, first).await;
            accepted.map(IdentifiedConnection::Link)
        }
        None => Some(IdentifiedConnection::Http { stream, first }),
    }
}

/// A connection that has sent its first bytes.
struct Preface {
    stream: Rc<TransportStream>,
    /// The bytes read so far.
    first: Vec<u8>,
    /// The reason to reject the connection, if any.
    rejection: Option<String>,
}

/// Performs the TLS handshake, if any, and reads the first bytes. Returns `None` if the connection closes first.
async fn read_preface(
    shared: &Shared,
    socket: Rc<Socket>,
    remote: &RemoteAddress,
    is_secure: bool,
) -> Option<Preface> {
    let (stream, rejection) = if is_secure {
        tls_handshake(shared, socket, remote).await?
    } else {
        (TransportStream::plain(socket), None)
    };
    let stream = Rc::new(stream);
    stream.close_when_revoked(&shared.credentials);
    let first = first_bytes(&stream).await?;
    if !is_secure && first.starts_with(TLS_HANDSHAKE) {
        let error = "the client uses TLS, but this port does not: compare the peer URLs with --listen-peer-urls";
        shared.links.rejections.report("peer", remote, "", error);
        return None;
    }
    Some(Preface {
        stream,
        first,
        rejection,
    })
}

/// Performs the TLS handshake. Also returns the reason to reject the client, if any. The certificate files are checked for changes
/// on a blocking thread, and only after the client has sent data, so that an idle connection causes no file I/O.
async fn tls_handshake(
    shared: &Shared,
    socket: Rc<Socket>,
    remote: &RemoteAddress,
) -> Option<(TransportStream, Option<String>)> {
    socket.readable().await.ok()?;
    let credentials = Arc::clone(&shared.credentials);
    let session = reactor::spawn_blocking(move || credentials.server_session()).await;
    let stream = match session {
        Ok(session) => TlsStream::accepted(socket, session),
        Err(error) => {
            shared.links.rejections.report("peer", remote, "", &error);
            return None;
        }
    };
    if let Err(error) = stream.handshake().await {
        let name = stream.server_name().unwrap_or_default();
        shared
            .links
            .rejections
            .report("peer", remote, &name, &error.to_string());
        futures_lite::future::or(stream.linger(), async {
            reactor::sleep(LINGER).await;
        })
        .await;
        return None;
    }
    let mut rejection = None;
    if shared.credentials.checks_origin()
        && let (Some(certificate), RemoteAddress::Ip(from)) = (stream.certificate(), remote)
    {
        let names = &shared.links.options.names;
        if let Err(error) = check_origin(&certificate, from.ip(), names).await {
            let name = stream.server_name().unwrap_or_default();
            shared
                .links
                .rejections
                .report("peer", remote, &name, &error);
            rejection = Some(error);
        }
    }
    Some((TransportStream::encrypted(stream), rejection))
}

/// Reads until it is clear whether the connection starts with the link magic. Returns `None` if it closes first.
async fn first_bytes(stream: &TransportStream) -> Option<Vec<u8>> {
    let mut first = Vec::new();
    let mut buffer = [0; 512];
    loop {
        let count = stream
            .read(&mut buffer)
            .await
            .ok()
            .filter(|count| *count > 0)?;
        first.extend_from_slice(buffer.get(..count)?);
        if first.starts_with(MAGIC) || !MAGIC.starts_with(&first) {
            return Some(first);
        }
    }
}
