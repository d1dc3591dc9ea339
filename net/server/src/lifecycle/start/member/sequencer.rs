//! Starts the sequencer, the task that drives Raft and the store, and the connections (links) to the peers.

use super::error::SetupError;
use super::handover::NodeAccess;
use super::node::{Recovered, StartKind};
use super::{Member, random};
use crate::config::REEVE_VERSION;
use crate::lifecycle::bootstrap::force_new_cluster::{Refusal, markers};
use crate::lifecycle::start::launch::ReactorSetup;
use crate::metrics::TimedDisk;
use crate::replica::events::EventRing;
use crate::replica::peer::{DataLoss, HttpHandler, LinkOptions, Links, PeerPort};
use crate::replica::sequencer::{Sequencer, SequencerSetup, report_own_removal};
use crate::replica::storage::{FatalError, FileWatch, memory_limit};
use crate::replica::store_reader::StoreReplacements;
use crate::runtime::log::{DisplayValue, RepeatedLines};
use crate::runtime::reactor::{self, Capacity, NameResolver, Stop, StopSignal, mailbox};
use crate::services::log_slow_entry;
use reeve_datadir::files;
use reeve_datadir::names::FENCED;
use reeve_engine::disk::Disk as _;
use reeve_node::{FOUNDING_TERM, Node, NodeError};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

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

/// The approximate maximum size of a peer frame. It is far above the size of an append batch, so that members with different
/// `--max-request-bytes` can communicate.
const LINK_FRAME_BYTES: usize = 64 << 20;

/// The version of the WAL and page formats that this build writes.
const STORED_FORMAT: u32 = 1;

const OUTVOTED_LOG_INTERVAL: Duration = Duration::from_secs(60);

impl Member {
    /// Starts the peer links and the peer port, both on the current reactor.
    fn start_links(&self, http: HttpHandler, start: StartKind) -> (Rc<Links>, PeerPort) {
        let local = reeve_peer::Local {
            cluster: self.identity.cluster,
            member: self.identity.member,
            process: random(),
            format: STORED_FORMAT,
            release: REEVE_VERSION.to_owned(),
        };
        let founders = self.bootstrap.founders.iter().map(|founder| founder.id);
        let options = LinkOptions {
            frame_bytes: LINK_FRAME_BYTES.saturating_add(self.settings.request_bytes),
            seed: random(),
            credentials: Arc::clone(&self.credentials),
            names: NameResolver::default(),
            local_address: self.config.peer_source_address(),
            foreign: self.published.foreign.clone(),
            founders: founders.filter(|_| !start.forces_new_cluster).collect(),
        };
        let links = Links::new(local, options, self.published.activity.clone());
        if self.joining.is_some() {
            links.expect_migrated_data();
        }
        let port = PeerPort::start(self.handover.take_peer_listeners(), &links, http);
        (links, port)
    }

    /// Applies `--initial-election-tick-advance`.
    fn advance_election_ticks(&self, node: &mut Node<TimedDisk>) {
        if self.config.raft.initial_election_tick_advance && node.members().voters().len() != 1 {
            // Fast-forward to the first election. A new cluster has no leader, and in a running cluster the peers reject the vote
            // request and keep their leader.
            for _ in 1..self.node_options().election_ticks {
                node.tick();
            }
        }
    }

    /// Spawns the sequencer. Returns its task, which completes when the WAL has been sealed, and each reactor's access to the node.
    pub(super) fn run_sequencer(
        self: &Arc<Self>,
        recovered: Recovered,
        own: &ReactorSetup,
        http: HttpHandler,
    ) -> Result<(reactor::Detached<()>, Vec<NodeAccess>), SetupError> {
        let (mut node, pager) = (recovered.started.node, recovered.pager);
        self.advance_election_ticks(&mut node);
        let watch = node.disk().namespace().cloned().map(FileWatch::start);
        let (links, port) = self.start_links(http, recovered.kind);
        if node.consensus().last_point().term > FOUNDING_TERM {
            links.note_return();
        }
        links.state_origin_of(&node);
        let outvoted = Arc::clone(self).stop_if_outvoted(Rc::clone(&links), own.stop.clone());
        let data_loss = Arc::clone(self).stop_on_data_loss(Rc::clone(&links), own.stop.clone());
        let guard = reactor::spawn(futures_lite::future::or(outvoted, data_loss));

        let (to_sequencer, submissions) = mailbox(SEQUENCER_MAILBOX);
        let events = Arc::new(EventRing::for_memory(memory_limit()));
        let replacements = Arc::<StoreReplacements>::default();
        let connect = |_| {
            let (to_reactor, from_sequencer) = mailbox(REACTOR_MAILBOX);
            let access = NodeAccess {
                reader: node.reader(),
                pager: pager.clone(),
                events: Arc::clone(&events),
                replacements: Arc::clone(&replacements),
                to_sequencer: to_sequencer.clone(),
                from_sequencer,
                start: recovered.kind,
            };
            (to_reactor, access)
        };
        let (reactors, accesses) = (0..own.count).map(connect).unzip();

        let tick = Duration::from_millis(self.config.raft.heartbeat_interval);
        let setup = SequencerSetup {
            submissions,
            reactors,
            published: Arc::clone(&self.published),
            events,
            pager,
            page_file: self.files.namespace().handle_path(&self.files.pages()),
            replacements,
            links,
            unprotected_peer_url: self.config.unprotected_peer_url().cloned(),
            authentication: Arc::clone(&self.authentication),
            tick,
            timeout: self.settings.timeout,
            election: self.settings.election,
            follower_commit: self.config.raft.follower_commit,
            flags: self.config.overridable_flags(),
            has_fixed_checkpoints: self.config.storage.checkpoint_bytes != 0,
            on_slow_entry: {
                let limit = self.settings.slow_apply;
                Box::new(move |took, command| log_slow_entry(limit, took, command))
            },
            known_members: self.bootstrap.peers.clone(),
        };
        let failed = |error| SetupError::Sequencer { error };
        let sequencer = Sequencer::new(node, setup).map_err(failed)?;
        let watch = watch.transpose().map_err(failed)?;
        let (member, stop) = (Arc::clone(self), own.stop.clone());
        let task = async move {
            member.drive(sequencer, &stop).await;
            drop((port, guard, watch));
        };
        Ok((reactor::spawn(task).detach(), accesses))
    }

