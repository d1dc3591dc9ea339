//! The sequencer task, which owns the node (Raft, the WAL and the store).
//!
//! The task sleeps until a reactor sends a submission, a peer message arrives, a disk operation completes, pages are loaded, or a
//! tick or deferred work is due. It then runs one turn, which is one iteration of the node's event loop, and sends the output to
//! the reactors in one batch each.
//!
//! The rest of its state belongs to components. No component sees the sequencer: its methods only call the components in order,
//! and pass results between them.

use super::follower_commit::FollowerCommitSwitch;
use super::leadership_transfer::LeadershipTransfer;
use super::lease_batches::LeaseBatches;
use super::members::{self, Membership};
use super::memory_watch::MemoryWatch;
use super::monitors::{Monitors, Progress, SlowEntryHook, turn_with_measurements};
use super::pages::Pages;
use super::peers::Peers;
use super::proposals::{Proposal, Proposals};
use super::reactors::Reactors;
use super::settings::SettingsWatch;
use super::timing::Timing;
use super::tokens::Tokens;
use super::{LeaseQuery, ReadKind, Reply, Submission, ToReactor, consensus};
use crate::config::{FollowerCommitPolicy, Url};
use crate::metrics::{
    PutTracePoint, TimedDisk, is_warming_up, record_catch_ups, record_ranks, record_trace_point,
};
use crate::replica::auth::Authentication;
use crate::replica::events::EventRing;
use crate::replica::failure::Failure;
use crate::replica::pager::Pager;
use crate::replica::peer::Links;
use crate::replica::published::{NodeStatus, Published};
use crate::replica::scrubber::Scrubber;
use crate::replica::store_reader::StoreReplacements;
use crate::runtime::reactor::{self, MailboxReceiver, MailboxSender, Priority, Watched};
use reeve_api::settingspb::ClusterSettings;
use reeve_engine::members::MemberRecord;
use reeve_node::{Node, NodeError, Turn, TurnStage};
use std::future::poll_fn;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// The tasks that a response passes on the sequencer's own reactor: the delivery, the request's handler and the socket writer.
const TASKS_PER_RESPONSE: usize = 3;

/// The sequencer's dependencies and settings.
pub(crate) struct SequencerSetup {
    /// Submissions from the reactors.
    pub(crate) submissions: MailboxReceiver<Submission>,
    /// The mailboxes of the reactors.
    pub(crate) reactors: Vec<MailboxSender<ToReactor>>,
    /// The status that all reactors read.
    pub(crate) published: Arc<Published>,
    /// Recent watch events.
    pub(crate) events: Arc<EventRing>,
    /// The page loader.
    pub(crate) pager: Pager,
    /// The path of the page file.
    pub(crate) page_file: std::path::PathBuf,
    /// Passes a new store to the reactors.
    pub(crate) replacements: Arc<StoreReplacements>,
    /// Connections to the peers.
    pub(crate) links: Rc<Links>,
    /// A peer URL that needs neither a certificate nor a secret.
    pub(crate) unprotected_peer_url: Option<Url>,
    /// This member's auth tokens.
    pub(crate) authentication: Arc<Authentication>,
    /// The heartbeat interval.
    pub(crate) tick: Duration,
    /// The request timeout.
    pub(crate) timeout: Duration,
    /// The election timeout, which also limits a leadership transfer.
    pub(crate) election: Duration,
    /// `--follower-commit`.
    pub(crate) follower_commit: FollowerCommitPolicy,
    /// The flags that the cluster's settings can override.
    pub(crate) flags: ClusterSettings,
    /// Whether `--checkpoint-bytes` is set, so that dirty pages do not follow the memory limit.
    pub(crate) has_fixed_checkpoints: bool,
    /// Called for each entry that was slow to apply.
    pub(crate) on_slow_entry: SlowEntryHook,
    /// The peers known at bootstrap: the initial cluster, or the cluster being joined.
    pub(crate) known_members: Vec<MemberRecord>,
}

