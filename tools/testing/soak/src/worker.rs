//! A worker has one connection and is the only writer of its keys, so it can predict every response about them.

use std::ops::Range;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use super::contested::{Contender, last_range};
use super::context::{Caller, REQUEST_TIMEOUT, RunContext};
use super::keyspace::{Keyspace, Read, describe};
use super::values::Value;
use super::{SoakResult, violation};
use reeve_bench::client::Client;
use reeve_bench::clock::{nanos, now};
use reeve_bench::error::BenchError;
use reeve_bench::messages::requests::{self, Txn};
use reeve_bench::messages::responses;
use reeve_bench::method::Method;
use reeve_bench::target::Target;

/// Number of puts per transaction while loading the store.
const FILL_PUTS: usize = 24;
/// Keys per request when reading all keys.
const PAGE_KEYS: usize = 500;

/// Interval at which an idle watch checks whether it has received all expected events or has timed out.
const WATCH_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A worker with its keys.
pub(super) struct Worker<'a> {
    caller: Caller<'a>,
    target: Target,
    number: usize,
    random: fastrand::Rng,
    keys: Keyspace,
}

impl<'a> Worker<'a> {
    pub(super) fn new(
        context: &'a RunContext,
        target: &Target,
        number: usize,
        keys: usize,
    ) -> SoakResult<Self> {
        let seed = context.seed.wrapping_mul(1_000_003) + number as u64;
        Ok(Self {
            caller: Caller::connect(context, target)?,
            target: target.clone(),
            number,
            random: fastrand::Rng::with_seed(seed),
            keys: Keyspace::new(format!("own/{number:02}/"), keys),
        })
    }

    /// Connects to the restarted server.
    pub(super) fn reconnect(&mut self, target: &Target) -> SoakResult {
        self.caller = Caller::connect(self.caller.context, target)?;
        self.target = target.clone();
        Ok(())
    }

    /// Puts all keys.
    pub(super) fn fill(&mut self) -> SoakResult {
        let mut key = 0;
        while key < self.keys.len() && !self.caller.context.has_stopped() {
            let end = (key + FILL_PUTS).min(self.keys.len());
            let puts: Vec<_> = (key..end)
                .map(|key| (key, Value::draw(&mut self.random)))
                .collect();
            self.put_batch(&puts)?;
            key = end;
        }
        Ok(())
    }

    fn put_batch(&mut self, puts: &[(usize, Value)]) -> SoakResult {
        let (keys, pool) = (&self.keys, &self.caller.context.pool);
        let response = self.caller.call(Method::Txn, |out| {
            let mut txn = Txn(out);
            for &(key, value) in puts {
                txn.then_put(&keys.name(key), pool.bytes(value), 0);
            }
        })?;
        let revision = self.caller.record_write(&response)?;
        self.record_puts(revision, puts);
        Ok(())
    }

    fn record_puts(&mut self, revision: i64, puts: &[(usize, Value)]) {
        for (sub, &(key, value)) in (0..).zip(puts) {
            self.keys.record(key, (revision, sub), Some(value));
        }
    }

    /// Sends random requests until the run ends.
    pub(super) fn run(&mut self) -> SoakResult {
        while !self.caller.context.is_over() {
            self.step()?;
            let compacted = self.caller.context.compaction_done.load(SeqCst);
            self.keys.forget_before(compacted);
        }
        Ok(())
    }

    fn step(&mut self) -> SoakResult {
        let key = self.random.usize(..self.keys.len());
        match self.random.u32(0..1000) {
            0..350 => self.put(key),
            350..450 => self.read(key..key + 1, 0),
            450..530 => {
                let past_revision = self.past_revision();
                self.read(key..key + 1, past_revision)
            }
            530..640 => self.read_range(key, 0),
            640..750 => {
                let past_revision = self.past_revision();
                self.read_range(key, past_revision)
            }
            750..795 => self.delete(key),
            795..890 => self.transact(key),
            890..895 => self.read_unavailable_revision(key),
            895..900 => self.watch(key),
            _ => {
                let past_revision = self.past_revision();
                let (caller, random) = (&mut self.caller, &mut self.random);
                let worker = self.number;
                let mut contender = Contender {
                    caller,
                    random,
                    worker,
                };
                contender.step(past_revision)
            }
        }
    }

    /// A random revision that has not been compacted yet.
    fn past_revision(&mut self) -> i64 {
        let context = self.caller.context;
        let first = context.compaction_begun.load(SeqCst).max(1);
        self.random.i64(first..=context.newest())
    }

