//! From a configuration to a member that serves: recovery, the node, and what each reactor needs of it.

mod node;
mod questions;
mod sequencer;
mod v2;
mod warm_up;

use super::launch::{ReactorSetup, Service};
use super::waiting;
use crate::auth::{Authentication, TokenOptions};
use crate::bootstrap::{Bootstrap, Rebuilt, force_new_cluster, publish, regain_vote};
use crate::config::{Config, DEFAULT_QUOTA_BYTES};
use crate::console::{Console, console_mode};
use crate::endpoints::HttpOptions;
use crate::peer::http::{PeerSource, handler};
use crate::reactor::{
    self, Capacity, MailboxReceiver, MailboxSender, SEQUENCER, client_reactors, mailbox,
};
use crate::sequencer::{
    EventRing, Gate, Pager, Published, Replacements, RequestSettings, ServerIdentity, StoreSide,
    Submission, ToReactor,
};
use crate::services::{
    Cluster, ClusterOptions, Hub, LeaseIds, PeerService, Surveyor, hand_out_answers, run_watches,
    serve,
};
use crate::storage::{DataDirectory, FatalError, Locks, memory_limit};
use crate::tls::Credentials;
use crate::transport::UrlListener;
use reeve_engine::btree::Reader;
use reeve_engine::lease::minimum_ttl;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Messages that may wait for the sequencer.
const MAILBOX: Capacity = Capacity {
    system: 1 << 14,
    client: 1 << 16,
};

/// Messages that may wait for a reactor. Each holds the responses of a whole turn, and the sequencer keeps what does not fit.
const REACTOR_MAILBOX: Capacity = Capacity {
    system: 1 << 10,
    client: 16,
};

/// How often a member that starts looks whether it shall stop.
const STOP_INTERVAL: Duration = Duration::from_millis(20);

/// What all reactors of the process share while they start, and after.
pub struct Member {
    config: Config,
    pages: PathBuf,
    write_ahead_log: PathBuf,
    locks: Locks,
    identity: ServerIdentity,
    bootstrap: Bootstrap,
    /// Taken by the reactor of the sequencer.
    peer_listeners: Mutex<Vec<UrlListener>>,
    credentials: Arc<Credentials>,
    authentication: Arc<Authentication>,
    settings: RequestSettings,
    published: Arc<Published>,
    events: Arc<EventRing>,
    /// The v2 API, with `--enable-v2`.
    v2: Option<Arc<reeve_v2::Service>>,
    replacements: Arc<Replacements>,
    sequencer: MailboxSender<Submission>,
    /// Taken by the reactor of the sequencer.
    submissions: Mutex<Option<MailboxReceiver<Submission>>>,
    to_reactors: Vec<MailboxSender<ToReactor>>,
    /// Each taken by its reactor.
    from_sequencer: Vec<Mutex<Option<MailboxReceiver<ToReactor>>>>,
    started: Mutex<Option<Result<Shared, String>>>,
    /// Reactors that still answer requests.
    serving: AtomicUsize,
    /// This start makes the member a cluster of its own.
    stands_alone: AtomicBool,
    /// The member has failed because its data is corrupt or lost.
    needs_repair: AtomicBool,
}

/// What the sequencer's reactor gives to the others once the node is there.
struct Shared {
    /// The ways to the store. Each is taken by its reactor, so that nothing of a store stays here that a snapshot replaces.
    ways: Vec<Option<(Reader, Pager)>>,
}

/// What one reactor has once it can serve.
struct Serving {
    service: Service,
    gate: Rc<Gate>,
    /// Answers on the peer port.
    peer: Rc<dyn PeerSource>,
    cluster: Rc<Cluster>,
}

