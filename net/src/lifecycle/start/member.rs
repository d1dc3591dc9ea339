//! Turns a configuration into a serving member: recovers the data, starts the node and sets up the services of each reactor (event
//! loop thread).

mod error;
mod node;
mod peer_checks;
mod readiness;
mod sequencer;
#[cfg(feature = "simulation")]
mod simulated;
mod v2;
mod warm_up;

use super::control::Control;
use super::launch::{
    LaunchError, LaunchFailure, ReactorSetup, Service, launch_with, request_timeout,
};
use crate::config::Config;
use crate::lifecycle::bootstrap::Bootstrap;
use crate::lifecycle::migration::JoiningMember;
use crate::metrics::TimedDisk;
use crate::protocols::console::Console;
use crate::protocols::endpoints::HttpOptions;
use crate::replica::auth::Authentication;
use crate::replica::peer::http::{PeerSource, handler};
use crate::replica::sequencer::{
    EventRing, Pager, Published, RequestSettings, SequencerHandle, ServerIdentity, StoreReader,
    StoreReplacements, Submission, ToReactor,
};
use crate::replica::storage::{DataDirectory, FatalError, Locks, memory_limit};
use crate::runtime::reactor::{
    self, Capacity, MailboxReceiver, MailboxSender, SEQUENCER, Stop, client_reactors, mailbox,
};
use crate::runtime::tls::Credentials;
use crate::runtime::transport::UrlListener;
use crate::services::{
    Cluster, ClusterOptions, Hub, LeaseIds, PeerService, Surveyor, run_watches, serve,
    spawn_delivery,
};
use error::SetupError;
use reeve_datadir::layout::Layout;
use reeve_engine::btree::Reader;
use reeve_engine::lease::minimum_ttl;
use reeve_node::Node;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// The capacity of the sequencer's mailbox.
const SEQUENCER_MAILBOX: Capacity = Capacity {
    system: 1 << 14,
    client: 1 << 16,
};

/// The capacity of a reactor's mailbox. Each message holds a batch of replies, and the sequencer keeps any batches that do not fit.
const REACTOR_MAILBOX: Capacity = Capacity {
    system: 1 << 10,
    client: 16,
};

/// How often a starting member checks for a shutdown request.
const STOP_INTERVAL: Duration = Duration::from_millis(20);

/// The member's state that all reactors share, during startup and afterwards.
pub struct Member {
    config: Config,
    layout: Layout,
    pages: PathBuf,
    write_ahead_log: PathBuf,
    locks: Locks,
    identity: ServerIdentity,
    bootstrap: Bootstrap,
    /// Set while the member completes a migration from etcd.
    joining: Option<JoiningMember>,
    /// Taken by the sequencer's reactor.
    peer_listeners: Mutex<Vec<UrlListener>>,
    credentials: Arc<Credentials>,
    authentication: Arc<Authentication>,
    settings: RequestSettings,
    published: Arc<Published>,
    events: Arc<EventRing>,
    /// The v2 API, with `--enable-v2`.
    v2: Option<Arc<reeve_v2::Service>>,
    replacements: Arc<StoreReplacements>,
    sequencer: MailboxSender<Submission>,
    /// Taken by the sequencer's reactor.
    submissions: Mutex<Option<MailboxReceiver<Submission>>>,
    to_reactors: Vec<MailboxSender<ToReactor>>,
    /// Each reactor takes its own receiver.
    from_sequencer: Vec<Mutex<Option<MailboxReceiver<ToReactor>>>>,
    recovery: Mutex<Recovery>,
    /// The number of reactors that are still serving requests.
    serving: AtomicUsize,
    /// `--force-new-cluster` takes effect on this start.
    forces_new_cluster: AtomicBool,
    /// This single member starts on a copy of its files. They count as a copy until the new cluster identity is committed.
    is_copy: AtomicBool,
    /// The corruption that has ended the sequencer's task. No caller awaits that task if a setup fails, so it cannot return this.
    corruption: OnceLock<FatalError>,
}

