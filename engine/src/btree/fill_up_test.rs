//! Tests that removing history records in order leaves full leaves and does not affect the other records.

use super::{Store, StoreOptions, TreeId, View};
use crate::pages::cell::CAPACITY;
use reeve_random::SplitMix64;
use std::collections::BTreeMap;

type Model = BTreeMap<Vec<u8>, (Vec<u8>, bool)>;

fn filled(model: &Model, compresses_prefixes: bool) -> Store {
    let mut store = Store::in_memory(StoreOptions::default());
    if compresses_prefixes {
        let inserted = store.insert(TreeId::Facts, b"any", b"", None, true);
        inserted.unwrap();
    }
    for (key, (blob, live)) in model {
        let inserted = store.insert(TreeId::Revisions, key, b"", Some(blob), *live);
        inserted.unwrap();
    }
    store.publish();
    store
}

/// Removes the given percentage of the records.
fn sweep(store: &mut Store, model: &mut Model, percent: u64, random: &mut SplitMix64) {
    model.retain(|key, _| {
        if random.draw().is_multiple_of(50) {
            store.publish();
        }
        random.draw() % 100 >= percent || !store.remove(TreeId::Revisions, key).unwrap()
    });
}

fn check(view: &impl View, model: &Model) {
    let mut cursor = view.cursor(TreeId::Revisions);
    let mut live_count = 0;
    for (key, (blob, live)) in model {
        assert_eq!(&*cursor.next().unwrap().unwrap().key().unwrap(), &key[..]);
        let found = view.get(TreeId::Revisions, key).unwrap().unwrap();
        assert_eq!(found.blob().unwrap(), Some(&blob[..]));
        let before = view.count_live(TreeId::Revisions, &[], Some(key));
        assert_eq!(before.unwrap(), live_count);
        live_count += u64::from(*live);
    }
    assert!(cursor.next().unwrap().is_none());
}

#[test]
fn leaves_stay_full_after_removing_any_share_of_records() {
    let mut random = SplitMix64::new(1);
    for (percent, compresses_prefixes) in [(10, false), (30, true), (45, false), (60, true)] {
        let key = |main: u64| [main.to_be_bytes(), [0; 8]].concat();
        let rows = (0..20_000).map(|main| (key(main), (vec![7; 330], false)));
        let mut model: Model = rows.collect();
        let mut store = filled(&model, compresses_prefixes);
        sweep(&mut store, &mut model, percent, &mut random);
        check(&store, &model);
        let stats = store.verify().unwrap();
        let full = stats.leaf_bytes * 100 / (stats.leaves * CAPACITY as u64);
        assert!(
            full >= 92,
            "leaves are {full}% full after removing {percent}%"
        );
    }
}

#[test]
fn a_sweep_preserves_other_records_and_earlier_roots() {
    for seed in 0..12 {
        let random = &mut SplitMix64::new(seed);
        let mut model = Model::new();
        for number in 0..2500_u64 {
            // Neighbouring keys share prefixes of varying length, and some keys and values have overflow pages.
            let shared = [0, 3, 70, 900, 1100][(number / 40 * (seed + 1) % 5) as usize];
            let key = [
                &(number / 40).to_be_bytes()[..],
                &vec![b'k'; shared],
                &number.to_be_bytes(),
            ];
            let max_length = [20, 400, 400, 3000, 9000][(random.draw() % 5) as usize];
            let blob = vec![number as u8; (random.draw() % max_length) as usize];
            model.insert(key.concat(), (blob, random.draw().is_multiple_of(2)));
        }
        let mut store = filled(&model, seed % 2 == 0);
        let (reader, before) = (store.reader(), model.clone());
        let view = reader.view();
        for percent in [20, 50, 10, 90] {
            sweep(&mut store, &mut model, percent, random);
            store.verify().unwrap();
            check(&store, &model);
        }
        check(&view, &before);
    }
}
