//! Weighted mixes of key-value operations. Every plain workload (put, get, range, ...) is a mix of
//! one operation; YCSB and the Kubernetes-like load are mixes of several.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::clock;
use crate::expected_events::ExpectedEvents;
use crate::http2::Status;
use crate::keys::{KeySpace, Order};
use crate::messages::requests::{self, Range, Txn};
use crate::messages::{self, responses};
use crate::method::Method;
use crate::session::{Caller, Next, Session};
use crate::sizes::Values;

/// The names of the counters for requests whose key did not exist.
pub(crate) const MISSED_GETS: &str = "gets that found no key";
pub(crate) const MISSED_DELETIONS: &str = "deletions that found no key";
/// The names of the counters for compare-and-swaps whose comparison succeeded or failed.
pub(crate) const SWAPS: &str = "successful swaps";
pub(crate) const LOST_RACES: &str = "transactions that lost the race";
/// The name of the counter for the keys that ranges, scans and pages have returned or counted.
pub(crate) const KEYS_READ: &str = "keys read by ranges";

/// What an operation does.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    /// Puts a chosen key.
    Put,
    /// Puts a key that was never used.
    Insert,
    /// Reads a chosen key.
    Get,
    /// Reads a fixed range.
    Range {
        /// First key.
        key: Vec<u8>,
        /// Range end.
        end: Vec<u8>,
    },
    /// Reads a range that starts at a chosen key.
    Scan,
    /// Reads the whole key space page by page. Each page counts as one operation.
    Pages {
        /// Read all pages at the revision of the first.
        pinned: bool,
    },
    /// Deletes a chosen key.
    Delete,
    /// Puts several chosen keys in one transaction.
    TxnPut {
        /// Keys per transaction.
        operations: usize,
    },
    /// Reads a chosen key in a transaction.
    TxnGet,
    /// Reads a key, then puts it if its revision is still the one read.
    CompareAndSwap,
    /// Reads a key, then puts it.
    ReadModifyWrite,
    /// Grants a lease. With `attach`, it then puts a key with that lease, whose value starts with the expiry time.
    LeaseGrant {
        /// TTL in seconds.
        ttl: i64,
        /// Put a key under the lease.
        attach: bool,
    },
}

/// Options for an operation's reads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ReadOptions {
    /// Read without a quorum.
    pub(crate) serializable: bool,
    /// Maximum number of keys; 0 means no limit.
    pub(crate) limit: i64,
    /// Omit the values.
    pub(crate) keys_only: bool,
    /// Return only the count.
    pub(crate) count_only: bool,
    /// Read at this revision, 0 for the current one.
    pub(crate) revision: i64,
}

/// One operation of a mix.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    /// Index of the operation in the run's results.
    pub(crate) operation: usize,
    /// Relative frequency.
    pub(crate) weight: f64,
    /// The kind of request.
    pub(crate) action: Action,
    /// Options for reads.
    pub(crate) read: ReadOptions,
    /// The key space.
    pub(crate) keys: Arc<KeySpace>,
    /// How a key is chosen.
    pub(crate) order: Order,
    /// The values it writes.
    pub(crate) values: Arc<Values>,
    /// Start each value with the send time, from which watchers measure latency.
    pub(crate) stamped: bool,
}

#[derive(Debug, Clone, Default)]
struct Client {
    entry: usize,
    /// Number of the operation's calls that have completed.
    step: u8,
    /// The chosen key.
    index: u64,
    /// The mod revision that was read, or the revision of a delete.
    revision: i64,
    lease: i64,
    /// The granted TTL, which may exceed the requested one.
    ttl: i64,
    /// When the delete or the grant was sent. A TTL may begin at any time from then on, so a lease can expire before the response plus
    /// the TTL.
    sent_at: clock::Nanos,
    /// The unfinished pass of each entry that reads pages.
    passes: BTreeMap<usize, Pass>,
    /// The keys of a transaction.
    txn_keys: Vec<u64>,
    found: bool,
    succeeded: bool,
}

#[derive(Debug, Clone)]
struct Pass {
    next_key: Vec<u8>,
    /// The revision of the first page.
    revision: i64,
}

