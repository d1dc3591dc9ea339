//! A store much larger than memory: page faults are batched, and background faults do not block applying.

use super::{Member, new_device};
use reeve_engine::apply::Applied;
use reeve_engine::command::{
    Body, Compact, Interval, LeaseGrant, Operation, Put, RangeRequest, Txn,
};
use reeve_engine::mvcc::{Budget, HashKvTask, WatchScan, missing_pages};
use reeve_engine::pages::PageAccessError;
use reeve_node::ApplyWait;

const KEYS: u64 = 2000;

/// Keys long enough that a page holds about twenty.
fn key(number: u64) -> Vec<u8> {
    let mut key = format!("{:08}", number.wrapping_mul(2_654_435_761) % 100_000_000).into_bytes();
    key.resize(400, b'.');
    key
}

fn propose(member: &mut Member, numbers: impl Iterator<Item = u64>) {
    for number in numbers {
        member.propose(&Body::Put(Put {
            key: &key(number),
            value: b"value",
            ..Put::default()
        }));
    }
}

fn filled_member() -> Member {
    let mut member = Member::start(&new_device());
    member.settle();
    for first in (0..KEYS).step_by(50) {
        propose(&mut member, first..first + 50);
        member.settle();
    }
    idle_until_flushed(&mut member);
    member
}

/// Lets the member idle until all dirty pages are written.
fn idle_until_flushed(member: &mut Member) {
    for _ in 0..20 {
        member.now_ms += 100;
        member.settle();
    }
    member.turn.results.clear();
}

#[test]
fn page_faults_of_a_batch_are_served_together() {
    let mut member = filled_member();
    let before = member.faults;
    propose(&mut member, (0..KEYS).step_by(40));
    member.settle();
    assert_eq!(member.turn.results.len(), 50);
    let waits = member.faults - before;
    assert!(waits > 0, "expected at least one page fault");
    assert!(waits <= 10, "50 puts blocked on page faults {waits} times");
}

#[test]
fn expired_leases_wait_for_their_keys_together() {
    const LEASES: u64 = 300;
    let mut member = filled_member();
    for number in 0..LEASES {
        let id = number as i64 + 1;
        member.propose(&Body::LeaseGrant(LeaseGrant { id, ttl: 60 }));
        member.propose(&Body::Put(Put {
            key: &key(number * 7 % KEYS),
            lease: id,
            ..Put::default()
        }));
        member.settle();
    }
    idle_until_flushed(&mut member);

    let (waits, pages) = (member.faults, member.faulted_pages);
    member.now_ms += 120_000;
    member.settle();
    assert_eq!(member.turn.leases_expired, LEASES);
    let (waits, pages) = (member.faults - waits, member.faulted_pages - pages);
    assert!(
        pages >= 100 && waits <= pages / 5,
        "{waits} waits for {pages} pages"
    );
}

#[test]
fn a_wait_for_pages_is_reported_until_the_entry_is_applied() {
    let mut member = filled_member();
    assert_eq!(member.node.apply_wait(), None);

    propose(&mut member, 7..8);
    while member.turn.faults.is_empty() {
        member.node.turn(member.now_ms, &mut member.turn).unwrap();
    }
    member.node.turn(member.now_ms, &mut member.turn).unwrap();
    assert_eq!(member.node.apply_wait(), Some(ApplyWait::Pages));

    member.settle();
    assert_eq!(member.node.apply_wait(), None);
}

#[test]
fn pages_are_prefetched_during_the_wal_fsync() {
    let mut member = filled_member();
    // A recent page fault turns the prefetcher on.
    propose(&mut member, 7..8);
    member.settle();
    propose(&mut member, (0..KEYS).step_by(100));
    member.node.turn(member.now_ms, &mut member.turn).unwrap();
    let early = std::mem::take(&mut member.turn.early_faults);
    assert!(
        early.len() > 10,
        "only {} pages were prefetched",
        early.len()
    );
    member.space.load_pages(&early).unwrap();
    let before = member.faults;
    member.settle();
    assert!(member.faults - before <= 2);
}

#[test]
fn a_turn_looks_ahead_by_a_bounded_number_of_rows() {
    let mut member = filled_member();
    propose(&mut member, 7..8);
    member.settle();
    member.turn.results.clear();
    // One missing page, then thousands of rows that are in memory, then many missing pages.
    propose(&mut member, 1050..1051);
    let resident = key(7);
    let get = Operation::Range(RangeRequest {
        key: &resident,
        ..RangeRequest::default()
    });
    for _ in 0..20 {
        member.propose(&Body::Txn(Txn {
            failure: vec![get.clone(); 128],
            ..Txn::default()
        }));
    }
    propose(&mut member, (0..KEYS).step_by(100));
    member.node.turn(member.now_ms, &mut member.turn).unwrap();
    assert_eq!(member.turn.early_faults.len(), 1, "when appending");
    let (waits, pages) = (member.faults, member.faulted_pages);
    while member.faults == waits {
        assert!(member.run_turn());
    }
    assert_eq!(member.faulted_pages - pages, 1, "when applying");
    member.settle();
    assert_eq!(member.turn.results.len(), 41);
}

