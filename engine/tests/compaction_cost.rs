//! Bounds how the work of a physical compaction grows with the store.
#![allow(clippy::unwrap_used)]

use reeve_engine::apply::{Applier, ApplyTask};
use reeve_engine::btree::{Store, StoreOptions};
use reeve_engine::command::{Body, Compact, Encoder, Header, Put};
use reeve_engine::mvcc::{Budget, CompactTask, Events, ResponseMode, Step, SweepMode};

/// Writes `keys` keys, overwrites random ones twice as often, and compacts. Returns the store and the compacted revision.
fn compacted_store(keys: u64) -> (Store, i64) {
    let mut store = Store::in_memory(StoreOptions::default());
    let mut applier = Applier::open(&store).unwrap();
    let mut encoder = Encoder::new();
    let mut apply = |body: Body<'_>| {
        let command = encoder.encode(&Header::default(), &body).unwrap();
        let index = applier.state().applied_index + 1;
        let mut task = ApplyTask::new(index, 1, &command, ResponseMode::Unwanted).unwrap();
        let budget = &mut Budget::unlimited();
        let step = task.step(&mut applier, &mut store, budget, &mut Events::new());
        assert!(matches!(step, Ok(Step::Done(_))));
    };
    let random = (0..2 * keys).map(|n| ((n * n).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) % keys);
    for key in (0..keys).chain(random) {
        apply(Body::Put(Put {
            key: &key.to_be_bytes(),
            value: &[0; 100],
            ..Put::default()
        }));
    }
    let revision = 3 * keys as i64;
    apply(Body::Compact(Compact {
        revision,
        physical: true,
    }));
    applier.save(&mut store).unwrap();
    store.publish();
    (store, revision)
}

/// The slices that the compaction takes, and the bytes of the pages that they copy or free.
fn work(keys: u64) -> [u64; 2] {
    let (mut store, revision) = compacted_store(keys);
    let reader = store.reader();
    let mut task = CompactTask::new();
    let [mut slices, mut bytes] = [0, 0];
    loop {
        let _pin = reader.pin();
        let step = task.step(
            &mut store,
            revision,
            SweepMode::Everything,
            &mut Budget::new(256),
        );
        store.publish();
        slices += 1;
        bytes += store.kept_bytes();
        if step.unwrap() != Step::Yield {
            return [slices, bytes];
        }
    }
}

#[test]
fn ten_times_the_history_takes_at_most_fifteen_times_the_work() {
    let keys = reeve_tier::size(5000, 5000, 20_000);
    let [small, large] = [keys, 10 * keys].map(work);
    println!("slices and bytes: {small:?} and {large:?}");
    assert!(large[0] <= 15 * small[0] && large[1] <= 15 * small[1]);
}
