//! Turns a configuration into a serving member: recovers the data, starts the node and sets up the services of each reactor (event
//! loop thread).

mod error;
mod founding;
mod handover;
mod node;
mod peer_checks;
mod readiness;
mod replay_prefetch;
mod revision;
mod sequencer;
mod services;
mod v2;

use super::control::Control;
use super::launch::{ReactorSetup, Service, launch, request_timeout};
use crate::config::Config;
use crate::lifecycle::bootstrap::Bootstrap;
use crate::lifecycle::migration::JoiningMember;
use crate::replica::auth::Authentication;
use crate::replica::peer::HttpHandler;
use crate::replica::peer::http::handler;
use crate::replica::published::Published;
use crate::replica::sequencer::{RequestSettings, ServerIdentity};
use crate::replica::storage::{DataDirectory, FatalError};
use crate::runtime::reactor::{self, SEQUENCER, Stop, client_reactors};
use crate::runtime::tls::Credentials;
use crate::runtime::transport::UrlListener;
use error::SetupError;
use handover::Handover;
use reeve_engine::lease::minimum_ttl;
use services::ReactorServices;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::ops::ControlFlow;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::{Duration, Instant};

/// How often a starting member checks for a shutdown request.
const STOP_INTERVAL: Duration = Duration::from_millis(20);

/// The member's state that all reactors share, during startup and afterwards.
pub(super) struct Member {
    pub(super) config: Config,
    files: DataDirectory,
    identity: ServerIdentity,
    bootstrap: Bootstrap,
    /// Set while the member completes a migration from etcd.
    joining: Option<JoiningMember>,
    credentials: Arc<Credentials>,
    authentication: Arc<Authentication>,
    settings: RequestSettings,
    /// The node's status, including the failure that has ended it or its start.
    published: Arc<Published>,
    /// The v2 API, with `--enable-v2`.
    v2: Option<Arc<reeve_v2::Service>>,
    handover: Handover,
    /// The number of reactors that are still serving requests.
    serving: AtomicUsize,
}

impl Member {
    /// Creates a member that runs on `reactors` reactors and accepts peers on `peer_listeners`.
    ///
    /// # Errors
    /// The auth token or tracing settings are invalid.
    pub(super) fn new(
        config: Config,
        directory: &DataDirectory,
        bootstrap: Bootstrap,
        reactors: usize,
        peer_listeners: Vec<UrlListener>,
        credentials: Arc<Credentials>,
    ) -> Result<Arc<Self>, String> {
        // A migration from etcd tries whatever can fail here before it fences the directory; see `migration::run`.
        let authentication = Arc::new(Authentication::for_config(&config)?);
        if config.monitoring.trace_puts {
            crate::metrics::trace_puts();
        }
        crate::protocols::traces::start(&config.distributed_tracing)
            .map_err(|error| format!("failed to start the trace exporter: {error}"))?;

        let identity = ServerIdentity {
            cluster: bootstrap.cluster,
            member: bootstrap.member,
            request_nonce: bootstrap.member ^ random(),
        };
        let settings = RequestSettings {
            txn_operations: usize::try_from(config.api.max_txn_ops).unwrap_or(usize::MAX),
            request_bytes: usize::try_from(config.api.max_request_bytes).unwrap_or(usize::MAX),
            compress_values: config.storage.compress_values,
            timeout: request_timeout(&config),
            election: Duration::from_millis(config.raft.election_timeout),
            minimum_lease_ttl: minimum_ttl(
                config.raft.heartbeat_interval,
                config.raft.election_timeout,
            ),
            slow_request: config.monitoring.warning_unary_request_duration,
            slow_apply: config.monitoring.warning_apply_duration,
        };

        Ok(Arc::new(Member {
            files: directory.share(),
            identity,
            bootstrap,
            joining: JoiningMember::find(directory.opened_member(), &config),
            credentials,
            authentication,
            settings,
            published: Arc::new(Published::new(config.quota_bytes())),
            v2: (config.api.enable_v2)
                .then(|| reeve_v2::Service::new(settings.request_bytes).into()),
            handover: Handover::new(peer_listeners),
            serving: AtomicUsize::new(reactors),
            config,
        }))
    }

    /// Starts the reactors and serves until shutdown. With `control`, the member is embedded.
    pub(super) fn run(
        self: &Arc<Self>,
        control: Option<&Arc<Control>>,
    ) -> Result<Stop, FatalError> {
        self.explain(self.run_reactors(control))
    }

