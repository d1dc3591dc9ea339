//! The standby server, which runs during a migration from etcd until the member has a store. It serves the health endpoints. On
//! the peer port, it serves this member's election status and its Raft log from etcd. While etcd has a quorum, it forwards client
//! connections to etcd, also during the import.

use super::arrivals::Arrivals;
use super::bridge::{Inspector, bridge};
use super::first_bytes::may_be_health_check;
use super::forward::{self, Entrance, MAX_CLIENTS, OpenSockets, Route, Upstream};
use super::log_transfer::{self, CHUNK_TIMEOUT, LogServer};
use super::probe::{PROBE, RESPONDS_TO_PROBES};
use super::setup_error::SetupError;
use crate::config::{Config, ETCD_VERSION, Url};
use crate::lifecycle::binding::limits;
use crate::lifecycle::binding::{bind_clients, bind_metrics, bind_peers};
use crate::protocols::client_port::{MetricsPort, Server, ServerOptions};
use crate::protocols::endpoints::{
    Check, Endpoints, Health, HealthRequest, HttpOptions, Source, SourceFuture, Versions,
};
use crate::protocols::grpc::{Router, Status};
use crate::protocols::http::{self, BodyStream, Handler, HandlerFuture, Request, Response};
use crate::protocols::http2::Limits;
use crate::replica::peer::http::STANDBY;
use crate::replica::peer::refuse_http;
use crate::runtime::reactor::{
    self, Capacity, MailboxSender, NameResolver, Priority, Reactors, Task, mailbox,
};
use crate::runtime::tls::{Credentials, check_origin};
use crate::runtime::transport::{
    Arrival, Connections, RemoteAddress, TlsStream, Traffic, TransportStream, UrlListener,
};
use futures_lite::FutureExt as _;
use reeve_import::election::{Imported, Stage};
use reeve_import::switch::Switch;
use std::cell::{Cell, RefCell};
use std::future::ready;
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const REASON: &str = "switching from etcd";

const MAX_PEERS: usize = 128;

/// The maximum lifetime of a connection to the peer port.
const PEER_TIMEOUT: Duration = CHUNK_TIMEOUT;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// While the member is not ready, a client connection is closed if it can be neither forwarded nor served within this time.
const ROUTING_TIMEOUT: Duration = Duration::from_secs(10);

/// State shared between the thread that runs the migration and the reactor (event loop thread) that serves the ports.
#[derive(Default)]
struct State {
    /// The member's status as JSON; empty until the member is ready for the election.
    status: Vec<u8>,
    /// Set while a peer may need this member's log.
    log: Option<Arc<LogServer>>,
    upstreams: Vec<Upstream>,
    /// Whether the member reports that it is ready. It then forwards health checks too.
    is_ready: bool,
    /// Why the member is not ready, if that is known yet.
    unready_reason: Option<String>,
    is_stopping: bool,
}

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<State>>);

impl Shared {
    fn get(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn readiness(&self) -> Result<(), String> {
        let state = self.get();
        match &state.unready_reason {
            _ if state.is_ready => Ok(()),
            Some(reason) => Err(format!("{REASON}: {reason}")),
            None => Err(REASON.to_owned()),
        }
    }
}

/// Serves on all of the member's ports until it is dropped.
pub(super) struct Standby {
    shared: Shared,
    own_addresses: Vec<SocketAddr>,
    /// The client listeners.
    entrances: Vec<Entrance>,
    credentials: Arc<Credentials>,
    inspector: RefCell<Inspector>,
    reactors: Option<Reactors>,
}

/// Which clients a member forwards to etcd.
pub(super) struct Forwarding {
    /// Whether there is a member to forward to.
    pub(super) has_upstream: bool,
    /// Set if the clients of a listener cannot be forwarded.
    pub(super) unserved: Option<String>,
}

/// The reactor's settings and credentials.
struct Setup {
    shared: Shared,
    limits: Limits,
    options: HttpOptions,
    client_credentials: Arc<Credentials>,
    has_tls_listener: bool,
    peer_credentials: Arc<Credentials>,
}

impl Standby {
    pub(super) fn start(
        config: &Config,
        peer_credentials: &Arc<Credentials>,
    ) -> Result<Self, SetupError> {
        let credentials = Credentials::for_clients(config).map_err(SetupError::Settings)?;
        let clients = bind_clients(config)?;
        let peers = bind_peers(config)?;
        let metrics = bind_metrics(config)?;
        let metrics = MetricsPort::new(metrics, limits(config), Arc::clone(&credentials));
        let own_addresses = forward::addresses(&clients);
        let entrance = |client: &UrlListener| Entrance {
            is_secure: client.is_secure,
            traffic: client.traffic,
            address: forward::addresses(std::slice::from_ref(client))
                .first()
                .map(SocketAddr::ip),
        };
        let entrances = clients.iter().map(entrance).collect();
        let shared = Shared::default();
        let setup = Setup {
            shared: shared.clone(),
            limits: limits(config),
            options: HttpOptions {
                only_observes: true,
                ..HttpOptions::new(config)
            },
            client_credentials: Arc::clone(&credentials),
            has_tls_listener: clients.iter().any(|client| client.is_secure),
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
            entrances,
            credentials,
            inspector: RefCell::new(Inspector::new(config)),
            reactors: Some(reactors?),
        })
    }

