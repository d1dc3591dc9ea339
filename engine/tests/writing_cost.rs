//! Bounds write amplification: in a large store, compactions and puts must dirty far fewer than one page per change.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::btree_support::blocking_read;
use crate::btree_support::rig::Rig;
use reeve_engine::apply::{Applier, ApplyTask};
use reeve_engine::btree::{TreeId, View};
use reeve_engine::command::{Body, Compact, Encoder, Header, Put};
use reeve_engine::mvcc::{
    Budget, CompactTask, Events, LayoutMigrationTask, ResponseMode, Step, SweepMode,
};
use reeve_engine::pages::PAGE_BYTES;

/// A cache smaller than the store.
const CACHE_BYTES: u64 = 1 << 20;

const KEYS: u64 = 10_000;

struct Member {
    rig: Rig,
    applier: Applier,
    encoder: Encoder,
    events: Events,
    index: u64,
}

impl Member {
    fn new() -> Self {
        let rig = Rig::new(CACHE_BYTES);
        let applier = Applier::open(&rig.store).unwrap();
        Member {
            rig,
            applier,
            encoder: Encoder::new(),
            events: Events::new(),
            index: 0,
        }
    }

    fn apply(&mut self, body: &Body<'_>) {
        self.index += 1;
        let command = self.encoder.encode(&Header::default(), body).unwrap();
        let mut task = ApplyTask::new(self.index, 1, &command, ResponseMode::Unwanted).unwrap();
        let (applier, events) = (&mut self.applier, &mut self.events);
        events.clear();
        let budget = &mut Budget::unlimited();
        let applied = self
            .rig
            .write(|store| task.step(applier, store, budget, events));
        assert!(matches!(applied, Ok(Step::Done(_))));
    }

    /// Puts the key `number * distance` (modulo the number of keys) for each of `numbers`. No key is written twice if `distance` is
    /// coprime with the number of keys.
    fn put(&mut self, distance: u64, numbers: std::ops::Range<u64>) {
        for number in numbers {
            self.put_one(number * distance % KEYS);
            if self.index.is_multiple_of(1000) {
                self.checkpoint();
            }
        }
    }

    fn put_one(&mut self, number: u64) {
        let key = format!("{number:064}");
        self.apply(&Body::Put(Put {
            key: key.as_bytes(),
            value: &[b'v'; 256],
            ..Put::default()
        }));
    }

    /// The number of pages dirtied by this many puts of scattered keys.
    fn pages_dirtied_by_puts(&mut self, puts: u64) -> u64 {
        self.checkpoint();
        (0..puts).for_each(|number| self.put_one(number * 7919 % KEYS));
        self.rig.store.publish();
        self.rig.store.dirty_bytes() / PAGE_BYTES as u64
    }

    fn checkpoint(&mut self) {
        let applier = &mut self.applier;
        self.rig.write(|store| applier.save(store)).unwrap();
        self.rig.store.publish();
        self.rig.checkpoint(self.index);
    }

    /// Compacts at the current revision. Returns whether dead rows (compacted revisions that are still stored) remain, and the
    /// number of pages that the compaction made dirty.
    fn compact(&mut self, sweep_mode: SweepMode) -> (bool, u64) {
        let revision = self.applier.state().revision;
        if self.applier.state().compacted < revision {
            self.apply(&Body::Compact(Compact {
                revision,
                physical: false,
            }));
        }
        self.checkpoint();
        let mut task = CompactTask::new();
        let done = self.rig.write(|store| {
            let budget = &mut Budget::unlimited();
            task.step(store, revision, sweep_mode, budget)
        });
        let Ok(Step::Done(has_dead_rows)) = done else {
            panic!("{done:?}");
        };
        self.rig.store.publish();
        let pages = self.rig.store.dirty_bytes() / PAGE_BYTES as u64;
        self.checkpoint();
        (has_dead_rows, pages)
    }

    /// The number of rows in the `revisions` tree.
    fn history(&mut self) -> u64 {
        let (store, space) = (&self.rig.store, &self.rig.space);
        let mut cursor = store.cursor(TreeId::Revisions);
        let mut rows = 0;
        while blocking_read(space, || cursor.next()).is_some() {
            rows += 1;
        }
        self.rig.store.unpin();
        rows
    }
}

#[test]
fn compaction_dirties_few_pages_until_many_rows_are_dead() {
    let mut member = Member::new();
    // Write every key twice. After the compaction, the history then consists only of updates to existing keys.
    member.put(1, 0..KEYS);
    member.put(1, 0..KEYS);
    let (has_dead_rows, _) = member.compact(SweepMode::Worthwhile);
    assert!(!has_dead_rows, "the first round should be fully removed");
    assert_eq!(member.history(), KEYS);
    let loaded = member.rig.store.used_bytes();
    let total_pages = loaded / PAGE_BYTES as u64;

    // Overwrite a tenth of the keys, which leaves a dead row on almost every page.
    let tenth = KEYS / 10;
    member.put(7919, 0..tenth);
    let (has_dead_rows, pages) = member.compact(SweepMode::Worthwhile);
    assert!(has_dead_rows);
    assert!(pages < tenth / 50, "{pages} pages for {tenth} changes");
    assert_eq!(member.history(), KEYS + tenth);

    // Once half of the rows are dead, compaction removes them, and copies each page at most once.
    member.put(7919, tenth..KEYS * 7 / 10);
    let (_, pages) = member.compact(SweepMode::Worthwhile);
    let rows = member.history();
    assert!(rows < KEYS * 13 / 10, "{rows} rows are left");
    assert!(
        pages < total_pages,
        "{pages} pages changed of {total_pages}"
    );
    let used = member.rig.store.used_bytes();
    assert!(used < loaded * 5 / 4, "{used} bytes instead of {loaded}");

    // The remaining dead rows are removed by a full sweep, which a member runs when it is idle.
    let (has_dead_rows, _) = member.compact(SweepMode::Everything);
    assert!(!has_dead_rows);
    assert_eq!(member.history(), KEYS);
    let used = member.rig.store.used_bytes();
    assert!(used < loaded * 6 / 5, "{used} bytes instead of {loaded}");
    member.rig.store.verify().unwrap();
}

#[test]
fn puts_dirty_few_pages_in_the_large_store_layout() {
    let mut member = Member::new();
    member.put(1, 0..KEYS);
    let before = member.pages_dirtied_by_puts(250);
    let mut task = LayoutMigrationTask::new();
    let done = member
        .rig
        .write(|store| task.step(store, &mut Budget::unlimited()));
    assert!(matches!(done, Ok(Step::Done(()))), "{done:?}");
    let after = member.pages_dirtied_by_puts(250);
    assert!(after < before / 3, "{after} pages instead of {before}");
    member.rig.store.verify().unwrap();
}