/// The clients of one worker.
pub(crate) struct MixSession {
    entries: Vec<Entry>,
    total_weight: f64,
    random: fastrand::Rng,
    clients: Vec<Client>,
    key: Vec<u8>,
    keys_read: u64,
    missing: u64,
    /// Deletions that found nothing.
    empty_deletes: u64,
    swaps: u64,
    conflicts: u64,
    /// `None` if the run has no watchers.
    expected_events: Option<Arc<ExpectedEvents>>,
}

impl MixSession {
    /// Creates `clients` clients that choose their operations from `entries`, which must not be empty.
    #[must_use]
    pub(crate) fn new(entries: Vec<Entry>, clients: usize, seed: u64) -> Self {
        assert!(!entries.is_empty(), "a mix must have an operation");
        let total_weight = entries.iter().map(|entry| entry.weight).sum();
        Self {
            entries,
            total_weight,
            random: fastrand::Rng::with_seed(seed),
            clients: vec![Client::default(); clients],
            key: Vec::new(),
            keys_read: 0,
            missing: 0,
            empty_deletes: 0,
            swaps: 0,
            conflicts: 0,
            expected_events: None,
        }
    }

    pub(crate) fn expecting(mut self, events: Option<Arc<ExpectedEvents>>) -> Self {
        self.expected_events = events;
        self
    }

    /// Call it when the client's operation has succeeded.
    fn expect_events(&mut self, client: usize) {
        let Some(expected) = &self.expected_events else {
            return;
        };
        let state = &self.clients[client];
        let entry = &self.entries[state.entry];
        if entry.action == Action::Delete && state.found {
            self.key.clear();
            entry.keys.write(state.index, &mut self.key);
            return expected.record_delete(&self.key, state.revision, state.sent_at);
        }

        let has_put = match entry.action {
            Action::Put | Action::Insert | Action::ReadModifyWrite => true,
            Action::CompareAndSwap => state.succeeded,
            Action::LeaseGrant { attach, .. } => attach,
            _ => false,
        };
        for index in has_put
            .then_some(&state.index)
            .into_iter()
            .chain(&state.txn_keys)
        {
            self.key.clear();
            entry.keys.write(*index, &mut self.key);
            expected.record_put(&self.key);
        }
    }

    fn draw_entry(&mut self) -> usize {
        if self.entries.len() == 1 {
            return 0;
        }
        let mut at = self.random.f64() * self.total_weight;
        for (index, entry) in self.entries.iter().enumerate() {
            at -= entry.weight;
            if at < 0.0 {
                return index;
            }
        }
        self.entries.len() - 1
    }

    fn send_read(&mut self, client: usize, caller: &mut Caller<'_>) {
        let entry = &self.entries[self.clients[client].entry];
        let index = self.clients[client].index;
        self.key.clear();
        entry.keys.write(index, &mut self.key);
        let range = Range {
            key: &self.key,
            serializable: entry.read.serializable,
            revision: entry.read.revision,
            ..Range::default()
        };
        caller.unary(Method::Range, |out| range.write(out));
    }

    fn send_put(&mut self, client: usize, caller: &mut Caller<'_>) {
        let state = &self.clients[client];
        let entry = &self.entries[state.entry];
        let value = entry.values.draw(&mut self.random);
        let length = entry.keys.length(state.index);
        let stamp = match entry.action {
            Action::LeaseGrant { .. } if !entry.stamped => {
                Some(state.sent_at + state.ttl.max(0).cast_unsigned() * clock::SECOND)
            }
            _ => entry.stamped.then(clock::now),
        };
        caller.unary(Method::Put, |out| {
            messages::written(out, 1, length, |out| entry.keys.write(state.index, out));
            match stamp {
                None => messages::bytes(out, 2, value),
                Some(stamp) => write_stamped(out, value, stamp),
            }
            messages::integer(out, 3, state.lease);
        });
    }

