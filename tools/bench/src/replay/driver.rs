//! Sends the requests of one phase at their times, and runs the watchers.

use std::collections::{HashMap, VecDeque};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::events::Events;
use super::feed::{Feed, Phase, Step};
use super::window::{TAGS, Window};
use crate::clock::{Nanos, SECOND};
use crate::error::BenchResult;
use crate::http2::Status;
use crate::messages::responses::{self, bytes_of, number_of};
use crate::messages::{self, Fields, requests};
use crate::meter::{Finish, Meter, Report, Schedule};
use crate::method::Method;
use crate::plan::WorkerContext;
use crate::pool::{ConnectionId, ConnectionPool};
use crate::trace::{Kind, Record};
use crate::worker::{Driver, Turn};

pub(super) const OPERATIONS: [&str; 4] =
    ["write", "read", crate::result::WATCH_EVENT, "compaction"];
pub(super) const WRITE: usize = 0;
pub(super) const READ: usize = 1;
pub(super) const EVENT: usize = 2;
const COMPACTION: usize = 3;

/// No lease expires during a replay; the recorded deletes remove its keys.
const LEASE_TTL_SECONDS: i64 = 365 * 24 * 3_600;
/// Writes pause while a watcher is this many revisions behind.
const MAX_WATCH_LAG: i64 = 10_000;
/// Responses are read after at most this many new requests.
const STEPS_PER_TURN: usize = 64;
/// A connection's active watchers share one stream, because each stream buffers a whole response. Its idle watchers share another.
const ACTIVE_STREAM: u32 = TAGS;
const IDLE_STREAM: u32 = TAGS + 1;

/// A short trace makes hundreds of passes per second. A compaction after each would measure compactions instead of the trace.
const MIN_COMPACTION_INTERVAL: Nanos = SECOND;

/// Repeats a trace at full speed.
#[derive(Clone)]
pub(crate) struct Repetition {
    /// A copy of the trace without its initial keys.
    pub(crate) changes: PathBuf,
    /// No pass starts after this time.
    pub(crate) duration: Nanos,
}

/// The state that outlives a phase.
pub(super) struct Shared {
    pub(super) feed: Feed,
    /// Set if the events differed from the writes.
    pub(super) violation: Option<String>,
    /// The deletes of the first pass for which the server had no key.
    pub(super) empty_deletes: u64,
    pub(super) repetition: Option<Repetition>,
    pub(super) passes: u64,
    pub(super) serialized_writes: u64,
}

pub(super) fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Clone, Copy)]
pub(super) struct Settings {
    pub(super) phase: Phase,
    pub(super) speed: f64,
    pub(super) timeout: Nanos,
    /// Added to a lease's number to form its ID.
    pub(super) lease_base: i64,
    /// The store's revision before the phase.
    pub(super) revision: i64,
    pub(super) watchers: u32,
    pub(super) active_watchers: u32,
    pub(super) compacts: bool,
}

/// The ID of the lease with this number, or 0 for none.
pub(super) fn lease_id(base: i64, number: u32) -> i64 {
    if number == 0 {
        0
    } else {
        base + i64::from(number)
    }
}

pub(super) struct ReplayDriver {
    settings: Settings,
    shared: Arc<Mutex<Shared>>,
    stop: Arc<AtomicBool>,
    sender: Sender<Report>,
    meter: Option<Meter>,
    started: Nanos,
    /// The step that is not due yet, and its time.
    next: Option<(Step, Nanos)>,
    has_ended: bool,
    /// The tag of the first request of the second pass.
    first_repeated_tag: u32,
    last_compaction: Nanos,
    window: Window,
    events: Events,
    created_watchers: u32,
    /// The number of each active watcher, by its connection and by the ID that the server assigned.
    watcher_numbers: HashMap<ConnectionId, HashMap<i64, usize>>,
    /// The due compactions, each as the number of writes that it covers.
    compactions: VecDeque<i64>,
    /// Deletes that found no key, and so created no revision. The listing misses such keys if it continues after a compaction.
    empty_writes: i64,
    last_progress: Nanos,
    failure: Option<String>,
}

