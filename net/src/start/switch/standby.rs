//! The standby server, which runs during a migration from etcd until the member has a store. It serves the health endpoints, and
//! this member's election report on the peer port. While etcd has a quorum, it forwards client connections to etcd.

use super::forward::{self, OpenSockets, Upstream};
use super::survey::REPORT_HEADER;
use crate::client_port::{MetricsPort, Server, ServerOptions};
use crate::config::{Config, ETCD_VERSION, Url};
use crate::endpoints::{
    Check, Endpoints, Health, HealthRequest, HttpOptions, Source, SourceFuture, Versions,
};
use crate::grpc::{Router, Status};
use crate::http::{self, BodyStream, Handler, HandlerFuture, Request, Response};
use crate::http2::Limits;
use crate::reactor::{
    self, Capacity, MailboxReceiver, MailboxSender, Priority, Reactors, Task, mailbox,
};
use crate::start::binding::{bind_clients, bind_metrics, bind_peers};
use crate::start::launch::limits;
use crate::tls::Credentials;
use crate::transport::{
    Acceptor, Arrival, Connections, ListenAddress, Placement, TlsStream, Traffic, TransportStream,
    UrlListener,
};
use futures_lite::FutureExt as _;
use reeve_import::election::Report;
use std::future::ready;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const REASON: &str = "switching from etcd";

/// The maximum number of client connections. A forwarded connection takes two file descriptors, so a low descriptor limit reduces
/// this.
const MAX_CLIENTS: usize = 8192;
const MAX_PEERS: usize = 128;

/// The maximum lifetime of a connection to the peer port.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// State shared between the thread that runs the migration and the reactor (event loop thread) that serves the ports.
#[derive(Default)]
struct State {
    /// The election report as JSON; empty until the import is complete.
    report: Vec<u8>,
    upstreams: Vec<Upstream>,
    is_over: bool,
}

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<State>>);

impl Shared {
    fn get(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_forwarding(&self) -> bool {
        !self.get().upstreams.is_empty()
    }
}

/// Serves on all of the member's ports until it is dropped.
pub(super) struct Standby {
    shared: Shared,
    own_addresses: Vec<SocketAddr>,
    reactors: Option<Reactors>,
}

/// The reactor's settings and credentials.
struct Setup {
    shared: Shared,
    limits: Limits,
    options: HttpOptions,
    client_credentials: Option<Arc<Credentials>>,
    peer_credentials: Arc<Credentials>,
}

impl Standby {
    pub(super) fn start(
        config: &Config,
        peer_credentials: &Arc<Credentials>,
    ) -> Result<Self, String> {
        let credentials = Credentials::for_clients(config)?;
        let clients = bind_clients(config).map_err(|error| error.to_string())?;
        let peers = bind_peers(config).map_err(|error| error.to_string())?;
        let metrics = bind_metrics(config).map_err(|error| error.to_string())?;
        let metrics = MetricsPort::new(metrics, limits(config), Arc::clone(&credentials));
        let address = |client: &UrlListener| match client.listener.address() {
            Ok(ListenAddress::Tcp(address)) => Some(address),
            _ => None,
        };
        let own_addresses = clients.iter().filter_map(address).collect();
        let shared = Shared::default();
        let setup = Setup {
            shared: shared.clone(),
            limits: limits(config),
            options: HttpOptions {
                only_observes: true,
                ..HttpOptions::new(config)
            },
            client_credentials: clients
                .iter()
                .any(|client| client.is_secure)
                .then_some(credentials),
            peer_credentials: Arc::clone(peer_credentials),
        };
        let parts = Arc::new(Mutex::new(Some((setup, clients, peers, metrics))));
        let reactors = Reactors::start(1, move |_| {
            let parts = parts.lock().ok().and_then(|mut parts| parts.take());
            async move {
                if let Some((setup, clients, peers, metrics)) = parts {
                    serve(Rc::new(setup), clients, peers, metrics).await;
                }
            }
        });
        Ok(Standby {
            shared,
            own_addresses,
            reactors: Some(reactors.map_err(|error| error.to_string())?),
        })
    }

