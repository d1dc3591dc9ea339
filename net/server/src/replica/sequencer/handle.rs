//! The handle through which a reactor (event loop thread) uses the sequencer and the store: for proposals, linearizable reads and
//! loading pages.

use super::event_ring::EventRing;
use super::freeze;
use super::pager::{Lane, PagerError};
use super::pending_write::{PendingWrite, PendingWrites};
use super::published::Published;
use super::read_rounds::ReadRounds;
use super::scheduler::Origin;
use super::slots::{Slots, Ticket, Waiter};
use super::store_reader::{CurrentStore, StoreReader, StoreReplacements};
use super::{
    AUTH_READ, Failure, LeaseQuery, Outcome, ReadKind, Reply, SlotReply, Submission, read_id,
    split_read_id,
};
use crate::metrics::{Count, Gauge, adjust_gauge, count};
use crate::replica::auth::{self, Access, Authentication, Proposer};
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::{self, Full, MailboxSender, Priority, Signal, Waiters};
use reeve_api::etcdserverpb::ResponseHeader;
use reeve_engine::btree::Reader;
use reeve_engine::command::{
    Body, Encoder, Header, PACKED_VALUE_FORMAT, Refusal, RequestId, ValueEncoding, check, size,
};
use reeve_engine::pages::{Outcome as PageOutcome, PageAccessError};
use reeve_node::AuthStamp;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum number of pending proposals per reactor.
const SLOTS: usize = 1 << 16;

/// Streams that require a leader are closed after this many consecutive checks without one.
const LEADERLESS_CHECKS: u32 = 3;

/// A ReadIndex request that takes longer than this counts as slow. etcd retries after the same time.
const SLOW_READ: Duration = Duration::from_millis(500);

/// The maximum total size of one reactor's pending proposals.
const MAX_PENDING_BYTES: usize = 128 << 20;

/// The flags that affect request handling. Add a field here for each new flag that the services need.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestSettings {
    /// `--max-txn-ops`.
    pub(crate) txn_operations: usize,
    /// `--max-request-bytes`.
    pub(crate) request_bytes: usize,
    /// `--compress-values`.
    pub(crate) compress_values: bool,
    /// The request timeout: 5 s plus two election timeouts.
    pub(crate) timeout: Duration,
    /// `--election-timeout`.
    pub(crate) election: Duration,
    /// The minimum lease TTL, in seconds.
    pub(crate) minimum_lease_ttl: i64,
    /// `--warning-unary-request-duration`.
    pub(crate) slow_request: Duration,
    /// `--warning-apply-duration`.
    pub(crate) slow_apply: Duration,
}

/// The IDs of this server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerIdentity {
    /// The cluster ID.
    pub(crate) cluster: u64,
    /// The member ID.
    pub(crate) member: u64,
    /// The member ID XORed with a random number chosen at startup, so that request IDs differ between restarts.
    pub(crate) request_nonce: u64,
}

/// The services' access to the sequencer and the store. Each reactor has one.
pub(crate) struct SequencerHandle {
    pub(crate) identity: ServerIdentity,
    pub(crate) settings: RequestSettings,
    pub(crate) published: Arc<Published>,
    pub(crate) events: Arc<EventRing>,
    reactor: usize,
    store: CurrentStore,
    replacements: Arc<StoreReplacements>,
    sequencer: MailboxSender<Submission>,
    slots: RefCell<Slots>,
    reads: RefCell<ReadRounds>,
    /// ReadIndex requests that only confirm that the auth state is current.
    auth_reads: RefCell<ReadRounds>,
    /// The tasks that wait for the shutdown, or for this member to be left behind.
    stall_waiters: Waiters,
    is_shutting_down: Cell<bool>,
    encoder: RefCell<Encoder>,
    apply_duration_ms: Cell<u32>,
    pending_writes: Rc<PendingWrites>,
    pub(crate) access: Access,
    /// Raised whenever the reactor reads the store, receives events or starts to wait for the sequencer.
    pub(crate) used: Signal,
}

