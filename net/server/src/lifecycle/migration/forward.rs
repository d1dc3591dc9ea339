//! Forwards client connections to the members that can serve them during a migration, as a TCP proxy. TLS is not terminated, so
//! the serving member authenticates the client itself. `bridge` handles the clients for which that does not work.

use crate::config::Url;
use crate::runtime::reactor;
use crate::runtime::transport::{
    Arrival, ListenAddress, Socket, Stream, Traffic, TransportStream, UrlListener,
};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::cell::RefCell;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of client connections.
pub(super) const MAX_CLIENTS: usize = 8192;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// An upstream connection is dropped if sent data stays unacknowledged for this long.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(20);

const BUFFER_BYTES: usize = 16 << 10;

/// A client port of another member.
#[derive(Clone, Debug)]
pub(super) struct Upstream {
    pub(super) address: SocketAddr,
    /// `None` for plaintext.
    pub(super) tls: Option<TlsSupport>,
}

/// The clients that a TLS upstream can serve.
#[derive(Clone, Debug, Default)]
pub(super) struct TlsSupport {
    /// Whether its certificate is valid for the hosts that this member advertises.
    pub(super) has_own_names: bool,
    /// Whether its certificate is valid for 127.0.0.1.
    pub(super) has_localhost: bool,
    /// Set if this member may connect on behalf of its clients; see [`super::bridge`].
    pub(super) bridge: Option<(Arc<ClientConfig>, ServerName<'static>)>,
    /// Why the TLS handshake for such a connection has failed.
    pub(super) bridge_error: Option<String>,
}

/// The listener or local address at which a client connects.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entrance {
    pub(super) is_secure: bool,
    pub(super) traffic: Traffic,
    /// `None` for a Unix socket.
    pub(super) address: Option<IpAddr>,
}

/// How a connection is forwarded.
pub(super) enum Route {
    Direct(Vec<SocketAddr>),
    Bridged(Vec<Upstream>),
}

impl Entrance {
    pub(super) fn of(arrival: &Arrival) -> Self {
        let address = match &arrival.stream {
            Stream::Tcp(stream) => stream.local_addr().ok(),
            _ => None,
        };
        Entrance {
            is_secure: arrival.is_secure,
            traffic: arrival.traffic,
            address: address.map(|address| address.ip().to_canonical()),
        }
    }

    /// The upstreams that can serve these clients, rotated by `turn` for round-robin.
    pub(super) fn route(self, upstreams: &[Upstream], turn: usize) -> Option<Route> {
        // HTTP-only ports are never forwarded, because members do not advertise theirs.
        if self.traffic == Traffic::Http {
            return None;
        }
        let is_localhost = self
            .address
            .is_none_or(|address| address == Ipv4Addr::LOCALHOST || address == Ipv6Addr::LOCALHOST);
        let is_direct = |upstream: &&Upstream| match &upstream.tls {
            Some(tls) => {
                self.is_secure && (tls.has_own_names || (is_localhost && tls.has_localhost))
            }
            None => !self.is_secure,
        };
        let direct = upstreams.iter().filter(is_direct);
        let direct = rotated(direct.map(|upstream| upstream.address).collect(), turn);
        let has_bridge = |upstream: &&Upstream| {
            upstream
                .tls
                .as_ref()
                .is_some_and(|tls| tls.bridge.is_some())
        };
        let bridged = || rotated(upstreams.iter().filter(has_bridge).cloned().collect(), turn);
        direct
            .map(Route::Direct)
            .or_else(|| bridged().map(Route::Bridged))
    }
}

fn rotated<T>(mut items: Vec<T>, turn: usize) -> Option<Vec<T>> {
    let first = turn.checked_rem(items.len())?;
    items.rotate_left(first);
    Some(items)
}

/// The limit on client connections. A forwarded connection takes two file descriptors, so a low descriptor limit reduces it.
pub(super) fn max_clients() -> usize {
    let descriptors =
        usize::try_from(reeve_platform::process::raise_open_file_limit()).unwrap_or(usize::MAX);
    MAX_CLIENTS.min(descriptors / 3)
}

/// The TCP addresses of these listeners.
pub(super) fn addresses(listeners: &[UrlListener]) -> Vec<SocketAddr> {
    let address = |bound: &UrlListener| match bound.listener.address() {
        Ok(ListenAddress::Tcp(address)) => Some(address),
        _ => None,
    };
    listeners.iter().filter_map(address).collect()
}

