//! The port that serves only metrics and health checks (`--listen-metrics-urls`). It opens as soon as the member has loaded its
//! data, so that monitoring also works while the member waits for its cluster.

use super::server::{Server, ServerOptions};
use crate::protocols::endpoints::Endpoints;
use crate::protocols::grpc::Router;
use crate::protocols::http2::Limits;
use crate::runtime::reactor::{self, Capacity, MailboxReceiver, mailbox};
use crate::runtime::tls::Credentials;
use crate::runtime::transport::{Acceptor, Arrival, ListenAddress, Placement, UrlListener};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The limit on concurrent connections. It is small because their descriptors do not count towards the client connection limit.
const MAX_CONNECTIONS: usize = 64;

/// How long requests in flight may take to finish at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(100);

/// A metrics port that is bound but not served yet.
#[derive(Debug)]
pub(crate) struct MetricsPort {
    listeners: Vec<UrlListener>,
    limits: Limits,
    credentials: Arc<Credentials>,
}

/// A metrics port that is being served.
pub(crate) struct OpenMetricsPort {
    acceptors: Vec<reactor::Task<()>>,
    server: Rc<Server>,
    _serving: reactor::Task<()>,
}

impl MetricsPort {
    pub(crate) fn new(
        listeners: Vec<UrlListener>,
        limits: Limits,
        credentials: Arc<Credentials>,
    ) -> Self {
        MetricsPort {
            listeners,
            limits,
            credentials,
        }
    }

    /// Starts serving `endpoints` on the current reactor.
    pub(crate) fn open(self, reactor: usize, endpoints: Endpoints) -> io::Result<OpenMetricsPort> {
        let is_secure = self.listeners.iter().any(|listener| listener.is_secure);
        let server = Server::new(ServerOptions {
            reactor,
            limits: self.limits,
            router: Router::default(),
            endpoints,
            credentials: is_secure.then_some(self.credentials),
        });
        let (sender, arrivals): (_, MailboxReceiver<Arrival>) = mailbox(Capacity {
            system: 1,
            client: MAX_CONNECTIONS,
        });
        let placement = Placement::new(vec![sender], MAX_CONNECTIONS);
        let mut acceptors = Vec::new();
        for listener in self.listeners {
            let (address, is_secure) = (listener.listener.address()?, listener.is_secure);
            let acceptor = Acceptor::new(listener, placement.clone());
            acceptors.push(reactor::spawn(acceptor.run()));
            crate::info!("serving metrics", "address" => url(&address, is_secure));
        }
        Ok(OpenMetricsPort {
            acceptors,
            _serving: reactor::spawn(Rc::clone(&server).run(arrivals)),
            server,
        })
    }
}

impl OpenMetricsPort {
    /// Closes the listeners and all connections.
    pub(crate) async fn close(self) {
        for acceptor in self.acceptors {
            acceptor.cancel().await;
        }
        self.server.stop(SHUTDOWN_GRACE).await;
    }
}

fn url(address: &ListenAddress, is_secure: bool) -> String {
    let scheme = match (address, is_secure) {
        (ListenAddress::Tcp(_), false) => "http",
        (ListenAddress::Tcp(_), true) => "https",
        (ListenAddress::Unix(_), false) => "unix",
        (ListenAddress::Unix(_), true) => "unixs",
    };
    format!("{scheme}://{address}")
}
