//! Runs random requests against the store and a simple reference model, and compares every response.
//!
//! After each command, the test checks the response, the events with their previous key-values, and a range with random options at
//! a random uncompacted revision. Occasionally it checks historical watches, hashes, read-only transactions, the keys of leases,
//! and a restart. After each compaction and restart, it checks all keys at every readable revision. Operations get random page
//! faults, and run in steps (slices) with random budgets. Some tests use a file, with a cache of a few dozen pages, frequent
//! checkpoints, and a command log that is replayed after a simulated kill.

mod faults;
mod generate;
mod member;
mod model;
mod paged;
mod quotas;
mod snapshot;

use generate::Generator;
use member::{Backing, Conditions, Member};
use model::{Model, Pairs, Reply, range_contains};

use crate::btree::TreeId;
use crate::command::{Body, Compact, Encoder, Header, Interval, RangeRequest, ValueEncoding};
use crate::mvcc::{ChangeKind, CompactTask, Event, ResponseMode, WatchScan};

/// Tests that need a particular course of events always use this seed.
const FIXED_SEED: u64 = 20_260_801;

struct Driver {
    generator: Generator,
    encoder: Encoder,
    model: Model,
    member: Member,
    /// A second member, which applies the same commands but builds no responses and compacts later.
    follower: Member,
    compactions_one_in: u64,
    reopen_every: u64,
}

impl Driver {
    fn new(seed: u64, keys: usize, compactions_one_in: u64, conditions: Conditions) -> Self {
        let lagging = Conditions {
            compaction_one_in: 50,
            ..conditions
        };
        Self {
            generator: Generator::new(seed, keys),
            encoder: Encoder::new(),
            model: Model::new(),
            member: Member::new(seed ^ 0xaaaa, conditions),
            follower: Member::new(seed ^ 0x5555, lagging),
            compactions_one_in,
            reopen_every: match conditions.backing {
                Backing::Memory => 4096,
                Backing::File { .. } => 1024,
            },
        }
    }

    fn run(&mut self, operations: u64) {
        for operation in 0..operations {
            self.command();
            self.range();
            match operation % 16 {
                1 => self.watch(),
                // The hash check runs rarely, because it scans the whole history in both the store and the model.
                2 if operation % 64 == 2 => self.hash_kv(),
                3 => self.read_only_txn(),
                4 => self.lease_keys(),
                _ => {}
            }
            if operation % self.reopen_every == self.reopen_every - 1 {
                self.member.reopen();
                self.follower.reopen();
                self.check_every_revision();
                self.check_no_dead_rows();
                assert_eq!(self.member.hash(), self.follower.hash());
                self.follower.transfer_snapshot();
                // Let the follower's compaction catch up. Otherwise each hash would take longer than the previous one.
                self.follower.compact_all();
            }
        }
        self.check_every_revision();
        self.check_no_dead_rows();
    }

    fn command(&mut self) {
        let body = self.generator.body(&self.model, self.compactions_one_in);
        let before = self.model.history.len();
        let expected = self.model.execute(&body);
        let encodings = [
            ValueEncoding::Plain,
            ValueEncoding::Packed,
            ValueEncoding::Compressed,
            ValueEncoding::Compressed,
        ];
        let encoding = *self.generator.random.pick(&encodings);
        let command = self.encoder.encode_as(&Header::default(), &body, encoding);
        let command = command.unwrap();
        let response = self.member.execute(&command, ResponseMode::Wanted);
        assert_eq!(response, expected, "{body:?}");
        assert_eq!(self.member.state().revision, self.model.revision);
        let compacted = matches!(expected, Ok(Reply::Compacted { .. }));
        if !compacted {
            self.events_since(before);
        }
        let follower_result = self.follower.execute(&command, ResponseMode::Unwanted);
        assert_eq!(follower_result.is_ok(), expected.is_ok());
        if compacted {
            assert_eq!(self.member.state().compacted, self.model.compacted);
            self.check_every_revision();
            if self.generator.random.chance(1, 4) {
                self.check_no_dead_rows();
            }
        }
        if let Body::LeaseRevoke(revoke) = body {
            assert_eq!(self.member.attached(revoke.id), Vec::<Vec<u8>>::new());
        }
    }

    /// Checks that the command's events match the model's changes.
    fn events_since(&mut self, before: usize) {
        let change = &self.model.history[before..];
        assert_eq!(self.member.events.len(), change.len());
        for (event, change) in self.member.events.iter().zip(change) {
            let previous = self.member.previous_pair(&event);
            check_event(&self.model, &event, change, previous);
        }
    }

    /// Checks a range at a random revision. If that revision is not readable, also checks the range at a readable one.
    fn range(&mut self) {
        let mut request = self.generator.range(&self.model);
        let retained = self.model.compacted.max(1)..=self.model.revision;
        if !retained.contains(&request.revision) {
            self.read(request);
            request.revision = self.generator.retained(&self.model);
        }
        self.read(request);
    }

