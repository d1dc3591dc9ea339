//! A reactor's way to the sequencer and to the store: proposals, reads, barriers, pages.

use super::event_ring::EventRing;
use super::pager::PagerError;
use super::published::Published;
use super::read_rounds::ReadRounds;
use super::slots::{Slots, Ticket, Waiter};
use super::store_side::{CurrentStore, Replacements, StoreSide};
use super::{
    AUTH_READ, Answer, Failure, LeaseQuery, Outcome, Reply, Submission, read_id, read_of_id,
};
use crate::auth::{self, Access, Authentication, Proposer};
use crate::metrics::{Count, Level, count, shift};
use crate::reactor::{self, Full, MailboxSender, Priority};
use reeve_api::etcdserverpb::ResponseHeader;
use reeve_engine::btree::Reader;
use reeve_engine::command::{
    Body, Encoder, Header, PACKED_VALUE_FORMAT, Refusal, RequestId, ValueEncoding, check, size,
};
use reeve_engine::pages::{Outcome as PageOutcome, Stop};
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Proposals of one reactor that may wait for their answers.
const SLOTS: usize = 1 << 16;

/// Looks without a leader after which streams that ask for one are ended.
const LEADERLESS_LOOKS: u32 = 3;

/// A linearizable read for which the leader takes longer counts as slow: after so long etcd asks again.
const SLOW_READ: Duration = Duration::from_millis(500);

/// Bytes of commands of one reactor that may be under way.
const BYTES_UNDER_WAY: usize = 128 << 20;

/// What flags say about requests. A new flag that services go by gets its field here.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestSettings {
    /// `--max-txn-ops`.
    pub(crate) txn_operations: usize,
    /// `--max-request-bytes`.
    pub(crate) request_bytes: usize,
    /// `--compress-values`.
    pub(crate) compress_values: bool,
    /// How long a proposal may wait: 5 s and two election timeouts.
    pub(crate) patience: Duration,
    /// `--election-timeout`.
    pub(crate) election: Duration,
    /// The least time to live of a lease, in seconds.
    pub(crate) minimum_lease_ttl: i64,
    /// `--warning-unary-request-duration`.
    pub(crate) slow_request: Duration,
    /// `--warning-apply-duration`.
    pub(crate) slow_apply: Duration,
}

/// Who answers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerIdentity {
    /// The cluster.
    pub(crate) cluster: u64,
    /// This member.
    pub(crate) member: u64,
    /// The member mixed with a number drawn at this start.
    pub(crate) request_nonce: u64,
}

/// Everything that the services of one reactor need. One for each reactor.
pub(crate) struct Gate {
    pub(crate) identity: ServerIdentity,
    pub(crate) settings: RequestSettings,
    pub(crate) published: Arc<Published>,
    pub(crate) events: Arc<EventRing>,
    reactor: usize,
    store: CurrentStore,
    replacements: Arc<Replacements>,
    sequencer: MailboxSender<Submission>,
    slots: RefCell<Slots>,
    reads: RefCell<ReadRounds>,
    /// Reads that only confirm the auth state.
    auth_reads: RefCell<ReadRounds>,
    /// When the latest successful confirmation of the auth state was requested.
    auth_confirmed_at: Cell<Option<Instant>>,
    encoder: RefCell<Encoder>,
    applying_ms: Cell<u32>,
    pub(crate) access: Access,
}

impl Gate {
    /// A gate for the reactor with this index.
    #[allow(clippy::too_many_arguments)]
    pub(crate) fn new(
        reactor: usize,
        identity: ServerIdentity,
        settings: RequestSettings,
        published: Arc<Published>,
        events: Arc<EventRing>,
        store: StoreSide,
        replacements: Arc<Replacements>,
        sequencer: MailboxSender<Submission>,
        authentication: Arc<Authentication>,
    ) -> Self {
        Gate {
            identity,
            settings,
            published,
            events,
            reactor,
            store: CurrentStore::new(store),
            replacements,
            sequencer,
            slots: RefCell::new(Slots::new(SLOTS, BYTES_UNDER_WAY)),
            reads: RefCell::default(),
            auth_reads: RefCell::default(),
            auth_confirmed_at: Cell::new(None),
            encoder: RefCell::new(Encoder::new()),
            applying_ms: Cell::new(0),
            access: Access::new(authentication),
        }
    }