    fn send_range(&mut self, client: usize, caller: &mut Caller<'_>) {
        let state = &self.clients[client];
        let entry = &self.entries[state.entry];
        let read = entry.read;
        self.key.clear();
        let pass = state.passes.get(&state.entry);
        let end;
        let (key, end): (&[u8], &[u8]) = match &entry.action {
            Action::Range { key, end } => (key, end),
            Action::Pages { .. } => {
                (self.key, end) = entry.keys.interval();
                (pass.map_or(&self.key, |pass| &pass.next_key), &end)
            }
            _ => {
                entry.keys.write(state.index, &mut self.key);
                end = entry.keys.end();
                (&self.key, &end)
            }
        };
        let pinned = matches!(entry.action, Action::Pages { pinned: true });
        let range = Range {
            key,
            end,
            limit: read.limit,
            revision: if pinned && read.revision == 0 {
                pass.map_or(0, |pass| pass.revision)
            } else {
                read.revision
            },
            serializable: read.serializable,
            keys_only: read.keys_only,
            count_only: read.count_only,
        };
        caller.unary(Method::Range, |out| range.write(out));
    }

    fn send_txn_put(&mut self, client: usize, operations: usize, caller: &mut Caller<'_>) {
        let entry = &self.entries[self.clients[client].entry];
        let mut chosen: Vec<u64> = Vec::with_capacity(operations);
        // A key may be put only once per transaction.
        for _ in 0..operations * 20 {
            let index = entry.keys.choose(&entry.order, &mut self.random);
            if !chosen.contains(&index) {
                chosen.push(index);
            }
            if chosen.len() == operations {
                break;
            }
        }
        let random = &mut self.random;
        let scratch = &mut self.key;
        caller.unary(Method::Txn, |out| {
            for &index in &chosen {
                scratch.clear();
                entry.keys.write(index, scratch);
                Txn(out).then_put(scratch, &txn_value(entry, random), 0);
            }
        });
        self.clients[client].txn_keys = chosen;
    }

    fn send_txn_get(&mut self, client: usize, caller: &mut Caller<'_>) {
        let entry = &self.entries[self.clients[client].entry];
        self.key.clear();
        entry.keys.write(self.clients[client].index, &mut self.key);
        let read = entry.read;
        let range = Range {
            key: &self.key,
            serializable: read.serializable,
            ..Range::default()
        };
        caller.unary(Method::Txn, |out| {
            Txn(out).then_range(&range);
        });
    }

    fn send_swap(&mut self, client: usize, caller: &mut Caller<'_>) {
        let state = &self.clients[client];
        let entry = &self.entries[state.entry];
        self.key.clear();
        entry.keys.write(state.index, &mut self.key);
        let value = txn_value(entry, &mut self.random);
        let (key, revision) = (&self.key, state.revision);
        caller.unary(Method::Txn, |out| {
            Txn(out).if_revision(key, revision).then_put(key, &value, 0);
        });
    }

    fn send_delete(&mut self, client: usize, caller: &mut Caller<'_>) {
        self.clients[client].sent_at = clock::now();
        let entry = &self.entries[self.clients[client].entry];
        self.key.clear();
        entry.keys.write(self.clients[client].index, &mut self.key);
        let key = &self.key;
        caller.unary(Method::DeleteRange, |out| requests::delete(out, key, &[]));
    }
}

/// Draws the value of a put in a transaction.
fn txn_value<'a>(entry: &'a Entry, random: &mut fastrand::Rng) -> Cow<'a, [u8]> {
    let mut value = Cow::Borrowed(entry.values.draw(random));
    if entry.stamped {
        let value = value.to_mut();
        value.resize(value.len().max(8), 0);
        value[..8].copy_from_slice(&clock::now().to_be_bytes());
    }
    value
}

/// Writes `value` as field 2, its first eight bytes replaced by `stamp`.
fn write_stamped(out: &mut Vec<u8>, value: &[u8], stamp: u64) {
    let rest = value.get(8..).unwrap_or_default();
    messages::written(out, 2, 8 + rest.len(), |out| {
        out.extend_from_slice(&stamp.to_be_bytes());
        out.extend_from_slice(rest);
    });
}