/// The start of the node. The sequencer's reactor runs it, and the others wait for it.
enum Recovery {
    InProgress,
    Finished(ReactorReaders),
    Failed(FatalError),
}

/// What the sequencer's reactor passes to the others once the node has started.
struct ReactorReaders {
    /// One reader per reactor. Each reactor removes its own from this list, so that the list does not keep the old store open after
    /// a snapshot has replaced it.
    readers: Vec<Option<(Reader, Pager)>>,
}

/// Counts a reactor in [`Member::serving`] until it is dropped, which also happens if the rest of its setup fails.
struct ServingReactor(Arc<Member>);

impl Drop for ServingReactor {
    fn drop(&mut self) {
        self.0.serving.fetch_sub(1, Ordering::AcqRel);
    }
}

/// The parts of a reactor that is ready to serve.
struct ReactorServices {
    service: Service,
    handle: Rc<SequencerHandle>,
    /// Handles HTTP requests on the peer port.
    peer: Rc<dyn PeerSource>,
    cluster: Rc<Cluster>,
}

impl Member {
    /// Creates a member that runs on `reactors` reactors and accepts peers on `peer_listeners`.
    ///
    /// # Errors
    /// The auth token or tracing settings are invalid.
    pub fn new(
        config: Config,
        directory: &DataDirectory,
        bootstrap: Bootstrap,
        reactors: usize,
        peer_listeners: Vec<UrlListener>,
        credentials: Arc<Credentials>,
    ) -> Result<Arc<Self>, String> {
        // A migration from etcd tries whatever can fail here before it fences the directory; see `migration::run`.
        let authentication = Arc::new(Authentication::for_config(&config)?);
        if config.trace_puts {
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
            txn_operations: usize::try_from(config.max_txn_ops).unwrap_or(usize::MAX),
            request_bytes: usize::try_from(config.max_request_bytes).unwrap_or(usize::MAX),
            compress_values: config.compress_values,
            timeout: request_timeout(&config),
            election: Duration::from_millis(config.election_timeout),
            minimum_lease_ttl: minimum_ttl(config.heartbeat_interval, config.election_timeout),
            slow_request: config.warning_unary_request_duration,
            slow_apply: config.warning_apply_duration,
        };
        let quota = config.quota_bytes();
        let (sequencer, submissions) = mailbox(SEQUENCER_MAILBOX);
        let (to_reactors, from_sequencer): (Vec<_>, Vec<_>) =
            (0..reactors).map(|_| mailbox(REACTOR_MAILBOX)).unzip();

        Ok(Arc::new(Member {
            layout: directory.layout().clone(),
            pages: directory.pages(),
            write_ahead_log: directory.write_ahead_log().to_path_buf(),
            locks: directory.locks(),
            identity,
            bootstrap,
            joining: JoiningMember::find(directory.member(), &config),
            peer_listeners: Mutex::new(peer_listeners),
            credentials,
            authentication,
            settings,
            published: Arc::new(Published::new(quota)),
            events: Arc::new(EventRing::for_memory(memory_limit())),
            v2: (config.enable_v2).then(|| reeve_v2::Service::new(settings.request_bytes).into()),
            replacements: Arc::default(),
            sequencer,
            submissions: Mutex::new(Some(submissions)),
            to_reactors,
            from_sequencer: from_sequencer
                .into_iter()
                .map(|receiver| Mutex::new(Some(receiver)))
                .collect(),
            recovery: Mutex::new(Recovery::InProgress),
            serving: AtomicUsize::new(reactors),
            forces_new_cluster: AtomicBool::new(false),
            is_copy: AtomicBool::new(false),
            corruption: OnceLock::new(),
            config,
        }))
    }