pub(crate) struct Sequencer {
    node: Node<TimedDisk>,
    /// The node's output, which the components drain after each turn.
    turn: Turn,
    published: Arc<Published>,
    reactors: Reactors,
    proposals: Proposals,
    lease_batches: LeaseBatches,
    peers: Peers,
    follower_commit: FollowerCommitSwitch,
    membership: Membership,
    transfer: LeadershipTransfer,
    tokens: Tokens,
    pages: Pages,
    timing: Timing,
    monitors: Monitors,
    memory: MemoryWatch,
    settings: SettingsWatch,
}

impl Sequencer {
    /// Creates the sequencer for a started node, on the current thread's reactor.
    pub(crate) fn new(mut node: Node<TimedDisk>, setup: SequencerSetup) -> std::io::Result<Self> {
        let disk = Watched::new(node.disk().as_fd().try_clone_to_owned()?);
        let timing = Timing::start(disk, setup.tick);
        let now = timing.start;
        let scrubber = Scrubber::start(node.reader(), setup.pager.clone(), setup.page_file)?;

        Ok(Sequencer {
            turn: turn_with_measurements(),
            published: Arc::clone(&setup.published),
            settings: SettingsWatch::start(setup.flags, &mut node, &setup.published),
            reactors: Reactors::new(setup.submissions, setup.reactors, setup.events),
            proposals: Proposals::new(setup.published, setup.timeout, setup.election, now),
            lease_batches: LeaseBatches::new(setup.election, now),
            peers: Peers::new(setup.links, setup.unprotected_peer_url),
            follower_commit: FollowerCommitSwitch::new(setup.follower_commit),
            membership: Membership::new(&node, setup.known_members, setup.tick, now),
            transfer: LeadershipTransfer::new(setup.election),
            tokens: Tokens::new(setup.authentication),
            pages: Pages::new(setup.pager, setup.replacements, scrubber),
            timing,
            monitors: Monitors::new(&node, setup.on_slow_entry, now),
            memory: MemoryWatch::start(setup.has_fixed_checkpoints),
            node,
        })
    }

    /// Runs until `stop` returns true, then seals the WAL to mark a clean shutdown. Once `leaving` returns true, leadership is
    /// transferred to another member, which may take up to an election timeout. `on_removal` is called once if this member is
    /// removed from its cluster.
    ///
    /// # Errors
    /// [`NodeError`]: the node has failed, and no more replies are sent.
    pub(crate) async fn run(
        mut self,
        leaving: impl Fn() -> bool,
        stop: impl Fn() -> bool,
        on_removal: impl Fn(),
    ) -> Result<(), NodeError> {
        self.published.journal.record(&mut self.node, false);
        self.published.set_space(self.node.space_usage());
        self.membership
            .connect(&self.node, &self.peers.links, &self.published);

        loop {
            // All input comes before the turn, so that its entries share one group commit.
            let has_more_messages = self.process_peer_messages();
            self.process_submissions();
            if leaving() {
                let activity = &self.published.activity;
                self.transfer
                    .drive(&mut self.node, activity, Instant::now());
            }

            self.turn().await?;

            if self.membership.take_due_shutdown() {
                on_removal();
            }
            // A leadership transfer needs further turns, so it delays the stop.
            if stop() && !self.transfer.is_in_progress() {
                return self.finish();
            }

            self.timing.schedule_wakeup(self.turn.work_later);
            // Without peers to send it to, a new entry can only wait for the fsync in flight, whose completion starts a turn.
            let may_wait = self.node.is_alone() && self.node.is_syncing_wal();
            self.reactors.let_writes_wait(may_wait);
            if self.turn.work_left || has_more_messages || self.proposals.scheduler.is_ready() {
                // A load starts only when it is polled, and a saturated sequencer may never wait.
                poll_fn(|context| Poll::Ready(self.pages.poll(&mut self.node, context))).await;
                reactor::yield_now().await;
            } else {
                poll_fn(|context| self.poll_work(context)).await;
                // Under load there is always more work, but this reactor's other tasks must run too.
                reactor::yield_if_needed().await;
            }
        }
    }