/// Resolves URLs to addresses, leaving out the addresses of this member's `own` listeners. Blocks.
pub(super) fn resolve(
    urls: &[Url],
    own: &[SocketAddr],
    mut inspect: impl FnMut(&Url, SocketAddr) -> TlsSupport,
) -> Vec<Upstream> {
    // Members on different hosts may all advertise localhost, which here would lead back to this member.
    let is_own = |address: &SocketAddr| {
        let is_local = address.ip().is_loopback() || address.ip().is_unspecified();
        own.iter().any(|own| {
            let is_any = own.ip().is_unspecified() || address.ip().is_unspecified();
            own.port() == address.port() && (own.ip() == address.ip() || (is_any && is_local))
        })
    };
    let mut upstreams = Vec::new();
    for url in urls.iter().filter(|url| !url.is_unix()) {
        let found = (url.host.as_str(), url.port.unwrap_or(0)).to_socket_addrs();
        let addresses = found
            .into_iter()
            .flatten()
            .filter(|address| !is_own(address));
        upstreams.extend(addresses.map(|address| Upstream {
            address,
            tls: url.is_secure().then(|| inspect(url, address)),
        }));
    }
    upstreams
}

/// The open sockets, tracked so that they can be closed when forwarding ends.
#[derive(Default)]
pub(super) struct OpenSockets(RefCell<Vec<Weak<Socket>>>);

impl OpenSockets {
    pub(super) fn add(&self, stream: Stream) -> Rc<Socket> {
        let socket = Rc::new(Socket::new(stream));
        let mut sockets = self.0.borrow_mut();
        if sockets.len() == sockets.capacity() {
            sockets.retain(|socket| socket.strong_count() > 0);
            let live = sockets.len();
            sockets.reserve(live);
        }
        sockets.push(Rc::downgrade(&socket));
        socket
    }

    pub(super) fn add_upstream(&self, stream: Stream) -> Rc<Socket> {
        let socket = self.add(stream);
        // Setting the timeout fails only on a closed connection, and the first read reports that.
        let _ = socket.set_user_timeout(TCP_USER_TIMEOUT);
        socket
    }

    pub(super) fn close_all(&self) {
        for socket in self.0.take().iter().filter_map(Weak::upgrade) {
            socket.shutdown(Shutdown::Both);
        }
    }
}

/// Connects to the first of these addresses that accepts, and copies data between it and the client until the connections close.
pub(super) async fn forward(arrival: Arrival, addresses: Vec<SocketAddr>, open: Rc<OpenSockets>) {
    let client = TransportStream::plain(open.add(arrival.stream));
    let connected =
        reactor::spawn_blocking(move || addresses.iter().find_map(|address| connect(address).ok()));
    let Some(stream) = connected.await else {
        return;
    };
    let server = TransportStream::plain(open.add_upstream(Stream::Tcp(stream)));
    copy_both_ways(&client, &server).await;
    drop(arrival.slot);
}

pub(super) async fn copy_both_ways(client: &TransportStream, server: &TransportStream) {
    let _ = futures_lite::future::try_zip(copy(client, server), copy(server, client)).await;
}

pub(super) fn connect(address: &SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(address, CONNECT_TIMEOUT)?;
    stream.set_nodelay(true)?;
    stream.set_nonblocking(true)?;
    Ok(stream)
}

async fn copy(from: &TransportStream, to: &TransportStream) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let count = from.read(&mut buffer).await?;
        if count == 0 {
            to.shutdown(Shutdown::Write);
            return Ok(());
        }
        to.write_all(&buffer[..count]).await?;
        reactor::yield_if_needed().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_does_not_forward_to_itself() {
        let urls = [
            "http://127.0.0.1:2379",
            "https://127.0.0.2:2379",
            "http://127.0.0.1:2",
        ];
        let urls = urls.map(|url| Url::parse(url).unwrap());
        let count =
            |own: &str| resolve(&urls, &[own.parse().unwrap()], |_, _| TlsSupport::default()).len();
        assert_eq!(count("127.0.0.1:2379"), 2);
        assert_eq!(count("[::]:2379"), 1);
        assert_eq!(count("127.0.0.1:9"), 3);
    }
}
