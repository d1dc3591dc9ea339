//! A compaction may leave dead rows (compacted revisions that still take space). These tests check when a full sweep removes
//! them.

use super::{Member, new_device, options};
use reeve_engine::command::{Body, Compact, Put};
use reeve_engine::mvcc::CompactTask;
use reeve_node::{ApplyWait, CheckpointOptions, NodeOptions};

const KEYS: u32 = 1500;

fn propose_put(member: &mut Member, number: u32) {
    let key = format!("key {number:06}");
    member.propose(&Body::Put(Put {
        key: key.as_bytes(),
        value: &[7; 200],
        ..Put::default()
    }));
}

fn put(member: &mut Member, numbers: impl Iterator<Item = u32>) {
    for number in numbers {
        propose_put(member, number);
        if number.is_multiple_of(50) {
            member.settle();
        }
    }
    member.settle();
    member.turn.results.clear();
}

fn compact(member: &mut Member, physical: bool) {
    let revision = member.node.state().revision;
    member.apply_command(&Body::Compact(Compact { revision, physical }));
    assert_eq!(member.node.reclaimed_revision(), revision);
}

/// Whether dead rows remain.
fn has_dead_rows(member: &Member) -> bool {
    let reader = member.node.reader();
    let query = || CompactTask::has_dead_rows(&reader.view());
    member.space.with_pages(query).unwrap()
}

/// A member whose last compaction has left dead rows.
fn member_with_dead_rows() -> Member {
    leave_dead_rows(Member::start(&new_device()))
}

fn leave_dead_rows(mut member: Member) -> Member {
    member.settle();
    put(&mut member, 0..KEYS);
    put(&mut member, (0..KEYS).step_by(5));
    compact(&mut member, false);
    assert!(
        has_dead_rows(&member),
        "pages that are only one fifth dead must not be swept"
    );
    member
}

#[test]
fn all_dead_rows_are_removed_when_idle() {
    let mut member = member_with_dead_rows();
    for _ in 0..10 {
        member.now_ms += 100;
        member.settle();
    }
    assert!(!has_dead_rows(&member));
}

#[test]
fn a_physical_compaction_removes_all_dead_rows() {
    let mut member = member_with_dead_rows();
    put(&mut member, 0..1);
    compact(&mut member, true);
    assert!(!has_dead_rows(&member));
    put(&mut member, (0..KEYS).step_by(5));
    compact(&mut member, false);
    assert!(
        has_dead_rows(&member),
        "a later non-physical compaction should leave dead rows"
    );
}

#[test]
fn all_dead_rows_are_removed_when_space_is_short() {
    let mut member = member_with_dead_rows();
    member.node.save_space(true);
    member.settle();
    assert!(!has_dead_rows(&member));
}

#[test]
fn all_dead_rows_are_removed_before_defragmentation() {
    let mut member = member_with_dead_rows();
    let before = member.node.status().used_bytes;
    member.node.defragment();
    member.settle();
    assert!(!has_dead_rows(&member));
    assert!(member.node.status().used_bytes < before);
}

#[test]
fn a_sweep_does_not_grow_the_file_by_the_whole_history() {
    const KEYS: u32 = 20_000;
    let mut options = options();
    options.checkpoints.log_bytes = 256 << 10;
    let mut member = Member::start_with(&new_device(), options);
    member.settle();
    put(&mut member, 0..KEYS);
    put(&mut member, (0..KEYS).step_by(20));
    let before = member.node.status();
    compact(&mut member, true);
    assert!(!has_dead_rows(&member));
    let grown = member.node.status().file_bytes - before.file_bytes;
    assert!(grown < before.used_bytes / 4, "by {grown} from {before:?}");
}

#[test]
fn writers_wait_for_the_checkpoints_of_a_full_sweep_only_near_the_quota() {
    const KEYS: u32 = 60_000;
    for is_near_quota in [false, true] {
        let mut options = options();
        options.checkpoints = CheckpointOptions {
            log_bytes: 2 << 20,
            pace: 2 << 10,
            ..CheckpointOptions::default()
        };
        let mut member = Member::start_with(&new_device(), options);
        member.settle();
        put(&mut member, 0..KEYS);
        put(&mut member, (0..KEYS).step_by(20));
        // An idle member writes a checkpoint.
        for _ in 0..20 {
            member.now_ms += 1000;
            member.settle();
        }
        member.node.save_space(is_near_quota);

        let (revision, physical) = (member.node.state().revision, true);
        member.propose(&Body::Compact(Compact { revision, physical }));
        let (mut number, mut has_waited) = (KEYS, false);
        while member.node.reclaimed_revision() < revision {
            assert!(number < 3 * KEYS, "the sweep does not end");
            for _ in 0..10 {
                number += 1;
                propose_put(&mut member, number);
            }
            member.now_ms += 1;
            member.run_turn();
            has_waited |= member.node.apply_wait() == Some(ApplyWait::Sweep);
        }
        assert_eq!(has_waited, is_near_quota);
    }
}

#[test]
fn later_compactions_do_not_delay_a_physical_compaction() {
    let options = NodeOptions {
        // Allow enough dirty pages, or the puts would starve the sweep.
        checkpoints: CheckpointOptions::default(),
        ..options()
    };
    let mut member = leave_dead_rows(Member::start_with(&new_device(), options));
    put(&mut member, 0..KEYS);
    let awaited = member.node.state().revision;
    let mut physical = true;
    for _ in 0..60 {
        let revision = member.node.state().revision;
        member.propose(&Body::Compact(Compact { revision, physical }));
        physical = false;
        // Write more rows than one turn can sweep.
        for number in 0..400 {
            propose_put(&mut member, number);
        }
        member.run_turn();
        if member.node.reclaimed_revision() >= awaited {
            return member.settle();
        }
    }
    panic!("the physical compaction never finished");
}

#[test]
fn a_second_physical_compaction_during_a_sweep_removes_all_dead_rows() {
    let mut member = member_with_dead_rows();
    put(&mut member, (1..KEYS).step_by(5));
    let revision = member.node.state().revision;
    put(&mut member, (2..KEYS).step_by(5));
    let physical = true;
    member.propose(&Body::Compact(Compact { revision, physical }));
    while member.node.state().compacted < revision {
        member.run_turn();
    }
    assert!(member.node.reclaimed_revision() < revision);
    compact(&mut member, true);
    assert!(!has_dead_rows(&member));
}

#[test]
fn later_physical_compactions_do_not_delay_defragmentation() {
    let options = NodeOptions {
        checkpoints: CheckpointOptions::default(),
        ..options()
    };
    let mut member = leave_dead_rows(Member::start_with(&new_device(), options));
    let physical = true;
    for round in 0..400 {
        // Write enough rows that no sweep finishes in one turn. Rejected puts are not retried, because waiting for space would give
        // a sweep time to finish.
        for number in 0..200 {
            let key = format!("key {number:06}");
            let _ = member.propose_once(&Body::Put(Put {
                key: key.as_bytes(),
                ..Put::default()
            }));
        }
        member.run_turn();
        let revision = member.node.state().revision;
        let _ = member.propose_once(&Body::Compact(Compact { revision, physical }));
        member.now_ms += 10;
        if round == 10 {
            member.node.defragment();
        } else if round > 10 && !member.node.is_defragmenting() {
            return member.settle();
        }
    }
    panic!("the defragmentation never finished");
}
