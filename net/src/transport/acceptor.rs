//! Accepting connections, and placing each on a reactor.

use super::RemoteAddress;
use super::listener::{Listener, Traffic, UrlListener};
use super::socket::Stream;
use crate::log::RepeatedLines;
use crate::reactor::{self, MailboxSender, Priority, Watched};
use rustix::net::sockopt::set_tcp_user_timeout;
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// A fresh connection on its way to its reactor.
#[derive(Debug)]
pub struct Arrival {
    pub(crate) stream: Stream,
    pub(crate) remote: RemoteAddress,
    /// Whether it begins with the handshake of TLS.
    pub(crate) is_secure: bool,
    /// Whether its first byte decides that instead.
    pub(crate) detects_tls: bool,
    /// What may be spoken on it.
    pub(crate) traffic: Traffic,
    /// Held as long as the connection lives.
    pub(crate) slot: ConnectionSlot,
}

/// Counts the connections of one reactor.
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

/// The reactors that connections are placed on, with their loads.
#[derive(Clone, Debug)]
pub struct Placement {
    targets: Vec<(MailboxSender<Arrival>, Arc<AtomicUsize>)>,
    max_connections: usize,
}

impl Placement {
    /// Placement on the reactors behind `mailboxes`, at most `max_connections` at a time in all.
    pub fn new(mailboxes: Vec<MailboxSender<Arrival>>, max_connections: usize) -> Self {
        let targets = mailboxes
            .into_iter()
            .map(|mailbox| (mailbox, Arc::default()))
            .collect();
        Placement {
            targets,
            max_connections,
        }
    }

    /// Connections of all reactors.
    pub fn connections(&self) -> usize {
        self.targets
            .iter()
            .map(|(_, load)| load.load(Ordering::Relaxed))
            .sum()
    }

    fn is_full(&self) -> bool {
        self.connections() >= self.max_connections
    }

    /// Sends a connection to the reactor with the fewest. A reactor that cannot take it drops it, which closes it.
    fn place(&self, stream: Stream, remote: RemoteAddress, acceptor: &Acceptor) {
        let target = self
            .targets
            .iter()
            .min_by_key(|(_, load)| load.load(Ordering::Relaxed));
        if let Some((mailbox, load)) = target {
            let arrival = Arrival {
                stream,
                remote,
                is_secure: acceptor.is_secure,
                detects_tls: acceptor.detects_tls,
                traffic: acceptor.traffic,
                slot: ConnectionSlot::take(load),
            };
            // Full only if that reactor has stalled for hundreds of connections.
            let _ = mailbox.send(Priority::Client, arrival);
        }
    }
}

/// How long to wait when connections cannot be accepted, for want of descriptors or because there are too many.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// A TCP connection without traffic is probed by the kernel this often, as in etcd. It finds clients that vanished
/// without a word, and keeps what stands between (address translation, firewalls) from forgetting idle watches.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// A client that has acknowledged nothing for so long is gone, as in etcd. The kernel alone would go on for a quarter of an hour.
const USER_TIMEOUT: Duration = Duration::from_secs(20);

/// How often the log is told that connections cannot be accepted.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Tells the log that connections cannot be accepted: clients see only that nobody answers.
fn warn_not_accepting(lines: &RepeatedLines<()>, why: &str) {
    if lines.tell(()).is_some() {
        crate::warn!(
            "not accepting connections until others close; to allow more, raise the open file limit (ulimit -n, LimitNOFILE=)",
            "error" => why.to_owned(),
        );
    }
}

/// Accepts on one listener.
#[derive(Debug)]
pub struct Acceptor {
    listener: Watched<Listener>,
    is_secure: bool,
    detects_tls: bool,
    traffic: Traffic,
    placement: Placement,
}

impl Acceptor {
    /// An acceptor on the executor of this thread.
    pub fn new(listener: UrlListener, placement: Placement) -> Acceptor {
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

    /// Whether the port serves connections both with and without TLS.
    pub(crate) fn detecting_tls(self, detects_tls: bool) -> Acceptor {
        Acceptor {
            detects_tls,
            ..self
        }
    }

    /// Accepts for ever. While the limit of connections is reached, new ones wait in the kernel's backlog. Dropping the
    /// future closes the listener.
    pub async fn run(self) {
        let shortage = RepeatedLines::every(WARNING_INTERVAL);
        loop {
            if self.placement.is_full() {
                let connections = self.placement.connections();
                let why = format!("the limit of {connections} connections is reached");
                warn_not_accepting(&shortage, &why);
                reactor::sleep(RETRY_DELAY).await;
                continue;
            }
            match self.accept() {
                Ok((stream, remote)) => {
                    self.placement.place(stream, remote, &self);
                    // A storm of connections holds up nobody who is connected.
                    reactor::yield_if_needed().await;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if self.listener.readable().await.is_err() {
                        reactor::sleep(RETRY_DELAY).await;
                    }
                }
                // A connection that died in the backlog concerns nobody.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {
                    reactor::yield_if_needed().await;
                }
                // Out of descriptors or memory: it passes as connections end.
                Err(error) => {
                    warn_not_accepting(&shortage, &error.to_string());
                    reactor::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    fn accept(&self) -> io::Result<(Stream, RemoteAddress)> {
        match self.listener.get_ref() {
            Listener::Tcp(listener) => {
                let (stream, remote) = listener.accept()?;
                prepare(&stream)?;
                // A listener for both families shows IPv4 clients as IPv6 ones.
                let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
                Ok((Stream::Tcp(stream), RemoteAddress::Ip(remote)))
            }
            Listener::Unix(listener, path) => {
                let (stream, _) = listener.accept()?;
                stream.set_nonblocking(true)?;
                Ok((Stream::Unix(stream), RemoteAddress::Unix(path.clone())))
            }
        }
    }
}

fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    let probes = TcpKeepalive::new()
        .with_time(KEEPALIVE)
        .with_interval(KEEPALIVE);
    SockRef::from(stream).set_tcp_keepalive(&probes)?;
    set_tcp_user_timeout(stream, USER_TIMEOUT.as_millis() as u32)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::net::sockopt::tcp_user_timeout;
    use std::net::TcpListener;

    #[test]
    fn the_tcp_user_timeout_matches_etcd() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().unwrap();
        prepare(&stream).unwrap();
        assert_eq!(tcp_user_timeout(&stream), Ok(20_000));
    }
}
