//! The peer port: links of other members, and HTTP/1 for tools and for members that join.

use super::incoming::{self, Accepted};
use super::links::Links;
use super::pending::PendingConnections;
use crate::reactor::{self, Background, Capacity, MailboxReceiver, mailbox};
use crate::tls::{Credentials, check_origin};
use crate::transport::{
    Acceptor, Arrival, Placement, RemoteAddress, Socket, TlsStream, TransportStream, UrlListener,
};
use reeve_peer::MAGIC;
use std::net::Shutdown;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Connections that the port serves at a time.
const CONNECTIONS: usize = 1024;

/// How long a connection may take for its handshake, and be silent before it says what it is.
const PATIENCE: Duration = Duration::from_secs(10);

/// A connection that is refused is dropped when the other side has heard so, or after this time.
const FAREWELL: Duration = Duration::from_millis(500);

/// The part of this reactor's time that handshakes may take while others need it too, in thousandths of what the rest has:
/// whoever shakes hands over and over must not keep a member from its heartbeats.
const HANDSHAKE_SHARES: usize = 100;

/// How a client of TLS begins: the content type of a handshake, and the major version.
const TLS_HANDSHAKE: &[u8] = &[22, 3];

/// Serves HTTP/1 on a connection whose first bytes have been read, to its end.
pub(crate) type HttpHandler =
    Rc<dyn Fn(Rc<TransportStream>, Vec<u8>) -> Pin<Box<dyn Future<Output = ()>>>>;

/// The port at work, on the sequencer's reactor. It ends when this is dropped.
pub(crate) struct PeerPort {
    _tasks: Vec<reactor::Task<()>>,
}

struct Shared {
    links: Rc<Links>,
    http: HttpHandler,
    credentials: Arc<Credentials>,
    /// Where handshakes run, if there are any.
    handshakes: Option<Background>,
    /// Connections that have not said yet what they are, and links whose greeting was not accepted yet.
    fresh: Rc<PendingConnections>,
    /// Connections of HTTP.
    asking: Rc<PendingConnections>,
}

/// Fresh connections at a time. Together with those that ask they are far fewer than [`CONNECTIONS`]; links, of which there
/// are few for each member, come on top. So accepting never comes to a halt.
const FRESH: usize = 256;

/// Connections of HTTP at a time.
const ASKING: usize = 64;

impl PeerPort {
    /// Begins to accept.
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
            fresh: PendingConnections::new(FRESH),
            asking: PendingConnections::new(ASKING),
        });
        let capacity = Capacity {
            system: 1,
            client: CONNECTIONS,
        };
        let (sender, arrivals) = mailbox(capacity);
        let placement = Placement::new(vec![sender], CONNECTIONS);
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
        arrivals.drain(CONNECTIONS, |_, arrival| {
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
        // The address that members use takes whatever they send.
        traffic: _,
    } = arrival;
    let socket = Rc::new(Socket::new(stream));
    let place = shared.fresh.admit(&socket);
    let welcoming = welcome(&shared, Rc::clone(&socket), remote, is_secure);
    let welcomed = place.unless_evicted(welcoming).await.flatten();
    match welcomed {
        Some(Welcomed::Link(link)) => {
            drop(place);
            incoming::serve(&shared.links, link).await;
        }
        Some(Welcomed::Question { stream, first }) => {
            drop(place);
            let place = shared.asking.admit(&socket);
            place.unless_evicted((shared.http)(stream, first)).await;
        }
        None => {}
    }
    socket.shutdown(Shutdown::Both);
    drop(slot);
}

/// A connection that may stay.
enum Welcomed {
    /// Of a member.
    Link(Accepted),
    /// Of somebody who asks over HTTP.
    Question {
        stream: Rc<TransportStream>,
        /// What has been said.
        first: Vec<u8>,
    },
}

/// Finds out what a connection is; `None` if it has nothing to do here, which it is told.
async fn welcome(
    shared: &Rc<Shared>,
    socket: Rc<Socket>,
    remote: RemoteAddress,
    is_secure: bool,
) -> Option<Welcomed> {
    let owner = Rc::clone(shared);
    let beginning = async move {
        futures_lite::future::or(begin(&owner, socket, &remote, is_secure), async {
            reactor::sleep(PATIENCE).await;
            None
        })
        .await
    };
    let beginning = match shared.handshakes.filter(|_| is_secure) {
        Some(queue) => queue.spawn(beginning).await,
        None => beginning.await,
    };
    let Beginning {
        stream,
        first,
        objection,
    } = beginning?;
    let is_link = first.starts_with(MAGIC);
    match objection {
        Some(objection) => {
            if is_link {
                incoming::refuse(&stream, &objection).await;
            }
            stream.close();
            None
        }
        None if is_link => {
            let accepted = incoming::accept(&shared.links, stream, first).await;
            accepted.map(Welcomed::Link)
        }
        None => Some(Welcomed::Question { stream, first }),
    }
}

/// A connection that has begun to speak.
struct Beginning {
    stream: Rc<TransportStream>,
    /// What it has said.
    first: Vec<u8>,
    /// Why it is not served.
    objection: Option<String>,
}

/// Hears what a connection is, after the handshake if there is one; `None` if it ends before.
async fn begin(
    shared: &Shared,
    socket: Rc<Socket>,
    remote: &RemoteAddress,
    is_secure: bool,
) -> Option<Beginning> {
    let (stream, objection) = match is_secure {
        true => encrypt(shared, socket, remote).await?,
        false => (TransportStream::plain(socket), None),
    };
    let stream = Rc::new(stream);
    let first = first_bytes(&stream).await?;
    if !is_secure && first.starts_with(TLS_HANDSHAKE) {
        let error = "the other side speaks TLS, and this port does not: compare the peer URLs and --listen-peer-urls";
        shared.links.rejections.report("peer", remote, "", error);
        return None;
    }
    Some(Beginning {
        stream,
        first,
        objection,
    })
}

/// Makes the connection one of TLS; and what speaks against the one who has connected. The files are looked at by a thread
/// that may wait, and not before the other side has said something: to connect alone costs this member nothing.
async fn encrypt(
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
            reactor::sleep(FAREWELL).await;
        })
        .await;
        return None;
    }
    let mut objection = None;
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
            objection = Some(error);
        }
    }
    Some((TransportStream::encrypted(stream), objection))
}

/// Reads until the bytes are, or cannot become, the beginning of a link; `None` if the connection ends before.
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
