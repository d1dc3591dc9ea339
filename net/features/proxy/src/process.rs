//! Process setup for the proxies: the open file limit, signals, listeners and systemd notification.

use reeve_platform::log;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{self, Ipv4Addr, Ipv6Addr};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use tokio::net::{TcpListener, lookup_host};
use tokio::signal::unix::{SignalKind, signal};

/// Raises the open file limit to the hard limit. Each connection uses one or two descriptors, and the usual soft limit is low.
pub(crate) fn raise_file_limit() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    Ok(setrlimit(Resource::Nofile, raised)?)
}

/// Catches SIGTERM and SIGINT from now on, and returns a future that waits for one. Call this before announcing readiness.
pub(crate) fn stop_signal() -> Result<impl Future<Output = ()>, String> {
    let listen = |kind| signal(kind).map_err(|error| format!("cannot wait for signals: {error}"));
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    Ok(async move {
        let name = tokio::select! {
            _ = terminate.recv() => "terminated",
            _ = interrupt.recv() => "interrupt",
        };
        log::info!("received signal; shutting down", "signal" => name);
    })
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

/// Notifies systemd that the proxy accepts connections (`Type=notify`).
pub(crate) fn notify_systemd_ready() {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    let path = path.to_string_lossy();
    let sent = (|| {
        let address = match path.strip_prefix('@') {
            Some(name) => SocketAddr::from_abstract_name(name)?,
            None => SocketAddr::from_pathname(&*path)?,
        };
        UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address)
    })();
    if let Err(error) = sent {
        log::warn!("failed to notify systemd for readiness", "error" => error.to_string());
    }
}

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
