//! What surrounds the proxies: open files, signals, the service manager.

use reeve_log as log;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

/// Each connection takes one or two files, and the limit that shells give is low: as many as are allowed are taken.
pub(crate) fn raise_file_limit() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    Ok(setrlimit(Resource::Nofile, raised)?)
}

/// Waits for a signal that ends the process.
pub(crate) async fn asked_to_stop() -> Result<(), String> {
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

/// Takes connections at an address; without a host in it at all of this machine, as in Go.
pub(crate) async fn listen(address: &str) -> Result<TcpListener, String> {
    let mut bound = TcpListener::bind(with_host(address)).await;
    if address.starts_with(':')
        && bound
            .as_ref()
            .is_err_and(|it| it.kind() != io::ErrorKind::AddrInUse)
    {
        // A machine may have no IPv6.
        bound = TcpListener::bind(format!("0.0.0.0{address}")).await;
    }
    bound.map_err(|error| format!("listen tcp {address}: {error}"))
}

/// An address for those who need a host in it.
pub(crate) fn with_host(address: &str) -> String {
    match address.starts_with(':') {
        true => format!("[::]{address}"),
        false => address.to_owned(),
    }
}

/// After a failure to accept, which is mostly a lack of files: some time for others to end.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Tells the service manager that connections are taken (`Type=notify` of systemd).
pub(crate) fn tell_ready() {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    let path = path.to_string_lossy();
    let told = (|| {
        let address = match path.strip_prefix('@') {
            Some(name) => SocketAddr::from_abstract_name(name)?,
            None => SocketAddr::from_pathname(&*path)?,
        };
        UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address)
    })();
    if let Err(error) = told {
        log::warn!("failed to notify systemd for readiness", "error" => error.to_string());
    }
}
