//! The sequencer task, which owns the node (Raft, the WAL and the store).
//!
//! The task sleeps until a reactor sends a submission, a peer message arrives, a disk operation completes, pages are loaded, or a
//! tick or deferred work is due. It then runs one turn, which is one iteration of the node's event loop, and sends the output to
//! the reactors in one batch each.

use super::journal::WallClock;
use super::leadership_transfer::TransferState;
use super::lease_batches::LeaseBatches;
use super::load::{LoadMonitor, Progress};
use super::measured::{CompactionTimer, record_measurements, turn_with_measurements};
use super::pager::{Lane, PagerError};
use super::parked::ParkedProposals;
use super::peers::PeerWarnings;
use super::quota::QuotaMonitor;
use super::scheduler::Scheduler;
use super::scrubber::Scrubber;
use super::slots::Ticket;
use super::ticks::TickSchedule;
use super::watch_filter::ReactorSet;
use super::{
    AUTH_READ, EventBatch, EventRing, Failure, LeaseQuery, NodeStatus, Pager, Published, Reply,
    SlotReply, StoreReader, StoreReplacements, Submission, ToReactor, consensus, undelivered,
};
use crate::metrics::{Count, PutTracePoint, TimedDisk, count, record_trace_point};
use crate::replica::auth::Authentication;
use crate::replica::peer::Links;
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::{self, MailboxReceiver, MailboxSender, Priority, Signal, Watched};
use bytes::Bytes;
use reeve_engine::auth::TokenChange;
use reeve_engine::command::RequestId;
use reeve_engine::members::MemberRecord;
use reeve_engine::pages::Corruption;
use reeve_node::{Node, NodeError, Turn, TurnStage};
use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// The maximum number of submissions processed before each turn.
const SUBMISSIONS_PER_TURN: usize = 4096;

/// The delay before deferred work runs.
const DEFERRED_WORK_DELAY: Duration = Duration::from_millis(1);

/// The tasks that a response passes on the sequencer's own reactor: the delivery, the request's handler and the socket writer.
const TASKS_PER_RESPONSE: usize = 3;

type PageWait = Pin<Box<dyn Future<Output = Result<(), PagerError>>>>;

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
    /// This member's auth tokens.
    pub(crate) authentication: Arc<Authentication>,
    /// The heartbeat interval.
    pub(crate) tick: Duration,
    /// The request timeout.
    pub(crate) timeout: Duration,
    /// The election timeout.
    pub(crate) election: Duration,
    /// Called for each entry that was slow to apply.
    pub(crate) on_slow_entry: SlowEntryHook,
    /// The peers known at bootstrap: the initial cluster, or the cluster being joined.
    pub(crate) known_members: Vec<MemberRecord>,
}

/// A callback that receives the apply duration and the command of a slow entry.
pub(crate) type SlowEntryHook = Box<dyn Fn(Duration, &[u8])>;

pub(crate) struct Sequencer {
    pub(super) node: Node<TimedDisk>,
    pub(super) turn: Turn,
    submissions: MailboxReceiver<Submission>,
    /// The submissions of this turn.
    submission_batch: Vec<(Priority, Submission)>,
    pub(super) scheduler: Scheduler<(RequestId, Bytes)>,
    reactors: Vec<MailboxSender<ToReactor>>,
    /// Replies not yet sent, per reactor.
    unsent_replies: Vec<Vec<SlotReply>>,
    /// Completed ReadIndex requests not yet sent, per reactor.
    pub(super) completed_reads: Vec<Vec<u64>>,
    pub(super) published: Arc<Published>,
    quota: QuotaMonitor,
    events: Arc<EventRing>,
    pub(super) links: Rc<Links>,
    authentication: Arc<Authentication>,
    /// This process has applied everything that was committed before it started.
    has_caught_up: bool,
    wall_clock: WallClock,
    lease_batches: LeaseBatches,
    pub(super) parked: ParkedProposals,
    pub(super) peer_warnings: PeerWarnings,
    pub(super) logged_role: reeve_raft::Role,
    pager: Pager,
    replacements: Arc<StoreReplacements>,
    scrubber: Scrubber,
    page_wait: Option<PageWait>,
    /// Loads the pages that background work or an outgoing snapshot needs.
    snapshot_wait: Option<PageWait>,
    retry_page_loads: bool,
    /// Set if a page that the node needs is corrupt.
    corruption: Option<Arc<Corruption>>,
    wakeup: Rc<Wakeup>,
    /// When this member shuts down, if it was removed.
    pub(super) shutdown_at: Option<Instant>,
    pub(super) transfer: TransferState,
    compactions: CompactionTimer,
    load: LoadMonitor,
    /// The election timeout, which also limits a leadership transfer.
    election: Duration,
    on_slow_entry: SlowEntryHook,
    /// The peers known at bootstrap.
    pub(super) known_members: Vec<MemberRecord>,
    start: Instant,
    pub(super) tick: Duration,
    pub(super) ticks: TickSchedule,
}

