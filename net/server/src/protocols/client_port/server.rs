//! The client-facing server of one reactor.

use super::connection;
use super::encryption::TlsAcceptor;
use crate::protocols::endpoints::Endpoints;
use crate::protocols::grpc::Router;
use crate::protocols::http2::Limits;
use crate::runtime::reactor::{self, MailboxReceiver, Signal};
use crate::runtime::tls::Credentials;
use crate::runtime::transport::{Arrival, Connections};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// The number of new connections that are started before the task may yield.
const CONNECTIONS_PER_TURN: usize = 64;

/// How often a shutdown checks its progress.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Endless streams are served for at least this long after a shutdown begins. A client can start calls until the second GOAWAY, and
/// many clients open a keepalive stream for a single renewal.
const MIN_DRAIN_TIME: Duration = Duration::from_millis(300);

/// How long endless streams get to send their last messages, even if the grace period is over.
const LAST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long their clients then get to close the connections.
const LINGER: Duration = Duration::from_secs(1);

/// The configuration of a [`Server`].
#[derive(Debug)]
pub(crate) struct ServerOptions {
    /// Index of the reactor.
    pub(crate) reactor: usize,
    /// Limits of each connection.
    pub(crate) limits: Limits,
    /// The gRPC methods.
    pub(crate) router: Router,
    /// The operational HTTP endpoints, such as `/health` and `/metrics`.
    pub(crate) endpoints: Endpoints,
    /// The server's certificate and trusted CAs, if any listener uses TLS.
    pub(crate) credentials: Option<Arc<Credentials>>,
}

/// Serves the client connections of one reactor.
#[derive(Debug)]
pub(crate) struct Server {
    pub(super) reactor: usize,
    pub(super) limits: Rc<Limits>,
    pub(super) router: Rc<Router>,
    pub(super) endpoints: Endpoints,
    pub(super) encryption: Option<Rc<TlsAcceptor>>,
    pub(super) connections: Rc<Connections>,
    stopping: Signal,
}

impl Server {
    /// Creates a server without connections. Must be called on its reactor.
    pub(crate) fn new(options: ServerOptions) -> Rc<Server> {
        Rc::new(Server {
            reactor: options.reactor,
            limits: Rc::new(options.limits),
            router: Rc::new(options.router),
            endpoints: options.endpoints,
            encryption: options.credentials.map(TlsAcceptor::new),
            connections: Connections::new(),
            stopping: Signal::default(),
        })
    }

    /// Serves incoming connections and checks their deadlines. Never returns.
    pub(crate) async fn run(self: Rc<Self>, mut arrivals: MailboxReceiver<Arrival>) {
        self.connections.run();
        let server = Rc::clone(&self);
        let expiry = async move {
            if let Some(v2) = &server.endpoints.v2 {
                let expiry = v2.expire_keys(&server.router, server.reactor);
                futures_lite::future::or(server.stopping.wait(), expiry).await;
            }
        };
        reactor::spawn(expiry).detach();
        loop {
            arrivals.ready().await;
            arrivals.drain(CONNECTIONS_PER_TURN, |_, arrival| {
                if !self.connections.is_draining() {
                    let server = Rc::clone(&self);
                    reactor::spawn(connection::serve(server, arrival)).detach();
                }
            });
            reactor::yield_if_needed().await;
        }
    }

    /// The number of connections.
    pub(crate) fn connections(&self) -> usize {
        self.connections.count()
    }

    /// Drains all connections, waits up to `grace` for requests in flight, then closes the remaining connections.
    pub(crate) async fn stop(&self, grace: Duration) {
        self.stop_together(grace, &AtomicUsize::new(0), 1).await;
    }

    /// Like [`stop`](Self::stop), for one of several `servers`. `drained` counts those that have no finite call left.
    ///
    /// Endless streams are served as long as any finite call delays the exit. The listeners are closed, so a client with one
    /// endpoint could not reopen its stream, and would miss events or lose its leases.
    pub(crate) async fn stop_together(
        &self,
        grace: Duration,
        drained: &AtomicUsize,
        servers: usize,
    ) {
        self.stopping.raise();
        self.connections.drain();
        let end = Instant::now() + grace;
        let endless = || self.router.endless_streams();
        if endless() > 0 {
            reactor::sleep(MIN_DRAIN_TIME).await;
        }
        poll_until(end, || self.connections.open_calls() <= endless()).await;
        drained.fetch_add(1, Ordering::AcqRel);
        poll_until(end, || drained.load(Ordering::Acquire) >= servers).await;

        // A lease renewal in flight gets the same grace period as any other request.
        self.end_endless_streams();
        let streams_end = end.max(Instant::now() + LAST_MESSAGE_TIMEOUT);
        poll_until(streams_end, || endless() == 0).await;

        let now = Instant::now();
        let end = end.clamp(now + POLL_INTERVAL, now + LINGER);
        poll_until(end, || self.connections.count() == 0).await;
        self.connections.close();
        // Give the connections' tasks time to notice and close their sockets.
        reactor::sleep(POLL_INTERVAL).await;
    }

    /// Ends the watch, keepalive and other endless streams, including those that start later.
    pub(crate) fn end_endless_streams(&self) {
        if let Some(on_shutdown) = &self.router.on_shutdown {
            on_shutdown();
        }
    }
}

async fn poll_until(deadline: Instant, is_done: impl Fn() -> bool) {
    while !is_done() && Instant::now() < deadline {
        reactor::sleep(POLL_INTERVAL).await;
    }
}
