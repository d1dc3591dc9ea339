//! Budgets of disk requests for the operations that walk an aged store of which nothing is in memory.
//!
//! A cloud volume limits the requests per second, and each wait in sequence costs its latency. The counts are deterministic. The
//! budgets are about a quarter above them, and `--nocapture` prints them.
#![allow(clippy::unwrap_used)]
#![allow(clippy::print_stdout, reason = "shows the counts behind a budget")]

mod member;
mod operations;
mod queues;
mod volume;

use member::{AMPLE_MEMORY, Member, Shape, aged_store, key};
use operations::{Operation, list};
use reeve_engine::command::RangeRequest;
use reeve_engine::pages::PAGE_BYTES;

/// Values that share a leaf, that are split across leaves, and that have overflow pages.
#[rustfmt::skip]
const SHAPES: [Shape; 3] = [
    Shape { keys: 12_000, value_bytes: 40, has_large_store_layout: true },
    Shape { keys: 4000, value_bytes: 2200, has_large_store_layout: false },
    Shape { keys: 600, value_bytes: 20_000, has_large_store_layout: false },
];

/// The most requests and waits, for each of [`SHAPES`].
#[rustfmt::skip]
const BUDGETS: [(Operation, [(u64, u64); 3]); 15] = [
    (Operation::Start,                 [(60, 9), (130, 16), (100, 14)]),
    (Operation::ListDuringWarmUp,      [(130, 50), (140, 40), (120, 25)]),
    (Operation::List,                  [(1150, 250), (2070, 110), (1130, 45)]),
    (Operation::ListOldRevision,       [(1230, 410), (2300, 440), (1280, 170)]),
    (Operation::ListKeysBackward,      [(390, 35), (110, 18), (10, 8)]),
    (Operation::SortByValue,           [(1180, 300), (2210, 240), (1230, 85)]),
    (Operation::DeleteRange,           [(260, 55), (75, 25), (13, 11)]),
    (Operation::DeleteRangeWithPrevKv, [(890, 170), (1550, 75), (630, 30)]),
    (Operation::RevokeLease,           [(400, 60), (95, 30), (13, 11)]),
    (Operation::WatchCatchUp,          [(15, 9), (35, 18), (130, 14)]),
    (Operation::Defragment,            [(330, 160), (260, 90), (230, 26)]),
    (Operation::Hash,                  [(510, 220), (290, 95), (620, 115)]),
    (Operation::HashKv,                [(95, 35), (290, 75), (630, 120)]),
    (Operation::Backup,                [(90, 30), (590, 200), (670, 125)]),
    (Operation::Snapshot,              [(330, 140), (260, 75), (590, 105)]),
];

fn check_budgets(shape: usize) {
    let device = aged_store(SHAPES[shape]);
    let used_bytes = Member::reboot(&device, AMPLE_MEMORY).store.used_bytes();
    let mut exceeded = Vec::new();
    for (operation, budgets) in BUDGETS {
        let memory = match operation {
            Operation::Start | Operation::ListDuringWarmUp => AMPLE_MEMORY,
            // In a store that fits, reading whole extents would hide loads that are not batched.
            _ => used_bytes - 1,
        };
        let mut member = Member::reboot(&device, memory);
        operation.run(&mut member);

        let counts = member.take_counts();
        println!("shape {shape}, {operation:?}: {counts:?}");
        let (requests, waits) = budgets[shape];
        if !(1..=requests).contains(&counts.requests) || counts.waits > waits {
            exceeded.push((operation, counts));
        }
    }
    assert!(exceeded.is_empty(), "{exceeded:?}");
}

#[test]
fn walks_over_small_values_keep_their_budgets() {
    check_budgets(0);
}

#[test]
fn walks_over_split_values_keep_their_budgets() {
    check_budgets(1);
}

#[test]
fn walks_over_large_values_keep_their_budgets() {
    check_budgets(2);
}

#[test]
fn a_get_reads_only_its_pages_in_one_request_for_each_dependent_step() {
    // The overflow pages of the largest value are known only once its leaf is loaded.
    // The two leaves of a split value load together, but are not always neighbors.
    for (value_bytes, steps, max_requests) in [(500, 1, 32), (6000, 1, 64), (200_000, 2, 96)] {
        let shape = Shape {
            keys: 32,
            value_bytes,
            has_large_store_layout: false,
        };
        let device = aged_store(shape);

        let mut requests = 0;
        for number in 0..shape.keys {
            let member = Member::reboot(&device, AMPLE_MEMORY);
            let get = RangeRequest {
                key: &key(number),
                ..RangeRequest::default()
            };
            list(
                &member,
                RangeRequest {
                    keys_only: true,
                    ..get
                },
            );
            member.take_counts();
            list(&member, get);

            // One more step reads the root of `revisions`.
            let counts = member.take_counts();
            assert!(counts.waits <= steps + 1, "{value_bytes}: {counts:?}");
            assert!(
                counts.pages as usize <= value_bytes / PAGE_BYTES + 8,
                "{value_bytes}: {counts:?}"
            );
            requests += counts.requests - 1;
        }

        println!("{value_bytes} bytes: {requests} requests");
        assert!(requests <= max_requests);
    }
}

#[test]
fn a_snapshot_beyond_memory_reads_large_extents_and_bounded_bytes() {
    let device = aged_store(Shape {
        keys: 12_000,
        ..SHAPES[1]
    });
    let used_bytes = Member::reboot(&device, AMPLE_MEMORY).store.used_bytes();
    let mut member = Member::reboot(&device, used_bytes / 4);
    assert!(member.store.warm_up().is_none());

    Operation::Snapshot.run(&mut member);

    let counts = member.take_counts();
    let bytes = counts.pages * PAGE_BYTES as u64;
    println!("{used_bytes} bytes in use: {counts:?}");
    assert!(bytes / counts.requests >= 100_000);
    assert!(bytes <= used_bytes / 2 * 3);
}

#[test]
fn a_warm_up_reads_every_used_page_once_and_ends_with_its_store() {
    let member = Member::reboot(
        &aged_store(Shape {
            keys: 200,
            ..SHAPES[1]
        }),
        AMPLE_MEMORY,
    );
    let mut warm_up = member.store.warm_up().unwrap();
    while warm_up.remaining_bytes() > 0 {
        assert!((1..=64 << 10).contains(&warm_up.step(64 << 10)));
    }
    member.take_counts();

    assert_eq!(member.store.warm_up().unwrap().step(u64::MAX), 0);
    member.store.verify().unwrap();
    assert_eq!(member.take_counts().requests, 0);

    let mut warm_up = member.store.warm_up().unwrap();
    drop(member);
    warm_up.step(1);
    assert!(warm_up.is_store_closed() && warm_up.remaining_bytes() == 0);
}