    /// Sets the status and log that peers see.
    pub(super) fn publish(&self, switch: &Switch) {
        let mut state = self.shared.get();
        state.status = serde_json::to_vec(switch.status()).unwrap_or_default();
        let report = switch.report();
        if report.stage != Stage::Fenced || report.imported == Imported::Complete {
            state.log = None;
        } else if state.log.is_none() {
            state.log = Some(Arc::new(LogServer::new(report.cluster, switch.log())));
        }
    }

    /// Sets whether this member may connect to etcd on behalf of clients.
    pub(super) fn allow_bridge(&self, is_allowed: bool) {
        self.inspector.borrow_mut().bridge_credentials =
            is_allowed.then(|| Arc::clone(&self.credentials));
    }

    /// Sets the etcd URLs to which new client connections are forwarded. Blocks.
    pub(super) fn forward_to(&self, etcd_urls: &[Url]) -> Forwarding {
        let inspect = |url: &Url, address| self.inspector.borrow_mut().inspect(url, address);
        let upstreams = forward::resolve(etcd_urls, &self.own_addresses, inspect);
        let mut entrances = self.entrances.iter();
        let unserved = entrances.find(|entrance| entrance.route(&upstreams, 0).is_none());
        let forwarding = Forwarding {
            has_upstream: !upstreams.is_empty(),
            unserved: unserved
                .map(|entrance| super::reminder::explain_unserved(*entrance, &upstreams)),
        };
        self.shared.get().upstreams = upstreams;
        forwarding
    }

    /// Sets the reason that the health checks report. `None` makes the member ready.
    pub(super) fn set_unready(&self, reason: Option<String>) {
        let mut state = self.shared.get();
        (state.is_ready, state.unready_reason) = (reason.is_none(), reason);
    }
}

