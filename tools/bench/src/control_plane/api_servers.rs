//! The writes of all simulated API servers: transactions that compare the key's mod revision, in the proportions of a busy cluster.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use hdrhistogram::Histogram;

use super::acknowledged::AcknowledgedWrites;
use super::consistent_reads::{READ_TAG, WATCH_TAG, WatchCache};
use super::objects::{Name, Objects, Resource};
use super::options::{ApiServerVersion, ControlPlaneOptions};
use super::watches::Watches;
use crate::clock::{Nanos, SECOND};
use crate::error::{BenchError, BenchResult};
use crate::files::write;
use crate::http2::Status;
use crate::messages::{requests, responses};
use crate::meter::Schedule;
use crate::method::Method;
use crate::options::RunOptions;
use crate::pool::{ConnectionId, ConnectionPool};
use crate::worker::{Driver, Finish, Turn};

/// Writes per second in a cluster of 5,000 nodes, by resource. Over its lifetime, a pod causes 8 puts, 1 delete and 5 Kubernetes
/// events.
const WEIGHTS: [u32; 4] = [500, 17, 889, 494];

/// The odds that a write to an existing pod is a delete: one in this many.
const DELETE_ONE_IN: u32 = 8;

const EVENT_TTL_SECONDS: i64 = 3660;
const EVENTS_PER_LEASE: u32 = 1000;

/// The number of writes in flight if `--clients` is not set.
const DEFAULT_CLIENTS: usize = 256;

/// The request tag of lease grants. The tags of writes are indexes into `ApiServers::writes`.
const LEASE_TAG: u32 = u32::MAX - 1;

/// The totals of the measured writes.
pub(super) struct WriteStats {
    /// Bytes of the keys and values that were put.
    pub(super) bytes: u64,
    /// The time from a write's scheduled send time to its response.
    pub(super) latency: Histogram<u64>,
    /// The time from a write's response to the arrival of its watch event.
    pub(super) watch_lag: Histogram<u64>,
    /// The time until a watch cache can serve a consistent GET.
    pub(super) consistent_gets: Histogram<u64>,
}

impl WriteStats {
    pub(super) fn new() -> BenchResult<Self> {
        let histogram = Histogram::new_with_max(3600 * SECOND, 3);
        let latency = histogram.map_err(|error| BenchError::Options(error.to_string()))?;
        Ok(Self {
            bytes: 0,
            watch_lag: latency.clone(),
            consistent_gets: latency.clone(),
            latency,
        })
    }
}

/// The state of an object that the API servers last saw. The revision and version are 0 while the object does not exist.
#[derive(Clone, Copy, Debug, Default)]
struct KnownObject {
    revision: i64,
    generation: u32,
    version: u16,
    is_being_written: bool,
}

/// A write in flight.
#[derive(Clone, Copy, Debug)]
struct Write {
    name: Name,
    deletes: bool,
    due: Nanos,
    bytes: u64,
}

