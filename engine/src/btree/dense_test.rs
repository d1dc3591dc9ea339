//! Tests of the dense layout of the key indexes.

use super::{RepackTask, Store, StoreOptions, TreeId, View};
use crate::btree::DENSE_LAYOUT_FORMAT;
use crate::pages::cell::CAPACITY;
use reeve_random::SplitMix64;
use std::collections::BTreeMap;

fn store(format: u64) -> Store {
    let mut store = Store::in_memory(StoreOptions::default());
    store.allow_format(format);
    store
}

fn put(store: &mut Store, key: &[u8], inline: &[u8]) {
    store.insert(TreeId::Keys, key, inline, None, true).unwrap();
}

fn pages(store: &Store) -> u64 {
    let stats = store.verify().unwrap();
    stats.tree_pages + stats.run_pages
}

fn repack(store: &mut Store) {
    let mut task = RepackTask::default();
    while !task.step(store, 7).unwrap() {
        store.publish();
    }
}

#[test]
fn leaves_are_well_filled_in_any_order_of_insertion() {
    const KEYS: u64 = 40_000;
    type Order = fn(u64) -> u64;
    let orders: [(&str, Order); 5] = [
        ("ascending", |number| number),
        ("descending", |number| KEYS - number),
        ("nearly ascending", |number| number ^ 7),
        ("interleaved", |number| number % 10 * KEYS + number),
        ("random", |number| SplitMix64::new(number).draw()),
    ];
    for (name, order) in orders {
        let mut store = store(DENSE_LAYOUT_FORMAT);
        for number in 0..KEYS {
            put(&mut store, &order(number).to_be_bytes(), &[7; 40]);
        }
        let stats = store.verify().unwrap();
        let percent = stats.leaf_bytes * 100 / (stats.leaves * CAPACITY as u64);
        assert!(percent >= 77, "{name}: {percent} %");
    }
}

#[test]
fn repacking_reaches_the_size_of_a_copy() {
    for length in [16, 200, 1025, 4096] {
        let key = |number: u64| format!("{number:0length$}").into_bytes();
        let (mut old, mut copy) = (store(1), store(DENSE_LAYOUT_FORMAT));
        for number in 0..5000 {
            put(&mut old, &key(number * 2003 % 5000), b"row");
            put(&mut copy, &key(number), b"row");
        }
        let before = pages(&old);
        repack(&mut old);
        assert_eq!(pages(&old), before, "the layout must first be allowed");
        old.allow_format(DENSE_LAYOUT_FORMAT);
        repack(&mut old);
        let (repacked, copied) = (pages(&old), pages(&copy));
        assert!(
            repacked < before && repacked <= copied * 5 / 4 + before / 100,
            "{length} bytes: {before} pages, {repacked} repacked, {copied} copied"
        );
        assert_eq!(old.count_live(TreeId::Keys, &[], None).unwrap(), 5000);
    }
}

/// Keys with common prefixes around each limit, and with suffixes that make some of them need a run or most of a leaf.
fn related_key(random: &mut SplitMix64) -> Vec<u8> {
    let mut pick = |from: &[usize]| from[random.draw() as usize % from.len()];
    let filler = pick(&[0, 0x6b, 0xff]) as u8;
    let mut key = vec![filler; pick(&[3, 64, 251, 254, 257, 1022, 3000, 5997])];
    for _ in 0..pick(&[0, 1, 2, 3, 3, 3]) {
        key.push(pick(&[0, 1, 2, 0x61, 0x6b, 0x7a, 0xfd, 0xfe, 0xff]) as u8);
    }
    if pick(&[0, 0, 0, 0, 0, 0, 0, 1]) == 1 {
        key.resize(key.len() + pick(&[800, 2900, 5000, 9000]), b'x');
    }
    key
}

#[test]
fn long_keys_match_a_model_across_a_change_of_layout() {
    for seed in 0..6 {
        let (mut random, mut store) = (SplitMix64::new(seed), store(5));
        let mut model: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
        for step in 0..4000 {
            if step == seed % 2 * 900 {
                store.allow_format(DENSE_LAYOUT_FORMAT);
            }
            let key = related_key(&mut random);
            let is_growing = step / 1500 % 2 == 0;
            let next = model
                .range(key.clone()..)
                .next()
                .map(|(key, _)| key.clone());
            match (random.draw() % 10, next) {
                (0, Some(next)) => store.pack(TreeId::Keys, &next).unwrap(),
                (1..7, Some(next)) if !is_growing => {
                    assert!(store.remove(TreeId::Keys, &next).unwrap());
                    model.remove(&next);
                }
                _ => {
                    let longest = [4, 100, 2049][seed as usize % 3];
                    let row = vec![step as u8; (random.draw() % longest) as usize];
                    put(&mut store, &key, &row);
                    model.insert(key.clone(), row);
                }
            }
            let found = store.get(TreeId::Keys, &key).unwrap();
            let expected = model.get(&key).map(Vec::as_slice);
            assert_eq!(found.map(|record| record.inline()), expected);
            if step % 1200 == 1199 {
                repack(&mut store);
            }
            if step % 500 == 499 {
                store.publish();
                assert_eq!(store.verify().unwrap().live, model.len() as u64);
                let mut cursor = store.cursor(TreeId::Keys);
                for (key, row) in &model {
                    let entry = cursor.next().unwrap().unwrap();
                    assert!(*entry.key().unwrap() == key[..] && entry.record().inline() == row);
                }
            }
        }
    }
}
