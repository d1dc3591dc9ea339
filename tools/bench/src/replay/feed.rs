//! Turns a trace into requests, and holds only one of them in memory.

use std::collections::{HashSet, VecDeque};
use std::path::Path;

use super::lists::Lists;
use super::script::{DEFAULT_LIMITS, Limits, REQUEST_OVERHEAD_BYTES, ReadKey, Script};
use crate::error::BenchResult;
use crate::trace::{Kind, Reader, Record};

/// The parts of a replay, in order. Each waits for the responses of the previous one.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Phase {
    Leases,
    Keys,
    Changes,
}

pub(super) enum Step {
    Grant(u32),
    Write(Vec<Record>),
    Read(ReadKey),
    /// Compacts the history of this many writes.
    Compact(i64),
    /// The phase has no more requests.
    End,
}

pub(super) struct Feed {
    reader: Reader,
    next: Record,
    end_micros: u64,
    limits: Limits,
    leases: std::ops::RangeInclusive<u32>,
    read_keys: Vec<ReadKey>,
    read_rate: f64,
    lists: Option<Lists>,
    reads: u64,
    random: fastrand::Rng,
    writes: i64,
    /// The revisions of the remaining compactions and, for those that the feed has passed, the number of writes up to them.
    compactions: VecDeque<i64>,
    compacted_writes: VecDeque<i64>,
    last_split: i64,
    all_compactions: Vec<i64>,
    pub(super) split_revisions: u64,
}

impl Feed {
    pub(super) fn open(script: &Script) -> BenchResult<Self> {
        let mut reader = Reader::open(&script.options.trace)?;
        Ok(Self {
            next: reader.read()?,
            reader,
            end_micros: (script.contents.seconds * 1e6).round() as u64,
            limits: script.limits,
            leases: 1..=script.contents.leases,
            read_keys: script.contents.read_keys.clone(),
            read_rate: script.read_rate,
            lists: script.list_bytes().map(Lists::new),
            reads: 0,
            random: fastrand::Rng::with_seed(1),
            writes: 0,
            compactions: script.contents.compactions.clone().into(),
            compacted_writes: VecDeque::new(),
            last_split: 0,
            all_compactions: script.contents.compactions.clone(),
            split_revisions: 0,
        })
    }

    /// Starts another pass from a copy of the `changes`, and returns the number of writes so far.
    pub(super) fn rewind(&mut self, changes: &Path) -> BenchResult<i64> {
        self.reader = Reader::open(changes)?;
        self.next = self.reader.read()?;
        self.reads = 0;
        self.compactions = self.all_compactions.clone().into();
        Ok(self.writes)
    }

    /// The next step, and its recorded time in microseconds.
    pub(super) fn step(&mut self, phase: Phase) -> BenchResult<(Step, u64)> {
        while self.next.kind() == Kind::Lease {
            self.take()?;
        }
        let step = match phase {
            Phase::Leases => self.leases.next().map_or(Step::End, Step::Grant),
            Phase::Keys if self.next.kind() == Kind::Key => {
                Step::Write(self.transaction(Limits {
                    operations: self.limits.operations.min(DEFAULT_LIMITS.operations),
                    bytes: self.limits.bytes.min(DEFAULT_LIMITS.bytes),
                })?)
            }
            Phase::Keys => Step::End,
            Phase::Changes => return self.timed_step(),
        };
        Ok((step, 0))
    }

    fn timed_step(&mut self) -> BenchResult<(Step, u64)> {
        let revision = self.next.revision;
        // An incomplete trace ends with its last change, but can hold compactions that were observed later.
        let micros = self.next.micros.min(self.end_micros);
        let read_at = ((self.reads + 1) as f64 * 1e6 / self.read_rate) as u64;
        if read_at < micros
            && let Some(key) = self.random.choice(&self.read_keys)
        {
            self.reads += 1;
            let read = self
                .lists
                .as_mut()
                .map_or_else(|| key.clone(), |lists| lists.around(key));
            return Ok((Step::Read(read), read_at));
        }
        let step = match self.next.kind() {
            Kind::End => Step::End,
            Kind::Compaction => {
                self.take()?;
                self.compactions.pop_front();
                Step::Compact(self.compacted_writes.pop_front().unwrap_or(self.writes))
            }
            _ => {
                let passed = self
                    .compactions
                    .partition_point(|target| *target < revision);
                self.compacted_writes.resize(passed, self.writes);
                self.writes += 1;
                let changes = self.transaction(self.limits)?;
                if self.continues(revision) && self.last_split != revision {
                    self.last_split = revision;
                    self.split_revisions += 1;
                }
                Step::Write(changes)
            }
        };
        Ok((step, micros))
    }

    fn take(&mut self) -> BenchResult<Record> {
        if let Some(lists) = &mut self.lists {
            lists.apply(&self.next);
        }
        Ok(std::mem::replace(&mut self.next, self.reader.read()?))
    }

    /// Whether the next record is part of `revision`, which is 0 for the initial keys.
    fn continues(&self, revision: i64) -> bool {
        matches!(self.next.kind(), Kind::Key | Kind::Put | Kind::Delete)
            && self.next.revision == revision
    }

    /// Takes as much of the next revision as a server accepts in one transaction, in which no key may occur twice.
    fn transaction(&mut self, limits: Limits) -> BenchResult<Vec<Record>> {
        let revision = self.next.revision;
        let mut bytes = REQUEST_OVERHEAD_BYTES + self.next.request_bytes();
        let mut changes = vec![self.take()?];
        let mut keys = HashSet::new();
        while self.continues(revision) && changes.len() < limits.operations {
            keys.extend(changes.last().map(|change| change.key.clone()));
            bytes += self.next.request_bytes();
            if bytes > limits.bytes || keys.contains(&self.next.key) {
                break;
            }
            changes.push(self.take()?);
        }
        Ok(changes)
    }
}