pub(super) struct ApiServers {
    options: ControlPlaneOptions,
    objects: Arc<Objects>,
    stats: Arc<Mutex<WriteStats>>,
    stop: Arc<AtomicBool>,
    random: fastrand::Rng,
    /// The objects of each resource. Kubernetes events are written only once, so they are not tracked.
    known: [Vec<KnownObject>; 4],
    /// For each resource, the position of the next object to write.
    next: [u32; 4],
    /// The writes in flight, indexed by request tag.
    writes: Vec<Option<Write>>,
    free_tags: Vec<u32>,
    /// The schedule of the measurement; `None` while the objects are being created.
    schedule: Option<Schedule>,
    rate: Option<f64>,
    timeout: Nanos,
    last_response: Nanos,
    sent: u64,
    revision: i64,
    lease: i64,
    watches: Option<Watches>,
    caches: BTreeMap<ConnectionId, WatchCache>,
    failure: Option<String>,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl ApiServers {
    pub(super) fn new(
        options: &ControlPlaneOptions,
        run: &RunOptions,
        objects: &Arc<Objects>,
        stats: &Arc<Mutex<WriteStats>>,
        stop: &Arc<AtomicBool>,
    ) -> Self {
        let (nodes, others) = (options.node_count(), u32::from(!options.heartbeats_only));
        let counts = [nodes, nodes * others, options.pod_count() * others, 0];
        let clients = run.clients.unwrap_or(DEFAULT_CLIENTS);
        Self {
            options: options.clone(),
            objects: Arc::clone(objects),
            stats: Arc::clone(stats),
            stop: Arc::clone(stop),
            random: fastrand::Rng::with_seed(run.data.seed),
            known: counts.map(|count| vec![KnownObject::default(); count as usize]),
            next: [0; 4],
            writes: vec![None; clients],
            free_tags: (0..clients as u32).collect(),
            schedule: None,
            rate: run.rate.0.first().copied(),
            timeout: crate::clock::nanos(run.timeout),
            last_response: 0,
            sent: 0,
            revision: 0,
            lease: 0,
            watches: None,
            caches: BTreeMap::new(),
            failure: None,
            key: Vec::new(),
            value: Vec::new(),
        }
    }

    fn fail(&mut self, why: String) {
        self.failure.get_or_insert(why);
    }

    /// The next object that has not been created yet.
    fn next_to_create(&mut self) -> Option<(Resource, u32)> {
        let is_left = |resource: &Resource| {
            (self.next[*resource as usize] as usize) < self.known[*resource as usize].len()
        };
        let resource = Resource::ALL.into_iter().find(is_left)?;
        self.next[resource as usize] += 1;
        Some((resource, self.next[resource as usize] - 1))
    }

    /// The object to write next; `None` if the chosen one has a write in flight.
    fn next_to_change(&mut self) -> Option<(Resource, u32)> {
        let mut drawn = self.random.u32(..WEIGHTS.iter().sum::<u32>());
        let index = WEIGHTS.iter().position(|weight| {
            let is_drawn = drawn < *weight;
            drawn = drawn.saturating_sub(*weight);
            is_drawn || self.options.heartbeats_only
        })?;
        let index = if self.options.pod_updates_only {
            Resource::Pods as usize
        } else {
            index
        };
        let (resource, count) = (Resource::ALL[index], self.known[index].len() as u32);
        self.next[index] = self.next[index].wrapping_add(1);
        let number = match resource {
            Resource::Events => return Some((resource, self.next[index])),
            Resource::Pods => self.random.u32(..count),
            // Nodes report at a fixed interval, in an order that is unrelated to their key order.
            _ => (u64::from(self.next[index]) * 2_654_435_761 % u64::from(count)) as u32,
        };
        (!self.known[index][number as usize].is_being_written).then_some((resource, number))
    }

    /// Sends the transaction that an API server would send: if the key still has the last seen revision, put or delete it.
    /// Before Kubernetes 1.38, it otherwise gets the key.
    fn send(
        &mut self,
        pool: &mut ConnectionPool,
        (resource, number): (Resource, u32),
        tag: u32,
        due: Nanos,
    ) {
        let mut event = KnownObject::default();
        let known = self.known[resource as usize].get_mut(number as usize);
        let known = known.unwrap_or(&mut event);
        known.is_being_written = true;
        let known = *known;
        let name = Name {
            resource,
            number,
            generation: known.generation,
        };
        let may_delete =
            resource == Resource::Pods && known.version > 0 && !self.options.pod_updates_only;
        // An object is also deleted and recreated before its version would overflow.
        let deletes =
            (may_delete && self.random.u32(..DELETE_ONE_IN) == 0) || known.version == u16::MAX;
        let (key, value) = (&mut self.key, &mut self.value);
        self.objects.write_key(name, key);
        value.clear();
        if !deletes {
            self.objects
                .write_value(name, i64::from(known.version) + 1, value);
        }
        let api_server = self.random.usize(..self.options.api_servers);
        let connection = resource as usize * self.options.api_servers + api_server;
        let lease = if resource == Resource::Events {
            self.lease
        } else {
            0
        };
        let is_1_37 = self.options.api_server_version == ApiServerVersion::V1_37;
        pool.unary(connection, Method::Txn, tag, |out| {
            let mut txn = requests::Txn(out);
            txn.if_revision(key, known.revision);
            if deletes {
                txn.then_delete(key);
            } else {
                txn.then_put(key, value, lease);
            }
            if known.version > 0 && is_1_37 {
                txn.else_range(&requests::Range {
                    key,
                    ..Default::default()
                });
            }
        });
        if resource == Resource::Events && number % EVENTS_PER_LEASE == 1 {
            pool.unary(connection, Method::LeaseGrant, LEASE_TAG, |out| {
                requests::lease_grant(out, EVENT_TTL_SECONDS);
            });
        }
        let bytes = (key.len() + value.len()) as u64;
        self.writes[tag as usize] = Some(Write {
            name,
            deletes,
            due,
            bytes,
        });
        self.sent += 1;
    }

    fn acknowledge(&mut self, write: Write, response: &[u8], now: Nanos) {
        let Name {
            resource, number, ..
        } = write.name;
        if !responses::txn_succeeded(response) {
            return self.fail(format!(
                "the guarded write of {:?} did not succeed",
                write.name
            ));
        }
        let revision = responses::revision(response);
        self.revision = self.revision.max(revision);
        if let Some(known) = self.known[resource as usize].get_mut(number as usize) {
            *known = KnownObject {
                revision: if write.deletes { 0 } else { revision },
                generation: known.generation + u32::from(write.deletes),
                version: if write.deletes { 0 } else { known.version + 1 },
                is_being_written: false,
            };
        }
        if let Some(watches) = &mut self.watches {
            watches.record_write(resource, revision, now);
            let mut stats = self.stats.lock().unwrap_or_else(PoisonError::into_inner);
            stats
                .latency
                .saturating_record(now.saturating_sub(write.due));
            stats.bytes += write.bytes;
        }
    }

    /// What the server has acknowledged so far, by resource.
    fn acknowledged_writes(&self) -> [AcknowledgedWrites; 4] {
        let mut record = self.known.each_ref().map(|known| AcknowledgedWrites {
            objects: known
                .iter()
                .map(|object| (object.generation, object.revision))
                .collect(),
            ..AcknowledgedWrites::default()
        });
        for write in self.writes.iter().flatten() {
            let resource = &mut record[write.name.resource as usize];
            if write.deletes {
                resource.unanswered_deletes.insert(write.name.number);
            } else {
                resource.unanswered_puts.insert(write.name.number);
            }
        }
        record
    }

    fn open_watches(&mut self, pool: &mut ConnectionPool) {
        let (api_servers, watchers) = (self.options.api_servers, self.options.watcher_count());
        let has_prev_kv = self.options.api_server_version == ApiServerVersion::V1_37;
        for resource in Resource::ALL {
            let (start, end) = self.objects.keys_of(resource);
            for connection in (resource as usize * api_servers..).take(watchers) {
                if has_prev_kv {
                    pool.stream(connection, Method::Watch, WATCH_TAG, |out| {
                        requests::watch_create(out, &start, &end, self.revision + 1, true);
                    });
                } else {
                    let cache = WatchCache::open(pool, connection, (&start, &end), self.revision);
                    self.caches.insert(connection, cache);
                }
            }
        }
        self.watches = Some(Watches::new(watchers, self.revision + 1, has_prev_kv));
    }

    /// Sends the writes that are due, and returns the time at which the next write is due.
    fn send_due(&mut self, pool: &mut ConnectionPool, schedule: &Schedule, now: Nanos) -> Nanos {
        while let Some(&tag) = self.free_tags.last() {
            let offset = self
                .rate
                .map(|rate| (self.sent as f64 / rate * 1e9) as Nanos);
            let due = offset.map_or(now, |offset| schedule.start.saturating_add(offset));
            if due > now {
                return due.min(schedule.end);
            }
            // In a tiny cluster, every object may have a write in flight. The next response wakes the driver again.
            let Some(object) = (0..16).find_map(|_| self.next_to_change()) else {
                break;
            };
            self.free_tags.pop();
            self.send(pool, object, tag, due);
        }
        schedule.end
    }
}

impl Driver for ApiServers {
    fn ready(&mut self, _pool: &mut ConnectionPool, _connection: ConnectionId, _now: Nanos) {}

