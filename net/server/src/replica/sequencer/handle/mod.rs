//! The handle through which a reactor (event loop thread) uses the sequencer and the store: for proposals, linearizable reads and
//! loading pages.

mod batching;
mod defragmentation;
#[cfg(test)]
mod handle_test;
mod pending_write;
mod queries;
mod read_index;
mod read_rounds;
mod slots;
mod timeouts;
mod waiter;
mod waits;
mod writes;

pub(super) use slots::Ticket;
pub(crate) use waiter::Recipients;

use super::{SlotReply, Submission};
use crate::replica::auth::{Access, Authentication};
use crate::replica::events::EventRing;
use crate::replica::failure::Failure;
use crate::replica::pager::PagerLane;
use crate::replica::published::Published;
use crate::replica::store_reader::{CurrentStore, StoreReader, StoreReplacements};
use crate::runtime::reactor::{Full, MailboxSender, Priority, Signal, Waiters};
use batching::Batch;
use pending_write::PendingWrites;
use read_rounds::ReadRounds;
use reeve_api::etcdserverpb::ResponseHeader;
use reeve_engine::btree::Reader;
use reeve_engine::command::Encoder;
use reeve_engine::pages::{Outcome as PageOutcome, PageAccessError};
use slots::Slots;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use waiter::Waiter;

/// The maximum number of pending proposals per reactor.
const SLOTS: usize = 1 << 16;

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
    batch: Batch,
    /// An empty buffer for building a small response. A handler takes it, and puts it back before it yields.
    pub(crate) response_buffer: Cell<Vec<u8>>,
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
            batch: Batch::default(),
            response_buffer: Cell::default(),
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

    /// The index of this reactor.
    pub(crate) fn reactor(&self) -> usize {
        self.reactor
    }

    /// Reserves a reply slot. Returns the waiter as the error if no slot is free.
    fn reserve(&self, waiter: Waiter, bytes: usize, now: Instant) -> Result<Ticket, Waiter> {
        self.used.raise();
        self.slots.borrow_mut().reserve(waiter, bytes, now)
    }

    /// Sends a submission to the sequencer.
    fn send(&self, priority: Priority, submission: Submission) -> Result<(), Full<Submission>> {
        self.sequencer.send(priority, submission)
    }

    /// Frees a slot and fails its waiter.
    fn abandon(&self, ticket: Ticket, failure: Failure) {
        let waiter = self.slots.borrow_mut().take(ticket);
        if let Some(waiter) = waiter {
            waiter.wake(self, Err(failure));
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
        waiter.wake(self, reply.reply);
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
                Err(error) => store.resolve_in(PagerLane::Write, error).await?,
            }
        }
    }

    /// Handles a [`PageAccessError`], for example by loading the missing pages. It must come from an operation on the store that
    /// [`SequencerHandle::store`] just returned. Await this immediately: once another task has run, the store may have been
    /// replaced.
    pub(crate) async fn resolve(
        &self,
        lane: PagerLane,
        error: PageAccessError,
    ) -> Result<(), Failure> {
        self.store.last().resolve_in(lane, error).await
    }
}
