//! Tests the limits on the pages that revocable pins hold.

use super::{Store, StoreOptions, TreeId, View};

/// Replaces a value of a little less than 1 MiB.
fn overwrite(store: &mut Store, round: u8) {
    let blob = vec![round; 1_000_000];
    store
        .insert(TreeId::Keys, b"key", &[round], Some(&blob), true)
        .unwrap();
    store.publish();
}

#[test]
fn only_the_oldest_revocable_pins_are_aborted() {
    let mut store = Store::in_memory(StoreOptions::default());
    store.space().set_cache_bytes(96 << 20);
    let reader = store.reader();
    overwrite(&mut store, 0);
    let firm = reader.pin();
    let mut pins = Vec::new();
    for round in 1..40 {
        overwrite(&mut store, round);
        pins.push((round, reader.pin_revocably()));
        for (pinned_round, pin) in &pins {
            let view = reader.view_pinned(pin);
            let seen =
                view.map(|view| view.get(TreeId::Keys, b"key").unwrap().unwrap().inline()[0]);
            assert_eq!(seen, (round - pinned_round <= 16).then_some(*pinned_round));
        }
        assert!(store.image_bytes() < 21 << 20);
    }
    store.revoke_pins();
    // The pin of the current root holds nothing.
    pins.retain(|(_, pin)| reader.view_pinned(pin).is_some());
    assert_eq!(pins.len(), 1);
    assert!(reader.view_pinned(&firm).is_some());
}

#[test]
fn pins_are_limited_in_the_file_although_memory_is_plentiful() {
    let mut store = Store::in_memory(StoreOptions::default());
    let reader = store.reader();
    let mut pins = Vec::new();
    for round in 0..80 {
        overwrite(&mut store, round);
        pins.push(reader.pin_revocably());
    }
    assert!((60 << 20..68 << 20).contains(&store.kept_bytes()));
}

#[test]
fn one_pin_outlasts_the_removal_of_a_whole_store() {
    let mut store = Store::in_memory(StoreOptions::default());
    let reader = store.reader();
    let blob = vec![0; 1_000_000];
    for key in 0..80 {
        store
            .insert(TreeId::Keys, &[key], &[], Some(&blob), true)
            .unwrap();
    }
    store.publish();
    let pin = reader.pin_revocably();
    for key in 0..80 {
        store.remove(TreeId::Keys, &[key]).unwrap();
        store.publish();
    }
    assert!(reader.view_pinned(&pin).is_some());
}
