//! Reports the server's state to systemd.

use reeve_platform::systemd::{self, READY};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Asks systemd to extend the startup timeout by one minute.
const EXTEND_TIMEOUT: &str = "EXTEND_TIMEOUT_USEC=60000000";

const EXTEND_INTERVAL: Duration = Duration::from_secs(10);

/// The server is shutting down.
pub(super) const STOPPING: &str = "STOPPING=1";

static IS_READY: AtomicBool = AtomicBool::new(false);

/// Whether systemd waits for this member. For an embedded member, it waits for the program around it.
fn is_supervised() -> bool {
    systemd::is_listening() && !crate::runtime::scope::is_embedded()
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
    if !is_supervised() {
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
    if is_supervised() {
        systemd::notify(state);
    }
}