impl SequencerHandle {
    /// Creates the handle for the reactor with index `reactor`.
    #[allow(clippy::too_many_arguments)]
    pub(crate) fn new(
        reactor: usize,
        identity: ServerIdentity,
        settings: RequestSettings,
        published: Arc<Published>,
        events: Arc<EventRing>,
        store: StoreReader,
        replacements: Arc<StoreReplacements>,
        sequencer: MailboxSender<Submission>,
        authentication: Arc<Authentication>,
    ) -> Self {
        SequencerHandle {
            identity,
            settings,
            published,
            events,
            reactor,
            store: CurrentStore::new(store),
            replacements,
            sequencer,
            slots: RefCell::new(Slots::new(SLOTS, MAX_PENDING_BYTES)),
            reads: RefCell::default(),
            auth_reads: RefCell::default(),
            stall_waiters: Waiters::default(),
            is_shutting_down: Cell::new(false),
            encoder: RefCell::new(Encoder::new()),
            apply_duration_ms: Cell::new(0),
            pending_writes: Rc::default(),
            access: Access::new(authentication),
            used: Signal::default(),
        }
    }

    /// The current store. Installing a snapshot replaces the store, so a caller must keep the returned `Rc` for as long as it uses
    /// that store's pinned versions or pages.
    pub(crate) fn store(&self) -> Rc<StoreReader> {
        self.used.raise();
        self.store.get(self.reactor, &self.replacements)
    }