    /// Sets the election report that peers see, and the etcd URLs to which new client connections are forwarded. Returns whether
    /// clients are forwarded. Blocks.
    pub(super) fn publish(&self, report: &Report, etcd_urls: &[Url]) -> bool {
        let upstreams = forward::resolve(etcd_urls, &self.own_addresses);
        let mut state = self.shared.get();
        state.report = serde_json::to_vec(report).unwrap_or_default();
        state.upstreams = upstreams;
        !state.upstreams.is_empty()
    }
}

impl Drop for Standby {
    /// Closes all connections and frees the ports.
    fn drop(&mut self) {
        self.shared.get().is_over = true;
        if let Some(Err(error)) = self.reactors.take().map(Reactors::join) {
            crate::warn!("the standby server failed", "error" => error.to_string());
        }
    }
}

async fn serve(
    setup: Rc<Setup>,
    clients: Vec<UrlListener>,
    peers: Vec<UrlListener>,
    metrics: MetricsPort,
) {
    let metrics = metrics.open(0, setup.endpoints().for_metrics());
    let descriptors = usize::try_from(reactor::raise_descriptor_limit()).unwrap_or(usize::MAX);
    let (mut acceptors, open) = (Vec::new(), Rc::new(OpenSockets::default()));
    let mut clients = accept(clients, MAX_CLIENTS.min(descriptors / 3), &mut acceptors);
    let mut peers = accept(peers, MAX_PEERS, &mut acceptors);
    let (mut local, connections) = (LocalServer::start(&setup), Connections::new());
    let (mut turn, mut was_forwarding) = (0, false);
    while !setup.shared.get().is_over {
        let is_forwarding = setup.shared.is_forwarding();
        if is_forwarding && !was_forwarding {
            // Close the connections whose requests were being rejected locally, so that their clients reconnect and are forwarded.
            let old = std::mem::replace(&mut local, LocalServer::start(&setup));
            old.server.stop(POLL_INTERVAL).await;
        }
        was_forwarding = is_forwarding;
        clients.drain(MAX_CLIENTS, |_, arrival| {
            turn += 1;
            let addresses = setup.upstreams_for(&arrival, turn);
            if addresses.is_empty() {
                local.serve(arrival);
            } else {
                reactor::spawn(forward::forward(arrival, addresses, Rc::clone(&open))).detach();
            }
        });
        peers.drain(MAX_PEERS, |_, arrival| {
            let served = serve_peer(
                Rc::clone(&setup),
                arrival,
                Rc::clone(&open),
                Rc::clone(&connections),
            );
            reactor::spawn(served.or(reactor::sleep(PEER_TIMEOUT))).detach();
        });
        let timer = reactor::sleep(POLL_INTERVAL);
        clients.ready().or(peers.ready()).or(timer).await;
        reactor::yield_if_needed().await;
    }
    for acceptor in acceptors {
        acceptor.cancel().await;
    }
    open.close_all();
    local.server.stop(POLL_INTERVAL).await;
    if let Ok(metrics) = metrics {
        metrics.close().await;
    }
    // Give the tasks of the closed connections time to release their sockets.
    reactor::sleep(POLL_INTERVAL).await;
}

fn accept(
    listeners: Vec<UrlListener>,
    limit: usize,
    tasks: &mut Vec<Task<()>>,
) -> MailboxReceiver<Arrival> {
    let (sender, arrivals) = mailbox(Capacity {
        system: 1,
        client: limit,
    });
    let placement = Placement::new(vec![sender], limit);
    for listener in listeners {
        tasks.push(reactor::spawn(
            Acceptor::new(listener, placement.clone()).run(),
        ));
    }
    arrivals
}

impl Setup {
    fn endpoints(&self) -> Endpoints {
        let mut endpoints = Endpoints::new(Rc::new(self.shared.clone()));
        endpoints.options = self.options.clone();
        endpoints
    }

