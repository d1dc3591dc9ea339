//! Stop signals and listeners on tokio.

use reeve_platform::log;
use reeve_platform::signals::{StopSignals, log_stop_signal};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{self, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsFd as _;
use std::time::Duration;
use tokio::net::unix::pipe;
use tokio::net::{TcpListener, lookup_host};

/// Waits for SIGTERM or SIGINT. They are blocked, so one that arrives before the call is not lost.
pub(crate) async fn stop_signal() {
    match receive_stop_signal().await {
        Ok(signal) => log_stop_signal(signal),
        Err(error) => {
            log::error!("failed to wait for signals; shutting down", "error" => error.to_string())
        }
    }
}

async fn receive_stop_signal() -> io::Result<i32> {
    let signals = StopSignals::open()?;
    // Unlike `AsyncFd`, a pipe's receiver watches a descriptor without `unsafe`.
    let watched = pipe::Receiver::from_owned_fd_unchecked(signals.as_fd().try_clone_to_owned()?)?;
    loop {
        watched.readable().await?;
        match watched.try_io(|| signals.take()?.ok_or(io::ErrorKind::WouldBlock.into())) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            received => return received,
        }
    }
}

/// Binds a listener as Go does: a wildcard address, or none, accepts both IPv4 and IPv6, and a host name prefers its IPv4 address.
pub(crate) async fn listen(address: &str) -> Result<TcpListener, String> {
    let bound = async {
        let resolved = lookup_host(with_host(address)).await?;
        let chosen = resolved.min_by_key(net::SocketAddr::is_ipv6);
        let chosen = chosen.ok_or(io::ErrorKind::AddrNotAvailable)?;
        if !chosen.ip().is_unspecified() {
            return bind(chosen);
        }
        match bind((Ipv6Addr::UNSPECIFIED, chosen.port()).into()) {
            // The machine may not have IPv6.
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
                bind((Ipv4Addr::UNSPECIFIED, chosen.port()).into())
            }
            bound => bound,
        }
    };
    let bound = bound.await;
    bound.map_err(|error| format!("listen tcp {address}: {error}"))
}

fn bind(address: net::SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    // The kernel reduces this to `net.core.somaxconn`.
    socket.listen(i32::MAX)?;
    TcpListener::from_std(socket.into())
}

/// Completes `:port` with the wildcard address.
pub(crate) fn with_host(address: &str) -> String {
    if address.starts_with(':') {
        format!("[::]{address}")
    } else {
        address.to_owned()
    }
}

/// Delay after a failed accept. The usual cause is running out of file descriptors, which closing connections will free.
pub(crate) const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_wildcard_address_accepts_both_ip_versions() {
        let has_ipv6 = net::TcpListener::bind("[::1]:0").is_ok();
        for address in ["0.0.0.0:0", "[::]:0", ":0"] {
            let listener = listen(address).await.unwrap();
            let port = listener.local_addr().unwrap().port();
            net::TcpStream::connect(("127.0.0.1", port)).unwrap();
            assert_eq!(net::TcpStream::connect(("::1", port)).is_ok(), has_ipv6);
        }
    }
}