    /// Builds a response header for `revision`.
    pub(crate) fn header(&self, revision: i64) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.identity.cluster,
            member_id: self.identity.member,
            revision,
            raft_term: self.published.term(),
        }
    }

    /// Validates and proposes a command. `waiter` is called with the outcome, possibly before this returns.
    pub(crate) fn propose_with(
        &self,
        proposer: Proposer<'_>,
        body: &Body<'_>,
        priority: Priority,
        waiter: impl FnOnce(Outcome) + 'static,
    ) {
        let caller = match self.validate(proposer, body) {
            Ok(caller) => caller,
            Err(failure) => return waiter(Err(failure)),
        };

        // The write counts as pending from here on. Every outcome must pass through the wrapped waiter, which ends that count.
        let bytes = size::message_bytes(body);
        adjust_gauge(Gauge::ProposalsPending, 1);
        let (pending, origin) = match proposer {
            Proposer::Client(context) | Proposer::StampedClient(context, _) => {
                let client = &context.connection.load;
                let (pending, origin) =
                    PendingWrite::new(&self.pending_writes, client, &caller.user, body);
                (Some(pending), origin)
            }
            Proposer::Member | Proposer::LoggingIn(_) => (None, Origin::default()),
        };
        let waiter = self.proposal_waiter(body, pending, waiter);

        // The slot is reserved before encoding, because the command contains the slot's number, which routes the reply.
        let ticket = match self.reserve(waiter, bytes, Instant::now()) {
            Ok(ticket) => ticket,
            Err(waiter) => return waiter(Err(Failure::TooManyRequests)),
        };
        let stamp = match proposer {
            Proposer::StampedClient(_, stamp) => Some(stamp),
            _ => None,
        };
        if let Err(failure) = self.send_command(ticket, &caller, stamp, body, origin, priority) {
            self.abandon(ticket, failure);
        }
    }

    /// Wraps `waiter` in a callback that ends the accounting of a proposal, and converts the reply to an outcome.
    fn proposal_waiter(
        &self,
        body: &Body<'_>,
        pending: Option<PendingWrite>,
        waiter: impl FnOnce(Outcome) + 'static,
    ) -> Waiter {
        // A freeze can begin while the command is in flight, so it is checked again with the reply.
        let published = freeze::must_stop(body).then(|| Arc::clone(&self.published));
        Box::new(move |reply| {
            drop(pending);
            adjust_gauge(Gauge::ProposalsPending, -1);
            let has_failed = !matches!(
                reply,
                Ok(_) | Err(Failure::Refused(_) | Failure::StampRefused)
            );
            count(Count::ProposalsFailed, u64::from(has_failed));

            waiter(match reply {
                // The command may be ordered after the snapshot, so the client must treat its outcome as unknown.
                Ok(_) if published.is_some_and(|published| published.is_frozen()) => {
                    Err(Failure::TimedOut)
                }
                Ok(Reply::Applied(applied)) => Ok(applied),
                Ok(_) => unreachable!("a proposal must get an `Applied` reply"),
                Err(failure) => Err(failure),
            });
        })
    }

    /// Encodes a command whose reply goes to the slot of `ticket`, and sends it to the sequencer.
    fn send_command(
        &self,
        ticket: Ticket,
        caller: &auth::CallerIdentity,
        stamp: Option<AuthStamp>,
        body: &Body<'_>,
        origin: Origin,
        priority: Priority,
    ) -> Result<(), Failure> {
        let request = RequestId {
            member: self.identity.request_nonce,
            sequence: ticket.pack(self.reactor),
        };
        let header = Header {
            request,
            user: &caller.user,
            auth_revision: caller.revision,
        };
        let encoding = self.value_encoding();
        let encoded = self.encoder.borrow_mut().encode_as(&header, body, encoding);
        let command = encoded.map_err(|_| Refusal::TooManyOperations)?;

        let submission = Submission::Propose {
            request,
            command,
            stamp,
            origin,
        };
        self.send(priority, submission)
            .map_err(|Full(_)| Failure::TooManyRequests)
    }

    /// Chooses the value encoding. Values stay plain until every member can read the packed format, so that a rolling upgrade can
    /// be rolled back.
    fn value_encoding(&self) -> ValueEncoding {
        if self.published.agreed_format() < PACKED_VALUE_FORMAT {
            ValueEncoding::Plain
        } else if self.settings.compress_values {
            ValueEncoding::Compressed
        } else {
            ValueEncoding::Packed
        }
    }

    /// Validates and proposes a command, and waits for the outcome.
    pub(crate) fn propose(
        &self,
        proposer: Proposer<'_>,
        body: &Body<'_>,
        priority: Priority,
    ) -> impl Future<Output = Outcome> + use<> {
        let (sender, receiver) = super::oneshot::oneshot();
        self.propose_with(proposer, body, priority, move |outcome| {
            sender.send(outcome)
        });
        async move { receiver.await.unwrap_or(Err(Failure::Stopped)) }
    }

    /// Sends a lease query to the sequencer and waits for the reply. Dropping the future withdraws the query.
    pub(crate) async fn query_leases(&self, query: LeaseQuery) -> Result<Reply, Failure> {
        self.published.check_serving()?;
        let (sender, receiver) = super::oneshot::oneshot();
        let waiter: Waiter = Box::new(move |reply| sender.send(reply));
        let Ok(ticket) = self.reserve(waiter, 0, Instant::now()) else {
            return Err(Failure::Overloaded);
        };
        let sequence = ticket.pack(self.reactor);
        let waiting = Arc::new(());
        let submission = Submission::Lease {
            sequence,
            query,
            caller: Arc::downgrade(&waiting),
        };
        if self.send(Priority::System, submission).is_err() {
            self.abandon(ticket, Failure::Overloaded);
        }
        receiver.await.unwrap_or(Err(Failure::Stopped))
    }

    /// Waits until the compaction at `revision` has freed its space.
    pub(crate) async fn await_compaction(&self, revision: i64) -> Result<(), Failure> {
        while self.published.reclaimed_revision() < revision {
            self.published.check_serving()?;
            reactor::sleep(Duration::from_millis(2)).await;
        }
        Ok(())
    }

    /// Runs the checks that etcd runs before proposing, in the same order. Returns the authenticated caller.
    fn validate(
        &self,
        proposer: Proposer<'_>,
        body: &Body<'_>,
    ) -> Result<auth::CallerIdentity, Failure> {
        match body {
            Body::Put(put) => check::put(put)?,
            Body::DeleteRange(delete) => check::delete_range(delete)?,
            Body::Txn(txn) => check::txn(txn, self.settings.txn_operations)?,
            _ => {}
        }
        if size::quota_cost(body) > 0 && !self.published.has_space_for(body) {
            return Err(Failure::NoSpace);
        }
        if self.published.is_frozen() && freeze::must_stop(body) {
            return Err(Failure::NoSpace);
        }
        let caller = self.access.proposer(proposer, &self.published.auth());
        let caller = caller.map_err(Refusal::from)?;
        if size::request_bytes(body) > self.settings.request_bytes {
            return Err(Failure::TooLarge);
        }
        self.published.check_serving()?;
        Ok(caller)
    }

    /// The index of this reactor.
    pub(crate) fn reactor(&self) -> usize {
        self.reactor
    }

    /// Reserves a reply slot. Returns the waiter as the error if no slot is free.
    pub(super) fn reserve(
        &self,
        waiter: Waiter,
        bytes: usize,
        now: Instant,
    ) -> Result<Ticket, Waiter> {
        self.used.raise();
        self.slots.borrow_mut().reserve(waiter, bytes, now)
    }

    /// Sends a submission to the sequencer.
    pub(super) fn send(
        &self,
        priority: Priority,
        submission: Submission,
    ) -> Result<(), Full<Submission>> {
        self.sequencer.send(priority, submission)
    }

    /// Frees a slot and fails its waiter.
    pub(super) fn abandon(&self, ticket: Ticket, failure: Failure) {
        let waiter = self.slots.borrow_mut().take(ticket);
        if let Some(waiter) = waiter {
            waiter(Err(failure));
        }
    }

    /// Delivers a reply from the sequencer to its waiter.
    pub(crate) fn deliver(&self, reply: SlotReply) {
        // The borrow of the slots ends before the waiter runs, because the waiter may use this handle again.
        let waiter = self.slots.borrow_mut().take(Ticket::unpack(reply.sequence));
        let Some(waiter) = waiter else {
            // The request has already failed, usually with a timeout.
            return;
        };

        // The waiter reads these timings while it runs.
        self.apply_duration_ms.set(reply.apply_duration_ms);
        self.pending_writes.queue_time.set(reply.queue_time);
        waiter(reply.reply);
        self.apply_duration_ms.set(0);
        self.pending_writes.queue_time.set(None);
    }

    /// How long the command whose reply is currently being delivered has waited for the scheduler.
    pub(crate) fn queue_time(&self) -> Option<Duration> {
        self.pending_writes.queue_time.get()
    }

    /// The apply duration of the command whose reply is currently being delivered. Only reported for slow commands.
    pub(crate) fn apply_duration(&self) -> Duration {
        Duration::from_millis(self.apply_duration_ms.get().into())
    }

    /// Periodic housekeeping. Fails the requests that have timed out, or all requests if the sequencer has stopped, and releases a
    /// store that a snapshot has replaced.
    pub(crate) fn housekeep(&self, now: Instant) {
        drop(self.store.get(self.reactor, &self.replacements));
        let ended = self.published.check_serving().err();
        let timeout = match ended {
            Some(_) => Duration::ZERO,
            None => self.settings.timeout,
        };
        let expired = self.slots.borrow_mut().expire(now, timeout);
        for (waiter, since) in expired {
            waiter(Err(ended
                .clone()
                .unwrap_or_else(|| self.timeout_cause(since))));
        }
        self.log_slow_read(now);
        let failure = ended.unwrap_or(Failure::TimedOut);
        self.reads.borrow_mut().expire(now, timeout, &failure);
        self.auth_reads.borrow_mut().expire(now, timeout, &failure);
    }

    /// Logs etcd's warning, unless the read has mostly waited for an election.
    fn log_slow_read(&self, now: Instant) {
        let is_old = |elected| now.saturating_duration_since(elected) >= SLOW_READ;
        if self.published.leader() != 0
            && self.published.elected_at().is_some_and(is_old)
            && let Some(number) = self.reads.borrow_mut().take_slow(now, SLOW_READ)
        {
            crate::warn!(
                "waiting for ReadIndex response took too long, retrying",
                "sent-request-id" => read_id(self.reactor, number),
                "retry-timeout" => self.settings.election,
            );
        }
    }

    /// Wakes the tasks in [`until_shutdown`](Self::until_shutdown).
    pub(crate) fn begin_shutdown(&self) {
        self.is_shutting_down.set(true);
        self.stall_waiters.wake_all();
    }

    /// Waits until a shutdown ends the endless streams.
    pub(crate) async fn until_shutdown(&self) {
        while !self.is_shutting_down.get() {
            self.stall_waiters.wait().await;
        }
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.is_shutting_down.get()
    }

    /// Waits until this member is left behind by the cluster, or until it is not.
    pub(crate) async fn until_left_behind(&self, wanted: bool) {
        while self.published.stall.is_left_behind() != wanted {
            self.stall_waiters.wait().await;
        }
    }

    /// Wakes the tasks in [`until_left_behind`](Self::until_left_behind).
    pub(crate) fn stall_changed(&self) {
        self.stall_waiters.wake_all();
    }

    /// Whether any request waits for the sequencer, and may therefore time out.
    pub(crate) fn has_pending_requests(&self) -> bool {
        self.slots.borrow().waiting() > 0
            || self.reads.borrow().has_readers()
            || self.auth_reads.borrow().has_readers()
    }

    /// Drops all pending proposals without a reply. Their callbacks refer back to this handle, through their connections.
    pub(crate) fn drop_pending(&self) {
        let pending = (self.slots.borrow_mut()).expire(Instant::now(), Duration::ZERO);
        drop(pending);
    }

    /// The most likely cause of the timeout of a request that has been pending since `since`. Uses etcd's rules, in the same order.
    fn timeout_cause(&self, since: Instant) -> Failure {
        let published = &self.published;
        if published
            .leaderless_since()
            .is_some_and(|lost| lost <= since)
        {
            return Failure::Blocked;
        }
        let leader_lost_at = |elected: Instant| elected.checked_sub(2 * self.settings.election);
        let elected = published.elected_at();
        let before = elected.and_then(leader_lost_at);
        if elected.is_some_and(|at| since < at) && before.is_none_or(|before| since > before) {
            return Failure::LeaderFailed;
        }
        let connected = match published.leader() {
            0 => true,
            leader if leader == self.identity.member => {
                published.activity.has_had_quorum_since(since)
            }
            leader => {
                let active = published.activity.active_since(leader);
                active.is_some_and(|active| active <= since)
            }
        };
        if connected {
            Failure::TimedOut
        } else {
            Failure::ConnectionLost
        }
    }

    /// Waits until this member's readers can see every write that was acknowledged before this call.
    pub(crate) async fn linearizable(&self) -> Result<(), Failure> {
        self.published.check_serving()?;
        // In a cluster with a single voter, local reads are linearizable without ReadIndex.
        if self.published.reads_are_linearizable() || is_planted(Bug::ReadIndexSkipped) {
            return Ok(());
        }

        // The read joins the next request: one that is already in flight may miss a write that was acknowledged since.
        let requested = Instant::now();
        let receiver = self.reads.borrow_mut().join(requested);
        self.send_read_index(ReadKind::Linearizable);
        let outcome = receiver.await.unwrap_or(Err(Failure::Stopped));

        let is_slow = requested.elapsed() > SLOW_READ;
        count(Count::SlowReadIndexes, u64::from(is_slow));
        count(Count::ReadIndexesFailed, u64::from(outcome.is_err()));
        outcome
    }

    /// Waits until this member's readers can see every auth change (users, roles, enabling or disabling auth) that was committed
    /// before this call. Unlike [`linearizable`](Self::linearizable), it does not wait for unrelated entries to be applied. A
    /// timeout produces the same errors as for a proposal.
    pub(crate) async fn confirm_auth_state(&self) -> Result<(), Failure> {
        self.published.check_serving()?;
        if self.published.reads_are_linearizable() {
            return Ok(());
        }

        let requested = Instant::now();
        let receiver = self.auth_reads.borrow_mut().join(requested);
        self.send_read_index(ReadKind::AuthState);
        match receiver.await.unwrap_or(Err(Failure::Stopped)) {
            Err(Failure::TimedOut) => Err(self.timeout_cause(requested)),
            outcome => outcome,
        }
    }

    fn rounds(&self, kind: ReadKind) -> &RefCell<ReadRounds> {
        match kind {
            ReadKind::Linearizable => &self.reads,
            ReadKind::AuthState => &self.auth_reads,
        }
    }

    /// Sends the next ReadIndex request of this kind, if one may be sent.
    fn send_read_index(&self, kind: ReadKind) {
        self.used.raise();
        let rounds = self.rounds(kind);
        let Some(number) = rounds.borrow_mut().begin() else {
            return;
        };

        let (flag, priority) = match kind {
            ReadKind::Linearizable => (0, Priority::Client),
            // Lease keepalives wait for auth confirmations, so a flood of writes must not delay the confirmations.
            ReadKind::AuthState => (AUTH_READ, Priority::System),
        };
        let id = read_id(self.reactor, flag | number);
        if self.send(priority, Submission::Read { id }).is_err() {
            rounds.borrow_mut().fail(number, &Failure::Overloaded);
        }
    }

    /// Wakes the reads that wait for these completed ReadIndex requests, and sends the next requests.
    pub(crate) fn readable(&self, ids: &[u64]) {
        for &id in ids {
            let (_, number) = split_read_id(id);
            let rounds = self.rounds(ReadKind::of(id));
            rounds.borrow_mut().complete(number & !AUTH_READ);
        }

        // Reads that arrived while the limit of requests was in flight have not been sent yet.
        self.send_read_index(ReadKind::Linearizable);
        self.send_read_index(ReadKind::AuthState);
    }

    /// Returns once three consecutive checks, an election timeout apart, have found no leader. etcd does the same.
    pub(crate) async fn leaderless(&self) {
        let mut checks = 0;
        while checks < LEADERLESS_CHECKS {
            reactor::sleep(self.settings.election).await;
            checks = match self.published.leader() {
                0 => checks + 1,
                _ => 0,
            };
        }
    }

    /// Runs a read operation, loading any pages that are not in memory and retrying until it completes. `operation` opens a new
    /// view on each attempt. It must read only a few pages of metadata, because it shares its lane with writes.
    pub(crate) async fn read<T>(
        &self,
        mut operation: impl FnMut(&Reader) -> PageOutcome<T>,
    ) -> Result<T, Failure> {
        loop {
            let store = self.store();
            match operation(store.reader()) {
                Ok(value) => return Ok(value),
                Err(error) => store.resolve_in(Lane::Write, error).await?,
            }
        }
    }

    /// Handles a [`PageAccessError`], for example by loading the missing pages. It must come from an operation on the store that
    /// [`SequencerHandle::store`] just returned. Await this immediately: once another task has run, the store may have been
    /// replaced.
    pub(crate) async fn resolve(&self, lane: Lane, error: PageAccessError) -> Result<(), Failure> {
        self.store.last().resolve_in(lane, error).await
    }
}

impl From<PagerError> for Failure {
    fn from(error: PagerError) -> Self {
        match error {
            PagerError::Corrupt(damage) => Failure::Corrupt(damage.to_string().into()),
            PagerError::Busy => Failure::Overloaded,
            PagerError::Panicked => Failure::TimedOut,
        }
    }
}
