//! Listening TCP and Unix sockets.

use crate::runtime::simulation::{self, SimulatedSocket};
use rustix::io::Errno;
use socket2::{Domain, Protocol, SockAddr, Type};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::{fmt, io};

/// The `listen` backlog: the number of established connections that may wait to be accepted.
const BACKLOG: i32 = 4096;

/// An address to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ListenAddress {
    /// A TCP address. With port 0, the kernel chooses a port.
    Tcp(SocketAddr),
    /// A Unix socket at a path.
    Unix(PathBuf),
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListenAddress::Tcp(address) => address.fmt(to),
            ListenAddress::Unix(path) => path.display().fmt(to),
        }
    }
}

/// Why a listener cannot be bound.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BindError {
    /// Another process is listening on the address.
    #[error(
        "listen {address}: address already in use. Stop the process that listens there (etcd or another reeve), or \
         choose another address with --listen-client-urls, --listen-peer-urls or --listen-metrics-urls"
    )]
    InUse {
        /// The address.
        address: ListenAddress,
    },
    /// Any other error.
    #[error("listen {address}: {source}")]
    Other {
        /// The address.
        address: ListenAddress,
        /// The operating system's error.
        source: io::Error,
    },
}

/// The protocols that a listener serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Traffic {
    /// Both gRPC and HTTP.
    #[default]
    Any,
    /// Only gRPC.
    Grpc,
    /// Only HTTP.
    Http,
}

impl Traffic {
    /// The name that etcd logs.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Traffic::Any => "grpc+http",
            Traffic::Grpc => "grpc",
            Traffic::Http => "http",
        }
    }
}

/// A listener with the settings of its URL.
#[derive(Debug)]
pub(crate) struct UrlListener {
    /// The socket.
    pub(crate) listener: Listener,
    /// Whether its connections use TLS.
    pub(crate) is_secure: bool,
    /// The protocols that it serves.
    pub(crate) traffic: Traffic,
}

/// A bound, listening socket.
#[derive(Debug)]
pub(crate) enum Listener {
    /// TCP.
    Tcp(TcpListener),
    /// A Unix socket and its path.
    Unix(UnixListener, PathBuf),
    /// A listener of a simulated process.
    Simulated(SimulatedSocket),
}

impl Listener {
    /// Binds and listens.
    ///
    /// `SO_REUSEPORT` is set only if `reuse_port` is true. It is off by default because a second server on the same port should
    /// fail to start, and because the kernel's hashing would distribute a few long-lived connections unevenly. `SO_REUSEADDR` is
    /// always set, as in Go; on Linux it only allows a restart while old connections are in `TIME_WAIT`.
    pub(crate) fn bind(address: &ListenAddress, reuse_port: bool) -> Result<Listener, BindError> {
        let bound = match address {
            ListenAddress::Tcp(at) => {
                if let Some(host) = simulation::host() {
                    let socket = SimulatedSocket::new(host.listen(at.port()));
                    return Ok(Listener::Simulated(socket));
                }
                bind_tcp(*at, |at| bind_family(at, reuse_port)).map(Listener::Tcp)
            }
            ListenAddress::Unix(path) => {
                bind_unix(path).map(|listener| Listener::Unix(listener, path.clone()))
            }
        };
        bound.map_err(|source| {
            let address = address.clone();
            if source.kind() == io::ErrorKind::AddrInUse {
                BindError::InUse { address }
            } else {
                BindError::Other { address, source }
            }
        })
    }

    /// The address that it is bound to, with the port that the kernel chose.
    pub(crate) fn address(&self) -> io::Result<ListenAddress> {
        match self {
            Listener::Tcp(listener) => listener.local_addr().map(ListenAddress::Tcp),
            Listener::Unix(_, path) => Ok(ListenAddress::Unix(path.clone())),
            Listener::Simulated(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

impl AsFd for Listener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Listener::Tcp(listener) => listener.as_fd(),
            Listener::Unix(listener, _) => listener.as_fd(),
            Listener::Simulated(listener) => listener.as_fd(),
        }
    }
}

impl AsRawFd for Listener {
    fn as_raw_fd(&self) -> RawFd {
        self.as_fd().as_raw_fd()
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Listener::Unix(_, path) = self {
            // Best effort: the next start replaces a stale socket file anyway.
            let _ = std::fs::remove_file(path);
        }
    }
}

/// Binds a TCP address. As in Go, and therefore in etcd, `0.0.0.0` and `[::]` both mean every address family that the machine
/// supports.
fn bind_tcp<T>(address: SocketAddr, bind: impl Fn(SocketAddr) -> io::Result<T>) -> io::Result<T> {
    if !address.ip().is_unspecified() {
        return bind(address);
    }
    match bind((Ipv6Addr::UNSPECIFIED, address.port()).into()) {
        Err(error) if is_without_ipv6(&error) => {
            bind((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        done => done,
    }
}

/// Whether the error means that IPv6 is unsupported or disabled.
fn is_without_ipv6(error: &io::Error) -> bool {
    let code = error.raw_os_error().map(Errno::from_raw_os_error);
    matches!(code, Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL))
}

fn bind_family(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    let socket = socket2::Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_reuse_address(true)?;
    if reuse_port {
        socket.set_reuse_port(true)?;
    }
    if address.is_ipv6() {
        // `[::]` also accepts IPv4; any other IPv6 address does not.
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&SockAddr::from(address))?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Binds a Unix socket, replacing a stale one that a dead server has left.
fn bind_unix(path: &PathBuf) -> io::Result<UnixListener> {
    let listener = match UnixListener::bind(path) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            if std::os::unix::net::UnixStream::connect(path).is_ok() {
                return Err(error);
            }
            std::fs::remove_file(path)?;
            UnixListener::bind(path)?
        }
        other => other?,
    };
    listener.set_nonblocking(true)?;
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_wildcard_falls_back_to_ipv4() {
        let without_ipv6 = |address: SocketAddr| match address {
            SocketAddr::V4(_) => Ok(address.to_string()),
            SocketAddr::V6(_) => Err(Errno::AFNOSUPPORT.into()),
        };
        let bind = |address: &str| bind_tcp(address.parse().unwrap(), without_ipv6);
        assert_eq!(bind("[::]:1").unwrap(), "0.0.0.0:1");
        assert_eq!(bind("0.0.0.0:1").unwrap(), "0.0.0.0:1");
        assert!(bind("[::1]:1").is_err());
    }
}