    /// The store in use. Whoever keeps something of it keeps this, too: another one may take its place.
    pub(crate) fn store(&self) -> Rc<StoreSide> {
        self.store.get(self.reactor, &self.replacements)
    }

    /// The header of an answer at `revision`.
    pub(crate) fn header(&self, revision: i64) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.identity.cluster,
            member_id: self.identity.member,
            revision,
            raft_term: self.published.term(),
        }
    }

    /// Checks and proposes a command; `waiter` gets the outcome, now or later.
    pub(crate) fn propose_with(
        &self,
        proposer: Proposer<'_>,
        body: &Body<'_>,
        priority: Priority,
        waiter: impl FnOnce(Outcome) + 'static,
    ) {
        let caller = match self.accept(proposer, body) {
            Ok(caller) => caller,
            Err(failure) => return waiter(Err(failure)),
        };
        let bytes = size::message_bytes(body);
        shift(Level::ProposalsPending, 1);
        let waiter: Waiter = Box::new(move |reply| {
            shift(Level::ProposalsPending, -1);
            let has_failed = !matches!(reply, Ok(_) | Err(Failure::Refused(_)));
            count(Count::ProposalsFailed, u64::from(has_failed));
            waiter(match reply {
                Ok(Reply::Applied(applied)) => Ok(applied),
                Ok(_) => unreachable!("a proposal is answered by what was applied"),
                Err(failure) => Err(failure),
            });
        });
        let reserved = self
            .slots
            .borrow_mut()
            .reserve(waiter, bytes, Instant::now());
        let ticket = match reserved {
            Ok(ticket) => ticket,
            Err(waiter) => return waiter(Err(Failure::TooManyRequests)),
        };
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
        let failure = match encoded {
            Ok(command) => match self
                .sequencer
                .send(priority, Submission::Propose { request, command })
            {
                Ok(()) => return,
                Err(Full(_)) => Failure::TooManyRequests,
            },
            Err(_) => Failure::Refused(Refusal::TooManyOperations),
        };
        self.abandon(ticket, failure);
    }

    /// Values stay plain until every member can read packed ones, so that a rolling upgrade can be rolled back.
    fn value_encoding(&self) -> ValueEncoding {
        if self.published.agreed_format() < PACKED_VALUE_FORMAT {
            ValueEncoding::Plain
        } else if self.settings.compress_values {
            ValueEncoding::Compressed
        } else {
            ValueEncoding::Packed
        }
    }

    /// Checks and proposes a command, and waits for the outcome.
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

    /// Asks something about leases.
    pub(crate) async fn ask_about_leases(&self, query: LeaseQuery) -> Result<Reply, Failure> {
        self.published.check_serving()?;
        let (sender, receiver) = super::oneshot::oneshot();
        let waiter: Waiter = Box::new(move |reply| sender.send(reply));
        let reserved = self.slots.borrow_mut().reserve(waiter, 0, Instant::now());
        let Ok(ticket) = reserved else {
            return Err(Failure::TooManyRequests);
        };
        let sequence = ticket.pack(self.reactor);
        if self
            .sequencer
            .send(Priority::System, Submission::Lease { sequence, query })
            .is_err()
        {
            self.abandon(ticket, Failure::TooManyRequests);
        }
        receiver.await.unwrap_or(Err(Failure::Stopped))
    }

    /// Returns when the space is given back that the compaction at this revision gave up.
    pub(crate) async fn await_compaction(&self, revision: i64) -> Result<(), Failure> {
        while self.published.compaction_finished() < revision {
            self.published.check_serving()?;
            reactor::sleep(Duration::from_millis(2)).await;
        }
        Ok(())
    }

    /// What etcd checks before it proposes, in its order. Answers in whose name that is.
    fn accept(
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
        let caller = self.access.proposer(proposer, &self.published.auth());
        let caller = caller.map_err(Refusal::from)?;
        if size::request_bytes(body) > self.settings.request_bytes {
            return Err(Failure::TooLarge);
        }
        self.published.check_serving()?;
        Ok(caller)
    }

    /// Index of the reactor.
    pub(super) fn reactor(&self) -> usize {
        self.reactor
    }

    /// Reserves a slot for an answer; the waiter comes back if there is none.
    pub(super) fn reserve(
        &self,
        waiter: Waiter,
        bytes: usize,
        now: Instant,
    ) -> Result<Ticket, Waiter> {
        self.slots.borrow_mut().reserve(waiter, bytes, now)
    }

    /// Sends to the sequencer.
    pub(super) fn send(
        &self,
        priority: Priority,
        submission: Submission,
    ) -> Result<(), Full<Submission>> {
        self.sequencer.send(priority, submission)
    }

    /// Fails what waits in a slot.
    pub(super) fn abandon(&self, ticket: Ticket, failure: Failure) {
        let waiter = self.slots.borrow_mut().take(ticket);
        if let Some(waiter) = waiter {
            waiter(Err(failure));
        }
    }

    /// Hands an answer of the sequencer to whom it belongs.
    pub(crate) fn deliver(&self, answer: Answer) {
        let waiter = self
            .slots
            .borrow_mut()
            .take(Ticket::unpack(answer.sequence));
        if let Some(waiter) = waiter {
            self.applying_ms.set(answer.applying_ms);
            waiter(answer.reply);
        }
    }

    /// How long the command was being applied whose answer is being given out, if that took long.
    pub(crate) fn applying(&self) -> Duration {
        Duration::from_millis(self.applying_ms.get().into())
    }

    /// Looks after what nobody asks for, now and then: fails the requests that have waited too long, and all of them when
    /// nobody will answer any more; and lets go of a store in whose place there is another one.
    pub(crate) fn look_after(&self, now: Instant) {
        drop(self.store());
        let ended = self.published.check_serving().err();
        let patience = match ended {
            Some(_) => Duration::ZERO,
            None => self.settings.patience,
        };
        let expired = self.slots.borrow_mut().expire(now, patience);
        for (waiter, since) in expired {
            waiter(Err(ended.clone().unwrap_or_else(|| self.why_late(since))));
        }
        let failure = ended.unwrap_or(Failure::TimedOut);
        self.reads.borrow_mut().expire(now, patience, &failure);
        self.auth_reads.borrow_mut().expire(now, patience, &failure);
    }

    /// Why a request that waits since then was not answered, as far as one can tell: etcd's rules, in its order.
    fn why_late(&self, since: Instant) -> Failure {
        let published = &self.published;
        if published
            .leaderless_since()
            .is_some_and(|lost| lost <= since)
        {
            return Failure::Blocked;
        }
        let lost_about = |elected: Instant| elected.checked_sub(2 * self.settings.election);
        let elected = published.elected_at();
        let before = elected.and_then(lost_about);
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
        match connected {
            true => Failure::TimedOut,
            false => Failure::ConnectionLost,
        }
    }

    /// Returns when a read from the published root sees every write acknowledged before this was called.
    pub(crate) async fn linearizable(&self) -> Result<(), Failure> {
        self.published.check_serving()?;
        // A single voter answers from its published root.
        if self.published.reads_are_linearizable() {
            return Ok(());
        }
        let asked = Instant::now();
        let receiver = self.reads.borrow_mut().join(asked);
        self.ask_for_reads(&self.reads, 0);
        let outcome = receiver.await.unwrap_or(Err(Failure::Stopped));
        let is_slow = asked.elapsed() > SLOW_READ;
        count(Count::SlowReadIndexes, u64::from(is_slow));
        count(Count::ReadIndexesFailed, u64::from(outcome.is_err()));
        outcome
    }

    /// Returns when the published root contains every change to users, roles and the auth switch that was committed before
    /// this call. Unlike [`linearizable`](Self::linearizable), it also succeeds on a follower that is behind only in other
    /// entries. Fails with the errors of a proposal that times out.
    pub(crate) async fn confirm_auth_state(&self) -> Result<(), Failure> {
        self.published.check_serving()?;
        if self.published.reads_are_linearizable() {
            return Ok(());
        }
        let requested = Instant::now();
        let receiver = self.auth_reads.borrow_mut().join(requested);
        self.ask_for_reads(&self.auth_reads, AUTH_READ);
        match receiver.await.unwrap_or(Err(Failure::Stopped)) {
            Ok(()) => {
                let latest = self.auth_confirmed_at.get().max(Some(requested));
                self.auth_confirmed_at.set(latest);
                Ok(())
            }
            Err(Failure::TimedOut) => Err(self.why_late(requested)),
            Err(failure) => Err(failure),
        }
    }

    /// Whether the auth state was confirmed within the last election timeout.
    pub(crate) fn is_auth_state_recent(&self) -> bool {
        let confirmed_at = self.auth_confirmed_at.get();
        confirmed_at.is_some_and(|at| at.elapsed() < self.settings.election)
    }

    /// Sends the next ReadIndex request of `rounds`, if one may be sent. `kind` is 0 or [`AUTH_READ`].
    fn ask_for_reads(&self, rounds: &RefCell<ReadRounds>, kind: u64) {
        let begun = rounds.borrow_mut().begin();
        let Some(number) = begun else {
            return;
        };
        let id = read_id(self.reactor, kind | number);
        // Keepalives depend on confirmations, so a flood of writes must not delay those.
        let priority = match kind {
            AUTH_READ => Priority::System,
            _ => Priority::Client,
        };
        let sent = self.sequencer.send(priority, Submission::Read { id });
        if sent.is_err() {
            let mut rounds = rounds.borrow_mut();
            rounds.refuse(number, &Failure::TooManyRequests);
        }
    }

    /// The sequencer has answered these ReadIndex requests.
    pub(crate) fn readable(&self, ids: &[u64]) {
        for id in ids {
            let (_, number) = read_of_id(*id);
            let rounds = match number & AUTH_READ {
                0 => &self.reads,
                _ => &self.auth_reads,
            };
            rounds.borrow_mut().answer(number & !AUTH_READ);
        }
        self.ask_for_reads(&self.reads, 0);
        self.ask_for_reads(&self.auth_reads, AUTH_READ);
    }

    /// Returns when no leader was known at three looks in a row, an election timeout apart, as in etcd.
    pub(crate) async fn leaderless(&self) {
        let mut looks = 0;
        while looks < LEADERLESS_LOOKS {
            reactor::sleep(self.settings.election).await;
            looks = match self.published.leader() {
                0 => looks + 1,
                _ => 0,
            };
        }
    }

    /// Runs an operation on the store until it needs no more pages. `operation` opens its own view each time.
    pub(crate) async fn read<T>(
        &self,
        mut operation: impl FnMut(&Reader) -> PageOutcome<T>,
    ) -> Result<T, Failure> {
        loop {
            let store = self.store();
            match operation(store.reader()) {
                Ok(value) => return Ok(value),
                Err(stop) => store.resolve(stop).await?,
            }
        }
    }

    /// Removes the reason for which an operation has just stopped on the store that [`Gate::store`] gave it. To be
    /// awaited at once: after another task has run, the last store may be another one.
    pub(crate) async fn resolve(&self, stop: Stop) -> Result<(), Failure> {
        self.store.last().resolve(stop).await
    }
}

impl From<PagerError> for Failure {
    fn from(error: PagerError) -> Self {
        match error {
            PagerError::Damage(damage) => Failure::Damaged(damage.to_string().into()),
            PagerError::Busy => Failure::TooManyRequests,
            PagerError::Panicked => Failure::TimedOut,
            PagerError::Stopped => Failure::Stopped,
        }
    }
}