impl ReplayDriver {
    pub(super) fn new(
        settings: Settings,
        shared: Arc<Mutex<Shared>>,
        context: &WorkerContext,
    ) -> Self {
        Self {
            settings,
            shared,
            stop: Arc::clone(&context.stop),
            sender: context.sender.clone(),
            meter: None,
            started: 0,
            next: None,
            has_ended: false,
            first_repeated_tag: TAGS,
            last_compaction: 0,
            window: Window::default(),
            events: Events::new(settings.active_watchers, settings.revision),
            created_watchers: 0,
            watcher_numbers: HashMap::new(),
            compactions: VecDeque::new(),
            empty_writes: 0,
            last_progress: 0,
            failure: None,
        }
    }

    fn fail(&mut self, reason: impl ToString) {
        self.failure.get_or_insert_with(|| reason.to_string());
    }

    fn measure(&mut self, operation: usize, latency: Option<Nanos>, now: Nanos) {
        if let (Some(meter), Some(latency)) = (&mut self.meter, latency) {
            meter.completed(operation, now.saturating_sub(latency), now);
        }
    }

    fn next_step(&mut self) -> Option<(Step, Nanos)> {
        self.next.take().or_else(|| {
            let read = lock(&self.shared).feed.step(self.settings.phase);
            let (step, micros) = read.map_err(|error| self.fail(error)).ok()?;
            let offset = (micros as f64 * 1e3 / self.settings.speed) as Nanos;
            Some((step, self.started.saturating_add(offset)))
        })
    }

    /// Queues the steps that are due. Returns when to continue, unless that depends on a response.
    fn admit(&mut self, now: Nanos) -> Option<Nanos> {
        for _ in 0..STEPS_PER_TURN {
            if self.has_ended || self.window.is_full() {
                return None;
            }
            let (step, due) = self.next_step()?;
            match step {
                _ if due > now => {
                    self.next = Some((step, due));
                    return Some(due);
                }
                Step::End => match self.start_next_pass(now) {
                    Ok(has_started) => self.has_ended = !has_started,
                    Err(error) => {
                        self.fail(error);
                        return None;
                    }
                },
                Step::Compact(writes) => self
                    .compactions
                    .extend(self.settings.compacts.then_some(writes)),
                _ => self.window.push(step, due),
            }
        }
        Some(now)
    }

    /// Returns false if the phase is over.
    fn start_next_pass(&mut self, now: Nanos) -> BenchResult<bool> {
        let shared = &mut *lock(&self.shared);
        let elapsed = now.saturating_sub(self.started);
        let Some(repetition) = shared.repetition.as_ref().filter(|repetition| {
            self.settings.phase == Phase::Changes && elapsed < repetition.duration
        }) else {
            return Ok(false);
        };

        let writes = shared.feed.rewind(&repetition.changes)?;
        shared.passes += 1;
        self.first_repeated_tag = self.first_repeated_tag.min(self.window.next_tag);
        if shared.passes == 2 || now - self.last_compaction >= MIN_COMPACTION_INTERVAL {
            self.last_compaction = now;
            self.compactions.push_back(writes);
        }
        Ok(true)
    }

    /// A compaction waits for the watchers, because it would cancel those that are behind it.
    fn admit_compactions(&mut self, delivered: i64, now: Nanos) {
        while let Some(writes) = self
            .compactions
            .front()
            .map(|writes| writes - self.empty_writes)
            && self.settings.revision + writes <= delivered
        {
            self.compactions.pop_front();
            self.window.push(Step::Compact(writes.max(0)), now);
        }
    }

