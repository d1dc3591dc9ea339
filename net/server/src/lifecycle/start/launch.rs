//! Starts the reactors (event loop threads) and listeners, and shuts them down gracefully.

use super::announce::{Address, announce};
use super::control::{Control, Phase};
use super::memory::default_reactors;
use crate::config::Config;
use crate::lifecycle::binding::limits;
use crate::lifecycle::binding::{bind_clients, bind_metrics};
use crate::lifecycle::notify;
use crate::protocols::client_port::{
    ListenerSet, MetricsPort, ReactorListeners, Server, ServerOptions,
};
use crate::protocols::console::Console;
use crate::protocols::endpoints::Endpoints;
use crate::protocols::grpc::Router;
use crate::protocols::http2::Limits;
use crate::replica::storage::{FatalError, memory_limit};
use crate::runtime::log::DisplayValue;
use crate::runtime::reactor::{self, Reactors, Stop, StopSignal};
use crate::runtime::tls::Credentials;
use crate::runtime::transport::UrlListener;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The context in which a reactor is set up.
#[derive(Debug)]
pub(super) struct ReactorSetup {
    /// Index of the reactor.
    pub(super) index: usize,
    /// Number of reactors.
    pub(super) count: usize,
    /// Raising it shuts the process down, for example when the node fails.
    pub(super) stop: StopSignal,
    /// The metrics port, for the one reactor that serves it. That reactor opens the port as soon as it can report the member's
    /// status.
    pub(super) metrics: Option<MetricsPort>,
}

/// What a reactor serves.
pub(super) struct Service {
    /// Its gRPC methods.
    pub(super) router: Router,
    /// Its HTTP/1 endpoints.
    pub(super) endpoints: Endpoints,
    /// Whether this service handles client requests. The server is announced as ready only if it does.
    pub(super) ready: bool,
    /// Runs after all reactors have served their last request. The WAL is sealed here.
    pub(super) finish: Pin<Box<dyn Future<Output = ()>>>,
}

/// If shutdown takes longer than this, the reason is logged.
const SLOW_STOP: Duration = Duration::from_secs(1);

/// etcd's request timeout, which is also its grace period at shutdown.
pub(super) fn request_timeout(config: &Config) -> Duration {
    Duration::from_secs(5) + Duration::from_millis(2 * config.raft.election_timeout)
}

/// The number of reactors for a configuration.
#[must_use]
pub fn reactor_count(config: &Config) -> usize {
    match config.member.reactors {
        0 => default_reactors(reactor::available_cores(), memory_limit())
            .min(crate::config::MAX_REACTORS),
        count => count,
    }
}

/// Starts the reactors and serves until shutdown. With `control`, the member is embedded, and changes nothing that belongs to the
/// process.
///
/// `on_bound` receives the client listeners before the reactors start. `setup` is called on each reactor, and may wait for the other
/// reactors. Connections are accepted once all setups have finished.
pub(super) fn launch<S, F, E>(
    config: &Config,
    control: Option<&Arc<Control>>,
    on_bound: impl FnOnce(&[UrlListener]),
    setup: S,
) -> Result<Stop, FatalError>
where
    S: Fn(ReactorSetup) -> F + Clone + Send + 'static,
    F: Future<Output = Result<Service, E>> + 'static,
    E: Into<FatalError> + 'static,
{
    let descriptors = if control.is_some() {
        reeve_platform::process::open_file_limit()
    } else {
        // Without the handler, only the explanation of a disk failure is lost.
        let _ = reeve_engine::pages::exit_on_bus_error();
        reeve_platform::process::raise_open_file_limit()
    };

    let shared = Shared::bind(config, control, descriptors, on_bound)?;
    let body = {
        let shared = Arc::clone(&shared);
        move |index| run_until_killed(index, Arc::clone(&shared), setup.clone())
    };
    // After a failure, the reactors that have started would wait for the others forever.
    let running = Reactors::start(shared.count, body)
        .inspect_err(|_| shared.kill.raise_for(Stop::Killed))
        .map_err(FatalError::other)?;
    running.join().map_err(FatalError::other)?;

    crate::protocols::traces::finish();
    shared.take_outcome()
}