impl Session for MixSession {
    fn begin(&mut self, client: u32, caller: &mut Caller<'_>) -> usize {
        let client = client as usize;
        let index = self.draw_entry();
        let entry = &self.entries[index];
        let key = match entry.action {
            Action::Insert => entry.keys.insert(),
            Action::Range { .. }
            | Action::Pages { .. }
            | Action::TxnPut { .. }
            | Action::LeaseGrant { attach: false, .. } => 0,
            _ => entry.keys.choose(&entry.order, &mut self.random),
        };
        let operation = entry.operation;
        let state = &mut self.clients[client];
        (state.entry, state.step, state.index) = (index, 0, key);
        (state.found, state.lease) = (false, 0);
        state.txn_keys.clear();
        match entry.action {
            Action::Put | Action::Insert => self.send_put(client, caller),
            Action::Get | Action::CompareAndSwap | Action::ReadModifyWrite => {
                self.send_read(client, caller);
            }
            Action::Range { .. } | Action::Scan | Action::Pages { .. } => {
                self.send_range(client, caller);
            }
            Action::Delete => self.send_delete(client, caller),
            Action::TxnPut { operations } => self.send_txn_put(client, operations, caller),
            Action::TxnGet => self.send_txn_get(client, caller),
            Action::LeaseGrant { ttl, .. } => {
                self.clients[client].sent_at = clock::now();
                caller.unary(Method::LeaseGrant, |out| requests::lease_grant(out, ttl));
            }
        }
        operation
    }

    fn message(&mut self, client: u32, payload: &[u8]) {
        let state = &mut self.clients[client as usize];
        match self.entries[state.entry].action {
            Action::Get | Action::ReadModifyWrite | Action::CompareAndSwap if state.step == 0 => {
                let found = responses::range_keys(payload).next();
                state.found = found.is_some();
                state.revision = found.map_or(0, |found| found.mod_revision);
            }
            Action::Delete => {
                state.found = responses::number_of(payload, 2) > 0;
                state.revision = responses::revision(payload);
            }
            Action::CompareAndSwap => state.succeeded = responses::txn_succeeded(payload),
            Action::Range { .. } | Action::Scan if self.entries[state.entry].read.count_only => {
                self.keys_read += responses::range_count(payload).cast_unsigned();
            }
            Action::Range { .. } | Action::Scan => {
                self.keys_read += responses::range_keys(payload).count() as u64;
            }
            Action::Pages { .. } => {
                let mut last: &[u8] = &[];
                for found in responses::range_keys(payload) {
                    self.keys_read += 1;
                    last = found.key;
                }
                let pass = state.passes.remove(&state.entry);
                if responses::range_more(payload) && !last.is_empty() {
                    let revision =
                        pass.map_or_else(|| responses::revision(payload), |pass| pass.revision);
                    let next_key = [last, b"\0"].concat();
                    state
                        .passes
                        .insert(state.entry, Pass { next_key, revision });
                }
            }
            Action::LeaseGrant { .. } if state.step == 0 => {
                (state.lease, state.ttl) = responses::lease(payload);
            }
            _ => {}
        }
    }

    fn answered(&mut self, client: u32, status: &Status, caller: &mut Caller<'_>) -> Next {
        if !status.is_ok() {
            return Next::Failed;
        }
        let client = client as usize;
        let state = &mut self.clients[client];
        state.step += 1;
        match (&self.entries[state.entry].action, state.step) {
            (Action::Get, _) => self.missing += u64::from(!state.found),
            (Action::Delete, _) => self.empty_deletes += u64::from(!state.found),
            (Action::CompareAndSwap, 1) => {
                self.send_swap(client, caller);
                return Next::Sent;
            }
            (Action::CompareAndSwap, _) if state.succeeded => self.swaps += 1,
            (Action::CompareAndSwap, _) => self.conflicts += 1,
            (Action::ReadModifyWrite, 1) | (Action::LeaseGrant { attach: true, .. }, 1) => {
                self.send_put(client, caller);
                return Next::Sent;
            }
            _ => {}
        }
        self.expect_events(client);
        Next::Done
    }

    fn reset(&mut self, client: u32) {
        self.clients[client as usize] = Client::default();
    }

    fn counters(&self) -> Vec<(String, u64)> {
        let counters = [
            (KEYS_READ, self.keys_read),
            (MISSED_GETS, self.missing),
            (MISSED_DELETIONS, self.empty_deletes),
            (SWAPS, self.swaps),
            (LOST_RACES, self.conflicts),
        ];
        let nonzero_counters = counters.into_iter().filter(|(_, count)| *count > 0);
        nonzero_counters
            .map(|(name, count)| (name.to_owned(), count))
            .collect()
    }
}