    fn send(&mut self, pool: &mut ConnectionPool, now: Nanos) {
        let Settings {
            lease_base,
            revision,
            speed,
            ..
        } = self.settings;
        while let Some((tag, request)) = self.window.start() {
            let connection = tag as usize % pool.len();
            if !pool.usable(connection) {
                return self.window.retry(tag);
            }
            if speed.is_infinite() {
                request.since = now;
            }
            match &request.step {
                Step::Grant(lease) => pool.unary(connection, Method::LeaseGrant, tag, |out| {
                    const ID: u32 = 2;
                    requests::lease_grant(out, LEASE_TTL_SECONDS);
                    messages::integer(out, ID, lease_id(lease_base, *lease));
                }),
                Step::Write(changes) => match &changes[..] {
                    [put] if put.kind() != Kind::Delete => {
                        pool.unary(connection, Method::Put, tag, |out| {
                            requests::put(
                                out,
                                &put.key,
                                &put.value,
                                lease_id(lease_base, put.lease),
                            );
                        })
                    }
                    _ => pool.unary(connection, Method::Txn, tag, |out| {
                        write_txn(out, changes, lease_base)
                    }),
                },
                Step::Read(read) => pool.unary(connection, Method::Range, tag, |out| {
                    requests::Range {
                        key: &read.key,
                        end: &read.end,
                        ..Default::default()
                    }
                    .write(out);
                }),
                Step::Compact(writes) => pool.unary(connection, Method::Compact, tag, |out| {
                    requests::compact(out, revision + writes, false);
                }),
                Step::End => {}
            }
        }
    }

    fn expect_events(
        &mut self,
        tag: u32,
        changes: &[Record],
        response: &[u8],
        since: Nanos,
        now: Nanos,
    ) {
        const RESPONSES: u32 = 3;
        const DELETE_RANGE: u32 = 3;
        const DELETED: u32 = 2;
        let revision = responses::revision(response);
        let mut results = Fields(response).filter(|(number, _)| *number == RESPONSES);
        let count = self.events.expected.count;
        for change in changes {
            let result = results.next().map_or(&[][..], |(_, result)| result.bytes());
            let value = (change.kind() != Kind::Delete).then_some(&change.value[..]);
            if value.is_some() || number_of(bytes_of(result, DELETE_RANGE), DELETED) > 0 {
                self.events.expected.add(revision, &change.key, value);
            } else if tag < self.first_repeated_tag {
                lock(&self.shared).empty_deletes += 1;
            }
        }
        if self.events.expected.count == count {
            self.empty_writes += 1;
        } else {
            let latency = self.events.acknowledge(revision, since);
            self.measure(EVENT, latency, now);
        }
    }
}

fn write_txn(out: &mut Vec<u8>, changes: &[Record], lease_base: i64) {
    let mut txn = requests::Txn(out);
    for change in changes {
        match change.kind() {
            Kind::Delete => txn.then_delete(&change.key),
            _ => txn.then_put(
                &change.key,
                &change.value,
                lease_id(lease_base, change.lease),
            ),
        };
    }
}

impl Driver for ReplayDriver {
    fn ready(&mut self, pool: &mut ConnectionPool, connection: ConnectionId, _: Nanos) {
        for watcher in (connection as u32..self.settings.watchers).step_by(pool.len()) {
            let is_active = watcher < self.settings.active_watchers;
            let stream = if is_active {
                ACTIVE_STREAM
            } else {
                IDLE_STREAM
            };
            let create = |out: &mut Vec<u8>| {
                if is_active {
                    requests::watch_create(out, b"\0", b"\0", self.settings.revision + 1, false);
                } else {
                    let key = format!("reeve-bench/idle/{watcher}");
                    requests::watch_create(out, key.as_bytes(), b"", 0, false);
                }
            };
            if !pool.send(connection, stream, create) {
                pool.stream(connection, Method::Watch, stream, create);
            }
        }
    }

    fn message(
        &mut self,
        pool: &mut ConnectionPool,
        connection: ConnectionId,
        tag: u32,
        payload: &[u8],
        now: Nanos,
    ) {
        if tag < TAGS {
            return self.window.set_response(tag, payload);
        }
        self.last_progress = now;
        let head = responses::watch_head(payload);
        self.created_watchers += u32::from(head.created);
        if head.canceled {
            let reason = responses::watch_cancel_reason(payload);
            self.fail(format!("the server canceled a watcher: {reason:?}"));
        }
        if tag == IDLE_STREAM {
            return;
        }
        let numbers = self.watcher_numbers.entry(connection).or_default();
        let next = connection + numbers.len() * pool.len();
        let watcher = *numbers.entry(head.watch).or_insert(next);
        for (is_delete, event) in responses::watch_events(payload) {
            let value = (!is_delete).then_some(event.value);
            let latency = self
                .events
                .receive(watcher, event.mod_revision, event.key, value, now);
            self.measure(EVENT, latency, now);
        }
    }