    fn message(
        &mut self,
        _pool: &mut ConnectionPool,
        connection: ConnectionId,
        tag: u32,
        payload: &[u8],
        now: Nanos,
    ) {
        self.last_response = now;
        if let Some(cache) = self.caches.get_mut(&connection) {
            let mut stats = self.stats.lock().unwrap_or_else(PoisonError::into_inner);
            cache.receive(tag, payload, &mut stats.consistent_gets, now);
        }
        if tag == LEASE_TAG {
            self.lease = responses::lease(payload).0;
        } else if let Some(write) = self.writes.get_mut(tag as usize).and_then(Option::take) {
            self.acknowledge(write, payload, now);
        } else if let Some(watches) = self.watches.as_mut().filter(|_| tag == WATCH_TAG) {
            let mut stats = self.stats.lock().unwrap_or_else(PoisonError::into_inner);
            let (resource, api_server) = (
                connection / self.options.api_servers,
                connection % self.options.api_servers,
            );
            let watch = api_server * Resource::ALL.len() + resource;
            let checked =
                watches.receive((watch, payload), &self.objects, (&mut stats.watch_lag, now));
            drop(stats);
            checked.unwrap_or_else(|violation| self.fail(violation));
        }
    }

    fn ended(
        &mut self,
        _pool: &mut ConnectionPool,
        _connection: ConnectionId,
        tag: u32,
        status: Status,
        _now: Nanos,
    ) {
        if !status.is_ok() || tag == WATCH_TAG {
            self.fail(format!("a request failed with {status}"));
        } else if tag != LEASE_TAG && tag != READ_TAG {
            self.free_tags.push(tag);
        }
    }

