//! Tests that membership rows round-trip, and that corrupt ones are rejected.

use super::{
    AgreedVersion, MemberRecord, MemberTable, load_downgrade, remove_member, save_member,
    save_version, set_attributes, set_downgrade, set_version,
};
use crate::btree::{Store, StoreOptions};
use crate::command::{ClusterVersion, Downgrade, MemberAttributes};
use crate::rows::Refusal;

fn record(id: u64) -> MemberRecord {
    MemberRecord {
        id,
        name: format!("m{id}"),
        peer_urls: vec![
            format!("http://127.0.0.1:{id}"),
            "http://[::1]:1".to_owned(),
        ],
        client_urls: vec![],
        learner: id.is_multiple_of(2),
        format: 0,
    }
}

fn store() -> Store {
    Store::in_memory(StoreOptions::default())
}

#[test]
fn rows_round_trip() {
    let mut store = store();
    assert_eq!(MemberTable::load(&store).unwrap(), MemberTable::default());
    for id in [1, 2, u64::MAX] {
        save_member(&mut store, &record(id)).unwrap();
    }
    let version = AgreedVersion {
        format: 300,
        text: "3.7.0".to_owned(),
    };
    save_version(&mut store, &version).unwrap();
    for _ in 0..2 {
        remove_member(&mut store, 2).unwrap();
    }
    let table = MemberTable::load(&store).unwrap();
    let ids: Vec<u64> = table.members.keys().copied().collect();
    assert_eq!(ids, [1, u64::MAX]);
    assert_eq!(table.members[&1], record(1));
    assert_eq!(table.removed.iter().copied().collect::<Vec<_>>(), [2]);
    assert_eq!(table.version, Some(version));
}

#[test]
fn publishing_attributes_leaves_other_fields_unchanged() {
    let mut store = store();
    save_member(&mut store, &record(2)).unwrap();
    let mut attributes = MemberAttributes {
        member: 2,
        name: b"new",
        client_urls: b"http://a:1\nhttp://b:1",
        format: 1,
    };
    let expected = MemberRecord {
        name: "new".to_owned(),
        client_urls: vec!["http://a:1".to_owned(), "http://b:1".to_owned()],
        format: 1,
        ..record(2)
    };
    let result = set_attributes(&mut store, &attributes).unwrap();
    assert_eq!(result, Ok(expected.clone()));
    assert_eq!(MemberTable::load(&store).unwrap().members[&2], expected);
    attributes.member = 3;
    let result = set_attributes(&mut store, &attributes).unwrap();
    assert_eq!(result, Err(Refusal::MemberNotFound));
    assert_eq!(MemberTable::load(&store).unwrap().members.len(), 1);
}

#[test]
fn the_cluster_version_is_never_lowered() {
    let mut store = store();
    let mut set = |format, version| {
        let version = ClusterVersion {
            version,
            format,
            jump_floor: 0,
        };
        set_version(&mut store, &version).unwrap().format
    };
    assert_eq!(set(1, b"3.7.0"), 1);
    assert_eq!(set(3, b"3.7.0"), 3);
    assert_eq!(set(2, b"3.7.0"), 3);
}

#[test]
fn a_downgrade_is_stored_until_it_ends() {
    let mut store = store();
    let before = MemberTable::load(&store).unwrap();
    for target in ["", "3.6.0", "3.6.0", "", ""] {
        let expected = (!target.is_empty()).then(|| target.to_owned());
        let downgrade = Downgrade {
            target: target.as_bytes(),
        };
        assert_eq!(set_downgrade(&mut store, &downgrade).unwrap(), expected);
        assert_eq!(load_downgrade(&store).unwrap(), expected);
        // Loading the member table skips the downgrade row.
        assert_eq!(MemberTable::load(&store).unwrap(), before);
    }
}

#[test]
fn corrupt_records_are_rejected_without_a_panic() {
    let bytes = record(7).to_bytes();
    assert_eq!(MemberRecord::from_bytes(7, &bytes), Some(record(7)));
    for length in 0..bytes.len() {
        assert_eq!(MemberRecord::from_bytes(7, &bytes[..length]), None);
    }
    let mut longer = bytes.clone();
    longer.push(0);
    assert_eq!(MemberRecord::from_bytes(7, &longer), None);
    for at in 0..bytes.len() {
        for bit in 0..8 {
            let mut corrupt = bytes.clone();
            corrupt[at] ^= 1 << bit;
            let _ = MemberRecord::from_bytes(7, &corrupt);
        }
    }
}