    fn ended(
        &mut self,
        _: &mut ConnectionPool,
        _: ConnectionId,
        tag: u32,
        status: Status,
        now: Nanos,
    ) {
        if tag >= TAGS {
            return self.fail(format!("a watch stream ended: {status}"));
        }
        if status.refuses_token() {
            return self.window.retry(tag);
        }
        self.last_progress = now;
        let Some(request) = self.window.complete(tag) else {
            return;
        };
        let operation = match request.step {
            Step::Read(_) => READ,
            Step::Compact(_) => COMPACTION,
            _ => WRITE,
        };
        // Compactions can overtake each other, or cover the same writes.
        if status.is_ok() || (operation == COMPACTION && status.message.contains("compacted")) {
            self.measure(operation, Some(now.saturating_sub(request.since)), now);
            if let Step::Write(changes) = &request.step {
                self.expect_events(tag, changes, &request.response, request.since, now);
            }
        } else if operation == WRITE {
            // The write may still take effect, so the final state is unknown.
            self.fail(format!("a write failed: {status}"));
        } else if let Some(meter) = &mut self.meter {
            meter.failed(operation, &status.to_string(), now);
        }
    }

    fn lost(&mut self, _: &mut ConnectionPool, _: ConnectionId, _: &[u32], reason: &str, _: Nanos) {
        self.fail(format!("connection lost: {reason}"));
    }

    fn prepared(&self, pool: &ConnectionPool) -> bool {
        self.failure.is_some()
            || (pool.up() == pool.len() && self.created_watchers >= self.settings.watchers)
    }

    fn start(&mut self, schedule: Schedule) {
        self.started = schedule.start;
        self.meter = Some(Meter::new(schedule, OPERATIONS.len(), self.sender.clone()));
    }

    fn turn(&mut self, pool: &mut ConnectionPool, now: Nanos) -> Turn {
        if let Some(meter) = &mut self.meter {
            meter.tick(now);
        }
        let delivered = self.events.delivered();
        let lag = self.events.expected.revision - delivered;
        if self.window.is_empty() && lag == 0 {
            self.last_progress = now;
        }
        let wake_at = if lag < MAX_WATCH_LAG {
            self.admit(now)
        } else {
            None
        };
        self.admit_compactions(delivered, now);
        let has_timed_out = now.saturating_sub(self.last_progress) > self.settings.timeout;
        if has_timed_out && !(self.has_ended && self.window.is_empty()) {
            self.fail("no response or event arrived within --timeout");
        }
        if self.failure.is_some() || self.stop.load(Ordering::Relaxed) {
            return Turn::Done;
        }
        if self.has_ended && self.window.is_empty() && (lag == 0 || has_timed_out) {
            lock(&self.shared).violation = self.events.violation();
            return Turn::Done;
        }
        self.send(pool, now);
        Turn::Until(wake_at.unwrap_or(now + SECOND))
    }

    fn finish(&mut self, now: Nanos) -> Finish {
        lock(&self.shared).serialized_writes = self.window.serialized_writes;
        let counters = [
            (
                "revisions that were split to fit the server's limits",
                lock(&self.shared).feed.split_revisions,
            ),
            (
                "deletes that found no key",
                self.empty_writes.unsigned_abs(),
            ),
        ];
        let counters = counters.into_iter().filter(|(_, count)| *count > 0);
        Finish {
            failure: self.failure.take(),
            errors: self
                .meter
                .take()
                .map(|meter| meter.finish(now))
                .unwrap_or_default(),
            counters: counters
                .map(|(name, count)| (name.to_owned(), count))
                .collect(),
            leases: Vec::new(),
        }
    }
}
