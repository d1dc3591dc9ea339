//! What one reactor serves to clients.

use super::connection;
use super::encryption::TlsAcceptor;
use crate::endpoints::Endpoints;
use crate::grpc::Router;
use crate::http2::Limits;
use crate::reactor::{self, MailboxReceiver};
use crate::tls::Credentials;
use crate::transport::{Arrival, Connections};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Connections that one turn takes in.
const ARRIVALS_PER_TURN: usize = 64;

/// What a reactor serves, and to whom.
#[derive(Debug)]
pub struct ServerOptions {
    /// Index of the reactor.
    pub reactor: usize,
    /// Limits of each connection.
    pub limits: Limits,
    /// The methods.
    pub router: Router,
    /// What operators ask.
    pub endpoints: Endpoints,
    /// What it shows to clients over TLS, if it listens for them.
    pub credentials: Option<Arc<Credentials>>,
}

/// What one reactor serves to the clients whose connections live on it.
#[derive(Debug)]
pub struct Server {
    pub(super) reactor: usize,
    pub(super) limits: Rc<Limits>,
    pub(super) router: Rc<Router>,
    pub(super) endpoints: Endpoints,
    pub(super) encryption: Option<Rc<TlsAcceptor>>,
    pub(super) connections: Rc<Connections>,
}

impl Server {
    /// A server without connections; call it on its reactor.
    pub fn new(options: ServerOptions) -> Rc<Server> {
        Rc::new(Server {
            reactor: options.reactor,
            limits: Rc::new(options.limits),
            router: Rc::new(options.router),
            endpoints: options.endpoints,
            encryption: options.credentials.map(TlsAcceptor::new),
            connections: Connections::new(),
        })
    }

    /// Serves the connections that arrive, for ever. Also runs the timers of all of them.
    pub async fn run(self: Rc<Self>, mut arrivals: MailboxReceiver<Arrival>) {
        self.connections.run();
        if let Some(v2) = &self.endpoints.v2 {
            v2.start_expiry(&self.router, self.reactor);
        }
        loop {
            arrivals.ready().await;
            arrivals.drain(ARRIVALS_PER_TURN, |_, arrival| {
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

    /// Tells every client to go elsewhere, waits up to `grace` for the requests that run, then ends the rest.
    pub async fn stop(&self, grace: Duration) {
        self.connections.stop(grace).await;
    }
}
