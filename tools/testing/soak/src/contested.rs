//! The contested keys, which all workers write.
//!
//! Each response about these keys is recorded as an observation at a revision. The observation is verified once every write that
//! was in flight when it was made has been added to the model. All other writes have later revisions.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::SeqCst;

use super::context::{Caller, Response};
use super::keyspace::{Keyspace, Read};
use super::values::{Pool, Value};
use super::{SoakResult, violation};
use reeve_bench::messages::requests::{self, Txn};
use reeve_bench::messages::{responses, responses::bytes_of};
use reeve_bench::method::Method;

/// The number of contested keys. It is small, so that the workers conflict.
const KEYS: usize = 100;

/// The content of an observation.
enum ObservedState {
    /// The response to a read.
    Response { read: Read, message: Vec<u8> },
    /// Whether the key's mod revision was equal to `compared`, where 0 means that the key does not exist.
    Modified {
        key: usize,
        compared: i64,
        equal: bool,
    },
    /// Whether the key existed.
    Exists { key: usize, exists: bool },
}

/// An observation of the state at `revision`.
struct Observation {
    revision: i64,
    seen: ObservedState,
    /// The value of `Contested::write_phases` at the time of the observation.
    write_phases: Vec<u64>,
}

/// The model of the contested keys, and the observations that await verification.
pub(super) struct Contested {
    keys: Keyspace,
    observations: VecDeque<Observation>,
    /// A counter per worker, incremented when a write starts and again when the write has been added to the model. The counter is
    /// odd while a write is in flight.
    write_phases: Vec<u64>,
}

impl Contested {
    pub(super) fn new(workers: usize) -> Self {
        Self {
            keys: Keyspace::new("contested/".into(), KEYS),
            observations: VecDeque::new(),
            write_phases: vec![0; workers],
        }
    }

    fn observe(&mut self, revision: i64, seen: ObservedState) {
        // If the response arrived after a later compaction, the model has already dropped that revision.
        if revision >= self.keys.known_from {
            let write_phases = self.write_phases.clone();
            self.observations.push_back(Observation {
                revision,
                seen,
                write_phases,
            });
        }
    }

    /// Verifies the observations whose concurrent writes have all been added to the model.
    pub(super) fn verify(&mut self, pool: &Pool) -> SoakResult {
        while let Some(observation) = self.observations.front() {
            let mut write_phases = observation.write_phases.iter().zip(&self.write_phases);
            if write_phases.any(|(then, now)| then % 2 == 1 && then == now) {
                return Ok(());
            }
            self.check(observation, pool)?;
            self.observations.pop_front();
        }
        Ok(())
    }

    fn check(&self, observation: &Observation, pool: &Pool) -> SoakResult {
        let revision = observation.revision;
        match &observation.seen {
            ObservedState::Response { read, message } => {
                self.keys.check(read, revision, message, pool)
            }
            ObservedState::Modified {
                key,
                compared,
                equal,
            } => {
                let modified = self.keys.at(*key, revision).map_or(0, |live| live.modified);
                if (modified == *compared) == *equal {
                    return Ok(());
                }
                Err(violation!(
                    "contested key {key} as of revision {revision} was compared with {compared}: equal = {equal}, \
                     but the model's mod revision is {modified}"
                ))
            }
            ObservedState::Exists { key, exists } => {
                let live = self.keys.at(*key, revision);
                if live.is_some() == *exists {
                    return Ok(());
                }
                Err(violation!(
                    "contested key {key} as of revision {revision}: found by a delete: {exists}, expected {live:?}"
                ))
            }
        }
    }

    pub(super) fn keys(&self) -> &Keyspace {
        &self.keys
    }

    /// Verifies all remaining observations and reads all keys. No writes may be in flight.
    pub(super) fn check_everything(&mut self, caller: &mut Caller<'_>) -> SoakResult {
        let pool = &caller.context.pool;
        self.verify(pool)?;
        self.forget_before(caller.context.compaction_done.load(SeqCst));
        let read = Read {
            keys: 0..KEYS,
            ..Read::default()
        };
        let write = |out: &mut Vec<u8>| self.keys.request(&read, |range| range.write(out));
        let response = caller.call(Method::Range, write)?;
        self.keys.check(&read, i64::MAX, &response.message, pool)
    }

    /// Drops the history before `revision`, except what pending observations still need.
    pub(super) fn forget_before(&mut self, revision: i64) {
        let oldest = self
            .observations
            .iter()
            .map(|observation| observation.revision)
            .min();
        let revision = oldest.map_or(revision, |oldest| oldest.min(revision));
        self.keys.forget_before(revision);
    }
}

/// Sends one worker's requests on the contested keys.
pub(super) struct Contender<'a, 'b> {
    pub(super) caller: &'b mut Caller<'a>,
    pub(super) random: &'b mut fastrand::Rng,
    pub(super) worker: usize,
}

