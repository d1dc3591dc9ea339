//! The handshake of TLS with clients.

use crate::reactor::{self, Background};
use crate::tls::{Credentials, ServerSettings};
use crate::transport::{Rejections, RemoteAddress, Socket, Supervised, TlsStream, TransportStream};
use std::cell::{Cell, RefCell};
use std::io;
use std::net::Shutdown;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The part of a reactor's time that handshakes may take while its clients need it too, in thousandths of what the rest
/// has: whoever connects over and over must not hold up those who are connected.
const HANDSHAKE_SHARES: usize = 200;

/// Files of certificates are looked at again after so long.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// A client that was refused hears so, or is dropped after this time.
const LINGER: Duration = Duration::from_millis(500);

/// What one reactor encrypts its clients' connections with.
#[derive(Debug)]
pub(super) struct TlsAcceptor {
    credentials: Arc<Credentials>,
    /// What the files said when they were last looked at.
    current: RefCell<Option<Current>>,
    handshakes: Background,
    rejections: Rejections,
}

#[derive(Clone, Debug)]
struct Current {
    settings: ServerSettings,
    checked: Instant,
}

impl TlsAcceptor {
    /// On the executor of this thread.
    pub(super) fn new(credentials: Arc<Credentials>) -> Rc<Self> {
        Rc::new(TlsAcceptor {
            credentials,
            current: RefCell::default(),
            handshakes: Background::new(HANDSHAKE_SHARES),
            rejections: Rejections::default(),
        })
    }

    /// Whether the name in a client's certificate tells who it is.
    pub(super) fn authenticates_clients(&self) -> bool {
        self.credentials.authenticates_clients()
    }

    /// Makes a connection one of TLS; `None` if the two do not come together, which the log and the client are told.
    pub(super) async fn encrypt(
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
        // To connect alone costs nothing.
        socket.readable().await.ok()?;
        if !handshake.begin() {
            return None;
        }
        let session = match self.settings().await {
            Ok(settings) => settings.session(),
            Err(error) => Err(error),
        };
        let stream = match session {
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

    /// What the files say. They are read by a thread that may wait. If they cannot be used, as in the middle of an
    /// exchange, what they said before goes on to hold.
    async fn settings(&self) -> Result<ServerSettings, String> {
        let now = Instant::now();
        let known = self.current.borrow().clone();
        if let Some(known) = &known
            && now.duration_since(known.checked) < RELOAD_INTERVAL
        {
            return Ok(known.settings.clone());
        }
        let credentials = Arc::clone(&self.credentials);
        let read = reactor::spawn_blocking(move || credentials.server_settings()).await;
        let settings = match (read, known) {
            (Ok(settings), _) => settings,
            (Err(error), None) => return Err(error),
            (Err(error), Some(known)) => {
                if let Some(repeated) = self.rejections.tell(error.clone()) {
                    crate::warn!(
                        "changed TLS files cannot be used; keeping the previous ones",
                        "error" => error,
                        "repeated" => repeated,
                    );
                }
                known.settings
            }
        };
        *self.current.borrow_mut() = Some(Current {
            settings: settings.clone(),
            checked: now,
        });
        Ok(settings)
    }
}

/// A connection that has not ended its handshake.
pub(super) struct Handshake {
    socket: Rc<Socket>,
    timeout: Duration,
    deadline: Cell<Instant>,
}

impl Handshake {
    /// One that is cut off after `timeout`, or when the server stops.
    pub(super) fn new(socket: &Rc<Socket>, timeout: Duration) -> Rc<Self> {
        let now = Instant::now();
        Rc::new(Handshake {
            socket: Rc::clone(socket),
            timeout,
            deadline: Cell::new(now.checked_add(timeout).unwrap_or(now)),
        })
    }

    /// Its turn has come: the time that it has waited for others does not count, as when all clients come back at once. False
    /// if it was cut off before: signing for it would only take others' time.
    fn begin(&self) -> bool {
        let now = Instant::now();
        let is_open = now < self.deadline.get();
        if is_open {
            self.deadline
                .set(now.checked_add(self.timeout).unwrap_or(now));
        }
        is_open
    }

    /// For the server's list.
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
