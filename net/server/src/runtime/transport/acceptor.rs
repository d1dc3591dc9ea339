//! Accepts connections and assigns each to a reactor.

use super::RemoteAddress;
use super::listener::{Listener, Traffic, UrlListener};
use super::socket::Stream;
use crate::runtime::log::RepeatedLines;
use crate::runtime::reactor::{self, MailboxSender, Priority, Watched};
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// A newly accepted connection, as it is sent to its reactor.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub(crate) stream: Stream,
    pub(crate) remote: RemoteAddress,
    /// Whether the connection starts with a TLS handshake.
    pub(crate) is_secure: bool,
    /// Whether the first byte decides if the connection uses TLS. Overrides `is_secure`.
    pub(crate) detects_tls: bool,
    /// The protocols that its listener allows.
    pub(crate) traffic: Traffic,
    /// Counts the connection towards its reactor's load for as long as it is open.
    pub(crate) slot: ConnectionSlot,
}

/// Counts one connection towards its reactor's load until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionSlot(Arc<AtomicUsize>);

impl ConnectionSlot {
    fn take(counter: &Arc<AtomicUsize>) -> Self {
        counter.fetch_add(1, Ordering::Relaxed);
        ConnectionSlot(Arc::clone(counter))
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Assigns connections to reactors, and tracks the number of connections on each.
#[derive(Clone, Debug)]
pub(crate) struct Placement {
    targets: Vec<(MailboxSender<Arrival>, Arc<AtomicUsize>)>,
    max_connections: usize,
    /// The first reactor takes only one connection at a time.
    spares_first: bool,
}

impl Placement {
    /// Distributes connections over the reactors that own `mailboxes`, with at most `max_connections` open in total.
    pub(crate) fn new(mailboxes: Vec<MailboxSender<Arrival>>, max_connections: usize) -> Self {
        let targets = mailboxes
            .into_iter()
            .map(|mailbox| (mailbox, Arc::default()))
            .collect();
        Placement {
            targets,
            max_connections,
            spares_first: false,
        }
    }

    /// Limits the first reactor to one connection. There must be other reactors.
    pub(crate) fn spare_first(&mut self) {
        self.spares_first = true;
    }

    /// The number of open connections on all reactors.
    pub(crate) fn connections(&self) -> usize {
        self.targets
            .iter()
            .map(|(_, load)| load.load(Ordering::Relaxed))
            .sum()
    }

    fn is_full(&self) -> bool {
        self.connections() >= self.max_connections
    }

    /// The index of the reactor with the fewest connections, among those that may take another.
    fn least_loaded(&self) -> Option<usize> {
        let load = |index: &usize| self.targets[*index].1.load(Ordering::Relaxed);
        let first = usize::from(self.spares_first && load(&0) > 0);
        (first..self.targets.len()).min_by_key(load)
    }

    /// Sends a connection to a reactor. If its mailbox is full, the connection is closed.
    fn assign_to_reactor(&self, stream: Stream, remote: RemoteAddress, acceptor: &Acceptor) {
        if let Some((mailbox, load)) = self.least_loaded().map(|index| &self.targets[index]) {
            let arrival = Arrival {
                stream,
                remote,
                is_secure: acceptor.is_secure,
                detects_tls: acceptor.detects_tls,
                traffic: acceptor.traffic,
                slot: ConnectionSlot::take(load),
            };
            // The mailbox is full only if the reactor has stalled while hundreds of connections arrived.
            let _ = mailbox.send(Priority::Client, arrival);
        }
    }
}

/// The delay before accepting is retried when descriptors have run out or the connection limit is reached.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// TCP keepalive, as in etcd. The probes detect vanished clients, and keep NAT devices and firewalls from dropping
/// idle watch connections.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(15))
    .with_retries(9);

/// The minimum interval between warnings that connections cannot be accepted.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Logs a warning that connections cannot be accepted. Clients get no error in this case; they only hang.
fn warn_not_accepting(lines: &RepeatedLines<()>, why: &str) {
    if lines.should_log(()).is_some() {
        crate::warn!(
            "not accepting connections until others close; to allow more, raise the open file limit (ulimit -n, LimitNOFILE=)",
            "error" => why.to_owned(),
        );
    }
}

/// Accepts the connections of one listener.
#[derive(Debug)]
pub(crate) struct Acceptor {
    listener: Watched<Listener>,
    is_secure: bool,
    detects_tls: bool,
    traffic: Traffic,
    placement: Placement,
}

impl Acceptor {
    /// Creates an acceptor on the current reactor.
    pub(crate) fn new(listener: UrlListener, placement: Placement) -> Acceptor {
        let UrlListener {
            listener,
            is_secure,
            traffic,
        } = listener;
        Acceptor {
            listener: Watched::new(listener),
            is_secure,
            detects_tls: false,
            traffic,
            placement,
        }
    }

    /// An acceptor for each listener. An address that is served both with and without TLS has two listeners on one socket, and their
    /// connections are marked for TLS detection.
    pub(crate) fn for_listeners(
        listeners: Vec<(UrlListener, Placement)>,
    ) -> impl Iterator<Item = Acceptor> {
        let addresses: Vec<_> = listeners
            .iter()
            .flat_map(|(bound, _)| bound.listener.address())
            .collect();
        listeners.into_iter().map(move |(bound, placement)| {
            let own = bound.listener.address().ok();
            let sharing = addresses
                .iter()
                .filter(|address| Some(*address) == own.as_ref());
            Acceptor {
                detects_tls: sharing.count() > 1,
                ..Acceptor::new(bound, placement)
            }
        })
    }

    /// Accepts connections until the future is dropped, which closes the listener. At the connection limit, new connections wait in
    /// the kernel's backlog.
    pub(crate) async fn run(self) {
        let warning_limiter = RepeatedLines::every(WARNING_INTERVAL);
        loop {
            if self.placement.is_full() {
                let connections = self.placement.connections();
                let why = format!("the limit of {connections} connections is reached");
                warn_not_accepting(&warning_limiter, &why);
                reactor::sleep(RETRY_DELAY).await;
                continue;
            }
            match self.accept() {
                Ok((stream, remote)) => {
                    self.placement.assign_to_reactor(stream, remote, &self);
                    // A connection storm must not delay established connections.
                    reactor::yield_if_needed().await;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if self.readable().await.is_err() {
                        reactor::sleep(RETRY_DELAY).await;
                    }
                }
                // The connection was aborted while it was in the backlog.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {
                    reactor::yield_if_needed().await;
                }
                // Out of descriptors or memory. This resolves itself as connections close.
                Err(error) => {
                    warn_not_accepting(&warning_limiter, &error.to_string());
                    reactor::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    async fn readable(&self) -> io::Result<()> {
        if let Listener::Simulated(listener) = self.listener.get_ref() {
            return listener.readable().await;
        }
        self.listener.readable().await
    }

    fn accept(&self) -> io::Result<(Stream, RemoteAddress)> {
        match self.listener.get_ref() {
            Listener::Tcp(listener) => {
                let (stream, remote) = listener.accept()?;
                prepare(&stream)?;
                // A dual-stack listener reports IPv4 clients with IPv4-mapped IPv6 addresses.
                let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
                Ok((Stream::Tcp(stream), RemoteAddress::Ip(remote)))
            }
            Listener::Unix(listener, path) => {
                let (stream, _) = listener.accept()?;
                stream.set_nonblocking(true)?;
                Ok((Stream::Unix(stream), RemoteAddress::Unix(path.clone())))
            }
            Listener::Simulated(listener) => {
                let accepted = listener.with(|host, id| host.accept(id));
                let (id, remote) = accepted.ok_or(io::ErrorKind::WouldBlock)?;
                let socket = crate::runtime::simulation::SimulatedSocket::new(id);
                Ok((Stream::Simulated(socket), RemoteAddress::Ip(remote)))
            }
        }
    }
}

fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    // Like etcd, this sets no `TCP_USER_TIMEOUT`, which would drop a client after a short outage or a pause in its reading.
    SockRef::from(stream).set_tcp_keepalive(&KEEPALIVE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::net::sockopt::{tcp_keepidle, tcp_keepintvl, tcp_user_timeout};
    use std::net::TcpListener;

    #[test]
    fn a_spared_reactor_takes_one_connection_at_a_time() {
        let capacity = reactor::Capacity {
            system: 1,
            client: 1,
        };
        let mailboxes = (0..3).map(|_| reactor::mailbox(capacity).0).collect();
        let mut placement = Placement::new(mailboxes, usize::MAX);
        placement.spare_first();
        let connect = || {
            let index = placement.least_loaded().unwrap();
            (index, ConnectionSlot::take(&placement.targets[index].1))
        };
        let (indexes, mut slots): (Vec<_>, Vec<_>) = (0..7).map(|_| connect()).unzip();
        assert_eq!(indexes, [0, 1, 2, 1, 2, 1, 2]);
        slots.remove(0);
        assert_eq!(connect().0, 0);
    }

    /// The values are those that strace shows for etcd 3.7.
    #[test]
    fn the_tcp_timeouts_match_etcd() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().unwrap();
        prepare(&stream).unwrap();
        assert_eq!(tcp_user_timeout(&stream), Ok(0));
        assert_eq!(tcp_keepidle(&stream), Ok(Duration::from_secs(30)));
        assert_eq!(tcp_keepintvl(&stream), Ok(Duration::from_secs(15)));
    }
}