    fn put(&mut self, key: usize) -> SoakResult {
        let value = Value::draw(&mut self.random);
        let name = self.keys.name(key);
        let pool = &self.caller.context.pool;
        let put = |out: &mut Vec<u8>| requests::put(out, &name, pool.bytes(value), 0);
        let response = self.caller.call(Method::Put, put)?;
        let revision = self.caller.record_write(&response)?;
        self.keys.record(key, (revision, 0), Some(value));
        Ok(())
    }

    /// Deletes a key, or occasionally a short range.
    fn delete(&mut self, key: usize) -> SoakResult {
        let end = match self.random.u32(0..10) {
            0 => (key + self.random.usize(1..20)).min(self.keys.len()),
            _ => key + 1,
        };
        let (name, end_name) = (self.keys.name(key), self.keys.name(end));
        let delete = |out: &mut Vec<u8>| requests::delete(out, &name, &end_name);
        let response = self.caller.call(Method::DeleteRange, delete)?;
        let live: Vec<usize> = (key..end)
            .filter(|&key| self.keys.newest(key).is_some())
            .collect();
        let deleted = responses::number_of(&response.message, 2);
        if deleted != live.len() as i64 {
            let keys = String::from_utf8_lossy(&name).into_owned();
            return Err(violation!(
                "a delete of {} keys from {keys} found {deleted}, expected {}",
                end - key,
                live.len()
            ));
        }
        if !live.is_empty() {
            let revision = self.caller.record_write(&response)?;
            for (sub, key) in (0..).zip(live) {
                self.keys.record(key, (revision, sub), None);
            }
        }
        Ok(())
    }

    /// Runs a transaction with a comparison that may fail, several puts, a delete, and a range that must reflect them.
    fn transact(&mut self, key: usize) -> SoakResult {
        let modified = self.keys.newest(key).map_or(0, |live| live.modified);
        let should_succeed = self.random.u32(0..4) != 0;
        let compared = if should_succeed {
            modified
        } else {
            modified + 1
        };
        let last = (key + self.random.usize(1..5)).min(self.keys.len() - 1);
        let puts: Vec<_> = (key..last.max(key + 1))
            .map(|key| (key, Value::draw(&mut self.random)))
            .collect();
        let read = Read {
            keys: key..(last + 5).min(self.keys.len()),
            ..Read::default()
        };
        let (keys, pool) = (&self.keys, &self.caller.context.pool);
        let response = self.caller.call(Method::Txn, |out| {
            let mut txn = Txn(out);
            txn.if_revision(&keys.name(key), compared);
            for &(key, value) in &puts {
                txn.then_put(&keys.name(key), pool.bytes(value), 0);
            }
            if last > key {
                txn.then_delete(&keys.name(last));
            }
            keys.request(&read, |range| {
                txn.then_range(range).else_range(range);
            });
        })?;
        if responses::txn_succeeded(&response.message) != should_succeed {
            let name = self.keys.name(key);
            let name = String::from_utf8_lossy(&name);
            return Err(violation!(
                "a comparison of {name} with revision {compared} gave {}, expected {should_succeed}: it was modified at {modified}",
                !should_succeed
            ));
        }
        if should_succeed {
            let revision = self.caller.record_write(&response)?;
            self.record_puts(revision, &puts);
            if last > key && self.keys.newest(last).is_some() {
                let sub = puts.len() as i64;
                self.keys.record(last, (revision, sub), None);
            }
        }
        let range = last_range(&response);
        self.keys
            .check(&read, response.revision, range, &self.caller.context.pool)
    }

    /// Reads or counts a range that starts at `key`. Occasionally the range extends to the last key.
    fn read_range(&mut self, key: usize, revision: i64) -> SoakResult {
        let is_long = self.random.u32(0..50) == 0;
        let length = if is_long {
            self.keys.len()
        } else {
            self.random.usize(1..80)
        };
        let count_only = self.random.u32(0..5) == 0;
        let limit = if self.random.bool() || is_long {
            self.random.usize(1..60)
        } else {
            0
        };
        let read = Read {
            keys: key..(key + length).min(self.keys.len()),
            revision,
            limit,
            keys_only: self.random.u32(0..5) == 0,
            count_only,
            serializable: self.random.bool(),
        };
        self.check_read(&read)
    }

    fn read(&mut self, keys: Range<usize>, revision: i64) -> SoakResult {
        let serializable = self.random.bool();
        self.check_read(&Read {
            keys,
            revision,
            serializable,
            ..Read::default()
        })
    }

