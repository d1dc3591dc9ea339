//! Reports the server's state to systemd with the sd_notify(3) protocol: one datagram to the socket named in the environment.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The environment variable that names the socket.
const SOCKET: &str = "NOTIFY_SOCKET";

/// The server is ready for clients.
const READY: &str = "READY=1";

/// Asks systemd to extend the startup timeout by one minute.
const EXTEND_TIMEOUT: &str = "EXTEND_TIMEOUT_USEC=60000000";

const EXTEND_INTERVAL: Duration = Duration::from_secs(10);

/// The server is shutting down.
pub(super) const STOPPING: &str = "STOPPING=1";

static IS_READY: AtomicBool = AtomicBool::new(false);

/// The socket's name. An embedded member has none, because the variable is meant for the program around it.
fn socket() -> Option<OsString> {
    std::env::var_os(SOCKET)
        .filter(|name| !name.is_empty() && !crate::runtime::scope::is_embedded())
}

/// Reports that the server is ready for clients.
pub(super) fn ready() {
    IS_READY.store(true, Ordering::Release);
    systemd(READY);
}

/// Like [`ready`], for a caller that polls.
pub(super) fn ready_once() {
    if !IS_READY.load(Ordering::Acquire) {
        ready();
    }
}

/// Keeps systemd from timing out until [`ready`] is called. An import, a recovery or the wait for the other members can take longer
/// than the 90 s that etcd's units allow, and a restart would only begin it again.
pub(super) fn extend_timeout_until_ready() {
    if socket().is_none() {
        return;
    }
    let extend = || {
        loop {
            std::thread::sleep(EXTEND_INTERVAL);
            if IS_READY.load(Ordering::Acquire) {
                return;
            }
            systemd(EXTEND_TIMEOUT);
        }
    };
    let builder = std::thread::Builder::new().name("notify".to_owned());
    if let Err(error) = builder.spawn(extend) {
        crate::warn!("failed to extend systemd's startup timeout", "error" => error.to_string());
    }
}

/// Notifies systemd, if the socket is set. A failure is only logged.
pub(super) fn systemd(state: &str) {
    let Some(socket) = socket() else {
        return;
    };
    if let Err(error) = send(&socket, state) {
        crate::warn!(
            "failed to notify systemd",
            "socket" => socket.to_string_lossy().into_owned(),
            "state" => state,
            "error" => error.to_string(),
        );
    }
}

fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let from = UnixDatagram::unbound()?;
    from.set_nonblocking(true)?;
    from.send_to_addr(state.as_bytes(), &address).map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(manager: &UnixDatagram) -> String {
        let mut state = [0; 64];
        let length = manager.recv(&mut state).unwrap();
        String::from_utf8(state[..length].to_vec()).unwrap()
    }

    #[test]
    fn path_and_abstract_sockets_are_notified() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let manager = UnixDatagram::bind(&path).unwrap();
        send(path.as_os_str(), READY).unwrap();
        assert_eq!(received(&manager), "READY=1");
        let name = format!("reeve-test-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        let manager = UnixDatagram::bind_addr(&address).unwrap();
        send(OsStr::new(&format!("@{name}")), STOPPING).unwrap();
        assert_eq!(received(&manager), "STOPPING=1");
        drop((manager, folder));
        assert!(send(path.as_os_str(), READY).is_err());
    }
}
