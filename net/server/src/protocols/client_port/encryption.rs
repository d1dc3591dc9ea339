//! TLS handshakes on the client port.

use crate::runtime::reactor::{self, Background};
use crate::runtime::tls::Credentials;
use crate::runtime::transport::{
    Rejections, RemoteAddress, Socket, Supervised, TlsStream, TransportStream,
};
use std::cell::Cell;
use std::io;
use std::net::Shutdown;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The CPU time that handshakes get on a busy reactor, in thousandths of the time used by other tasks. This keeps a flood of new
/// connections from delaying established ones.
const HANDSHAKE_SHARES: usize = 200;

/// How often the certificate files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// How long a rejected client has to read the TLS alert before its connection is closed.
const LINGER: Duration = Duration::from_millis(500);

/// Tells a browser or curl what a TLS alert cannot. The first sentence is that of Go's HTTP server.
const HTTPS_REQUIRED: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: 62\r\n\r\n\
    Client sent an HTTP request to an HTTPS server. Use https://.\n";

/// Performs the TLS handshakes of one reactor's client connections.
#[derive(Debug)]
pub(super) struct TlsAcceptor {
    pub(super) credentials: Arc<Credentials>,
    /// When this reactor last checked the files. Their contents are shared by the whole process.
    checked_at: Cell<Option<Instant>>,
    handshakes: Background,
    rejections: Rejections,
}

impl TlsAcceptor {
    /// Must be called on the reactor that uses it.
    pub(super) fn new(credentials: Arc<Credentials>) -> Rc<Self> {
        Rc::new(TlsAcceptor {
            credentials,
            checked_at: Cell::default(),
            handshakes: Background::new(HANDSHAKE_SHARES),
            rejections: Rejections::default(),
        })
    }

    /// Whether the common name of a client certificate identifies the user.
    pub(super) fn authenticates_clients(&self) -> bool {
        self.credentials.authenticates_clients()
    }

    /// Performs the handshake. Returns `None` if it fails, after logging the cause and sending an alert to the client.
    pub(super) async fn tls_handshake(
        self: &Rc<Self>,
        socket: Rc<Socket>,
        remote: &RemoteAddress,
        handshake: &Rc<Handshake>,
    ) -> Option<TransportStream> {
        let (this, remote, handshake) = (Rc::clone(self), remote.clone(), Rc::clone(handshake));
        let accepting = async move { this.accept(socket, &remote, &handshake).await };
        self.handshakes.spawn(accepting).await
    }

    async fn accept(
        &self,
        socket: Rc<Socket>,
        remote: &RemoteAddress,
        handshake: &Handshake,
    ) -> Option<TransportStream> {
        // Do no work until the client sends data.
        socket.readable().await.ok()?;
        if !handshake.begin() {
            return None;
        }
        if socket.starts_with_http1() {
            // The handshake below fails and logs the rejection, whether or not this arrives.
            let _ = socket.try_write(HTTPS_REQUIRED);
        }
        self.reload_if_due().await;
        let stream = match self.credentials.last_valid_server_session() {
            Ok(session) => TlsStream::accepted(socket, session),
            Err(error) => {
                self.rejections.report("client", remote, "", &error);
                return None;
            }
        };
        match stream.handshake().await {
            Ok(()) => Some(TransportStream::encrypted(stream)),
            Err(error) => {
                if error.kind() == io::ErrorKind::InvalidData {
                    let name = stream.server_name().unwrap_or_default();
                    let error = error.to_string();
                    self.rejections.report("client", remote, &name, &error);
                }
                futures_lite::future::or(stream.linger(), async {
                    reactor::sleep(LINGER).await;
                })
                .await;
                None
            }
        }
    }

    /// Reloads changed files on a blocking thread.
    async fn reload_if_due(&self) {
        let now = Instant::now();
        let is_recent = |checked_at| now.duration_since(checked_at) < RELOAD_INTERVAL;
        if !self.checked_at.get().is_some_and(is_recent) {
            let credentials = Arc::clone(&self.credentials);
            reactor::spawn_blocking(move || credentials.refresh()).await;
            self.checked_at.set(Some(now));
        }
    }
}

/// A connection whose handshake has not finished.
pub(super) struct Handshake {
    socket: Rc<Socket>,
    timeout: Duration,
    deadline: Cell<Instant>,
}

impl Handshake {
    /// Tracks a new handshake. The connection is closed after `timeout`, or when the server stops.
    pub(super) fn new(socket: &Rc<Socket>, timeout: Duration) -> Rc<Self> {
        let now = Instant::now();
        Rc::new(Handshake {
            socket: Rc::clone(socket),
            timeout,
            deadline: Cell::new(now.checked_add(timeout).unwrap_or(now)),
        })
    }

    /// Restarts the timeout when the handshake starts running, so that time spent queued during a reconnect storm does not count.
    /// Returns false if the handshake has already timed out, so that no CPU time is wasted on it.
    fn begin(&self) -> bool {
        let now = Instant::now();
        let is_open = now < self.deadline.get();
        if is_open {
            self.deadline
                .set(now.checked_add(self.timeout).unwrap_or(now));
        }
        is_open
    }

    /// A handle for the reactor's deadline checks.
    pub(super) fn supervised(this: &Rc<Self>) -> Weak<dyn Supervised> {
        Rc::downgrade(this) as Weak<dyn Supervised>
    }
}

impl Supervised for Handshake {
    fn tick(&self, now: Instant, sweep: bool) {
        if sweep && now >= self.deadline.get() {
            self.close();
        }
    }

    fn drain(&self) {
        self.close();
    }

    fn close(&self) {
        self.socket.shutdown(Shutdown::Both);
    }
}