impl Drop for Standby {
    /// Closes all connections and frees the ports.
    fn drop(&mut self) {
        self.shared.get().is_stopping = true;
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
    let (mut acceptors, open) = (Vec::new(), Rc::new(OpenSockets::default()));
    let mut clients = Arrivals::accept(clients, forward::max_clients(), &mut acceptors);
    let mut peers = Arrivals::accept(peers, MAX_PEERS, &mut acceptors);
    let routes = Rc::new(ClientRoutes {
        shared: setup.shared.clone(),
        local: RefCell::new(LocalServer::start(&setup)),
        open: Rc::clone(&open),
        credentials: Arc::clone(&setup.client_credentials),
        turn: Cell::new(0),
    });
    let (connections, names) = (Connections::new(), Rc::new(NameResolver::default()));
    let (mut routing, mut was_forwarding) = (Vec::<Task<()>>::new(), false);
    while !setup.shared.get().is_stopping {
        let is_forwarding = !setup.shared.get().upstreams.is_empty();
        if is_forwarding && !was_forwarding {
            // Close the connections whose requests were being rejected locally, so that their clients reconnect and are forwarded.
            let old = routes.local.replace(LocalServer::start(&setup));
            old.server.stop(POLL_INTERVAL).await;
        }
        was_forwarding = is_forwarding;
        routing.retain(|task| !task.is_finished());
        clients.drain(MAX_CLIENTS, |arrival| {
            if setup.shared.get().is_ready || arrival.traffic == Traffic::Http {
                routes.forward_or_serve(arrival);
            } else {
                let routed = Rc::clone(&routes).route_while_unready(arrival);
                routing.push(reactor::spawn(routed.or(reactor::sleep(ROUTING_TIMEOUT))));
            }
        });
        peers.drain(MAX_PEERS, |arrival| {
            let served = serve_peer(
                Rc::clone(&setup),
                arrival,
                Rc::clone(&open),
                Rc::clone(&connections),
                Rc::clone(&names),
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
    for task in routing {
        task.cancel().await;
    }
    open.close_all();
    let server = Rc::clone(&routes.local.borrow().server);
    server.stop(POLL_INTERVAL).await;
    if let Ok(metrics) = metrics {
        metrics.close().await;
    }
    // Give the tasks of the closed connections time to release their sockets.
    reactor::sleep(POLL_INTERVAL).await;
}

impl Setup {
    fn endpoints(&self) -> Endpoints {
        let mut endpoints = Endpoints::new(Rc::new(self.shared.clone()));
        endpoints.options = self.options.clone();
        endpoints.unavailable = Some(REASON);
        endpoints
    }
}

/// Decides where each client connection is served.
struct ClientRoutes {
    shared: Shared,
    local: RefCell<LocalServer>,
    open: Rc<OpenSockets>,
    credentials: Arc<Credentials>,
    turn: Cell<usize>,
}

impl ClientRoutes {
    fn forward_or_serve(&self, arrival: Arrival) {
        let turn = self.turn.replace(self.turn.get().wrapping_add(1));
        let route = Entrance::of(&arrival).route(&self.shared.get().upstreams, turn);
        let open = Rc::clone(&self.open);
        match route {
            None => self.local.borrow().serve(arrival),
            Some(Route::Direct(addresses)) => {
                reactor::spawn(forward::forward(arrival, addresses, open)).detach();
            }
            Some(Route::Bridged(upstreams)) => {
                let credentials = Arc::clone(&self.credentials);
                reactor::spawn(bridge(arrival, upstreams, credentials, open)).detach();
            }
        }
    }

    /// A forwarded health check would report etcd's readiness, and the operator would replace the next member too early.
    async fn route_while_unready(self: Rc<Self>, mut arrival: Arrival) {
        let Some(is_check) = may_be_health_check(&mut arrival.stream, arrival.is_secure).await
        else {
            return;
        };
        if is_check && !self.shared.get().is_ready {
            return self.local.borrow().serve(arrival);
        }
        // etcd's client does not retry a rejected write, but it uses the other members while a TLS handshake is pending.
        let is_undecided = || {
            let state = self.shared.get();
            state.upstreams.is_empty() && state.status.is_empty()
        };
        while arrival.is_secure && is_undecided() {
            reactor::sleep(POLL_INTERVAL).await;
        }
        // It also uses them after a closed connection, and they serve it if etcd has a quorum.
        let is_served_elsewhere = || {
            let upstreams = &self.shared.get().upstreams;
            !upstreams.is_empty() && Entrance::of(&arrival).route(upstreams, 0).is_none()
        };
        if !(arrival.is_secure && is_served_elsewhere()) {
            self.forward_or_serve(arrival);
        }
    }
}

/// Serves health endpoints on the client ports, and responds to other requests with errors that clients retry.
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
            credentials: (setup.has_tls_listener).then(|| Arc::clone(&setup.client_credentials)),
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
            // Mark the connection as HTTP-only, so that a gRPC client is dropped and tries another member. That is not possible
            // with TLS, where health probes also use HTTP/2.
            arrival.traffic = Traffic::Http;
        }
        // This cannot fail: the mailbox's capacity is the connection limit.
        let _ = self.sender.send(Priority::Client, arrival);
    }
}

impl Source for Shared {
    fn health(&self, request: HealthRequest) -> SourceFuture<Health> {
        let reason = self.readiness().err().filter(|_| !request.serializable);
        let (healthy, reason) = (reason.is_none(), reason.unwrap_or_default());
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
        Box::pin(ready(if check == Check::LinearizableRead {
            self.readiness()
        } else {
            Ok(())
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
    names: Rc<NameResolver>,
) {
    let socket = open.add(arrival.stream);
    let mut origin = None;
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
        if setup.peer_credentials.checks_origin()
            && let (Some(certificate), RemoteAddress::Ip(from)) =
                (stream.certificate(), &arrival.remote)
        {
            origin = Some((certificate.to_vec(), from.ip()));
        }
        TransportStream::encrypted(stream)
    } else {
        TransportStream::plain(socket)
    };
    let requests = PeerRequests {
        shared: &setup.shared,
        credentials: &setup.peer_credentials,
        origin,
        names: &names,
    };
    let first = read_probe(&stream).await;
    if first == PROBE {
        let reason = requests.check_origin().await.err().unwrap_or_default();
        // The prober reports a response that does not arrive.
        let _ = stream.write_all(&[PROBE, reason.as_bytes()].concat()).await;
        stream.shutdown(Shutdown::Write);
    } else {
        let connection = http::Connection::new(&Rc::new(stream), PEER_TIMEOUT);
        http::serve(&connections, &connection, first, &requests, PEER_TIMEOUT).await;
    }
    drop(arrival.slot);
}

/// Reads until it is clear whether the connection starts with [`PROBE`].
async fn read_probe(stream: &TransportStream) -> Vec<u8> {
    let (mut first, mut buffer) = (Vec::new(), [0; 512]);
    while first.len() < PROBE.len() && PROBE.starts_with(&first) {
        match stream.read(&mut buffer).await {
            Ok(count @ 1..) => first.extend_from_slice(&buffer[..count]),
            _ => break,
        }
    }
    first
}

/// Handles the requests of one connection to the peer port.
struct PeerRequests<'a> {
    shared: &'a Shared,
    credentials: &'a Arc<Credentials>,
    /// The peer's certificate and address, if they must match.
    origin: Option<(Vec<u8>, IpAddr)>,
    names: &'a NameResolver,
}

impl PeerRequests<'_> {
    async fn check_origin(&self) -> Result<(), String> {
        match &self.origin {
            Some((certificate, from)) => check_origin(certificate, *from, self.names).await,
            None => Ok(()),
        }
    }

    /// The log holds keys and values, so the peer must pass the same checks as for a Raft connection.
    async fn log_chunk(&self, arguments: &str) -> Response {
        if let Err(reason) = self.check_origin().await {
            return Response::error(401, &reason);
        }
        let Some(log) = self.shared.get().log.clone() else {
            return Response::error(503, REASON);
        };
        let arguments = arguments.to_owned();
        let chunk = async {
            while log.is_busy() {
                reactor::sleep(POLL_INTERVAL).await;
            }
            match reactor::spawn_blocking(move || log.chunk(&arguments)).await {
                Ok(chunk) => Response::new(200, "application/octet-stream", chunk),
                Err(error) => Response::error(error.status(), &error.to_string()),
            }
        };
        // The read goes on, and a later request gets its result.
        let still_reading = async {
            reactor::sleep(CHUNK_TIMEOUT / 2).await;
            Response::error(log_transfer::STILL_READING, "still reading the WAL")
        };
        chunk.or(still_reading).await
    }
}

/// Responds to every request from etcd with status 503, which etcd treats as a peer that is down. Status 403 or 410 would make etcd
/// conclude that it was removed, and stop.
impl Handler for PeerRequests<'_> {
    fn respond_to_head<'a>(&'a self, request: &'a Request) -> HandlerFuture<'a, Option<Response>> {
        let response = match request.path.as_str() {
            "/members" => {
                let status = self.shared.get().status.clone();
                Some(
                    Response::new(503, "application/json", status)
                        .with(STANDBY, RESPONDS_TO_PROBES),
                )
            }
            path if path.starts_with(log_transfer::PATH) => {
                return Box::pin(refuse_http(self.credentials, request));
            }
            _ => Some(Response::error(503, REASON)),
        };
        Box::pin(ready(response))
    }

    fn respond<'a>(&'a self, request: &'a Request, _: BodyStream) -> HandlerFuture<'a, Response> {
        let arguments = request.path.strip_prefix(log_transfer::PATH);
        Box::pin(self.log_chunk(arguments.unwrap_or_default()))
    }
}
