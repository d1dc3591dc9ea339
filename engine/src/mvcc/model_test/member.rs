//! A test member: a store with methods to apply commands and run reads.

mod encoder;
mod restore;

use bytes::Bytes;

use super::faults::{Faults, FaultyStore, FaultyView};
use super::model::{Pair, Reply, Response};
use super::paged::{File, blocking_read, load_pages};
use crate::apply::{Applied, Applier, ApplyTask};
use crate::btree::{ReadView, Reader, Store, StoreOptions, TreeId, View};
use crate::command::{RangeRequest, Txn};
use crate::lease::LeaseKeysTask;
use crate::mvcc::{
    BranchTask, CompactTask, Events, FlatOperation, HashKvTask, HashTask, KeyValue, KeyValues,
    KvHash, LayoutMigrationTask, OperationResult, RangeTask, ResponseMode, ScanSummary, State,
    SweepMode, TxnResult, WatchScan, key_metadata,
};
use crate::pages::{Outcome, PageAccessError};
use crate::quota::QuotaTable;
use crate::rows::{Budget, Refusal, Step};
use reeve_tier::Random;

/// By default, a store with this many keys migrates to the large-store layout.
const LARGE_STORE: u64 = 30;

/// The adverse conditions under which a member runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Conditions {
    /// One in this many operations gets an injected page fault. 0 disables faults.
    pub(super) faults_one_in: u64,
    /// The maximum budget of a slice, which is one bounded step of a task.
    pub(super) budget: u32,
    /// After each command, compaction runs with a probability of 1 in this number.
    pub(super) compaction_one_in: u64,
    /// Where the store is kept.
    pub(super) backing: Backing,
}

/// Where a store is kept.
#[derive(Clone, Copy, Debug)]
pub(super) enum Backing {
    Memory,
    /// In a file, with a cache of `cache_pages` clean pages. A checkpoint follows one in `checkpoint_one_in` commands.
    File {
        cache_pages: u64,
        checkpoint_one_in: u64,
    },
}

pub(super) struct Member {
    pub(super) store: Store,
    file: Option<File>,
    reader: Reader,
    applier: Applier,
    pub(super) events: Events,
    compaction: CompactTask,
    migration: LayoutMigrationTask,
    pub(super) large_store_keys: u64,
    /// The index from which the store uses the dense layout.
    dense_from: u64,
    faults: Faults,
    random: Random,
    conditions: Conditions,
    index: u64,
}

type FaultyReadView<'a> = FaultyView<'a, ReadView<'a>>;

impl Member {
    pub(super) fn new(seed: u64, conditions: Conditions) -> Self {
        let (file, store) = match conditions.backing {
            Backing::Memory => (None, Store::in_memory(StoreOptions::default())),
            Backing::File {
                cache_pages,
                checkpoint_one_in,
            } => {
                let (file, store) = File::new(seed ^ 2, cache_pages, checkpoint_one_in);
                (Some(file), store)
            }
        };
        Self {
            reader: store.reader(),
            applier: Applier::open(&store).unwrap(),
            events: Events::new(),
            compaction: CompactTask::new(),
            migration: LayoutMigrationTask::new(),
            large_store_keys: LARGE_STORE,
            dense_from: [0, 200, u64::MAX][(seed % 3) as usize],
            faults: Faults::new(seed ^ 1, conditions.faults_one_in),
            random: Random::new(seed),
            conditions,
            index: 0,
            store,
            file,
        }
    }

    pub(super) fn state(&self) -> State {
        self.applier.state()
    }

    pub(super) fn quotas(&self) -> &QuotaTable {
        self.applier.quotas()
    }