impl Member {
    /// A member that is to run on `reactors` reactors and listens for others on `peer_listeners`.
    ///
    /// # Errors
    /// What is wrong with the settings of tokens.
    pub fn new(
        config: Config,
        directory: &DataDirectory,
        bootstrap: Bootstrap,
        reactors: usize,
        peer_listeners: Vec<UrlListener>,
        credentials: Arc<Credentials>,
    ) -> Result<Arc<Self>, String> {
        let authentication = TokenOptions::parse(&config.auth_token, config.auth_token_ttl)
            .and_then(|options| Authentication::start(&options, config.bcrypt_cost))
            .map_err(|error| error.to_string())?;
        let authentication = Arc::new(authentication);
        if config.trace_puts {
            crate::metrics::trace_puts();
        }
        crate::traces::start(&config.distributed_tracing)
            .map_err(|error| format!("cannot send traces: {error}"))?;
        let identity = ServerIdentity {
            cluster: bootstrap.cluster,
            member: bootstrap.member,
            request_nonce: bootstrap.member ^ random(),
        };
        let settings = RequestSettings {
            txn_operations: usize::try_from(config.max_txn_ops).unwrap_or(usize::MAX),
            request_bytes: usize::try_from(config.max_request_bytes).unwrap_or(usize::MAX),
            compress_values: config.compress_values,
            patience: Duration::from_secs(5) + Duration::from_millis(2 * config.election_timeout),
            election: Duration::from_millis(config.election_timeout),
            minimum_lease_ttl: minimum_ttl(config.heartbeat_interval, config.election_timeout),
            slow_request: config.warning_unary_request_duration,
            slow_apply: config.warning_apply_duration,
        };
        let quota = match config.quota_backend_bytes {
            0 => DEFAULT_QUOTA_BYTES,
            bytes => u64::try_from(bytes).unwrap_or(0),
        };
        let (sequencer, submissions) = mailbox(MAILBOX);
        let (to_reactors, from_sequencer): (Vec<_>, Vec<_>) =
            (0..reactors).map(|_| mailbox(REACTOR_MAILBOX)).unzip();
        Ok(Arc::new(Member {
            pages: directory.pages(),
            write_ahead_log: directory.write_ahead_log().to_path_buf(),
            locks: directory.locks(),
            identity,
            bootstrap,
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
            started: Mutex::new(None),
            serving: AtomicUsize::new(reactors),
            stands_alone: AtomicBool::new(false),
            needs_repair: AtomicBool::new(false),
            config,
        }))
    }

    /// Whether the member has failed because its data is corrupt or lost, so that a restart cannot help.
    #[must_use]
    pub fn needs_repair(&self) -> bool {
        self.needs_repair.load(Ordering::Acquire)
    }

    /// Remembers the kind of a failure, and returns its text.
    fn record_failure(&self, error: &FatalError) -> String {
        self.needs_repair
            .fetch_or(error.needs_repair(), Ordering::AcqRel);
        error.to_string()
    }

    /// What one reactor serves. On the sequencer's reactor this starts the node; the others wait for it.
    ///
    /// # Errors
    /// Why the member cannot start, for the operator.
    pub async fn set_up(self: Arc<Self>, setup: ReactorSetup) -> Result<Service, String> {
        let mut sequencing = None;
        if setup.index == SEQUENCER {
            let begun = Instant::now();
            let started = self.start_node();
            let outcome = match started {
                Ok((started, shared)) => {
                    crate::info!(
                        "recovered",
                        "entries-to-apply" => started.entries_to_apply,
                        "took" => begun.elapsed(),
                    );
                    sequencing = Some(started.node);
                    Ok(shared)
                }
                Err(error) => Err(self.record_failure(&error)),
            };
            *self.lock_started() = Some(outcome);
        }
        let (reader, pager) = self.take_shared(setup.index).await?;
        // The peer port begins with the node, and answers as soon as this reactor can.
        let answers = Rc::default();
        let running = match sequencing {
            Some(node) => {
                let http = handler(Rc::clone(&answers));
                let stop = setup.stop.clone();
                Some(self.run_sequencer(node, pager.clone(), http, stop)?)
            }
            None => None,
        };
        let Serving {
            mut service,
            gate,
            peer,
            cluster,
        } = self.serve(setup.index, reader, pager, running)?;
        if let Some(port) = setup.metrics {
            let port = port.open(setup.index, service.endpoints.for_metrics());
            let port = port.map_err(|error| format!("cannot serve metrics: {error}"))?;
            let finish = service.finish;
            service.finish = Box::pin(async move {
                port.close().await;
                finish.await;
            });
        }
        // It is set nowhere else.
        let _ = answers.set(peer);
        let ready = async {
            if setup.index == client_reactors(setup.count).start {
                self.enter_cluster(&gate, cluster).await
            } else {
                self.until_serving(&gate).await
            }
        };
        let stopped = async {
            while setup.stop.reason().is_none() {
                reactor::sleep(STOP_INTERVAL).await;
            }
            Ok(())
        };
        futures_lite::future::or(ready, stopped).await?;
        Ok(service)
    }