    /// The etcd addresses that match this client's TLS mode, rotated by `turn` for round-robin.
    fn upstreams_for(&self, arrival: &Arrival, turn: usize) -> Vec<SocketAddr> {
        let state = self.shared.get();
        // HTTP-only ports are never forwarded, because etcd members do not advertise theirs.
        let fits = |upstream: &&Upstream| {
            upstream.is_secure == arrival.is_secure && arrival.traffic != Traffic::Http
        };
        let mut addresses: Vec<SocketAddr> = state
            .upstreams
            .iter()
            .filter(fits)
            .map(|upstream| upstream.address)
            .collect();
        let first = turn.checked_rem(addresses.len()).unwrap_or(0);
        addresses.rotate_left(first);
        addresses
    }
}

/// Serves health endpoints on the client ports, and refuses gRPC.
struct LocalServer {
    server: Rc<Server>,
    sender: MailboxSender<Arrival>,
    _task: Task<()>,
}

impl LocalServer {
    fn start(setup: &Setup) -> Self {
        let mut router = Router::default();
        router.refuse_unknown(Status::unavailable(REASON));
        let server = Server::new(ServerOptions {
            reactor: 0,
            limits: setup.limits.clone(),
            router,
            endpoints: setup.endpoints(),
            credentials: setup.client_credentials.clone(),
        });
        let (sender, arrivals) = mailbox(Capacity {
            system: 1,
            client: MAX_CLIENTS,
        });
        let _task = reactor::spawn(Rc::clone(&server).run(arrivals));
        LocalServer {
            server,
            sender,
            _task,
        }
    }

    fn serve(&self, mut arrival: Arrival) {
        if !arrival.is_secure {
            // Treating the port as HTTP-only closes gRPC connections, so that their clients try other members. That is not possible
            // with TLS, where health probes also use HTTP/2.
            arrival.traffic = Traffic::Http;
        }
        // This cannot fail: the mailbox's capacity is the connection limit.
        let _ = self.sender.send(Priority::Client, arrival);
    }
}

impl Source for Shared {
    fn health(&self, request: HealthRequest) -> SourceFuture<Health> {
        let healthy = request.serializable || self.is_forwarding();
        let reason = if healthy { "" } else { REASON }.to_owned();
        Box::pin(ready(Health { healthy, reason }))
    }

    fn versions(&self) -> Versions {
        Versions {
            server: ETCD_VERSION.to_owned(),
            cluster: "not_decided".to_owned(),
            storage: "unknown".to_owned(),
        }
    }

    fn has_authorization(&self) -> bool {
        false
    }

    fn check(&self, check: Check) -> SourceFuture<Result<(), String>> {
        let passes = check != Check::LinearizableRead || self.is_forwarding();
        Box::pin(ready(if passes {
            Ok(())
        } else {
            Err(REASON.to_owned())
        }))
    }

    fn readings(&self) -> SourceFuture<String> {
        Box::pin(ready(String::new()))
    }

    fn raft_status(&self) -> String {
        "null".to_owned()
    }
}

async fn serve_peer(
    setup: Rc<Setup>,
    arrival: Arrival,
    open: Rc<OpenSockets>,
    connections: Rc<Connections>,
) {
    let socket = open.add(arrival.stream);
    let stream = if arrival.is_secure {
        let credentials = Arc::clone(&setup.peer_credentials);
        let Ok(session) = reactor::spawn_blocking(move || credentials.server_session()).await
        else {
            return;
        };
        let stream = TlsStream::accepted(socket, session);
        if stream.handshake().await.is_err() {
            return;
        }
        TransportStream::encrypted(stream)
    } else {
        TransportStream::plain(socket)
    };
    let connection = http::Connection::new(&Rc::new(stream), PEER_TIMEOUT);
    http::serve(
        &connections,
        &connection,
        Vec::new(),
        &setup.shared,
        PEER_TIMEOUT,
    )
    .await;
    drop(arrival.slot);
}

/// Responds to every peer request with status 503, which etcd treats as a peer that is down. Status 403 or 410 would make etcd
/// conclude that it was removed, and stop.
impl Handler for Shared {
    fn respond_to_head<'a>(&'a self, request: &'a Request) -> HandlerFuture<'a, Option<Response>> {
        let response = if request.path == "/members" {
            Response::new(503, "application/json", self.get().report.clone())
                .with(REPORT_HEADER, "1")
        } else {
            Response::error(503, REASON)
        };
        Box::pin(ready(Some(response)))
    }

    fn respond<'a>(&'a self, _: &'a Request, _: BodyStream) -> HandlerFuture<'a, Response> {
        Box::pin(ready(Response::error(503, REASON)))
    }
}