#[test]
fn startup_returns_the_commands_to_replay_for_prefetching() {
    let device = new_device();
    let mut member = Member::start(&device);
    member.settle();
    for first in (0..KEYS).step_by(50) {
        propose(&mut member, first..first + 50);
        member.settle();
    }
    idle_until_flushed(&mut member);
    propose(&mut member, (0..KEYS).step_by(200));
    member.settle();
    drop(member);
    let mut member = Member::start(&device);
    assert_eq!(member.commands.len(), 10);
    let (reader, mut pages) = (member.node.reader(), 0);
    // A page's children are known only after it is loaded.
    for _ in 0..10 {
        let mut faults = Vec::new();
        for command in &member.commands {
            missing_pages(&reader.view(), command, &mut faults);
        }
        member.space.load_pages(&faults).unwrap();
        pages += faults.len();
    }
    assert!(pages > 10, "only {pages} pages were prefetched");
    member.settle();
}

#[test]
fn compaction_batches_its_page_faults_and_blocks_no_writes() {
    let mut member = filled_member();
    for first in (0..KEYS).step_by(50) {
        propose(&mut member, first..first + 50);
        member.settle();
    }
    idle_until_flushed(&mut member);
    let revision = member.node.state().revision;
    let compact = Body::Compact(Compact {
        revision,
        physical: false,
    });
    member.propose(&compact);
    // Run turns without loading the pages that compaction waits for.
    for _ in 0..1000 {
        member.node.turn(member.now_ms, &mut member.turn).unwrap();
        let faults = std::mem::take(&mut member.turn.faults);
        if !faults.is_empty() {
            member.space.load_pages(&faults).unwrap();
            member.node.pages_arrived();
        }
        if !member.turn.background_faults.is_empty() {
            break;
        }
    }
    let wanted = std::mem::take(&mut member.turn.background_faults);
    assert!(!wanted.is_empty(), "expected compaction to wait for pages");
    assert!(member.node.reclaimed_revision() < revision);
    let put = Body::Put(Put {
        key: b"meanwhile",
        ..Put::default()
    });
    assert!(matches!(member.apply_command(&put), Applied::Put { .. }));
    assert!(member.node.reclaimed_revision() < revision);
    member.space.load_pages(&wanted).unwrap();
    member.node.background_pages_arrived();
    member.settle();
    assert_eq!(member.node.reclaimed_revision(), revision);
    let waits = member.background_faults;
    assert!(
        waits < KEYS / 20,
        "compacting {KEYS} revisions blocked on page faults {waits} times"
    );
}

#[test]
fn reads_batch_their_page_faults() {
    let mut member = Member::start(&new_device());
    member.settle();
    // Write the values out of key order.
    for first in (0..KEYS).step_by(50) {
        for number in first..first + 50 {
            member.propose(&Body::Put(Put {
                key: &key(number)[..8],
                value: &[b'v'; 2000],
                ..Put::default()
            }));
        }
        member.settle();
    }
    idle_until_flushed(&mut member);
    let (pairs, waits) = member.range_all_counting_faults();
    assert_eq!(pairs.len() as u64, KEYS);
    assert!(waits > 0, "expected at least one page fault");
    assert!(
        waits < KEYS / 10,
        "reading {KEYS} values blocked on page faults {waits} times"
    );

    idle_until_flushed(&mut member);
    let reader = member.node.reader();
    let (mut hash, mut waits) = (HashKvTask::new(0), 0);
    while let Err(PageAccessError::NeedPages(faults)) =
        hash.step(&reader.view(), &mut Budget::unlimited())
    {
        waits += 1;
        member.space.load_pages(&faults).unwrap();
    }
    assert!(waits > 0, "expected at least one page fault");
    assert!(
        waits < KEYS / 10,
        "HashKV blocked on page faults {waits} times"
    );

    idle_until_flushed(&mut member);
    let reader = member.node.reader();
    let everything = Interval::From(&[]);
    let mut scan = WatchScan::new(everything, 0, i64::MAX, usize::MAX);
    let (mut events, mut waits) = (0, 0);
    while let Err(PageAccessError::NeedPages(faults)) =
        scan.step(&reader.view(), &mut Budget::unlimited(), &mut |_| {
            events += 1
        })
    {
        waits += 1;
        member.space.load_pages(&faults).unwrap();
    }
    assert_eq!(events, KEYS);
    assert!(waits > 0, "expected at least one page fault");
    assert!(
        waits < KEYS / 10,
        "the historical watch scan blocked on page faults {waits} times"
    );
}