impl Contender<'_, '_> {
    /// Sends one random request, then verifies the observations that are ready.
    pub(super) fn step(&mut self, past_revision: i64) -> SoakResult {
        let key = self.random.usize(..KEYS);
        match self.random.u32(0..100) {
            0..25 => self.write(|contender| contender.put(key)),
            25..40 => self.write(|contender| contender.delete(key)),
            40..65 => self.write(|contender| contender.swap(key)),
            65..85 => self.read(0),
            _ => self.read(past_revision),
        }?;
        let context = self.caller.context;
        context.contested().verify(&context.pool)
    }

    /// Runs a write. Observations that might include the write are not verified until it has been added to the model.
    fn write(&mut self, write: impl FnOnce(&mut Self) -> SoakResult) -> SoakResult {
        self.caller.context.contested().write_phases[self.worker] += 1;
        let outcome = write(self);
        self.caller.context.contested().write_phases[self.worker] += 1;
        outcome
    }

    fn put(&mut self, key: usize) -> SoakResult {
        let context = self.caller.context;
        let value = Value::draw(self.random);
        let name = context.contested().keys.name(key);
        let response = self.caller.call(Method::Put, |out| {
            requests::put(out, &name, context.pool.bytes(value), 0);
        })?;
        let revision = self.caller.record_write(&response)?;
        context
            .contested()
            .keys
            .record(key, (revision, 0), Some(value));
        Ok(())
    }

    fn delete(&mut self, key: usize) -> SoakResult {
        let context = self.caller.context;
        let name = context.contested().keys.name(key);
        let delete = |out: &mut Vec<u8>| requests::delete(out, &name, &[]);
        let response = self.caller.call(Method::DeleteRange, delete)?;
        let exists = responses::number_of(&response.message, 2) != 0;
        let mut as_of = response.revision;
        if exists {
            let revision = self.caller.record_write(&response)?;
            context.contested().keys.record(key, (revision, 0), None);
            as_of = revision - 1;
        }
        context
            .contested()
            .observe(as_of, ObservedState::Exists { key, exists });
        Ok(())
    }

    /// Puts the key if its mod revision is still the last known one, and otherwise reads it.
    fn swap(&mut self, key: usize) -> SoakResult {
        let context = self.caller.context;
        let value = Value::draw(self.random);
        let (name, compared) = {
            let contested = context.contested();
            let newest = contested.keys.newest(key);
            (
                contested.keys.name(key),
                newest.map_or(0, |live| live.modified),
            )
        };
        let range = requests::Range {
            key: &name,
            ..Default::default()
        };
        let response = self.caller.call(Method::Txn, |out| {
            Txn(out)
                .if_revision(&name, compared)
                .then_put(&name, context.pool.bytes(value), 0)
                .else_range(&range);
        })?;
        let equal = responses::txn_succeeded(&response.message);
        let mut as_of = response.revision;
        if equal {
            let revision = self.caller.record_write(&response)?;
            context
                .contested()
                .keys
                .record(key, (revision, 0), Some(value));
            as_of = revision - 1;
        } else {
            let read = Read {
                keys: key..key + 1,
                ..Read::default()
            };
            let message = last_range(&response).to_vec();
            context
                .contested()
                .observe(as_of, ObservedState::Response { read, message });
        }
        let seen = ObservedState::Modified {
            key,
            compared,
            equal,
        };
        context.contested().observe(as_of, seen);
        Ok(())
    }

    /// Reads all contested keys.
    fn read(&mut self, revision: i64) -> SoakResult {
        let context = self.caller.context;
        let read = Read {
            keys: 0..KEYS,
            revision,
            limit: self.random.choice([0, 0, 10]).unwrap_or(0),
            ..Read::default()
        };
        let mut request = Vec::new();
        let write = |range: &requests::Range<'_>| range.write(&mut request);
        context.contested().keys.request(&read, write);
        let outcome = self
            .caller
            .call(Method::Range, |out| out.extend_from_slice(&request));
        let response = match outcome {
            Err(error) if revision != 0 => return self.caller.expect_compacted(revision, error),
            outcome => outcome?,
        };
        let as_of = if revision == 0 {
            response.revision
        } else {
            revision
        };
        let message = response.message;
        context
            .contested()
            .observe(as_of, ObservedState::Response { read, message });
        Ok(())
    }
}

/// The range response of a transaction's last operation.
pub(super) fn last_range(response: &Response) -> &[u8] {
    let operations = reeve_bench::messages::Fields(&response.message);
    let last = operations.filter(|(number, _)| *number == 3).last();
    last.map_or(&[], |(_, operation)| bytes_of(operation.bytes(), 1))
}