    /// Simulates a restart by dropping all state outside the store. A file-backed store reverts to a checkpoint and replays the
    /// log.
    pub(super) fn reopen(&mut self) {
        let index = self.index;
        let mut replay = Vec::new();
        if let Some(file) = &mut self.file {
            let store =
                std::mem::replace(&mut self.store, Store::in_memory(StoreOptions::default()));
            self.reader = self.store.reader();
            (self.store, replay) = file.reopen(store);
            self.reader = self.store.reader();
            self.store.verify().unwrap();
            self.store.unpin();
        }
        let (store, space) = (&self.store, self.store.space());
        self.applier = blocking_read(space, || Applier::open(store));
        self.compaction = CompactTask::new();
        self.migration = LayoutMigrationTask::new();
        let mut expected = self.applier.state().applied_index;
        for (index, command) in replay {
            expected += 1;
            assert_eq!(index, expected, "gap in the log after the checkpoint");
            self.index = index;
            // The response was checked when the command was first applied.
            drop(self.apply(&command, ResponseMode::Unwanted));
        }
        assert_eq!(
            (self.applier.state().applied_index, self.index),
            (index, index)
        );
    }

    /// Runs a task to completion in slices of random size.
    fn finish<T>(
        random: &mut Random,
        conditions: Conditions,
        mut step: impl FnMut(&mut Budget) -> Outcome<Step<T>>,
    ) -> Result<T, Refusal> {
        loop {
            let units = 1 + random.below(u64::from(conditions.budget));
            match step(&mut Budget::new(units as u32)) {
                Ok(Step::Done(done)) => return Ok(done),
                Ok(Step::Refused(refusal)) => return Err(refusal),
                Ok(Step::Yield) | Err(PageAccessError::NeedPages(_)) => {}
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Applies a command and publishes the result to readers. Afterwards `events` holds only the events of this command.
    pub(super) fn execute(&mut self, command: &Bytes, response: ResponseMode) -> Response {
        self.index += 1;
        if let Some(file) = &mut self.file {
            file.log(self.index, command);
        }
        self.apply(command, response)
    }

    fn apply(&mut self, command: &Bytes, response: ResponseMode) -> Response {
        self.events.clear();
        if self.index >= self.dense_from {
            self.store.allow_format(crate::btree::DENSE_LAYOUT_FORMAT);
        }
        if self.index.is_multiple_of(2) {
            crate::mvcc::warm_cache(&self.store, [&command[..]].into_iter());
        }
        let mut task = ApplyTask::new(self.index, 1, command, response).unwrap();
        let (applier, events) = (&mut self.applier, &mut self.events);
        let applied = Self::write(
            (&mut self.store, &mut self.file, &self.faults),
            &mut self.random,
            self.conditions,
            |store, budget| task.step(applier, store, budget, events),
        );
        let saved = Self::write(
            (&mut self.store, &mut self.file, &self.faults),
            &mut self.random,
            self.conditions,
            |store, _| applier.save(store).map(Step::Done),
        );
        saved.unwrap();
        self.store.publish();
        let one_in_commands = self.conditions.compaction_one_in;
        if self.random.chance(1, one_in_commands) {
            // The less often compaction runs, the more slices it gets each time, so that it keeps up.
            (0..one_in_commands).for_each(|_| self.compact_some());
            self.migrate_some();
        }
        if let Some(file) = &mut self.file {
            file.write_out(&mut self.store, self.index);
        }
        applied.map(|applied| reply(&applied))
    }

    /// Runs a writing task to completion, providing the pages and space that it needs.
    fn write<T>(
        (store, file, faults): (&mut Store, &mut Option<File>, &Faults),
        random: &mut Random,
        conditions: Conditions,
        mut step: impl FnMut(&mut FaultyStore<'_>, &mut Budget) -> Outcome<Step<T>>,
    ) -> Result<T, Refusal> {
        Self::finish(random, conditions, |budget| {
            let outcome = step(&mut FaultyStore { store, faults }, budget);
            match file {
                Some(file) => file.resolve_page_error(store, outcome),
                None => outcome,
            }
        })
    }

    /// Runs one slice of compaction.
    pub(super) fn compact_some(&mut self) {
        let compacted = self.applier.state().compacted;
        let units = 1 + self.random.below(u64::from(self.conditions.budget));
        let mut store = FaultyStore {
            store: &mut self.store,
            faults: &self.faults,
        };
        let budget = &mut Budget::new(units as u32);
        let sweep_mode = if self.random.chance(1, 8) {
            SweepMode::Everything
        } else {
            SweepMode::Worthwhile
        };
        let mut outcome = self
            .compaction
            .step(&mut store, compacted, sweep_mode, budget);
        if let Some(file) = &mut self.file {
            outcome = file.resolve_page_error(&mut self.store, outcome);
        }
        match outcome {
            Ok(_) | Err(PageAccessError::NeedPages(_)) => self.store.publish(),
            Err(error) => panic!("{error}"),
        }
    }

    fn is_migration_due(&self) -> bool {
        let store = &self.store;
        blocking_read(store.space(), || {
            LayoutMigrationTask::is_due(store, self.large_store_keys)
        })
    }

    /// Runs one slice of the layout migration, if it is due.
    fn migrate_some(&mut self) {
        if !self.is_migration_due() {
            self.migration = LayoutMigrationTask::new();
            return;
        }
        let budget = 1 + self.random.below(u64::from(self.conditions.budget));
        let (store, faults) = (&mut self.store, &self.faults);
        let store = &mut FaultyStore { store, faults };
        let mut outcome = self.migration.step(store, &mut Budget::new(budget as u32));
        if let Some(file) = &mut self.file {
            outcome = file.resolve_page_error(&mut self.store, outcome);
        }
        match outcome {
            Ok(_) | Err(PageAccessError::NeedPages(_)) => self.store.publish(),
            Err(error) => panic!("{error}"),
        }
    }

    /// Drops the migration task, as a restart would.
    pub(super) fn restart_migration(&mut self) {
        self.migration = LayoutMigrationTask::new();
    }

    /// Finishes the layout migration, and checks that every key metadata slot belongs to a key.
    pub(super) fn migrate_all(&mut self) {
        while self.is_migration_due() {
            self.migrate_some();
        }
        let store = &self.store;
        blocking_read(store.space(), || key_metadata::check_slots(store));
        self.store.unpin();
    }

    /// Compacts until nothing is left to do.
    pub(super) fn compact_all(&mut self) {
        let compacted = self.applier.state().compacted;
        let compaction = &mut self.compaction;
        let done = Self::write(
            (&mut self.store, &mut self.file, &self.faults),
            &mut self.random,
            self.conditions,
            |store, budget| compaction.step(store, compacted, SweepMode::Everything, budget),
        );
        assert_eq!(done, Ok(false), "compaction left dead rows");
        let store = &self.store;
        assert!(!blocking_read(store.space(), || CompactTask::is_due(store)));
        self.store.publish();
    }

    /// Runs a read to completion, with a new view for each slice.
    fn read<T>(
        &mut self,
        mut step: impl FnMut(&FaultyReadView<'_>, &mut Budget) -> Outcome<Step<T>>,
    ) -> Result<T, Refusal> {
        let (reader, faults) = (&self.reader, &self.faults);
        Self::finish(&mut self.random, self.conditions, |budget| {
            let view = reader.view();
            let outcome = step(
                &FaultyView {
                    view: &view,
                    faults,
                },
                budget,
            );
            drop(view);
            if let Err(PageAccessError::NeedPages(faults)) = &outcome {
                load_pages(reader.space(), faults);
            }
            outcome
        })
    }

    pub(super) fn range(&mut self, request: RangeRequest<'_>) -> Response {
        let mut pairs = Vec::new();
        let mut task = RangeTask::new(request);
        let summary = self
            .read(|view, budget| task.step(view, budget, &mut |found| pairs.push(pair(&found))))?;
        self.measure(request, &pairs);
        self.encode(request, summary, &pairs);
        Ok(Reply::Range {
            revision: summary.revision,
            count: summary.count,
            more: summary.more,
            pairs,
        })
    }

    /// Checks that a range that only measures its response reports the size of the actual response.
    fn measure(&mut self, request: RangeRequest<'_>, pairs: &[Pair]) {
        if !self.random.chance(1, 8) {
            return;
        }
        let mut task = RangeTask::new(request).measuring().without_total();
        let max_bytes = [0, 50, 5000][pairs.len() % 3];
        if max_bytes > 0 {
            task.measure_values_above(max_bytes);
        }
        let (mut count, mut length) = (0, 0);
        let summary = self.read(|view, budget| {
            task.step(view, budget, &mut |found| {
                let value = key_value(&pairs[count]).value;
                assert_eq!(
                    found.value,
                    if value.len() <= max_bytes { value } else { &[] }
                );
                count += 1;
                length += found.encoded_length();
            })
        });
        let mut expected = KeyValues::default();
        pairs
            .iter()
            .for_each(|pair| expected.push(&key_value(pair)));
        let messages = expected.messages().map(|message| message.len() as u64);
        assert_eq!((count, length), (pairs.len(), messages.sum()));
        let is_limited = request.limit > 0 && pairs.len() as i64 == request.limit;
        assert!(is_limited || !summary.unwrap().more);
    }

    /// Compares all key-values at a revision with the expected ones.
    pub(super) fn check_all(&mut self, revision: i64, expected: &super::model::Pairs) {
        let request = RangeRequest {
            key: b"\0",
            range_end: b"\0",
            revision,
            ..RangeRequest::default()
        };
        let mut pairs = expected.values();
        let mut task = RangeTask::new(request);
        let summary = self.read(|view, budget| {
            task.step(view, budget, &mut |found| {
                let expected = pairs.next().expect("unexpected extra key-value");
                let same = found == key_value(expected);
                assert!(
                    same,
                    "at {revision}: {:?} instead of {expected:?}",
                    pair(&found)
                );
            })
        });
        assert_eq!(
            pairs.next(),
            None,
            "a key is missing at revision {revision}"
        );
        let summary = summary.unwrap();
        assert_eq!(
            (summary.count, summary.more),
            (expected.len() as i64, false)
        );
        let mut task = RangeTask::new(RangeRequest {
            count_only: true,
            ..request
        });
        let counted = self.read(|view, budget| task.step(view, budget, &mut |_| unreachable!()));
        assert_eq!(counted.unwrap().count, expected.len() as i64);
    }

    pub(super) fn read_only_txn(&mut self, txn: &Txn<'_>) -> Response {
        let revision = self.state().revision;
        let mut task = BranchTask::new(txn, revision);
        let (succeeded, operations) =
            self.read(|view, budget| task.step(view, &State::load(view)?, budget))?;

        let replies = operations.iter().map(|operation| match operation {
            FlatOperation::Range(range) => self.range(**range),
            other => panic!("{other:?} is not a range"),
        });
        Ok(Reply::Txn {
            revision,
            succeeded,
            replies: replies.collect::<Result<_, _>>()?,
        })
    }

    pub(super) fn scan(
        &mut self,
        mut scan: WatchScan<'_>,
        each: &mut dyn FnMut(&crate::mvcc::Event<'_>, Option<Pair>),
    ) -> Result<ScanSummary, Refusal> {
        let reader = &self.store.reader();
        let state = self.state();
        self.read(|view, budget| {
            scan.step(view, budget, &mut |event| {
                let previous = previous_pair(reader, &state, event);
                each(event, previous);
            })
        })
    }

    pub(super) fn hash_kv(&mut self, revision: i64) -> Result<KvHash, Refusal> {
        let mut task = HashKvTask::new(revision);
        self.read(|view, budget| task.step(view, budget))
    }

    pub(super) fn hash(&mut self) -> (u32, i64) {
        let mut task = HashTask::new();
        self.read(|view, budget| task.step(view, budget)).unwrap()
    }

    pub(super) fn attached(&mut self, lease: i64) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        let mut task = LeaseKeysTask::new(lease);
        let done =
            self.read(|view, budget| task.step(view, budget, &mut |key| keys.push(key.to_vec())));
        done.unwrap();
        keys
    }

    /// The number of rows in a tree.
    pub(super) fn rows(&mut self, tree: TreeId) -> usize {
        let (mut cursor, space) = (self.store.cursor(tree), self.store.space());
        let mut rows = 0;
        let mut entry = blocking_read(space, || cursor.first().map(|entry| entry.is_some()));
        while entry {
            rows += 1;
            entry = blocking_read(space, || cursor.next().map(|entry| entry.is_some()));
        }
        self.store.unpin();
        rows
    }

    /// The number of changes in `revisions`. Also checks that every piece of a split value belongs to a change.
    pub(super) fn changes(&mut self) -> usize {
        let (mut cursor, space) = (self.store.cursor(TreeId::Revisions), self.store.space());
        let (mut changes, mut last) = (0, Vec::new());
        let mut entry = blocking_read(space, || cursor.first());
        while let Some(current) = entry {
            let key = current.key().unwrap();
            if crate::mvcc::is_piece(&key) {
                assert_eq!(key[..16], last, "a piece has no change row");
            } else {
                (changes, last) = (changes + 1, key.to_vec());
            }
            entry = blocking_read(space, || cursor.next());
        }
        self.store.unpin();
        changes
    }

    /// The number of completed checkpoints.
    pub(super) fn checkpoints(&self) -> u64 {
        self.file.as_ref().map_or(0, |file| file.checkpoints)
    }

    /// An event's previous key-value, read from the published root.
    pub(super) fn previous_pair(&self, event: &crate::mvcc::Event<'_>) -> Option<Pair> {
        previous_pair(&self.reader, &self.state(), event)
    }
}

fn previous_pair(reader: &Reader, state: &State, event: &crate::mvcc::Event<'_>) -> Option<Pair> {
    blocking_read(reader.space(), || {
        let view = reader.view();
        crate::mvcc::with_previous_pair(&view, state, event, pair)
    })
}

pub(super) fn pair(found: &KeyValue<'_>) -> Pair {
    assert_eq!(found.value_length, found.value.len() as u64);
    Pair {
        key: found.key.to_vec(),
        create: found.create_revision,
        modified: found.mod_revision,
        version: found.version,
        lease: found.lease,
        value: found.value.to_vec(),
    }
}

fn key_value(pair: &Pair) -> KeyValue<'_> {
    KeyValue {
        key: &pair.key,
        create_revision: pair.create,
        mod_revision: pair.modified,
        version: pair.version,
        lease: pair.lease,
        value: &pair.value,
        value_length: pair.value.len() as u64,
    }
}

fn pairs(found: &KeyValues) -> Vec<Pair> {
    found.iter().map(|found| pair(&found)).collect()
}

fn first(found: Option<&KeyValues>) -> Option<Pair> {
    pairs(found?).pop()
}

fn reply(applied: &Applied) -> Reply {
    match applied {
        Applied::Put { revision, previous } => Reply::Put {
            revision: *revision,
            previous: first(previous.as_ref()),
        },
        Applied::DeleteRange {
            revision,
            deleted,
            previous,
        } => Reply::Delete {
            revision: *revision,
            deleted: *deleted,
            previous: pairs(previous),
        },
        Applied::Txn { revision, result } => txn_reply(*revision, result),
        &Applied::Compacted {
            revision,
            compacted,
            ..
        } => Reply::Compacted {
            revision,
            compacted,
        },
        &Applied::LeaseGranted { revision, id, ttl } => Reply::Granted { revision, id, ttl },
        &Applied::LeaseRevoked {
            revision,
            id,
            deleted,
        } => Reply::Revoked {
            revision,
            id,
            deleted,
        },
        Applied::QuotaChanged => Reply::QuotaChanged,
        Applied::MemberAttributes(_)
        | Applied::ClusterVersion(_)
        | Applied::Settings
        | Applied::Downgrade(_)
        | Applied::MembersChanged
        | Applied::AlarmRaised(_)
        | Applied::AlarmEnded(_)
        | Applied::Auth { .. } => {
            unreachable!("the model does not support members or alarms")
        }
        Applied::TooLargeToAnswer => unreachable!("unexpected oversized response"),
    }
}

fn txn_reply(revision: i64, result: &TxnResult) -> Reply {
    Reply::Txn {
        revision,
        succeeded: result.succeeded,
        replies: result.results.iter().map(operation_reply).collect(),
    }
}

fn operation_reply(result: &OperationResult) -> Reply {
    match result {
        OperationResult::Range {
            revision,
            count,
            more,
            pairs: found,
        } => Reply::Range {
            revision: *revision,
            count: *count,
            more: *more,
            pairs: pairs(found),
        },
        OperationResult::Put { revision, previous } => Reply::Put {
            revision: *revision,
            previous: first(previous.as_ref()),
        },
        OperationResult::DeleteRange {
            revision,
            deleted,
            previous,
        } => Reply::Delete {
            revision: *revision,
            deleted: *deleted,
            previous: pairs(previous),
        },
        OperationResult::Txn(result) => txn_reply(0, result),
    }
}
