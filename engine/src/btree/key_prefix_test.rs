//! Tests of prefix compression: the space that it saves, and keys that do not share a leaf's prefix.

use super::{Store, StoreOptions, TreeId, View};
use crate::pages::cell::CAPACITY;
use crate::pages::key_prefix::MovedCell;
use crate::pages::node::Node;
use reeve_random::SplitMix64;
use std::collections::BTreeMap;

fn store(is_large: bool) -> Store {
    let mut store = Store::in_memory(StoreOptions::default());
    if is_large {
        make_large(&mut store);
    }
    store
}

fn make_large(store: &mut Store) {
    store
        .insert(TreeId::Facts, b"any", b"", None, true)
        .unwrap();
}

fn put(store: &mut Store, key: &[u8], inline: &[u8]) {
    store.insert(TreeId::Keys, key, inline, None, true).unwrap();
}

/// Verifies the store and returns the number of leaves of `keys`.
fn leaves(store: &Store) -> u64 {
    store.verify().unwrap();
    store
        .count_leaves(TreeId::Keys, &[], None, u64::MAX)
        .unwrap()
}

fn numbered(number: u32) -> Vec<u8> {
    format!("{number:064}").into_bytes()
}

#[test]
fn prefix_compression_needs_a_large_store_or_a_packed_value() {
    let mut packed = store(false);
    packed.note_packed_value();
    let stores = [(store(false), false), (store(true), true), (packed, true)];
    let [small, large, packed] = stores.map(|(mut store, has_key_prefixes)| {
        (0..20_000).for_each(|number| put(&mut store, &numbered(number), b"row"));
        assert_eq!(store.root.has_key_prefixes, has_key_prefixes);
        leaves(&store)
    });
    assert_eq!(packed, large);
    // A cell and its slot take 80 bytes without prefix compression, and 19 bytes with it.
    assert_eq!(small, 20_000_u64.div_ceil(CAPACITY as u64 / 80));
    assert!(
        large <= 20_000 * 21 / CAPACITY as u64,
        "too many leaves: {large}"
    );
}

#[test]
fn keys_outside_the_prefix_of_a_full_leaf_do_not_get_a_page_each() {
    for key_prefix in [vec![b'm'; 60], [&[b'm'][..], &[0xff; 59]].concat()] {
        let mut store = store(true);
        for number in 0..500_u16 {
            put(
                &mut store,
                &[&key_prefix[..], &number.to_be_bytes()].concat(),
                b"",
            );
        }
        assert_eq!(leaves(&store), 1);
        for distance in (1..=100).rev() {
            put(&mut store, &[b'm' + distance], b"");
            put(&mut store, &[b'm' - distance], b"");
        }
        assert_eq!(leaves(&store), 3);
    }
}

#[test]
fn leaves_are_merged_after_their_rows_shrink() {
    let mut store = store(false);
    (0..20_000).for_each(|number| put(&mut store, &numbered(number), &[7; 60]));
    let before = leaves(&store);
    make_large(&mut store);
    for key in (0..20_000).map(numbered) {
        put(&mut store, &key, b"row");
        store.pack(TreeId::Keys, &key).unwrap();
    }
    assert!(
        leaves(&store) * 4 < before,
        "{} of {before} leaves remain",
        leaves(&store)
    );
    assert_eq!(store.count_live(TreeId::Keys, &[], None).unwrap(), 20_000);
}

/// A key that consists of a repeated byte, to a random length, and a short suffix. Such keys share long prefixes, and some need
/// overflow pages.
fn related_key(random: &mut SplitMix64) -> Vec<u8> {
    let filler = [0, b'k', 0xff][(random.draw() % 3) as usize];
    let length = match random.draw() % 40 {
        0 => random.draw() % 300,
        1 => 1020 + random.draw() % 8,
        rest => [10, 63, 64, 70][rest as usize % 4],
    };
    let mut key = vec![filler; length as usize];
    for _ in 0..random.draw() % 4 {
        key.push([0, 1, 2, b'a', b'k', b'z', 0xfd, 0xfe, 0xff][(random.draw() % 9) as usize]);
    }
    key
}

#[test]
fn keys_with_common_prefixes_match_a_model() {
    for seed in 0..6 {
        let (mut random, mut store) = (SplitMix64::new(seed), store(true));
        let mut model = BTreeMap::new();
        for step in 0..30_000 {
            let key = related_key(&mut random);
            let is_growing = step / 5000 % 2 == 0;
            let next = model
                .range(key.clone()..)
                .next()
                .map(|(key, _): (&Vec<u8>, _)| key.clone());
            match (random.draw() % 10, next) {
                (0, Some(next)) => store.pack(TreeId::Keys, &next).unwrap(),
                (1..8, Some(next)) if !is_growing => {
                    assert!(store.remove(TreeId::Keys, &next).unwrap());
                    model.remove(&next);
                }
                _ => {
                    let longest = [4, 40, 2000][seed as usize % 3];
                    let row = vec![step as u8; (random.draw() % longest) as usize];
                    put(&mut store, &key, &row);
                    model.insert(key.clone(), row);
                }
            }
            let found = store.get(TreeId::Keys, &key).unwrap();
            assert_eq!(
                found.map(|record| record.inline()),
                model.get(&key).map(|inline| &inline[..])
            );
            if step % 1000 == 999 {
                store.publish();
                store.verify().unwrap();
                let mut cursor = store.cursor(TreeId::Keys);
                for key in model.keys() {
                    assert_eq!(cursor.next().unwrap().unwrap().key().unwrap(), &key[..]);
                }
                assert!(cursor.next().unwrap().is_none());
            }
        }
    }
}

/// A corrupt file may have prefix-compressed leaves without the feature flag.
#[test]
fn compressed_leaves_split_without_the_feature_flag() {
    let mut store = store(true);
    (0..2000).for_each(|number| put(&mut store, &numbered(2 * number), b""));
    store.remove(TreeId::Facts, b"any").unwrap();
    store.root.has_key_prefixes = false;
    (0..2000).for_each(|number| put(&mut store, &numbered(2 * number + 1), b""));
    assert!(leaves(&store) > 1);
}

/// A corrupt file may have leaves that are each valid, but whose key ranges overlap.
#[test]
fn leaves_that_are_not_in_order_are_not_merged() {
    let mut store = store(true);
    (0..10).for_each(|number| put(&mut store, &numbered(number), &[7; 1000]));
    (1..8).for_each(|number| put(&mut store, &numbered(number), b""));
    assert_eq!(leaves(&store), 2);
    let root = *store.root.tree(TreeId::Keys);
    let mut editor = store.editor(TreeId::Keys);
    let left = editor.edit(root.reference.page).child(0).page;
    let mut left = editor.edit(left);
    let old = *left.node().page();
    let first = Node::new(&old).unwrap().moved_cell(0);
    let stray = MovedCell::whole(&[0, 1, 0, 0, 0, b'z'], true);
    left.rebuild(&[], [first, stray].into_iter());
    store.pack(TreeId::Keys, &numbered(9)).unwrap();
    assert!(store.verify().is_err());
}
