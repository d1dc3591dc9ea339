//! A member that deletes in the background must be indistinguishable from the model, and from a member that applies in order.

use super::member::{Backing, Conditions, Overtaking};
use super::{Driver, operations, seed};
use crate::command::{Body, Header, Interval, ValueEncoding};
use crate::mvcc::{ResponseMode, WatchScan};
use std::collections::BTreeMap;

/// The number of rounds before the store migrates to the large-store layout.
const SMALL_LAYOUT_ROUNDS: u64 = 5;

fn drive(seed: u64, rounds: u64, keys: usize, conditions: Conditions) {
    println!("seed {seed}");
    let mut driver = Driver::new(seed, keys, 200, conditions);
    let mut overtaking = Overtaking::default();
    let (mut responses, mut digests) = (BTreeMap::new(), BTreeMap::new());
    let large_store_keys = std::mem::replace(&mut driver.member.large_store_keys, u64::MAX);
    for round in 0..SMALL_LAYOUT_ROUNDS + rounds.max(4) {
        if round == SMALL_LAYOUT_ROUNDS {
            driver.member.large_store_keys = large_store_keys;
        }
        // Refill the store first, so that the deletes span several batches.
        for number in 0..keys + 100 {
            let body = if number < keys {
                Body::Put(driver.generator.put())
            } else {
                driver.generator.body(&driver.model, 50)
            };
            let command = driver
                .encoder
                .encode_as(&Header::default(), &body, ValueEncoding::Compressed)
                .unwrap();
            drop(driver.follower.execute(&command, ResponseMode::Unwanted));
            let state = driver.follower.state();
            responses.insert(state.applied_index, driver.model.execute(&body));
            digests.insert(state.applied_index, state.digest);
            overtaking.execute(&mut driver.member, &command);
            if let Some(delete) = &overtaking.delete {
                check_reads(&mut driver, delete.revision());
            }
        }
        overtaking.finish(&mut driver.member);
        assert_eq!(driver.member.state(), driver.follower.state());
        assert_eq!(driver.member.hash(), driver.follower.hash());
        driver.watch();
    }
    for (index, response) in &responses {
        assert_eq!(
            overtaking.responses.get(index),
            Some(response),
            "entry {index}"
        );
        assert_eq!(
            overtaking.digests.get(index),
            digests.get(index),
            "entry {index}"
        );
    }
    driver.check_no_dead_rows();
    driver.member.store.verify().unwrap();
    assert!(overtaking.count > 0, "no command overtook a delete");
}

/// Checks every kind of read while the delete at `revision` is unfinished.
fn check_reads(driver: &mut Driver, revision: i64) {
    for at in [0, revision - 1, revision] {
        for _ in 0..4 {
            let mut request = driver.generator.range(&driver.model);
            request.revision = at;
            driver.read(request);
        }
    }
    driver.range();
    driver.read_only_txn();
    driver.lease_keys();
    let scan = WatchScan::new(Interval::From(&[]), revision - 1, i64::MAX, usize::MAX);
    let summary = driver.member.scan(scan, &mut |event, _| {
        assert!(event.revision.main < revision)
    });
    assert_eq!(summary.unwrap().next, revision);
}

#[test]
fn in_the_smallest_slices() {
    let conditions = Conditions {
        faults_one_in: 10,
        budget: 4,
        compaction_one_in: 3,
        backing: Backing::Memory,
    };
    drive(seed() + 50, operations(5) / 160, 60, conditions);
}

#[test]
fn in_a_file_with_a_small_cache() {
    let backing = Backing::File {
        cache_pages: 48,
        checkpoint_one_in: 10,
    };
    let conditions = Conditions {
        faults_one_in: 0,
        budget: 30,
        compaction_one_in: 3,
        backing,
    };
    drive(seed() + 51, (operations(5) / 800).max(10), 700, conditions);
}
