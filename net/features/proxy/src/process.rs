//! Process setup for the proxies: the open file limit, signals, listeners and systemd notification.

use reeve_log as log;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use tokio::net::TcpListener;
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

/// Waits for SIGTERM or SIGINT.
pub(crate) async fn wait_for_stop_signal() -> Result<(), String> {
    let listen = |kind| signal(kind).map_err(|error| format!("cannot wait for signals: {error}"));
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    let name = tokio::select! {
        _ = terminate.recv() => "terminated",
        _ = interrupt.recv() => "interrupt",
    };
    log::info!("received signal; shutting down", "signal" => name);
    Ok(())
}

/// Binds a listener. As in Go, an address without a host binds all interfaces.
pub(crate) async fn listen(address: &str) -> Result<TcpListener, String> {
    let mut bound = TcpListener::bind(with_host(address)).await;
    if address.starts_with(':')
        && bound
            .as_ref()
            .is_err_and(|error| error.kind() != io::ErrorKind::AddrInUse)
    {
        // The machine may not have IPv6.
        bound = TcpListener::bind(format!("0.0.0.0{address}")).await;
    }
    bound.map_err(|error| format!("listen tcp {address}: {error}"))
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