    /// Ready when there is work for another turn. Every source is polled, so that each registers the waker and page loads advance.
    fn poll_work(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut ready = self.reactors.poll_submissions(context);
        ready |= self.peers.links.poll_arrived(context);
        ready |= self.timing.poll_wakeup(context);
        ready |= self.pages.poll(&mut self.node, context);
        if ready {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Passes the peers' messages to the node. Returns whether more are waiting.
    fn process_peer_messages(&mut self) -> bool {
        // A leader marks forwarded commands with the time, so it reads the clock first.
        let journal = &self.published.journal;
        self.timing.wall_clock.update(&mut self.node, journal);

        // A tick that has waited for a heartbeat runs before it, so that the election timer restarts as it would after a punctual
        // tick.
        if self.timing.ticks.expects_heartbeat() {
            self.tick_if_due(Instant::now());
        }

        let ticks = &mut self.timing.ticks;
        self.peers
            .receive(&mut self.node, ticks, &mut self.membership)
    }

    /// Passes the reactors' submissions to the node.
    fn process_submissions(&mut self) {
        let now = Instant::now();
        let mut batch = self.reactors.receive();
        // The clock is read after receiving, so that no command is marked with a time before its submission.
        let journal = &self.published.journal;
        self.timing.wall_clock.update(&mut self.node, journal);

        // Parked commands are older than this batch, so they come first.
        self.proposals
            .retry_if_due(&mut self.node, &mut self.reactors);

        self.proposals.scheduler.begin_batch(now);
        for (priority, submission) in batch.drain(..) {
            self.process_submission(priority, submission, now);
        }
        self.reactors.recycle(batch);

        // The queue is served only now, so that its fair order includes the commands of this batch.
        self.proposals
            .propose_scheduled(&mut self.node, &mut self.reactors, now);
        self.lease_batches.submit(now, |number, request, stamp| {
            let submitted = (self.node).submit_lease_request(number, request, stamp);
            submitted.is_ok()
        });
    }

    fn process_submission(&mut self, priority: Priority, submission: Submission, now: Instant) {
        let node = &mut self.node;
        match submission {
            Submission::Propose {
                request,
                command,
                stamp,
                origin,
            } => {
                record_trace_point(PutTracePoint::Dequeued);
                let proposal = Proposal {
                    request,
                    command,
                    stamp,
                };
                let accepted = match priority {
                    Priority::Client => self.proposals.schedule(node, origin, proposal, now),
                    Priority::System => self.proposals.propose(node, proposal, now),
                };
                if let Err(failure) = accepted {
                    self.reactors.reply(request.sequence, Err(failure));
                }
            }
            Submission::Batch(_) => unreachable!("batches are unpacked when they are received"),
            Submission::Read { id } => {
                // The node's read queue cannot overflow: each reactor has only a few requests in flight, and counts each until
                // it completes.
                let _ = match ReadKind::of(id) {
                    ReadKind::Linearizable => node.read(id),
                    ReadKind::AuthState => node.confirm_auth_state(id),
                };
            }
            Submission::Lease {
                sequence,
                query,
                caller,
            } => match query {
                LeaseQuery::List => {
                    let ids = node.lessor().ids().collect();
                    self.reactors.reply(sequence, Ok(Reply::Leases(ids)));
                }
                LeaseQuery::PendingKeys(leases) => {
                    let keys = node.pending_lease_keys(&leases);
                    self.reactors.reply(sequence, Ok(Reply::PendingKeys(keys)));
                }
                LeaseQuery::Leader(batch, stamp) => {
                    self.lease_batches.add(sequence, batch, stamp, caller)
                }
            },
            Submission::ChangeMember(change) => {
                if let Some(failure) = consensus::propose_change(node, &change) {
                    self.reactors.reply(change.request.sequence, Err(failure));
                }
            }
            Submission::Consensus { sequence, query } => {
                let reply = consensus::handle_query(node, query);
                self.reactors.reply(sequence, reply);
            }
            Submission::Defragment { sequence } => {
                node.defragment();
                self.reactors.reply(sequence, Ok(Reply::Begun));
            }
        }
    }

    fn tick_if_due(&mut self, now: Instant) {
        if !self.timing.ticks.take_due(now) {
            return;
        }
        let node = &mut self.node;
        let published = &self.published;

        // The tick checks the progress of this member and its peers, so these reports come first.
        for peer in self.peers.links.take_arriving() {
            node.message_is_arriving(peer);
        }
        node.report_page_loads(self.pages.pager.progress());
        node.report_connections(|peer| published.activity.active_since(peer).is_some());
        self.follower_commit.tick(node, &self.peers.links);
        node.report_warm_up(is_warming_up());
        node.tick();

        if published.stall.update(node.stall(), node.is_left_behind()) {
            // A reactor whose queue is full misses this, but it serves nothing anyway.
            self.reactors.notify_all(|| ToReactor::StallChanged);
        }
        published.journal.save(node, self.timing.now_ms());
        published.set_space(node.space_usage());
        self.monitors.quota.tick(published);
        members::publish_diverged(node, published);
        record_catch_ups(node.catching_up().collect());
        record_ranks(node.leader_rank(), node.handover_waits());

        node.set_has_unreachable_peer(self.peers.links.has_unreachable_peer());
        let events = &self.reactors.events;
        self.monitors.load.tick(now, Progress::of(node), events);
        self.monitors.sample(node, now);
        published.sample_growth(now, self.tokens.has_caught_up);
        self.memory.tick(node);
        self.pages.retry_failed_loads(node);

        // Expiry comes first, so that a command whose request has timed out is not proposed again.
        self.proposals.expire(now);
        if self.lease_batches.drop_abandoned() {
            node.retain_lease_requests(|number| self.lease_batches.is_awaited(number));
        }
        self.proposals.retry_parked(node, &mut self.reactors);
    }

    /// Runs a turn of the node. Replies and peer messages leave before its background work.
    async fn turn(&mut self) -> Result<(), NodeError> {
        self.pages.check_corruption()?;

        let now = Instant::now();
        self.tick_if_due(now);
        self.node.keep_events(self.reactors.events.is_watched());
        let stage = self.node.begin_turn(self.timing.now_ms(), &mut self.turn)?;
        self.timing.completions_collected();
        self.emit_output(now);

        if stage == TurnStage::BeforeBackgroundWork {
            // Background work occupies this reactor, so its own clients' responses must reach their sockets first.
            for _ in 0..TASKS_PER_RESPONSE {
                reactor::yield_now().await;
            }
            self.node
                .finish_turn(self.timing.now_ms(), &mut self.turn)?;
            self.emit_output(Instant::now());
        }
        Ok(())
    }

    /// Acts on the node's output, and sends its messages and replies.
    fn emit_output(&mut self, now: Instant) {
        if let Some(host) = crate::runtime::simulation::host() {
            host.observe(self.node.consensus(), self.node.state(), &self.turn);
        }

        // The store comes first, because this turn's page loads and replies refer to the new one.
        if std::mem::take(&mut self.turn.store_replaced) {
            self.replace_store();
        }
        self.pages.start_loads(&mut self.turn);

        // The turn that completes the catch-up may have replayed entries too, so record them before `has_caught_up` changes.
        let journal = &self.published.journal;
        journal.record(&mut self.node, self.tokens.has_caught_up);
        // A token must be valid before the response that contains it is sent.
        self.tokens.update(&self.node, &mut self.turn, now);
        self.monitors.report(&mut self.node, &mut self.turn, now);

        self.schedule_retries();

        if self.tokens.has_caught_up {
            self.peers.links.note_caught_up();
        }
        self.peers.send(&mut self.node, &mut self.turn);
        // Update the links only after sending, because a removed member learns of its removal from the last messages on its link.
        if !self.turn.members.is_empty() {
            members::log_changes(&self.node, &mut self.turn);
            self.membership
                .sync(&self.node, &self.peers.links, &self.published);
        }

        self.dispatch();
    }

    /// Switches new reads to the store of a newly installed snapshot.
    fn replace_store(&mut self) {
        self.pages.cancel_loads();
        self.monitors.compactions.forget(&self.node);
        self.tokens.revoke_all(self.node.consensus().commit_index());

        self.pages.switch_store(&self.node, self.reactors.count());
        // A reactor whose queue is full is in use, so its housekeeping releases the old store.
        self.reactors.notify_all(|| ToReactor::StoreReplaced);
        self.membership
            .sync(&self.node, &self.peers.links, &self.published);
    }

    /// Has the parked commands proposed again if the node asks for that or the leadership has changed. They wait for the next turn,
    /// because this one may be unfinished, and the node takes commands only between turns.
    fn schedule_retries(&mut self) {
        self.proposals
            .park_refused(&mut self.turn, &mut self.reactors);
        if self.turn.take_retry_proposals() {
            self.proposals.node_became_ready();
        }

        if let Some(leadership) = self.turn.leadership.take() {
            // The published status has the previous leader until `dispatch`.
            let old_leader = self.published.leader();
            self.peers
                .log_leadership(self.node.consensus().id(), old_leader, leadership);
            self.proposals.leadership_changed();
            self.timing.ticks.expect_heartbeat(false);
        }

        self.turn.work_left |= self.proposals.is_retry_due();
    }

    /// Sends this turn's results to the reactors.
    fn dispatch(&mut self) {
        self.settings.check(&mut self.node, &self.published);

        // The status comes first, so that a client that gets a response also sees the new status.
        // It also precedes the events, so that a watch stream sees every auth change before the events that follow it.
        let auth_before = self.published.auth();
        self.published.update(&NodeStatus::of(&self.node));
        if self.published.auth() != auth_before {
            // If a reactor's queue is full, its streams notice the change before they send anything.
            self.reactors.notify_all(|| ToReactor::AuthChanged);
            if self.published.auth().enabled && !auth_before.enabled {
                self.peers.warn_if_unprotected();
            }
        }
        self.monitors.quota.check(&self.published);
        self.node.save_space(self.monitors.quota.is_nearly_used());

        // Events enter the ring before any reply leaves, so that a progress request that follows a write's response covers that
        // write.
        let to_wake = self.reactors.publish_events(&mut self.turn);

        self.reactors.queue_reads(&mut self.turn);
        self.proposals
            .complete(&mut self.node, &mut self.turn, &mut self.reactors);
        for (number, response) in std::mem::take(&mut self.turn.lease_responses) {
            // Each response lets the node accept another waiting request.
            self.turn.work_left |= self.lease_batches.has_backlog();
            if let Some((sequence, responses)) = self.lease_batches.respond(number, response) {
                self.reactors.reply(sequence, Ok(Reply::Lease(responses)));
            }
        }
        for number in self.node.take_refused_lease_requests() {
            self.turn.work_left |= self.lease_batches.has_backlog();
            if let Some(sequence) = self.lease_batches.refuse(number) {
                self.reactors.reply(sequence, Err(Failure::StampRefused));
            }
        }

        self.reactors.flush(to_wake);
    }

    /// Seals the WAL, so that the next start knows that it is complete.
    fn finish(mut self) -> Result<(), NodeError> {
        self.node.seal(self.timing.now_ms(), &mut self.turn)?;
        let journal = &self.published.journal;
        journal.close(
            &mut self.node,
            self.tokens.has_caught_up,
            self.timing.now_ms(),
        );
        Ok(())
    }
}
