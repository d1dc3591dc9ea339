//! Compares queued insertions with single ones.

use super::{InsertQueue, KEY_INLINE_LIMIT, Store, StoreOptions, TreeId, View};
use reeve_random::SplitMix64;

const TREE: TreeId = TreeId::Keys;

/// A record's key, inline part, blob and live flag.
type OwnedRecord = (Vec<u8>, Vec<u8>, Option<Vec<u8>>, bool);

fn records(view: &impl View) -> Vec<OwnedRecord> {
    let (mut cursor, mut all) = (view.cursor(TREE), Vec::new());
    while let Some(entry) = cursor.next().unwrap() {
        let (key, record) = (entry.key().unwrap().to_vec(), entry.record());
        let blob = record.blob().unwrap().map(<[u8]>::to_vec);
        all.push((key, record.inline().to_vec(), blob, record.live()));
    }
    all
}

fn leaves(store: &Store) -> u64 {
    store.count_leaves(TREE, &[], None, u64::MAX).unwrap()
}

fn random_record(number: u64, random: &mut SplitMix64) -> OwnedRecord {
    let mut key = format!("/registry/{number:06}").into_bytes();
    if number.is_multiple_of(97) {
        key.resize(KEY_INLINE_LIMIT + (number % 2) as usize, b'x');
    }
    let inline = vec![(random.draw() % 256) as u8; (random.draw() % 80) as usize];
    let blob = random
        .draw()
        .is_multiple_of(60)
        .then(|| vec![7; (random.draw() % 9000) as usize]);
    (key, inline, blob, random.draw().is_multiple_of(2))
}

/// Empties the queue, and returns the number of descents.
fn drain(store: &mut Store, queue: &mut InsertQueue) -> u64 {
    let mut descents = 0;
    while !queue.is_empty() {
        store.insert_queued(TREE, queue).unwrap();
        descents += 1;
    }
    descents
}

#[test]
fn queued_and_single_insertions_build_the_same_tree() {
    for seed in 0..8 {
        let (mut random, mut queue) = (SplitMix64::new(seed), InsertQueue::default());
        let [mut single, mut queued] = [(); 2].map(|()| {
            let mut store = Store::in_memory(StoreOptions::default());
            store.root.has_key_prefixes = seed % 2 == 0;
            store
        });
        let reader = queued.reader();
        for round in 1..100 {
            let published = records(&queued);
            let mut number = random.draw() % (30 * round);
            for _ in 0..random.draw() % 300 {
                number = match random.draw() % 20 {
                    0 => number.saturating_sub(random.draw() % 3),
                    1 => number + 5,
                    _ => number + 1,
                };
                let (key, inline, blob, live) = random_record(number, &mut random);
                let blob = blob.as_deref();
                single.insert(TREE, &key, &inline, blob, live).unwrap();
                queue.push(&key, |bytes| bytes.extend(&inline), blob, live);
            }
            drain(&mut queued, &mut queue);
            assert!(records(&reader.view()) == published, "seed {seed}");
            assert!(records(&queued) == records(&single), "seed {seed}");
            assert_eq!(leaves(&queued), leaves(&single), "seed {seed}");
            queued.verify().unwrap();
            single.publish();
            queued.publish();
        }
    }
}

#[test]
fn adjacent_records_share_a_descent() {
    let mut store = Store::in_memory(StoreOptions::default());
    let mut queue = InsertQueue::default();
    // The first pass appends the records, and the second replaces them.
    for live in [true, false] {
        for number in 0..10_000_u64 {
            queue.push(&number.to_be_bytes(), |bytes| bytes.push(1), None, live);
        }
        assert!(drain(&mut store, &mut queue) <= 2 * leaves(&store));
        let count = store.count_live(TREE, &[], None).unwrap();
        assert_eq!(count, 10_000 * u64::from(live));
    }
}
