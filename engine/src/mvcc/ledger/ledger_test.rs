//! Compares the ledger's estimates with what compactions really free.

use super::*;
use crate::apply::{Applier, ApplyTask};
use crate::btree::{Store, StoreOptions};
use crate::command::{Body, Compact, DeleteRange, Encoder, Header, Put, ValueEncoding};
use crate::mvcc::{CompactTask, Events, ResponseMode, SweepMode};

struct Member {
    store: Store,
    applier: Applier,
    encoder: Encoder,
}

/// A value of which only the last `random` bytes are incompressible.
fn value(seed: u64, length: usize, random: usize) -> Vec<u8> {
    let word = |number: u64| crate::checksum::xxh3_64(&(seed << 20 | number).to_le_bytes());
    let words = (0..).flat_map(|number| word(number).to_le_bytes());
    let mut value = vec![b'v'; length - random];
    value.extend(words.take(random));
    value
}

impl Member {
    fn new() -> Self {
        let mut store = Store::in_memory(StoreOptions::default());
        store.allow_format(crate::command::COMMAND_FORMAT);
        Member {
            applier: Applier::open(&store).unwrap(),
            encoder: Encoder::new(),
            store,
        }
    }

    fn apply(&mut self, body: &Body<'_>) {
        let command = (self.encoder).encode_as(&Header::default(), body, ValueEncoding::Compressed);
        let index = self.applier.state().applied_index + 1;
        let mut task = ApplyTask::new(index, 1, &command.unwrap(), ResponseMode::Unwanted).unwrap();
        let (budget, events) = (&mut Budget::unlimited(), &mut Events::default());
        let step = task.step(&mut self.applier, &mut self.store, budget, events);
        assert!(matches!(step, Ok(Step::Done(_))), "{step:?}");
    }

    /// Puts each key once. `shape` gives the length of a key's value, and its incompressible bytes.
    fn put_all(&mut self, prefix: &str, keys: u64, shape: impl Fn(u64) -> (usize, usize)) {
        for number in 0..keys {
            let (length, random) = shape(number);
            self.apply(&Body::Put(Put {
                key: format!("{prefix}/{number:06}").as_bytes(),
                value: &value(self.applier.state().applied_index, length, random),
                ..Put::default()
            }));
        }
    }

    fn delete_all(&mut self, prefix: &str) {
        self.apply(&Body::DeleteRange(DeleteRange {
            key: format!("{prefix}/").as_bytes(),
            range_end: format!("{prefix}0").as_bytes(),
            ..DeleteRange::default()
        }));
    }

    fn compact(&mut self, revision: i64) {
        self.apply(&Body::Compact(Compact {
            revision,
            physical: false,
        }));
    }

    /// Returns the freed bytes.
    fn compact_and_sweep(&mut self, revision: i64) -> u64 {
        let before = self.store.used_bytes();
        self.compact(revision);
        let (mode, budget) = (SweepMode::Everything, &mut Budget::unlimited());
        let step = CompactTask::new().step(&mut self.store, revision, mode, budget);
        assert_eq!(step.unwrap(), Step::Done(false));
        before - self.store.used_bytes()
    }

    fn restart(&mut self) {
        self.applier.save(&mut self.store).unwrap();
        self.applier = Applier::open(&self.store).unwrap();
    }

    /// Returns the number of slices of 100 rows.
    fn finish_ledger_work(&mut self) -> u64 {
        let mut slices = 0;
        while self.applier.ledger().is_due() {
            let ledger = self.applier.ledger_mut();
            let _ = ledger.step(&mut self.store, &mut Budget::new(100)).unwrap();
            slices += 1;
        }
        slices
    }
}

type Workload = fn(&mut Member);

const WORKLOADS: [(&str, Workload); 6] = [
    ("small values", |member| {
        (0..40).for_each(|_| member.put_all("a", 500, |_| (256, 256)));
    }),
    ("values that fit badly into a page", |member| {
        (0..20).for_each(|_| member.put_all("a", 500, |_| (700, 700)));
    }),
    ("a few large values among many tiny keys", |member| {
        member.put_all("tiny", 20_000, |_| (4, 4));
        (0..20).for_each(|_| member.put_all("large", 4, |_| (100_000, 100_000)));
    }),
    ("large values that become small", |member| {
        member.put_all("a", 600, |_| (10_000, 10_000));
        member.put_all("a", 600, |_| (10, 10));
    }),
    ("deletes of compressed values", |member| {
        member.put_all("kept", 300, |_| (10_000, 10_000));
        member.put_all("a", 3000, |_| (5000, 1000));
        member.delete_all("a");
        member.put_all("b", 2, |_| (1, 1));
    }),
    ("values that alternate in how they compress", |member| {
        let shape = |number| (2000, if number % 2 == 0 { 2000 } else { 1000 });
        (0..20).for_each(|_| member.put_all("a", 400, shape));
    }),
];