    /// Runs the sequencer until the member has stopped, has been removed or has failed.
    async fn drive(&self, sequencer: Sequencer, stop: &StopSignal) {
        let is_stopping = || stop.is_raised();
        let ended = || self.serving.load(Ordering::Acquire) == 0;
        let on_removal = || {
            self.published.stop();
            stop.raise_for(Stop::Removed);
            self.record_removal();
        };
        if let Err(error) = sequencer.run(is_stopping, ended, on_removal).await {
            self.stop_after_failure(&error, stop);
        }
    }

    /// Shuts the member down after its running node has failed.
    fn stop_after_failure(&self, error: &NodeError, stop: &StopSignal) {
        self.fence_if_diverged(error);

        let error = FatalError::of_node(error, &self.files.pages());
        // A repair would work on whatever is at the configured path now.
        let cause = if error.needs_repair() && !self.files.is_displaced() {
            Stop::Corrupt
        } else {
            Stop::Failed
        };

        // Not `fatal`: Bitnami's start script deletes the data directory after a line of that level.
        crate::error!("the member has failed and is shutting down", "error" => error.to_string());
        self.published.fail(error);
        stop.raise_for(cause);
    }

    /// Keeps a member from serving while a majority of the voters is foreign. A starting member waits for a quorum anyway, and
    /// recovers if its peers get the right data. A voter that may have clients exits, which ends their watches. Nothing is recorded or
    /// repaired, because the majority may be the mistake, and this member may have the only good copy.
    async fn stop_if_outvoted(self: Arc<Self>, links: Rc<Links>, stop: StopSignal) {
        let (published, lines) = (&self.published, RepeatedLines::every(OUTVOTED_LOG_INTERVAL));
        loop {
            links.met_foreign_peer.wait().await;
            let (Err(outvoted), 0) = (published.foreign.check_majority(), published.leader())
            else {
                continue;
            };
            let reason = outvoted.to_string();
            let may_have_clients = published.elected_at().is_some() || published.waits_for_space();
            if may_have_clients && !published.is_learner() {
                crate::error!("the member has failed and is shutting down", "error" => reason.clone());
                published.fail(reason);
                return stop.raise_for(Stop::Failed);
            } else if lines.should_log(()).is_some() {
                crate::error!("the other members refuse this member", "error" => reason);
            }
        }
    }

    /// Stops a member that has lost its data, or has data that its cluster has lost. The operator decides which data to keep.
    async fn stop_on_data_loss(self: Arc<Self>, links: Rc<Links>, stop: StopSignal) {
        let loss = links.data_loss().await;
        self.published.fail(match loss {
            DataLoss::Own { witness } if self.is_unconfirmed() => {
                self.record_loss(DataLoss::Refounded { witness })
            }
            DataLoss::Refounded { .. } => self.record_loss(loss),
            _ => FatalError::NeedsRepair(loss.to_string()),
        });
        stop.raise_for(Stop::Failed);
    }

    fn record_removal(&self) {
        let (cluster, member) = (self.identity.cluster, self.identity.member);
        if let Err(failure) = markers::record_removal(self.directory(), cluster, member) {
            crate::warn!("failed to record the removal in the data directory; do not restart this member", "error" => DisplayValue(failure));
        }
        self.report_removal();
    }

    pub(super) fn report_removal(&self) {
        report_own_removal(self.identity.member);
        crate::warn!(Refusal::Removed.to_string(), "member-dir" => self.files.member());
    }

    /// Fences a member that has diverged from its peers, so that it never serves this data again.
    fn fence_if_diverged(&self, error: &NodeError) {
        if !matches!(error, NodeError::Differs { .. }) {
            return;
        }
        let (marker, reason) = (self.directory().join(FENCED), format!("{error}\n"));
        if let Err(failure) = files::replace(&marker, reason.as_bytes()) {
            // The next corruption check will detect the divergence again.
            crate::error!("failed to write the fence marker to the data directory", "error" => DisplayValue(failure));
        }
    }
}