/// State shared by all reactors.
pub(super) struct Shared {
    stop: StopSignal,
    /// Makes all reactors drop their tasks at once. The data on disk is then as after a crash.
    kill: StopSignal,
    /// Set in an embedded member.
    control: Option<Arc<Control>>,
    /// The client addresses.
    addresses: Vec<Address>,
    /// The path and the mode of the web console, unless it is disabled.
    console: Option<(&'static str, &'static str)>,
    /// The metrics port, until the first reactor that serves clients takes it.
    metrics: Mutex<Option<MetricsPort>>,
    credentials: Option<Arc<Credentials>>,
    listeners: ListenerSet,
    limits: Limits,
    /// How long requests in progress may run after shutdown begins.
    grace: Duration,
    count: usize,
    /// The number of reactors whose setup has not finished.
    unready: AtomicUsize,
    /// During a shutdown, the number of reactors that have no finite call left.
    drained: AtomicUsize,
    /// The number of reactors that are still serving.
    serving: AtomicUsize,
    /// The error of the first setup that has failed.
    failure: Mutex<Option<FatalError>>,
}

impl Shared {
    /// Binds the ports before the setups, so that a busy one is reported before the recovery. Clients wait in the listen queues.
    pub(super) fn bind(
        config: &Config,
        control: Option<&Arc<Control>>,
        descriptors: u64,
        on_bound: impl FnOnce(&[UrlListener]),
    ) -> Result<Arc<Self>, FatalError> {
        let credentials = Credentials::for_clients(config)?;
        let listeners = bind_clients(config).map_err(FatalError::other)?;
        on_bound(&listeners);
        let metrics = bind_metrics(config).map_err(FatalError::other)?;

        let has_secure = listeners.iter().any(|listener| listener.is_secure);
        let count = reactor_count(config);
        let metrics = (!metrics.is_empty())
            .then(|| MetricsPort::new(metrics, limits(config), Arc::clone(&credentials)));
        Ok(Arc::new(Shared {
            stop: StopSignal::new(count),
            kill: StopSignal::new(count),
            control: control.cloned(),
            addresses: listeners.iter().filter_map(Address::of).collect(),
            console: Console::path_and_mode(config),
            metrics: Mutex::new(metrics),
            credentials: has_secure.then_some(credentials),
            listeners: ListenerSet::new(listeners, count, descriptors),
            limits: limits(config),
            grace: request_timeout(config),
            count,
            unready: AtomicUsize::new(count),
            drained: AtomicUsize::new(0),
            serving: AtomicUsize::new(count),
            failure: Mutex::new(None),
        }))
    }

    fn fail(&self, error: FatalError) {
        if let Ok(mut failure) = self.failure.lock() {
            failure.get_or_insert(error);
        }
        self.stop.raise_for(Stop::SetupFailed);
    }

    /// Why the reactors have exited. A failed setup takes precedence, even if a signal arrived before it.
    pub(super) fn take_outcome(&self) -> Result<Stop, FatalError> {
        if let Some(error) = self.failure.lock().ok().and_then(|mut slot| slot.take()) {
            return Err(error);
        }
        let cause = self.stop.cause().or(self.kill.cause());
        Ok(cause.unwrap_or(Stop::Failed))
    }

    /// This reactor serves the metrics port, and announces that the member is ready.
    fn is_first_client_reactor(&self, index: usize) -> bool {
        index == reactor::client_reactors(self.count).start
    }

    /// The setup context for the reactor with this index.
    fn setup(&self, index: usize) -> ReactorSetup {
        let is_first = self.is_first_client_reactor(index);
        let metrics = self.metrics.lock().ok().filter(|_| is_first);
        ReactorSetup {
            index,
            count: self.count,
            stop: self.stop.clone(),
            metrics: metrics.and_then(|mut port| port.take()),
        }
    }
}

/// Raises [`Shared::kill`] when it is dropped, unless its signal has been taken.
struct KillOnDrop(Option<StopSignal>);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if let Some(kill) = &self.0 {
            kill.raise_for(Stop::Killed);
        }
    }
}

/// Like [`run`], but ends as soon as the member is killed. A reactor that panics drops this future, which kills the other reactors.
async fn run_until_killed<S, F, E>(index: usize, shared: Arc<Shared>, setup: S)
where
    S: Fn(ReactorSetup) -> F,
    F: Future<Output = Result<Service, E>> + 'static,
    E: Into<FatalError> + 'static,
{
    let mut guard = KillOnDrop(Some(shared.kill.clone()));
    let killed = async {
        shared.kill.wait(index).await;
    };
    futures_lite::future::or(killed, run(index, Arc::clone(&shared), setup)).await;
    guard.0 = None;
}