    fn read(&mut self, request: RangeRequest<'_>) {
        let expected = self.model.range(&request);
        assert_eq!(self.member.range(request), expected, "{request:?}");
    }

    /// Checks all keys at every readable revision.
    fn check_every_revision(&mut self) {
        let model = &self.model;
        let mut pairs = Pairs::new();
        let mut all = model.base.iter().chain(&model.history).peekable();
        for revision in model.compacted.max(1)..=model.revision {
            while let Some(change) = all.next_if(|change| change.main <= revision) {
                change.add_to(&mut pairs);
            }
            self.member.check_all(revision, &pairs);
        }
    }

    fn watch(&mut self) {
        let model = &self.model;
        // The model does not specify which events remain at the compacted revision itself.
        let first = self.generator.retained(model).max(model.compacted + 1);
        let last = self.generator.retained(model);
        let key = self.generator.key();
        let interval = match self.generator.random.below(3) {
            0 => Interval::From(b"\0"),
            1 => Interval::From(key),
            _ => Interval::Key(key),
        };
        let limit = self.generator.random.between(1, 40) as usize;
        let mut expected: Vec<_> = model
            .history
            .iter()
            .filter(|change| (first..=last).contains(&change.main))
            .filter(|change| range_contains(&change.key, &interval))
            .collect();
        let mut mains: Vec<_> = expected.iter().map(|change| change.main).collect();
        mains.dedup();
        if let Some(&beyond) = mains.get(limit) {
            expected.retain(|change| change.main < beyond);
        }
        let mut expected = expected.into_iter();
        let scan = WatchScan::new(interval, first, last, limit);
        let summary = self.member.scan(scan, &mut |event, previous| {
            let change = expected.next().expect("unexpected extra event");
            check_event(model, event, change, previous);
        });
        assert_eq!(expected.count(), 0, "events are missing");
        let next = summary.unwrap().next;
        assert!(next > last || mains.len() >= limit || next >= model.revision);
    }

    fn hash_kv(&mut self) {
        let revision = self.generator.retained(&self.model);
        let hash = self.member.hash_kv(revision).unwrap();
        assert_eq!(
            hash.hash,
            self.model.hash_kv(revision),
            "HashKV({revision})"
        );
        assert_eq!(hash.compact_revision, self.model.compacted);
        assert_eq!(
            (hash.hash_revision, hash.revision),
            (revision, self.model.revision)
        );
        assert_eq!(self.follower.hash_kv(revision), Ok(hash));
    }

    fn read_only_txn(&mut self) {
        let txn = self.generator.read_only_txn(&self.model);
        let expected = self.model.execute(&Body::Txn(txn.clone()));
        assert_eq!(self.member.read_only_txn(&txn), expected, "{txn:?}");
    }

    fn lease_keys(&mut self) {
        for lease in self.model.leases.clone() {
            assert_eq!(self.member.attached(lease), self.model.attached(lease));
        }
    }

    /// Checks that compaction leaves no unreadable rows in the store.
    fn check_no_dead_rows(&mut self) {
        self.member.compact_all();
        self.member.migrate_all();
        let model = &self.model;
        let retained = model.base.len() + model.history.len();
        let kept = retained + model.kept_tombstones;
        assert_eq!(self.member.changes(), kept);
        assert_eq!(self.member.rows(TreeId::Dead), 0);
        let pairs = model.at(i64::MAX);
        let attached = pairs.values().filter(|pair| pair.lease != 0).count();
        assert_eq!(self.member.rows(TreeId::LeaseKeys), attached);
        assert_eq!(self.member.rows(TreeId::Leases), model.leases.len());
        assert!(self.member.rows(TreeId::Keys) <= pairs.len() + kept);
    }
}

fn check_event(
    model: &Model,
    event: &Event<'_>,
    change: &model::HistoryEntry,
    previous: Option<model::Pair>,
) {
    assert_eq!(
        (event.revision.main, event.revision.sub),
        (change.main, change.sub)
    );
    assert_eq!(event.key, &*change.key);
    let found = member::pair(&event.key_value());
    match change.pair.as_deref() {
        Some(pair) => {
            assert_eq!(&found, pair);
            let created = pair.create == pair.modified;
            assert_eq!(event.kind == ChangeKind::Create, created);
        }
        None => {
            let tombstone = model::Pair {
                key: change.key.to_vec(),
                modified: change.main,
                ..model::Pair::default()
            };
            assert_eq!(found, tombstone);
            assert_eq!(event.kind, ChangeKind::Delete);
        }
    }
    let before = change.main - 1;
    let expected = if before < model.compacted || event.kind == ChangeKind::Create {
        None
    } else {
        model.pair_at(&change.key, before)
    };
    assert_eq!(previous, expected);
}

