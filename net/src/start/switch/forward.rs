//! Forwards client connections to the members that can serve them during a migration, as a TCP proxy. TLS is not terminated, so
//! the serving member authenticates the client itself.

use crate::config::Url;
use crate::reactor;
use crate::transport::{
    Arrival, ListenAddress, Socket, Stream, Traffic, TransportStream, UrlListener,
};
use std::cell::RefCell;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::rc::{Rc, Weak};
use std::time::Duration;

/// The maximum number of client connections.
pub(super) const MAX_CLIENTS: usize = 8192;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// An upstream connection is dropped if sent data stays unacknowledged for this long.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(20);

const BUFFER_BYTES: usize = 16 << 10;

/// A client port of another member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Upstream {
    pub(super) address: SocketAddr,
    pub(super) is_secure: bool,
}

/// The limit on client connections. A forwarded connection takes two file descriptors, so a low descriptor limit reduces it.
pub(super) fn max_clients() -> usize {
    let descriptors = usize::try_from(reactor::raise_descriptor_limit()).unwrap_or(usize::MAX);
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

/// The upstream addresses that match this client's TLS mode, rotated by `turn` for round-robin.
pub(super) fn choose(upstreams: &[Upstream], arrival: &Arrival, turn: usize) -> Vec<SocketAddr> {
    // HTTP-only ports are never forwarded, because members do not advertise theirs.
    let fits = |upstream: &&Upstream| {
        upstream.is_secure == arrival.is_secure && arrival.traffic != Traffic::Http
    };
    let candidates = upstreams.iter().filter(fits);
    let mut addresses: Vec<SocketAddr> = candidates.map(|upstream| upstream.address).collect();
    let first = turn.checked_rem(addresses.len()).unwrap_or(0);
    addresses.rotate_left(first);
    addresses
}

/// Resolves URLs to addresses, leaving out the addresses of this member's `own` listeners. Blocks.
pub(super) fn resolve(urls: &[Url], own: &[SocketAddr]) -> Vec<Upstream> {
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
        let is_secure = url.is_secure();
        upstreams.extend(addresses.map(|address| Upstream { address, is_secure }));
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
    let socket = open.add(Stream::Tcp(stream));
    // Setting the timeout fails only on a closed connection, and the first read reports that.
    let _ = socket.set_user_timeout(TCP_USER_TIMEOUT);
    let server = TransportStream::plain(socket);
    let _ = futures_lite::future::try_zip(copy(&client, &server), copy(&server, &client)).await;
    drop(arrival.slot);
}

fn connect(address: &SocketAddr) -> io::Result<TcpStream> {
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
        let count = |own: &str| resolve(&urls, &[own.parse().unwrap()]).len();
        assert_eq!(count("127.0.0.1:2379"), 2);
        assert_eq!(count("[::]:2379"), 1);
        assert_eq!(count("127.0.0.1:9"), 3);
    }
}