impl Sequencer {
    /// Creates the sequencer for a started node, on the current thread's reactor.
    pub(crate) fn new(node: Node<TimedDisk>, setup: SequencerSetup) -> std::io::Result<Self> {
        let SequencerSetup {
            submissions,
            reactors,
            published,
            events,
            pager,
            page_file,
            replacements,
            links,
            authentication,
            known_members,
            tick,
            timeout,
            election,
            on_slow_entry,
        } = setup;
        let disk = Watched::new(node.disk().as_fd().try_clone_to_owned()?);
        let wakeup = Rc::new(Wakeup::default());
        reactor::spawn(watch_disk(disk, Rc::clone(&wakeup))).detach();
        reactor::spawn(watch_clock(Rc::clone(&wakeup))).detach();
        reactor::spawn(wake_later(Rc::clone(&wakeup))).detach();
        let start = Instant::now();
        let scrubber = Scrubber::start(node.reader(), pager.clone(), page_file)?;
        Ok(Sequencer {
            turn: turn_with_measurements(),
            submissions,
            submission_batch: Vec::new(),
            scheduler: Scheduler::new(timeout, election, start),
            unsent_replies: reactors.iter().map(|_| Vec::new()).collect(),
            completed_reads: reactors.iter().map(|_| Vec::new()).collect(),
            reactors,
            published,
            quota: QuotaMonitor::default(),
            events,
            links,
            authentication,
            has_caught_up: false,
            wall_clock: WallClock::new(),
            lease_batches: LeaseBatches::new(timeout),
            parked: ParkedProposals::new(timeout),
            peer_warnings: PeerWarnings::default(),
            logged_role: reeve_raft::Role::Follower,
            pager,
            replacements,
            scrubber,
            page_wait: None,
            snapshot_wait: None,
            retry_page_loads: false,
            corruption: None,
            wakeup,
            // A member that was already removed at startup exits without lingering.
            shutdown_at: node.is_removed().then_some(start),
            transfer: TransferState::default(),
            compactions: CompactionTimer::new(&node),
            load: LoadMonitor::new(start, Progress::of(&node)),
            election,
            on_slow_entry,
            known_members,
            start,
            tick,
            ticks: TickSchedule::new(start, tick),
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
        let mut is_removal_reported = false;
        self.published.journal.record(&mut self.node, false);
        self.connect();
        loop {
            self.wall_clock
                .update(&mut self.node, &self.published.journal);
            if self.ticks.expects_heartbeat() {
                self.tick_if_due(Instant::now());
            }
            let more = self.handle_peer_events();
            self.process_submissions();
            if leaving() {
                self.drive_transfer(Instant::now(), self.election);
            }
            self.turn().await?;
            if !is_removal_reported && self.shutdown_at.is_some_and(|at| Instant::now() >= at) {
                is_removal_reported = true;
                on_removal();
            }
            if stop() && !self.is_transferring() {
                return self.finish();
            }
            self.wakeup.set_deadline(self.ticks.deadline());
            if self.turn.work_later {
                self.wakeup.delayed_wakeup.raise();
            }
            if self.turn.work_left || more || self.scheduler.is_ready() {
                // A load starts only when it is polled, and a saturated sequencer may never wait.
                poll_fn(|context| Poll::Ready(self.poll_page_loads(context))).await;
                reactor::yield_now().await;
            } else {
                poll_fn(|context| self.poll_work(context)).await;
                // Under load there is always more work, but this reactor's other tasks must run too.
                reactor::yield_if_needed().await;
            }
        }
    }

    fn now_ms(&self) -> u64 {
        if is_planted(Bug::ClockInSeconds) {
            return self.start.elapsed().as_secs();
        }
        self.start.elapsed().as_millis() as u64
    }

    /// Passes the reactors' submissions to the node.
    fn process_submissions(&mut self) {
        let now = Instant::now();
        let mut submission_batch = std::mem::take(&mut self.submission_batch);
        self.submissions
            .drain(SUBMISSIONS_PER_TURN, |priority, submission| {
                submission_batch.push((priority, submission));
            });
        self.wall_clock
            .update(&mut self.node, &self.published.journal);
        self.scheduler.begin_batch(now);
        for (priority, submission) in submission_batch.drain(..) {
            match submission {
                Submission::Propose {
                    request,
                    command,
                    origin,
                } => {
                    record_trace_point(PutTracePoint::Dequeued);
                    if priority == Priority::Client {
                        self.schedule(origin, request, command, now);
                    } else if let Err(failure) = self.propose(request, command, now) {
                        self.reply(request.sequence, Err(failure));
                    }
                }
                Submission::Read { id } => {
                    // The node's read queue cannot overflow: each reactor has only a few requests in flight, and counts each until
                    // it completes.
                    let _ = if id & AUTH_READ == 0 {
                        self.node.read(id)
                    } else {
                        self.node.confirm_auth_state(id)
                    };
                }
                Submission::Lease { sequence, query } => match query {
                    LeaseQuery::List => {
                        let ids = self.node.lessor().ids().collect();
                        self.reply(sequence, Ok(Reply::Leases(ids)));
                    }
                    LeaseQuery::PendingKeys(leases) => {
                        let keys = self.node.pending_lease_keys(&leases);
                        self.reply(sequence, Ok(Reply::PendingKeys(keys)));
                    }
                    LeaseQuery::Leader(batch) => self.lease_batches.add(sequence, batch, now),
                },
                Submission::ChangeMember(change) => {
                    if let Some(failure) = consensus::propose_change(&mut self.node, &change) {
                        self.reply(change.request.sequence, Err(failure));
                    }
                }
                Submission::Consensus { sequence, query } => {
                    let reply = consensus::handle_query(&mut self.node, query);
                    self.reply(sequence, reply);
                }
                Submission::Defragment { sequence } => {
                    self.node.defragment();
                    self.reply(sequence, Ok(Reply::Begun));
                }
            }
        }
        self.submission_batch = submission_batch;
        self.propose_scheduled(now);
        self.lease_batches
            .submit(|number, request| self.node.submit_lease_request(number, request).is_ok());
    }

    /// Queues a reply, which is sent at the end of this turn.
    pub(super) fn reply(&mut self, sequence: u64, reply: Result<Reply, Failure>) {
        if let Some(replies) = self.unsent_replies.get_mut(Ticket::reactor(sequence)) {
            replies.push(SlotReply {
                sequence,
                reply,
                apply_duration_ms: 0,
                queue_time: None,
                _memory: None,
            });
        }
    }

    fn tick_if_due(&mut self, now: Instant) {
        if self.ticks.take_due(now) {
            for peer in self.links.take_arriving() {
                self.node.message_is_arriving(peer);
            }
            self.node.report_page_loads(self.pager.progress());
            let activity = &self.published.activity;
            self.node
                .report_connections(|peer| activity.active_since(peer).is_some());
            self.node.tick();
            self.publish_stall();
            self.published.journal.save();
            self.publish_diverged_members();
            crate::metrics::record_catch_ups(self.node.catching_up().collect());
            self.node
                .set_has_unreachable_peer(self.links.has_unreachable_peer());
            self.load.tick(now, Progress::of(&self.node), &self.events);
            if std::mem::take(&mut self.retry_page_loads) {
                self.node.pages_arrived();
                self.node.background_pages_arrived();
            }
            self.scheduler.expire(now);
            self.parked.expire(now);
            self.lease_batches.expire(now);
            self.propose_parked();
        }
    }

    fn publish_stall(&self) {
        if (self.published.stall).update(self.node.stall(), self.node.is_left_behind()) {
            for mailbox in &self.reactors {
                // A reactor with a full queue serves nothing anyway.
                let _ = mailbox.send(Priority::System, ToReactor::StallChanged);
            }
        }
    }

    /// Runs a turn of the node. Replies and peer messages leave before its background work.
    async fn turn(&mut self) -> Result<(), NodeError> {
        if let Some(corruption) = self.corruption.take() {
            return Err(NodeError::Damage(Corruption::clone(&corruption)));
        }
        if let Some(corruption) = self.pager.corruption() {
            return Err(NodeError::BadRecord(corruption.to_owned()));
        }
        let now = Instant::now();
        self.tick_if_due(now);
        self.node.keep_events(self.events.is_watched());
        let stage = self.node.begin_turn(self.now_ms(), &mut self.turn)?;
        self.wakeup.completions_collected();
        self.emit_output(now);

        if stage == TurnStage::BeforeBackgroundWork {
            for _ in 0..TASKS_PER_RESPONSE {
                reactor::yield_now().await;
            }
            self.node.finish_turn(self.now_ms(), &mut self.turn)?;
            self.emit_output(Instant::now());
        }
        Ok(())
    }

    /// Acts on the node's output, and sends its messages and replies.
    fn emit_output(&mut self, now: Instant) {
        if std::mem::take(&mut self.turn.store_replaced) {
            self.replace_store();
        }
        self.load_pages();
        // The turn that completes the catch-up may have replayed entries too, so record them before `has_caught_up` changes.
        let journal = &self.published.journal;
        journal.record(&mut self.node, self.has_caught_up);
        self.update_tokens(now);
        for entry in self.turn.long_entries.drain(..) {
            let took = Duration::from_millis(entry.took_ms);
            (self.on_slow_entry)(took, &entry.command);
        }
        let (revoked, expired) = (&mut self.turn.leases_revoked, &mut self.turn.leases_expired);
        count(Count::LeasesRevoked, std::mem::take(revoked));
        count(Count::LeasesExpired, std::mem::take(expired));
        (self.compactions).update(&self.node, self.turn.measured.compacted_changes, now);
        record_measurements(&mut self.turn.measured);
        crate::metrics::record_sweep_delay(Duration::from_millis(self.node.take_sweep_delay_ms()));
        for report in self.turn.info_messages_mut().drain(..) {
            crate::info!(report);
        }
        for notice in self.turn.warnings_mut().drain(..) {
            crate::warn!(notice);
        }
        for request in std::mem::take(&mut self.turn.refused) {
            if !self.parked.refused(request) {
                // The leader rejected a membership change rather than a command. The caller retries it.
                self.reply(request.sequence, Err(Failure::Busy));
            }
        }
        if self.turn.take_retry_proposals() && !self.parked.is_empty() {
            self.propose_parked();
            self.turn.work_left = true;
        }
        if let Some(leadership) = self.turn.leadership.take() {
            self.log_leadership(&leadership);
            self.scheduler.abandon_all();
            self.ticks.expect_heartbeat(false);
            self.propose_parked();
            self.turn.work_left = true;
        }

        self.send();
        // Update the links only after sending, because a removed member learns of its removal from the last messages on its link.
        self.handle_member_changes();
        self.dispatch();
    }

    /// Applies this turn's changes to the simple tokens. Changes are ignored while the member catches up after a start:
    /// Authenticate entries from the WAL or from the leader are of unknown age, and their tokens may have expired long ago.
    fn update_tokens(&mut self, now: Instant) {
        for change in self.turn.token_changes.drain(..) {
            if self.has_caught_up || is_planted(Bug::TokenReplayed) {
                self.authentication.apply(change, now);
            }
        }
        if !self.has_caught_up && self.node.status().auth.enabled {
            let committed = self.node.consensus().commit_index();
            self.authentication.miss_through(committed);
        }
        // A completed linearizable read proves that the member has caught up. The member runs such a read before it serves
        // clients, and for every Authenticate request.
        self.has_caught_up = self.has_caught_up
            || self.node.consensus().local_reads_valid()
            || self.turn.reads.iter().any(|id| id & AUTH_READ == 0);
    }

    /// Starts loading the pages that the node needs.
    fn load_pages(&mut self) {
        if !self.turn.faults.is_empty() {
            let (pager, faults) = (self.pager.clone(), std::mem::take(&mut self.turn.faults));
            self.page_wait = Some(Box::pin(
                async move { pager.load_in(Lane::Apply, faults).await },
            ));
        }
        if !self.turn.early_faults.is_empty() {
            let faults = std::mem::take(&mut self.turn.early_faults);
            let pager = self.pager.clone();
            // Errors are reported when the pages are actually needed.
            reactor::spawn(async move { pager.load_in(Lane::Prefetch, faults).await }).detach();
        }
        if !self.turn.background_faults.is_empty() {
            let faults = std::mem::take(&mut self.turn.background_faults);
            let pager = self.pager.clone();
            self.snapshot_wait = Some(Box::pin(async move {
                pager.load_in(Lane::Background, faults).await
            }));
        }
    }

    /// Switches new reads to the store of a newly installed snapshot.
    fn replace_store(&mut self) {
        self.page_wait = None;
        self.snapshot_wait = None;
        self.compactions.forget(&self.node);
        let committed = self.node.consensus().commit_index();
        self.authentication.miss_through(committed);
        // Revoke all tokens, because the entries that the snapshot skipped may have revoked some.
        self.authentication
            .apply(TokenChange::AllRevoked, Instant::now());
        self.pager = self.pager.for_space(self.node.reader().space());
        #[cfg(feature = "simulation")]
        if let Some(host) = crate::runtime::simulation::host() {
            host.store_opened(self.node.reader());
        }
        self.scrubber
            .switch_store(self.node.reader(), self.pager.clone());
        let reader = |_| StoreReader::new(self.node.reader(), self.pager.clone());
        self.replacements
            .replace(self.reactors.iter().map(reader).collect());
        for mailbox in &self.reactors {
            // A reactor with a full queue is in use, so its housekeeping releases the old store.
            let _ = mailbox.send(Priority::System, ToReactor::StoreReplaced);
        }
        self.sync_members();
    }

    /// Publishes the node's status and then sends the replies, so that a client that gets a response also sees the new status.
    fn dispatch(&mut self) {
        self.published.update(&self.node_status());
        self.quota.check(&self.published);
        self.node.save_space(self.quota.is_nearly_used());
        let mut to_wake = ReactorSet::default();
        for published in self.turn.published.drain(..) {
            let batch = EventBatch {
                after_revision: published.after_revision,
                revision: published.revision,
                // This can be `None` although there is a watcher now, if that watcher registered after the turn began.
                events: published.events,
            };
            self.events.publish(batch, &mut to_wake);
        }
        self.dispatch_reads();
        self.count_foreign_entries();
        let now = Instant::now();
        for answered in self.turn.results_mut().drain(..) {
            let sequence = answered.request.sequence;
            record_trace_point(PutTracePoint::Applied);
            self.parked.applied(sequence);
            let queue_time = self.scheduler.complete(sequence, now);
            if let Some(replies) = self.unsent_replies.get_mut(Ticket::reactor(sequence)) {
                let (reply, _memory) = undelivered::reply(answered.outcome);
                replies.push(SlotReply {
                    sequence,
                    reply,
                    apply_duration_ms: u32::try_from(answered.took_ms).unwrap_or(u32::MAX),
                    queue_time,
                    _memory,
                });
            }
        }
        for (number, response) in std::mem::take(self.turn.lease_responses_mut()) {
            self.turn.work_left |= self.lease_batches.has_backlog();
            if let Some((sequence, responses)) = self.lease_batches.respond(number, response) {
                self.reply(sequence, Ok(Reply::Lease(responses)));
            }
        }
        for (mailbox, completed_reads) in self.reactors.iter().zip(&mut self.completed_reads) {
            if !completed_reads.is_empty() {
                let batch = ToReactor::ReadIndexReady(std::mem::take(completed_reads));
                if let Err(crate::runtime::reactor::Full(ToReactor::ReadIndexReady(batch))) =
                    mailbox.send(Priority::System, batch)
                {
                    *completed_reads = batch;
                }
            }
        }
        for (mailbox, replies) in self.reactors.iter().zip(&mut self.unsent_replies) {
            if !replies.is_empty() {
                // The next batch will probably be about as large.
                let next = Vec::with_capacity(replies.len().next_power_of_two());
                let batch = ToReactor::Replies(std::mem::replace(replies, next));
                // If the mailbox is full, the reactor is stalled with thousands of unread batches. Keep its replies here, in order.
                if let Err(crate::runtime::reactor::Full(ToReactor::Replies(batch))) =
                    mailbox.send(Priority::System, batch)
                {
                    *replies = batch;
                }
            }
        }
        for mailbox in to_wake.iter().filter_map(|index| self.reactors.get(index)) {
            // If the queue is full, the reactor already has a notification pending.
            let _ = mailbox.send(Priority::Client, ToReactor::Events);
        }
    }

    fn node_status(&self) -> NodeStatus {
        let status = self.node.status();
        NodeStatus {
            term: status.term,
            leader: status.leader,
            committed: status.committed,
            applied: status.applied,
            linearizable: status.local_reads_valid,
            reclaimed_revision: self.node.reclaimed_revision(),
            file_bytes: status.file_bytes,
            used_bytes: status.used_bytes,
            no_space: status.no_space,
            waits_for_space: status.waits_for_space(),
            frozen: super::freeze::is_active(self.node.alarms()),
            defragmenting: self.node.is_defragmenting(),
            learner: status.learner,
            version_settled: status.version_settled,
            agreed_format: self.node.agreed_format(),
            auth: status.auth,
            auth_outdated: self.node.is_auth_state_outdated(),
        }
    }

    /// Ready when there is work for another turn.
    fn poll_work(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut ready = self.submissions.poll_ready(context).is_ready();
        ready |= self.links.poll_arrived(context);
        ready |= self.wakeup.work.poll(context);
        ready |= self.poll_page_loads(context);
        if ready {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Advances the page loads that the node waits for. Returns whether one has ended.
    fn poll_page_loads(&mut self, context: &mut Context<'_>) -> bool {
        let mut ready = false;
        if let Some(wait) = &mut self.page_wait
            && let Poll::Ready(outcome) = wait.as_mut().poll(context)
        {
            self.page_wait = None;
            match outcome {
                // Committed entries cannot be applied, so the next turn fails with this error.
                Err(PagerError::Corrupt(corruption)) => self.corruption = Some(corruption),
                // The node retries on the next tick.
                Err(error) => {
                    crate::warn!("failed to load pages", "error" => error.to_string());
                    self.retry_page_loads = true;
                }
                Ok(()) => self.node.pages_arrived(),
            }
            ready = true;
        }
        if let Some(wait) = &mut self.snapshot_wait
            && let Poll::Ready(outcome) = wait.as_mut().poll(context)
        {
            self.snapshot_wait = None;
            match outcome {
                Err(PagerError::Corrupt(corruption)) => self.corruption = Some(corruption),
                Err(_) => self.retry_page_loads = true,
                Ok(()) => self.node.background_pages_arrived(),
            }
            ready = true;
        }
        ready
    }

    /// Seals the WAL, so that the next start knows that it is complete.
    fn finish(mut self) -> Result<(), NodeError> {
        let now_ms = self.now_ms();
        self.node.seal(now_ms, &mut self.turn)?;
        let journal = &self.published.journal;
        journal.close(&mut self.node, self.has_caught_up);
        Ok(())
    }
}

/// Wakes the sequencer when there is work. Each event source has a long-lived task, so that a turn does not have to register any
/// waits.
#[derive(Default)]
struct Wakeup {
    work: Signal,
    /// Raised to request a wakeup after a short delay.
    delayed_wakeup: Signal,
    /// The disk has reported completions. The disk is polled again only after the sequencer has collected them.
    has_completions: Cell<bool>,
    collected: Signal,
    /// When to wake up for a tick.
    deadline: Cell<Option<Instant>>,
    deadline_changed: Signal,
}

impl Wakeup {
    fn set_deadline(&self, deadline: Instant) {
        if self.deadline.replace(Some(deadline)) != Some(deadline) {
            self.deadline_changed.raise();
        }
    }

    /// Resumes polling the disk, now that all its completions have been collected.
    fn completions_collected(&self) {
        if self.has_completions.replace(false) {
            self.collected.raise();
        }
    }
}

/// Wakes the sequencer when a disk operation completes.
async fn watch_disk(disk: Watched<OwnedFd>, wakeup: Rc<Wakeup>) {
    loop {
        if let Err(error) = disk.readable().await {
            crate::error!("failed to poll the disk for completions", "error" => error.to_string());
            reactor::sleep(Duration::from_millis(1)).await;
        }
        wakeup.has_completions.set(true);
        wakeup.work.raise();
        wakeup.collected.wait().await;
    }
}

/// Wakes the sequencer when a tick is due.
async fn watch_clock(wakeup: Rc<Wakeup>) {
    loop {
        let timer = async {
            if let Some(deadline) = wakeup.deadline.get() {
                reactor::sleep(deadline.saturating_duration_since(Instant::now())).await;
                // If the deadline is set to the same time again, it must cause another wakeup.
                wakeup.deadline.set(None);
                wakeup.work.raise();
            }
            std::future::pending().await
        };
        futures_lite::future::or(wakeup.deadline_changed.wait(), timer).await;
    }
}

/// Wakes the sequencer after a short delay when it has deferred work.
async fn wake_later(wakeup: Rc<Wakeup>) {
    loop {
        wakeup.delayed_wakeup.wait().await;
        reactor::sleep(DEFERRED_WORK_DELAY).await;
        wakeup.work.raise();
    }
}