    fn lost(
        &mut self,
        _pool: &mut ConnectionPool,
        _connection: ConnectionId,
        _tags: &[u32],
        reason: &str,
        _now: Nanos,
    ) {
        self.fail(reason.to_owned());
    }

    /// Called twice: first with a schedule that has no end, to create the objects, and then with the schedule of the measurement.
    fn start(&mut self, schedule: Schedule) {
        self.schedule = (schedule.end != Nanos::MAX).then_some(schedule);
        (self.sent, self.last_response) = (0, schedule.start);
    }

    fn turn(&mut self, pool: &mut ConnectionPool, now: Nanos) -> Turn {
        let is_idle = self.free_tags.len() == self.writes.len();
        let is_complete = is_idle && self.watches.as_ref().is_none_or(Watches::are_complete);
        if is_complete {
            self.last_response = now;
        } else if now.saturating_sub(self.last_response) > self.timeout {
            self.fail("responses or watch events are missing after --timeout".into());
        }
        if self.stop.load(Ordering::Relaxed) {
            self.fail("interrupted".into());
        }
        match self.schedule {
            _ if self.failure.is_some() => return Turn::Done,
            Some(schedule) if now < schedule.end => {
                if self.watches.is_none() {
                    self.open_watches(pool);
                }
                let mut next = self.send_due(pool, &schedule, now);
                // Only nodes are read. The watch of a busy resource soon reaches any revision through its own events.
                let first = Resource::Nodes as usize * self.options.api_servers;
                for (&connection, cache) in self
                    .caches
                    .range_mut(first..first + self.options.api_servers)
                {
                    next = next.min(cache.send_due(pool, connection, now));
                }
                return Turn::Until(next);
            }
            Some(_) if is_complete => return Turn::Done,
            Some(_) => {}
            None => {
                while let Some(&tag) = self.free_tags.last()
                    && let Some(object) = self.next_to_create()
                {
                    self.free_tags.pop();
                    self.send(pool, object, tag, now);
                }
                if self.free_tags.len() == self.writes.len() {
                    return Turn::Done;
                }
            }
        }
        Turn::Until(now + SECOND)
    }

    fn finish(&mut self, _now: Nanos) -> Finish {
        let is_last = self.schedule.is_some() || self.failure.is_some();
        if is_last && let Some(path) = &self.options.acknowledged {
            let text = serde_json::to_string(&self.acknowledged_writes()).unwrap_or_default();
            if let Err(error) = write(path, &text) {
                self.failure = Some(error.to_string());
            }
        }
        Finish {
            failure: self.failure.take(),
            ..Finish::default()
        }
    }
}