    /// Starts the reactors and serves until shutdown. Returns the signal number or another reason for the shutdown.
    ///
    /// # Errors
    /// [`LaunchError`].
    pub fn launch(self: &Arc<Self>) -> Result<i32, LaunchError> {
        Ok(self.run_reactors(None)?.code())
    }

    /// Like [`launch`](Self::launch), for a member that may be embedded.
    pub(super) fn run(
        self: &Arc<Self>,
        control: Option<&Arc<Control>>,
    ) -> Result<Stop, FatalError> {
        let outcome = self.run_reactors(control);
        // The node can find corruption while the reactors wait for a leader. Their setups then fail only as a consequence.
        outcome.map_err(|failure| match self.corruption.get() {
            Some(corruption) => corruption.clone(),
            None => failure.into(),
        })
    }

    fn run_reactors(
        self: &Arc<Self>,
        control: Option<&Arc<Control>>,
    ) -> Result<Stop, LaunchFailure> {
        if let Some(control) = control {
            control.set_member(self.identity.member, &self.published);
        }

        // This precedes the recovery, so that corrupt data cannot lead to a self-repair.
        if self.stays_removed() {
            self.report_removal();
            return Ok(Stop::Removed);
        }

        let on_bound = |listeners: &[UrlListener]| {
            if let Some(joining) = &self.joining {
                joining.share_listeners(listeners);
            }
        };
        let member = Arc::clone(self);
        let setup = move |setup| Arc::clone(&member).set_up_reactor(setup);
        let outcome = launch_with(&self.config, control, on_bound, setup);

        if let Some((control, failure)) = control.zip(self.published.failure()) {
            control.set_failure(failure);
        }
        outcome
    }

    /// Makes [`launch`](Self::launch) enable authentication before it accepts any client.
    #[doc(hidden)]
    pub fn require_authentication(&self, password: crate::config::RootPassword) {
        self.authentication.require(password);
    }

    /// Whether the member has failed because its data is corrupt or lost, so that a restart cannot help.
    #[must_use]
    pub fn needs_repair(&self) -> bool {
        self.corruption.get().is_some()
            || matches!(&*self.lock_recovery(), Recovery::Failed(error) if error.needs_repair())
    }

    /// Sets up one reactor's services. The sequencer's reactor starts the node, and the others wait for it.
    ///
    /// # Errors
    /// Why the member cannot start, as a message for the operator.
    pub async fn set_up(self: Arc<Self>, setup: ReactorSetup) -> Result<Service, String> {
        self.set_up_reactor(setup)
            .await
            .map_err(|error| error.to_string())
    }

    async fn set_up_reactor(self: Arc<Self>, setup: ReactorSetup) -> Result<Service, SetupError> {
        let sequencer_node = if setup.index == SEQUENCER {
            self.recover()
        } else {
            None
        };
        let (reader, pager) = self.take_reader(setup.index).await?;

        // The peer port opens when the node starts. It serves HTTP only once this reactor's services exist and `peer_source` is
        // set.
        let peer_source = Rc::default();
        let running = match sequencer_node {
            Some(node) => {
                let http = handler(Rc::clone(&peer_source));
                let stop = setup.stop.clone();
                Some(self.run_sequencer(node, pager.clone(), http, stop)?)
            }
            None => None,
        };

        let ReactorServices {
            mut service,
            handle,
            peer,
            cluster,
        } = self.serve(setup.index, reader, pager, running)?;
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
        let ready = self.until_ready(&handle, cluster, is_first);
        let stopped = async {
            while !setup.stop.is_raised() {
                reactor::sleep(STOP_INTERVAL).await;
            }
            Ok(())
        };
        futures_lite::future::or(ready, stopped).await?;
        Ok(service)
    }

