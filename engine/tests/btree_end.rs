//! Tests dropping a store while readers still use it.
#![allow(clippy::unwrap_used, clippy::expect_used, dead_code)]

use crate::btree_support::Value;
use crate::btree_support::rig::Rig;
use reeve_engine::btree::{TreeId, View};

fn key(number: u32) -> Vec<u8> {
    format!("{number:08}").into_bytes()
}

/// A node that fails drops the store on the node's thread, while other threads may still be building responses from it.
#[test]
fn a_view_stays_readable_after_a_checkpoint_and_dropping_the_store() {
    let mut rig = Rig::new(1 << 20);
    let value = |number: u32| Value {
        inline: number.to_le_bytes().repeat(100),
        blob: None,
        live: true,
    };
    for number in 0..1000 {
        rig.insert(&key(number), &value(number)).unwrap();
    }
    rig.store.publish();
    let reader = rig.store.reader();
    let view = reader.view();
    let record = |number: u32| view.get(TreeId::Keys, &key(number)).unwrap().unwrap();
    let records: Vec<_> = (0..1000).map(record).collect();
    rig.checkpoint(1);
    drop(rig);
    // Allocate and fill memory, so that any page buffer that was freed too early is overwritten.
    let filler: Vec<Vec<u8>> = (0..1000).map(|_| vec![0xAA; 8192]).collect();
    for (number, record) in (0..).zip(records) {
        assert_eq!(record.inline(), value(number).inline, "record {number}");
    }
    drop(filler);
}