/// Stops the member when its process receives a signal or, if it is embedded, when its program asks.
async fn stop_on_request(shared: Arc<Shared>) {
    if let Some(control) = &shared.control {
        match control.stop.wait(0).await {
            Stop::Killed => shared.kill.raise_for(Stop::Killed),
            cause => {
                crate::info!("shutting down");
                shared.stop.raise_for(cause);
            }
        }
        return;
    }
    match reactor::stop_signal().await {
        Ok(signal) => {
            reeve_platform::signals::log_stop_signal(signal);
            notify::systemd(notify::STOPPING);
            shared.stop.raise_for(Stop::Signal(signal));
        }
        Err(error) => crate::error!("failed to wait for signals", "error" => DisplayValue(error)),
    }
}

/// The main task of one reactor.
pub(super) async fn run<S, F, E>(index: usize, shared: Arc<Shared>, setup: S)
where
    S: Fn(ReactorSetup) -> F,
    F: Future<Output = Result<Service, E>> + 'static,
    E: Into<FatalError> + 'static,
{
    // This precedes the setup, which may wait for a quorum indefinitely.
    if index == reactor::SEQUENCER {
        reactor::spawn(stop_on_request(Arc::clone(&shared))).detach();
    }

    // No reactor accepts clients before all setups have finished, because any of them can still fail the start.
    let service = match setup(shared.setup(index)).await {
        Ok(service) => Some(service),
        Err(error) => {
            shared.fail(error.into());
            None
        }
    };
    shared.unready.fetch_sub(1, Ordering::AcqRel);
    until_zero(&shared.unready, &shared.stop).await;

    let part = shared.listeners.take(index);
    let finish = match (service, part) {
        (Some(service), Some(part)) if !shared.stop.is_raised() => {
            Some(serve(index, &shared, service, part).await)
        }
        // The setup may have been interrupted, so the clients that wait in the listen queue must not be served.
        (service, _) => {
            shared.drained.fetch_add(1, Ordering::AcqRel);
            service.map(|service| service.finish)
        }
    };

    // Requests on any reactor need the sequencer, so the WAL is sealed only when no reactor serves any more.
    shared.serving.fetch_sub(1, Ordering::AcqRel);
    while shared.serving.load(Ordering::Acquire) > 0 {
        reactor::sleep(Duration::from_millis(1)).await;
    }
    if let Some(finish) = finish {
        finish.await;
    }
}

/// Waits until all reactors have decremented `counter`, or until shutdown.
async fn until_zero(counter: &AtomicUsize, stop: &StopSignal) {
    while counter.load(Ordering::Acquire) > 0 && !stop.is_raised() {
        reactor::sleep(Duration::from_millis(1)).await;
    }
}

/// Serves until shutdown. Returns the future that finishes the shutdown.
async fn serve(
    index: usize,
    shared: &Shared,
    service: Service,
    part: ReactorListeners,
) -> Pin<Box<dyn Future<Output = ()>>> {
    let Service {
        router,
        endpoints,
        ready,
        finish,
    } = service;
    let server = Server::new(ServerOptions {
        reactor: index,
        limits: shared.limits.clone(),
        router,
        endpoints,
        credentials: shared.credentials.clone(),
    });
    let listener_tasks = part.start(&server);

    if ready && shared.is_first_client_reactor(index) && !shared.stop.is_raised() {
        announce(&shared.addresses, shared.console);
        match &shared.control {
            Some(control) => control.advance(Phase::Ready),
            None => notify::ready(),
        }
    }

    let cause = shared.stop.wait(index).await;

    // The listeners close first, so that no connection arrives while the others are drained.
    listener_tasks.close().await;
    // Such a member applies no more entries, so its clients must move to another one.
    if matches!(cause, Stop::Failed | Stop::Corrupt | Stop::Removed) {
        server.end_endless_streams();
    }
    futures_lite::future::or(
        server.stop_together(shared.grace, &shared.drained, shared.count),
        log_if_slow(&server, shared.grace),
    )
    .await;
    finish
}

/// Logs why shutdown is slow. Without a quorum, for example, requests wait until they time out.
async fn log_if_slow(server: &Server, grace: Duration) {
    reactor::sleep(SLOW_STOP).await;
    crate::info!(
        "waiting for in-flight requests before shutting down",
        "connections" => server.connections() as u64,
        "timeout" => grace,
    );
    std::future::pending::<()>().await;
}