fn drive(seed: u64, operations: u64, keys: usize, compactions: u64, conditions: Conditions) {
    println!("seed {seed}, {operations} operations, {keys} keys, {conditions:?}");
    let mut driver = Driver::new(seed, keys, compactions, conditions);
    driver.run(operations);
    let checkpoints = driver.member.checkpoints() + driver.follower.checkpoints();
    match conditions.backing {
        Backing::Memory => assert_eq!(checkpoints, 0),
        Backing::File {
            checkpoint_one_in, ..
        } => assert!(
            checkpoints > operations / checkpoint_one_in / 4,
            "{checkpoints} checkpoints"
        ),
    }
}

fn seed() -> u64 {
    reeve_tier::seed(FIXED_SEED)
}

/// The given percentage of all operations. Tests with slower operations get a smaller share, so that all take about equally long:
/// under a minute for a million operations in total.
fn operations(percent: u64) -> u64 {
    reeve_tier::size(5_000, 20_000, 250_000) * percent / 100
}

#[test]
fn many_keys_in_large_slices() {
    let conditions = Conditions {
        faults_one_in: 0,
        budget: 1000,
        compaction_one_in: 2,
        backing: Backing::Memory,
    };
    drive(seed(), operations(28), 150, 150, conditions);
}

#[test]
fn few_keys_with_long_histories() {
    let conditions = Conditions {
        faults_one_in: 100,
        budget: 50,
        compaction_one_in: 4,
        backing: Backing::Memory,
    };
    drive(seed() + 1, operations(37), 8, 400, conditions);
}

#[test]
fn constant_faults_in_the_smallest_slices() {
    let conditions = Conditions {
        faults_one_in: 3,
        budget: 3,
        compaction_one_in: 3,
        backing: Backing::Memory,
    };
    drive(seed() + 2, operations(15), 60, 100, conditions);
}

#[test]
fn pages_are_loaded_and_evicted() {
    let conditions = Conditions {
        faults_one_in: 0,
        budget: 200,
        compaction_one_in: 2,
        backing: Backing::File {
            cache_pages: 48,
            checkpoint_one_in: 20,
        },
    };
    drive(seed() + 3, operations(14), 400, 200, conditions);
}

#[test]
fn constant_checkpoints_in_small_slices() {
    let conditions = Conditions {
        faults_one_in: 40,
        budget: 6,
        compaction_one_in: 3,
        backing: Backing::File {
            cache_pages: 24,
            checkpoint_one_in: 3,
        },
    };
    drive(seed() + 4, operations(6), 100, 150, conditions);
}

#[test]
fn slots_stay_unique_when_the_layout_migration_restarts() {
    let conditions = Conditions {
        faults_one_in: 3,
        budget: 6,
        compaction_one_in: 1,
        backing: Backing::Memory,
    };
    for round in 0..reeve_tier::size(10, 40, 40) {
        let mut driver = Driver::new(seed() + 6 + round, 70, 40, conditions);
        for _ in 0..250 {
            driver.command();
            if driver.generator.random.chance(1, 6) {
                driver.member.restart_migration();
            }
        }
        driver.check_no_dead_rows();
        let (revision, pairs) = (driver.model.revision, driver.model.at(i64::MAX));
        driver.member.check_all(revision, &pairs);
    }
}

#[test]
fn a_small_store_with_key_prefixes_migrates_to_the_large_layout() {
    use crate::btree::{Rooted, TreeId};
    let conditions = Conditions {
        faults_one_in: 40,
        budget: 50,
        compaction_one_in: 3,
        backing: Backing::File {
            cache_pages: 48,
            checkpoint_one_in: 20,
        },
    };
    let mut driver = Driver::new(FIXED_SEED + 50, 600, 300, conditions);
    for (large_store_keys, commands) in [(u64::MAX, 2000), (0, 500)] {
        driver.member.large_store_keys = large_store_keys;
        (0..commands).for_each(|_| driver.command());
        driver.check_no_dead_rows();
        let (revision, pairs) = (driver.model.revision, driver.model.at(i64::MAX));
        driver.member.check_all(revision, &pairs);
        let store = &driver.member.store;
        assert!(store.has_key_prefixes());
        assert_eq!(
            store.tree_root(TreeId::Facts).is_empty(),
            large_store_keys > 0
        );
    }
}

#[test]
fn a_snapshot_taken_during_compaction_leaks_no_rows() {
    let conditions = Conditions {
        faults_one_in: 5,
        budget: 12,
        compaction_one_in: 1 << 40,
        backing: Backing::Memory,
    };
    let mut driver = Driver::new(FIXED_SEED + 5, 40, u64::MAX, conditions);
    (0..300).for_each(|_| driver.command());
    let (revision, physical) = (driver.model.revision - 20, false);
    let compact = Body::Compact(Compact { revision, physical });
    let command = driver.encoder.encode(&Header::default(), &compact);
    let member = &mut driver.member;
    member
        .execute(&command.unwrap(), ResponseMode::Unwanted)
        .unwrap();
    let mut steps = 0;
    while CompactTask::is_due(&member.store).unwrap() {
        member.compact_some();
        member.transfer_snapshot();
        steps += 1;
    }
    assert!(steps > 30, "{steps} steps");
}