#[test]
fn the_ledger_predicts_what_a_compaction_frees_with_or_without_a_survey() {
    for (name, workload) in WORKLOADS {
        for is_surveyed in [false, true] {
            let mut member = Member::new();
            workload(&mut member);
            if is_surveyed {
                member.restart();
                assert!(member.applier.ledger().complete().is_none());
                member.finish_ledger_work();
            }

            let tolerance = member.store.used_bytes() * 3 / 100;
            let sizes = member.applier.ledger().complete().unwrap().clone();
            // Tombstones at the compacted revision stay until the next compaction, so this goes one revision further.
            let half = sizes.revision_to_free(sizes.bytes() / 2).unwrap() + 1;
            let mut freed = member.compact_and_sweep(half);
            let mut results = vec![(sizes.freed_by(half), freed)];
            freed += member.compact_and_sweep(sizes.end());
            results.push((sizes.bytes(), freed));

            let is_close = |&(estimate, real): &(u64, u64)| estimate.abs_diff(real) <= tolerance;
            assert!(
                results.iter().all(is_close),
                "{name}, surveyed: {is_surveyed}: {results:?}"
            );
            assert_eq!(member.applier.ledger().history_bytes(), 0);
        }
    }
}

#[test]
fn the_tombstones_at_the_compacted_revision_are_measured_also_after_a_restart() {
    let mut member = Member::new();
    member.put_all("a", 20_000, |_| (1, 1));
    member.delete_all("a");
    let deleted = member.applier.state().revision;
    member.compact_and_sweep(deleted);
    let measured = [false, true].map(|restarts| {
        if restarts {
            member.restart();
        }
        member.finish_ledger_work();
        member.applier.ledger().tombstone_bytes()
    });

    member.put_all("b", 1, |_| (1, 1));
    let freed = member.compact_and_sweep(deleted + 1);
    member.finish_ledger_work();
    let ledger = member.applier.ledger_mut();
    ledger.note_freed(8192);
    assert_eq!(ledger.tombstone_bytes(), measured[0] - 8192);
    ledger.note_swept(0);
    assert_eq!(ledger.tombstone_bytes(), 0);
    assert_eq!(measured[0], measured[1]);
    assert!(
        measured[0].abs_diff(freed) < freed / 3,
        "{measured:?}, {freed}"
    );
}

#[test]
fn new_keys_are_not_history() {
    let mut member = Member::new();
    member.put_all("a", 10_000, |_| (100, 100));
    assert_eq!(member.applier.ledger().history_bytes(), 0);
}

#[test]
fn a_restart_surveys_only_what_was_written_after_the_last_save() {
    let mut member = Member::new();
    (0..20).for_each(|_| member.put_all("a", 500, |_| (256, 256)));
    member.finish_ledger_work();
    member.put_all("a", 500, |_| (256, 256));
    let before = member.applier.ledger().history_bytes();

    member.restart();
    assert!(member.finish_ledger_work() <= 6);
    let after = member.applier.ledger().history_bytes();
    assert!(after.abs_diff(before) < before / 100, "{before}, {after}");
}

#[test]
fn writes_and_compactions_may_overtake_a_survey() {
    for compacted in [100, 3000, 5001, 6000] {
        let [surveyed, counted] = [true, false].map(|restarts| {
            let mut member = Member::new();
            (0..10).for_each(|_| member.put_all("a", 500, |_| (256, 256)));
            if restarts {
                member.restart();
                let ledger = member.applier.ledger_mut();
                let step = ledger.step(&mut member.store, &mut Budget::new(2000));
                assert_eq!(step.unwrap(), Step::Yield);
            }

            (0..4).for_each(|_| member.put_all("a", 500, |_| (256, 256)));
            member.compact(compacted);
            member.finish_ledger_work();
            member.applier.ledger().complete().unwrap().bytes()
        });
        assert!(
            surveyed.abs_diff(counted) < 32 << 10,
            "compacted to {compacted}: {surveyed}, {counted}"
        );
    }
}

#[test]
fn a_row_that_cannot_be_used_causes_a_survey() {
    let rows: [(&[u8], &[u8]); 4] = [
        (&[2], &[0, 1, 100, 0]),
        (FORMAT, &[0, 1, 100]),
        (FORMAT, &[0, 1, 0, 7]),
        (FORMAT, &[0, 1, 127, 0]),
    ];
    for (format, blob) in rows {
        let mut member = Member::new();
        (0..100).for_each(|_| member.put_all("a", 1, |_| (500, 500)));
        let inserted = (member.store).insert(TreeId::Meta, KEY, format, Some(blob), true);
        inserted.unwrap();

        member.restart();
        member.finish_ledger_work();
        assert!(member.applier.ledger().history_bytes() > 40_000, "{blob:?}");
    }
}

#[test]
fn spans_stay_few_and_small_and_a_large_revision_keeps_its_own() {
    let mut sizes = HistorySizes::after(1);
    for revision in 2..500_000 {
        let bytes = if revision == 1234 { 50 << 20 } else { 1000 };
        let tally = Tally {
            written: bytes,
            replaced: bytes,
            growth: bytes.cast_signed(),
        };
        sizes.add(revision, tally);
    }

    assert!(sizes.spans().count() <= 512);
    let large = sizes
        .spans()
        .filter(|span| span.bytes > sizes.bytes() / 100);
    let large: Vec<_> = large.map(|span| (span.start, span.end)).collect();
    assert_eq!(large, [(1233, 1234)]);
}