    /// The outcome of the member, given that of its reactors.
    pub(super) fn explain(&self, outcome: Result<Stop, FatalError>) -> Result<Stop, FatalError> {
        match (outcome, self.published.fatal_error()) {
            // The node can fail while the reactors wait for a leader. Their setups then fail only as a consequence.
            (Err(_), Some(error))
            | (Ok(Stop::Failed), Some(error @ FatalError::NeedsRepair(_))) => Err(error),
            (outcome, _) => outcome,
        }
    }

    /// The steps before the reactors start. Breaks if they must not.
    pub(super) fn prepare(&self, is_embedded: bool) -> ControlFlow<Stop> {
        // This precedes the recovery, so that corrupt data cannot lead to a self-repair.
        if self.stays_removed() {
            self.report_removal();
            return ControlFlow::Break(Stop::Removed);
        }

        // An embedding program expects its member at once.
        if !is_embedded && self.may_have_former_peers() {
            self.mark_unconfirmed();
        }
        ControlFlow::Continue(())
    }

    fn run_reactors(self: &Arc<Self>, control: Option<&Arc<Control>>) -> Result<Stop, FatalError> {
        if let Some(control) = control {
            control.set_member(self.identity.member, &self.published);
        }
        if let ControlFlow::Break(stop) = self.prepare(control.is_some()) {
            return Ok(stop);
        }

        let on_bound = |listeners: &[UrlListener]| {
            if let Some(joining) = &self.joining {
                joining.share_listeners(listeners);
            }
        };
        let member = Arc::clone(self);
        let setup = move |setup| Arc::clone(&member).set_up_reactor(setup);
        let outcome = launch(&self.config, control, on_bound, setup);

        if let Some((control, failure)) = control.zip(self.published.failure()) {
            control.set_failure(failure);
        }
        outcome
    }

    /// Makes [`run`](Self::run) enable authentication before it accepts any client.
    pub(super) fn require_authentication(&self, password: crate::config::RootPassword) {
        self.authentication.require(password);
    }

    /// Sets up one reactor's services. The sequencer's reactor starts the node, and the others wait for it.
    pub(super) async fn set_up_reactor(
        self: Arc<Self>,
        setup: ReactorSetup,
    ) -> Result<Service, SetupError> {
        // The peer port opens when the node starts. It serves HTTP only once this reactor's services exist and `peer_source` is
        // set.
        let peer_source = Rc::default();
        let mut sequencer = None;
        if setup.index == SEQUENCER {
            let http = handler(Rc::clone(&peer_source), Arc::clone(&self.credentials));
            match self.start_sequencer(&setup, http) {
                Ok(task) => sequencer = Some(task),
                // This ends the wait below on every reactor, with the same error.
                Err(error) => self.published.fail(error),
            }
        }
        let access = self.handover.take_access(setup.index, &self.published);
        let access = access.await?;
        let start = access.start;

        let ReactorServices {
            mut service,
            handle,
            peer,
            cluster,
        } = self.serve(&setup, access, sequencer);

        // This precedes the wait for a quorum, so that probes and metrics can report on a member that is not ready.
        if let Some(port) = setup.metrics {
            let port = port
                .open(setup.index, service.endpoints.for_metrics())
                .map_err(|error| SetupError::Metrics { error })?;
            let finish = service.finish;
            service.finish = Box::pin(async move {
                port.close().await;
                finish.await;
            });
        }
        // This cannot fail, because nothing else sets the cell.
        let _ = peer_source.set(peer);

        // An interrupted setup still returns its service, because the service's `finish` waits until the WAL is sealed.
        let is_first = setup.index == client_reactors(setup.count).start;
        let ready = self.until_ready(&handle, cluster, is_first, start);
        let stopped = async {
            while !setup.stop.is_raised() {
                reactor::sleep(STOP_INTERVAL).await;
            }
            Ok(())
        };
        futures_lite::future::or(ready, stopped).await?;
        Ok(service)
    }

    /// Recovers the node, spawns the sequencer that drives it, and hands each reactor its access to both.
    fn start_sequencer(
        self: &Arc<Self>,
        setup: &ReactorSetup,
        http: HttpHandler,
    ) -> Result<reactor::Detached<()>, SetupError> {
        let begun = Instant::now();
        let recovered = self.start_node()?;
        crate::info!(
            "recovered",
            "entries-to-apply" => recovered.started.entries_to_apply,
            "took" => begun.elapsed(),
        );

        let (task, accesses) = self.run_sequencer(recovered, setup, http)?;
        self.handover.node_has_started(accesses);
        Ok(task)
    }

    /// The `member` directory that was opened, wherever it is now. Messages show `self.files.member()` instead.
    fn directory(&self) -> &Path {
        self.files.opened_member()
    }
}

/// An unpredictable number: the standard library seeds its hash keys from the system's random source.
fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}