    /// Waits until this member can serve, and has the cluster know of it. One reactor does so for all.
    async fn enter_cluster(
        self: &Arc<Self>,
        gate: &Rc<Gate>,
        cluster: Rc<Cluster>,
    ) -> Result<(), String> {
        let report = async { waiting::report(&self.published).await };
        futures_lite::future::or(self.until_serving(gate), report).await?;
        if self.stands_alone.load(Ordering::Acquire) {
            let marked = force_new_cluster::mark_done(self.directory());
            marked.map_err(|error| format!("cannot mark the data directory: {error}"))?;
        }
        if self.published.waits_for_room() {
            // The cluster hears of it when the disk has room.
            let (member, gate) = (Arc::clone(self), Rc::clone(gate));
            let publication = async move { publish(&gate, &member.config).await };
            reactor::spawn(publication).detach();
        } else {
            publish(gate, &self.config).await;
        }
        if self.bootstrap.rebuilt == Some(Rebuilt::Voter) {
            reactor::spawn(regain_vote(Rc::clone(gate), cluster)).detach();
        }
        Ok(())
    }

    /// Returns when a read sees all that was acknowledged earlier: this member has joined, and somebody leads. Or when the disk
    /// has no room for what comes next: then it serves what it has.
    async fn until_serving(&self, gate: &Gate) -> Result<(), String> {
        loop {
            match gate.linearizable().await {
                Ok(()) => return Ok(()),
                Err(_) => {
                    if let Some(failure) = self.published.failure() {
                        return Err(failure);
                    }
                    if self.published.waits_for_room() {
                        return Ok(());
                    }
                    reactor::sleep(STOP_INTERVAL).await;
                }
            }
        }
    }

    fn lock_started(&self) -> std::sync::MutexGuard<'_, Option<Result<Shared, String>>> {
        self.started.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn take_shared(&self, index: usize) -> Result<(Reader, Pager), String> {
        loop {
            match &mut *self.lock_started() {
                Some(Ok(shared)) => {
                    let way = shared.ways.get_mut(index).and_then(Option::take);
                    return way.ok_or_else(|| format!("reactor {index} has no reader"));
                }
                Some(Err(reason)) => return Err(reason.clone()),
                None => {}
            }
            reactor::sleep(Duration::from_millis(1)).await;
        }
    }

    /// The directory `member`.
    fn directory(&self) -> &Path {
        self.pages.parent().unwrap_or(Path::new("."))
    }

    fn serve(
        self: &Arc<Self>,
        index: usize,
        reader: Reader,
        pager: Pager,
        sequencer: Option<reactor::Detached<()>>,
    ) -> Result<Serving, String> {
        let gate = Rc::new(Gate::new(
            index,
            self.identity,
            self.settings,
            Arc::clone(&self.published),
            Arc::clone(&self.events),
            StoreSide::new(reader, pager),
            Arc::clone(&self.replacements),
            self.sequencer.clone(),
            Arc::clone(&self.authentication),
        ));
        let hub = Hub::new(Rc::clone(&gate), self.progress_interval());
        let receiver = self.from_sequencer.get(index);
        let receiver =
            receiver.and_then(|place| place.lock().unwrap_or_else(PoisonError::into_inner).take());
        let receiver = receiver.ok_or_else(|| format!("reactor {index} has started already"))?;
        hand_out_answers(&gate, receiver, &hub);
        reactor::spawn(run_watches(Rc::clone(&hub))).detach();
        let cluster = Cluster::new(&gate, ClusterOptions::new(&self.config, &self.credentials));
        let (router, mut endpoints) = serve(&gate, &hub, &cluster, LeaseIds::new(random()));
        endpoints.options = HttpOptions::new(&self.config);
        endpoints.v2 = self.v2_api(index, &gate);
        let surveyor = Surveyor::new(&cluster, &self.config, &self.credentials);
        let survey = Rc::clone(&surveyor);
        endpoints.console = console_mode(&self.config).map(|mode| Console { mode, survey });
        crate::metrics::tell_features(&self.config.feature_gates);
        if self.config.metrics == "extensive" {
            crate::metrics::time_calls();
        }
        let member = Arc::clone(self);
        let finish = async move {
            member.serving.fetch_sub(1, Ordering::AcqRel);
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
        Ok(Serving {
            service,
            gate,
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

/// A number that cannot be foretold: the standard library's hash keys come from the system's random source.
fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}