    /// Starts the node. A failure is passed on through [`Recovery`], so that the setups of all reactors end with the same error.
    fn recover(&self) -> Option<Node<TimedDisk>> {
        let begun = Instant::now();
        match self.start_node() {
            Ok((started, readers)) => {
                crate::info!(
                    "recovered",
                    "entries-to-apply" => started.entries_to_apply,
                    "took" => begun.elapsed(),
                );
                *self.lock_recovery() = Recovery::Finished(readers);
                Some(started.node)
            }
            Err(error) => {
                *self.lock_recovery() = Recovery::Failed(error);
                None
            }
        }
    }

    fn lock_recovery(&self) -> MutexGuard<'_, Recovery> {
        self.recovery.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the recovery, and takes the reader of the reactor with this index.
    async fn take_reader(&self, index: usize) -> Result<(Reader, Pager), SetupError> {
        loop {
            match &mut *self.lock_recovery() {
                Recovery::Finished(ReactorReaders { readers }) => {
                    let reader = readers.get_mut(index).and_then(Option::take);
                    return reader.ok_or(SetupError::NoReader { index });
                }
                Recovery::Failed(error) => return Err(error.clone().into()),
                Recovery::InProgress => {}
            }
            reactor::sleep(Duration::from_millis(1)).await;
        }
    }

    /// The `member` directory.
    fn directory(&self) -> &Path {
        self.layout.member()
    }

    /// Creates one reactor's services. `sequencer` is the sequencer's task, if this reactor runs it.
    fn serve(
        self: &Arc<Self>,
        index: usize,
        reader: Reader,
        pager: Pager,
        sequencer: Option<reactor::Detached<()>>,
    ) -> Result<ReactorServices, SetupError> {
        let handle = Rc::new(SequencerHandle::new(
            index,
            self.identity,
            self.settings,
            Arc::clone(&self.published),
            Arc::clone(&self.events),
            StoreReader::new(reader, pager),
            Arc::clone(&self.replacements),
            self.sequencer.clone(),
            Arc::clone(&self.authentication),
        ));

        let on_read = self.config.settings().watch_progress_on_read;
        let hub = Hub::new(Rc::clone(&handle), self.progress_interval(), on_read);
        let receiver = self
            .from_sequencer
            .get(index)
            .and_then(|slot| slot.lock().unwrap_or_else(PoisonError::into_inner).take())
            .ok_or(SetupError::ReactorRunning { index })?;
        spawn_delivery(&handle, receiver, &hub);
        reactor::spawn(run_watches(Rc::clone(&hub))).detach();

        let cluster = Cluster::new(
            &handle,
            ClusterOptions::new(&self.config, &self.credentials),
        );
        let (mut router, mut endpoints) = serve(&handle, &hub, &cluster, LeaseIds::new(random()));
        if self.config.log_level == reeve_log::Level::Debug {
            crate::services::log_requests(&mut router, &handle);
        }
        endpoints.options = HttpOptions::new(&self.config);
        endpoints.v2 = self.v2_api(index, &handle);
        let surveyor = Surveyor::new(&cluster, &self.config, &self.credentials);
        endpoints.console = Console::new(&self.config, Rc::clone(&surveyor));

        crate::metrics::record_features(&self.config.feature_gates);
        if self.config.metrics == "extensive" {
            crate::metrics::enable_latency_histograms();
        }

        // The sequencer runs until no reactor is counted as serving, so this one must leave the count before it waits.
        let serving = ServingReactor(Arc::clone(self));
        let finish = async move {
            drop(serving);
            if let Some(sequencer) = sequencer {
                sequencer.await;
            }
        };
        let service = Service {
            router,
            endpoints,
            ready: true,
            finish: Box::pin(finish),
        };
        Ok(ReactorServices {
            service,
            handle,
            peer: PeerService::new(&cluster, surveyor),
            cluster,
        })
    }

    fn progress_interval(&self) -> Duration {
        let interval = self.config.watch_progress_notify_interval;
        if interval.is_zero() {
            Duration::from_secs(600)
        } else {
            interval.max(Duration::from_millis(100))
        }
    }
}

/// An unpredictable number: the standard library seeds its hash keys from the system's random source.
fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}