    fn check_read(&mut self, read: &Read) -> SoakResult {
        let keys = &self.keys;
        let write = |out: &mut Vec<u8>| keys.request(read, |range| range.write(out));
        let response = match self.caller.call(Method::Range, write) {
            Err(error) if read.revision != 0 => {
                return self.caller.expect_compacted(read.revision, error);
            }
            outcome => outcome?,
        };
        // No other worker writes these keys, so the latest state equals the state at the response's revision.
        let as_of = if read.revision == 0 {
            i64::MAX
        } else {
            read.revision
        };
        let pool = &self.caller.context.pool;
        self.keys.check(read, as_of, &response.message, pool)
    }

    /// Reads at a compacted or a future revision, and checks that the server rejects the request.
    fn read_unavailable_revision(&mut self, key: usize) -> SoakResult {
        let compacted = self.caller.context.compaction_done.load(SeqCst);
        let (revision, refusal) = if self.random.bool() && compacted > 1 {
            (self.random.i64(1..compacted), "has been compacted")
        } else {
            (i64::MAX / 2, "is a future revision")
        };
        let read = Read {
            keys: key..key + 1,
            revision,
            ..Read::default()
        };
        let keys = &self.keys;
        let write = |out: &mut Vec<u8>| keys.request(&read, |range| range.write(out));
        match self.caller.call(Method::Range, write) {
            Err(BenchError::Refused { status, .. }) if status.message.contains(refusal) => Ok(()),
            Err(error) => Err(error),
            Ok(_) => Err(violation!(
                "a read at revision {revision} succeeded, expected an error: the revision {refusal}"
            )),
        }
    }

    /// Watches a range from a past revision, like a reconnecting client. The watch must deliver each past change exactly once and
    /// in order, followed by a put that is made while the watch is open.
    fn watch(&mut self, key: usize) -> SoakResult {
        let context = self.caller.context;
        let start = self.past_revision() + 1;
        let keys = key..key + self.random.usize(1..=self.keys.len() - key);
        let (name, end) = (self.keys.name(keys.start), self.keys.name(keys.end));
        let change = self.keys.expected_events(keys.clone(), start).pop();
        let mut awaited_revision = change.map_or(0, |last| last.revision.0);
        let (mut put, mut newest, mut received) = (None, 0, Vec::new());
        let deadline = now() + nanos(REQUEST_TIMEOUT);
        let mut client =
            Client::connect(&self.target, &self.target.endpoints[0], WATCH_POLL_INTERVAL)?;
        let watched = client.watch(
            |out| requests::watch_create(out, &name, &end, start, false),
            |response| {
                let last = responses::watch_events(response).last();
                newest = last.map_or(newest, |(_, found)| found.mod_revision);
                received.push(response.to_vec());
                newest
            },
            |newest| {
                if put.is_none() && newest >= awaited_revision {
                    put = Some(self.put(key));
                    awaited_revision = self.keys.newest(key).map_or(0, |live| live.modified);
                }
                !matches!(put, Some(Err(_))) && newest < awaited_revision && now() < deadline
            },
        );
        put.unwrap_or(Ok(()))?;
        match watched {
            Ok(()) => self.check_events(keys, start, &received),
            Err(_) if start < context.compaction_begun.load(SeqCst) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Compares the events received by a watch from `start` with the model.
    fn check_events(&self, keys: Range<usize>, start: i64, received: &[Vec<u8>]) -> SoakResult {
        let pool = &self.caller.context.pool;
        let what = || format!("a watch of {}{keys:?} from {start} on", self.keys.prefix);
        let changes = self.keys.expected_events(keys.clone(), start);
        let mut expected = changes.iter().map(|change| change.expected(pool));
        let mut found = received
            .iter()
            .flat_map(|response| responses::watch_events(response));
        loop {
            match (found.next(), expected.next()) {
                (None, None) => return Ok(()),
                (found, expected) if found == expected => {}
                (found, expected) => {
                    let [found, expected] = [found, expected].map(|event| match event {
                        Some((deleted, pair)) => {
                            format!("{} (deleted: {deleted})", describe(&pair))
                        }
                        None => "nothing more".into(),
                    });
                    return Err(violation!("{}: found {found}, expected {expected}", what()));
                }
            }
        }
    }

    /// Reads all of this worker's keys, with pagination.
    pub(super) fn read_everything(&mut self) -> SoakResult {
        for key in (0..self.keys.len()).step_by(PAGE_KEYS) {
            self.read(key..(key + PAGE_KEYS).min(self.keys.len()), 0)?;
        }
        let keys = 0..self.keys.len();
        self.check_read(&Read {
            keys,
            count_only: true,
            ..Read::default()
        })
    }

    /// The model of this worker's keys, trimmed to the last compaction.
    pub(super) fn keys(&mut self) -> &Keyspace {
        let compacted = self.caller.context.compaction_done.load(SeqCst);
        self.keys.forget_before(compacted);
        &self.keys
    }
}
