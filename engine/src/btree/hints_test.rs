//! Compares the writer's shortcuts (hints, interleaved searches and appends) with an ordered map.

use super::hints::SearchedTree;
use super::interleaved::INTERLEAVED_KEYS;
use super::view::sealed::Rooted;
use super::{Store, StoreOptions, TreeId, View};
use reeve_random::SplitMix64;
use std::collections::BTreeMap;

/// The inline part, the blob and the live flag of each record.
type Model = BTreeMap<Vec<u8>, (Vec<u8>, Option<Vec<u8>>, bool)>;

fn new_store() -> Store {
    let mut store = Store::in_memory(StoreOptions::default());
    store.allow_format(super::DENSE_LAYOUT_FORMAT);
    store
}

fn insert(store: &mut Store, model: &mut Model, (tree, key): (TreeId, &[u8]), random: u64) {
    let inline = vec![random as u8; (random >> 8) as usize % 600];
    let blob_bytes = [0, 1, 300, 3600, 9000][(random >> 24) as usize % 5];
    let blob = (random >> 32)
        .is_multiple_of(4)
        .then(|| vec![1; blob_bytes]);
    let live = random >> 40 & 1 == 1;
    store
        .insert(tree, key, &inline, blob.as_deref(), live)
        .unwrap();
    model.insert(key.to_vec(), (inline, blob, live));
}

fn check_get(view: &impl View, model: &Model, tree: TreeId, key: &[u8]) {
    let found = view.get(tree, key).unwrap().map(|record| {
        let blob = record.blob().unwrap().map(<[u8]>::to_vec);
        (record.inline().to_vec(), blob, record.live())
    });
    assert_eq!(found.as_ref(), model.get(key));
}

/// Checks the structure and the counts, and reads every record through a reader, which uses no hints.
fn check_all(store: &mut Store, model: &Model, tree: TreeId) {
    assert_eq!(store.verify().unwrap().records, model.len() as u64);
    store.publish();
    let reader = store.reader();
    for key in model.keys() {
        check_get(&reader.view(), model, tree, key);
    }
}

/// The keys of a group are close together, so that its writes split, merge and shift the leaves that its hints refer to.
#[test]
fn outdated_hints_change_no_result() {
    for padding in [0, 40, 900, 7000] {
        let (mut store, mut model) = (new_store(), Model::new());
        let mut random = SplitMix64::new(padding as u64);
        let key = |number: u64| {
            let padding = "-".repeat(padding * usize::from(number % 64 < 48));
            format!("{:02}{padding}{:02}", number / 64, number % 64).into_bytes()
        };
        for group in 0..600 {
            let first = random.draw() % 1500;
            let keys = [(); INTERLEAVED_KEYS].map(|()| key(first + random.draw() % 40));
            store.prepare_keys(TreeId::Keys, &keys.each_ref().map(Vec::as_slice));
            let removals = [1, 7][group / 150 % 2];
            for key in &keys {
                if random.draw().is_multiple_of(2) {
                    check_get(&store, &model, TreeId::Keys, key);
                }
                if random.draw() % 8 < removals {
                    let was_removed = store.remove(TreeId::Keys, key).unwrap();
                    assert_eq!(was_removed, model.remove(key).is_some());
                } else {
                    insert(&mut store, &mut model, (TreeId::Keys, key), random.draw());
                }
            }
            for key in &keys {
                check_get(&store, &model, TreeId::Keys, key);
            }
            match group % 50 {
                49 => check_all(&mut store, &model, TreeId::Keys),
                step if step % 3 == 0 => store.publish(),
                _ => {}
            }
        }
    }
}

/// A wrong hint only costs time, so no other test would notice that the searches have stopped working.
#[test]
fn interleaved_and_single_searches_leave_the_same_hints() {
    let (mut store, mut model) = (new_store(), Model::new());
    let keys: Vec<_> = (0..5000).map(|number| format!("k/{number:04}")).collect();
    for key in &keys {
        let key = (TreeId::Keys, key.as_bytes());
        insert(&mut store, &mut model, key, 500 << 8);
    }
    let (root, tree) = (store.tree_root(TreeId::Keys), TreeId::Keys as u8);
    assert_eq!(root.level, 2);
    for key in keys.iter().map(String::as_bytes) {
        assert_eq!(store.hints.get(tree, key), None);
        store.prepare_keys(TreeId::Keys, &[b"other", key]);
        let (hint, pages) = (store.hints.get(tree, key).unwrap(), store.pages());
        let page_of = |reference: &_| pages.page(reference).ok();
        let searched = SearchedTree {
            pages: &pages,
            root: &root,
            id: tree,
        };
        let hinted = hint.follow(searched, key, page_of, |_, _| {});
        assert!(hinted.unwrap().position.found.is_ok());
        let single = super::hints::Hints::default();
        single.find(searched, key).unwrap();
        assert_eq!(single.get(tree, key), Some(hint));
    }
}

/// Appends alternate with everything that changes or freezes the path to the last leaf.
#[test]
fn appends_survive_other_changes_of_their_tree() {
    let (mut store, mut model, tree) = (new_store(), Model::new(), TreeId::Revisions);
    let (mut random, mut last) = (SplitMix64::new(3), 100_u64);
    for step in 0..20_000 {
        let recent = (last - random.draw() % 30).to_be_bytes();
        match random.draw() % 16 {
            0 => store.publish(),
            1 => insert(&mut store, &mut model, (tree, &recent), random.draw()),
            2 => {
                for _ in 0..random.draw() % 20 {
                    if let Some((key, _)) = model.pop_last() {
                        assert!(store.remove(tree, &key).unwrap());
                    }
                }
            }
            _ => {
                last += 1;
                let key = last.to_be_bytes();
                insert(&mut store, &mut model, (tree, &key), random.draw());
            }
        }
        check_get(&store, &model, tree, &recent);
        if step % 2000 == 1999 {
            check_all(&mut store, &model, tree);
        }
    }
}
