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
use std::time::Duration;

/// The number of new connections that are started before the task may yield.
const CONNECTIONS_PER_TURN: usize = 64;

/// The configuration of a [`Server`].
#[derive(Debug)]
pub struct ServerOptions {
    /// Index of the reactor.
    pub reactor: usize,
    /// Limits of each connection.
    pub limits: Limits,
    /// The gRPC methods.
    pub router: Router,
    /// The operational HTTP endpoints, such as `/health` and `/metrics`.
    pub endpoints: Endpoints,
    /// The server's certificate and trusted CAs, if any listener uses TLS.
    pub credentials: Option<Arc<Credentials>>,
}

/// Serves the client connections of one reactor.
#[derive(Debug)]
pub struct Server {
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
    pub fn new(options: ServerOptions) -> Rc<Server> {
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
    pub async fn run(self: Rc<Self>, mut arrivals: MailboxReceiver<Arrival>) {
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
    pub fn connections(&self) -> usize {
        self.connections.count()
    }

    /// Drains all connections, waits up to `grace` for requests in flight, then closes the remaining connections.
    pub async fn stop(&self, grace: Duration) {
        self.stopping.raise();
        if let Some(on_shutdown) = &self.router.on_shutdown {
            on_shutdown();
        }
        self.connections.stop(grace).await;
    }
}
