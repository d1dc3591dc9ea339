//! From a configuration to running reactors, and back to an orderly end.

use super::binding::{bind_clients, bind_metrics};
use super::notify;
use crate::client_port::{MetricsPort, Reception, ReceptionPart, Server, ServerOptions};
use crate::config::Config;
use crate::console::console_mode;
use crate::endpoints::Endpoints;
use crate::grpc::Router;
use crate::http2::{DEFAULT_CONCURRENT_STREAMS, Limits};
use crate::log::Shown;
use crate::reactor::{self, Reactors, StopSignal};
use crate::tls::Credentials;
use crate::transport::{ListenAddress, Traffic, UrlListener};
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Why the server does not run. Each text says what to do about it.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    /// Certificates, keys or authorities for clients.
    #[error("{0}")]
    Credentials(String),
    /// A listener.
    #[error(transparent)]
    Bind(#[from] crate::transport::BindError),
    /// An executor.
    #[error(transparent)]
    Reactor(#[from] reactor::ReactorError),
    /// A reactor has nothing to serve.
    #[error("{0}")]
    Setup(String),
}

/// Where a setup runs.
#[derive(Debug)]
pub struct ReactorSetup {
    /// Index of the reactor.
    pub index: usize,
    /// Number of reactors.
    pub count: usize,
    /// Ends the process when it is raised, for example by a node that cannot go on.
    pub stop: StopSignal,
    /// To be opened by this reactor as soon as it can tell how the member is.
    pub metrics: Option<MetricsPort>,
}

/// What a reactor serves.
pub struct Service {
    /// Its gRPC methods.
    pub router: Router,
    /// Its HTTP/1 endpoints.
    pub endpoints: Endpoints,
    /// Whether clients get more than refusals; only then is the server announced as ready.
    pub ready: bool,
    /// Runs after all reactors have served their last request: the place to seal the log.
    pub finish: Pin<Box<dyn Future<Output = ()>>>,
}

/// The reason of a [`StopSignal`] that a failed setup raises; no signal has this number.
const SETUP_FAILED: i32 = -1;

/// The reason of a [`StopSignal`] that a part of the server raises because it cannot go on, after it has logged why.
pub const STOP_FAILED: i32 = -2;

/// The same, where the member's data has to be looked after first: to start it again is in vain.
pub const STOP_DAMAGED: i32 = -4;

/// The reason of a [`StopSignal`] that is raised because this member was removed from its cluster. As with etcd, the process
/// then ends as if it had done all that it was to do.
pub const STOP_REMOVED: i32 = -3;

/// Requests that run when the process is told to stop get this long.
const GRACE: Duration = Duration::from_secs(5);

/// A stop that takes longer is explained.
const SLOW_STOP: Duration = Duration::from_secs(1);

/// How many reactors a configuration asks for.
#[must_use]
pub fn reactor_count(config: &Config) -> usize {
    match config.reactors {
        0 => reactor::available_cores(),
        count => count,
    }
}

/// Starts the reactors, serves until a stop signal, and answers its number (or another reason of [`StopSignal`]).
///
/// `setup` is called on each reactor, and may wait there for others. Connections are accepted once all setups are done.
pub fn launch<S, F>(config: &Config, setup: S) -> Result<i32, LaunchError>
where
    S: Fn(ReactorSetup) -> F + Clone + Send + 'static,
    F: Future<Output = Result<Service, String>> + 'static,
{
    let descriptors = reactor::raise_descriptor_limit();
    let credentials = Credentials::for_clients(config).map_err(LaunchError::Credentials)?;
    let listeners = bind_clients(config)?;
    let metrics = bind_metrics(config)?;
    let has_secure = listeners.iter().any(|listener| listener.is_secure);
    let count = reactor_count(config);
    let metrics = (!metrics.is_empty())
        .then(|| MetricsPort::new(metrics, limits(config), Arc::clone(&credentials)));
    let shared = Arc::new(Shared {
        stop: StopSignal::new(count),
        addresses: listeners.iter().filter_map(Address::of).collect(),
        console: console_mode(config),
        metrics: Mutex::new(metrics),
        credentials: has_secure.then_some(credentials),
        reception: Reception::new(listeners, count, descriptors),
        limits: limits(config),
        count,
        unready: AtomicUsize::new(count),
        serving: AtomicUsize::new(count),
        failure: Mutex::new(None),
    });
    let running = {
        let shared = Arc::clone(&shared);
        Reactors::start(count, move |index| {
            run(index, Arc::clone(&shared), setup.clone())
        })?
    };
    running.join()?;
    crate::traces::finish();
    let failure = shared
        .failure
        .lock()
        .ok()
        .and_then(|mut failure| failure.take());
    match failure {
        Some(reason) => Err(LaunchError::Setup(reason)),
        None => Ok(shared.stop.reason().unwrap_or(STOP_FAILED)),
    }
}

/// A place where clients are served.
struct Address {
    place: ListenAddress,
    is_secure: bool,
    traffic: Traffic,
}

impl Address {
    fn of(listener: &UrlListener) -> Option<Self> {
        Some(Address {
            place: listener.listener.address().ok()?,
            is_secure: listener.is_secure,
            traffic: listener.traffic,
        })
    }
}

/// What the reactors know of each other.
struct Shared {
    stop: StopSignal,
    /// Where clients are served.
    addresses: Vec<Address>,
    /// The mode of the web console, unless it is disabled.
    console: Option<reeve_console::Mode>,
    /// Taken by the first reactor that serves clients.
    metrics: Mutex<Option<MetricsPort>>,
    credentials: Option<Arc<Credentials>>,
    reception: Reception,
    limits: Limits,
    count: usize,
    /// Reactors whose setup is not done.
    unready: AtomicUsize,
    /// Reactors that still serve.
    serving: AtomicUsize,
    failure: Mutex<Option<String>>,
}

impl Shared {
    fn fail(&self, reason: String) {
        if let Ok(mut failure) = self.failure.lock() {
            failure.get_or_insert(reason);
        }
        self.stop.raise(SETUP_FAILED);
    }

    /// What a reactor sets itself up with.
    fn setup(&self, index: usize) -> ReactorSetup {
        let is_first = index == reactor::client_reactors(self.count).start;
        let metrics = self.metrics.lock().ok().filter(|_| is_first);
        ReactorSetup {
            index,
            count: self.count,
            stop: self.stop.clone(),
            metrics: metrics.and_then(|mut port| port.take()),
        }
    }
}

/// The life of one reactor.
async fn run<S, F>(index: usize, shared: Arc<Shared>, setup: S)
where
    S: Fn(ReactorSetup) -> F,
    F: Future<Output = Result<Service, String>> + 'static,
{
    if index == reactor::SEQUENCER {
        let stop = shared.stop.clone();
        reactor::spawn(async move {
            match reactor::stop_signal().await {
                Ok(signal) => {
                    crate::info!("received signal; shutting down", "signal" => signal_name(signal));
                    notify::tell(notify::STOPPING);
                    stop.raise(signal);
                }
                Err(error) => crate::error!("cannot wait for signals", "error" => Shown(error)),
            }
        })
        .detach();
    }
    let service = match setup(shared.setup(index)).await {
        Ok(service) => Some(service),
        Err(reason) => {
            shared.fail(reason);
            None
        }
    };
    shared.unready.fetch_sub(1, Ordering::AcqRel);
    until_zero(&shared.unready, &shared.stop).await;
    let part = shared.reception.take(index);
    let finish = match (service, part) {
        (Some(service), Some(part)) => Some(serve(index, &shared, service, part).await),
        _ => None,
    };
    shared.serving.fetch_sub(1, Ordering::AcqRel);
    while shared.serving.load(Ordering::Acquire) > 0 {
        reactor::sleep(Duration::from_millis(1)).await;
    }
    if let Some(finish) = finish {
        finish.await;
    }
}

/// Waits until every reactor has got so far, or until the process shall stop.
async fn until_zero(counter: &AtomicUsize, stop: &StopSignal) {
    while counter.load(Ordering::Acquire) > 0 && stop.reason().is_none() {
        reactor::sleep(Duration::from_millis(1)).await;
    }
}

/// Serves until the process shall stop; answers what is left to do then.
async fn serve(
    index: usize,
    shared: &Shared,
    service: Service,
    part: ReceptionPart,
) -> Pin<Box<dyn Future<Output = ()>>> {
    let Service {
        router,
        endpoints,
        ready,
        finish,
    } = service;
    let limits = shared.limits.clone();
    let server = Server::new(ServerOptions {
        reactor: index,
        limits,
        router,
        endpoints,
        credentials: shared.credentials.clone(),
    });
    let receiving = part.start(&server);
    if ready
        && index == reactor::client_reactors(shared.count).start
        && shared.stop.reason().is_none()
    {
        announce(&shared.addresses);
        if let Some(mode) = shared.console {
            announce_console(&shared.addresses, mode);
        }
        notify::tell(notify::READY);
    }
    shared.stop.raised(index).await;
    receiving.close().await;
    futures_lite::future::or(server.stop(GRACE), tell_if_slow(&server)).await;
    finish
}

/// Tells why a stop takes its time: without a majority, for one, requests wait in vain.
async fn tell_if_slow(server: &Server) {
    reactor::sleep(SLOW_STOP).await;
    crate::info!(
        "waiting for requests that run, before this server ends",
        "connections" => server.connections() as u64,
        "at-most" => GRACE,
    );
    std::future::pending::<()>().await;
}

/// The lines that operators and tests wait for.
fn announce(addresses: &[Address]) {
    crate::info!("ready to serve client requests");
    for address in addresses {
        let how = match address.is_secure {
            true => "serving client traffic securely",
            false => "serving client traffic insecurely; this is strongly discouraged!",
        };
        crate::info!(
            how,
            "traffic" => address.traffic.name(),
            "address" => Shown(&address.place),
        );
    }
}

/// Logs the console's URL for each listener that a browser can reach.
fn announce_console(addresses: &[Address], mode: reeve_console::Mode) {
    for address in addresses
        .iter()
        .filter(|address| address.traffic != Traffic::Grpc)
    {
        let ListenAddress::Tcp(socket) = address.place else {
            continue;
        };
        let scheme = if address.is_secure { "https" } else { "http" };
        let host = if socket.ip().is_unspecified() {
            format!("localhost:{}", socket.port())
        } else {
            socket.to_string()
        };
        let url = format!("{scheme}://{host}{}", reeve_console::ROOT);
        crate::info!("serving the web console", "url" => url, "mode" => mode.name());
    }
}

fn signal_name(signal: i32) -> &'static str {
    match signal {
        2 => "interrupt",
        15 => "terminated",
        _ => "other",
    }
}

pub(super) fn limits(config: &Config) -> Limits {
    Limits {
        max_message_bytes: config.max_message_bytes(),
        max_concurrent_streams: match config.max_concurrent_streams {
            // No limit, as etcd has it.
            0 => DEFAULT_CONCURRENT_STREAMS,
            wanted => wanted.min(DEFAULT_CONCURRENT_STREAMS),
        },
        ping_min_interval: config.grpc_keepalive_min_time,
        ping_after_idle: config.grpc_keepalive_interval,
        ping_timeout: config.grpc_keepalive_timeout,
        ..Limits::default()
    }
}
