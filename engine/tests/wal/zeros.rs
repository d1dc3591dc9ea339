//! Tests how the zero-filling of a new segment is paced against group commits.

use std::cell::RefCell;
use std::rc::Rc;

use reeve_engine::disk::Action;
use reeve_simulated_disk::{IoOutcome, Request};

use super::harness::Rig;

const SEGMENT: u64 = 16 << 20;

/// The sizes of the writes that fill the third segment with zeros. While that segment is being prepared, the WAL commits `groups`
/// groups of about `group_bytes` each, and then goes idle.
fn zero_write_sizes(groups: usize, group_bytes: usize) -> Vec<u64> {
    let mut rig = Rig::new(SEGMENT);
    rig.settle().unwrap();
    let writes = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&writes);
    rig.device.set_fault_injector(move |request: &Request<'_>| {
        if request.action == Action::Write && !request.durable {
            seen.borrow_mut().push((request.offset, request.length));
        }
        IoOutcome::IMMEDIATE_SUCCESS
    });
    while rig.wal.statistics().segments < 2 {
        rig.extend(1, 1 << 20);
        rig.turn().unwrap();
    }
    for _ in 0..groups {
        rig.extend(1, group_bytes);
        rig.turn().unwrap();
    }
    rig.settle().unwrap();
    let mut end = 0;
    let lengths = writes.take().into_iter().map(|(offset, length)| {
        assert_eq!(offset, end, "zero writes must be contiguous");
        end += length;
        length
    });
    let lengths = lengths.collect();
    assert_eq!(end, SEGMENT);
    lengths
}

#[test]
fn zero_writes_are_small_with_one_client_and_grow_when_idle() {
    let writes = zero_write_sizes(50, 300);
    assert_eq!(writes[..40], [32 << 10; 40]);
    assert!(
        writes.contains(&(1 << 20)) && writes.len() < 100,
        "unexpected write sizes: {writes:?}"
    );
}

#[test]
fn zero_writes_are_few_with_many_clients() {
    assert_eq!(zero_write_sizes(50, 200_000), [1 << 20; 16]);
}

#[test]
fn each_segment_is_ready_in_time_under_continuous_load() {
    let mut rig = Rig::new(1 << 20);
    rig.settle().unwrap();
    while rig.wal.statistics().segments < 4 {
        rig.extend(1, 300);
        rig.turn().unwrap();
        assert_eq!(rig.wal.durable_index(), rig.state.last);
    }
}
