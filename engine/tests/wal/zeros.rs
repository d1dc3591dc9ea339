//! Tests how the zero-filling of a new segment is paced against group commits.

use std::cell::RefCell;
use std::rc::Rc;

use reeve_engine::disk::Action;
use reeve_engine::disk::simulated::{Request, Verdict};

use super::harness::Rig;

const SEGMENT: u64 = 16 << 20;

/// The sizes of the zero writes for the third segment. While it is prepared, the WAL writes `groups` groups of about `group_bytes`
/// and then goes idle.
fn zero_write_sizes(groups: usize, group_bytes: usize) -> Vec<u64> {
    let mut rig = Rig::new(SEGMENT);
    rig.settle().unwrap();
    let pieces = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&pieces);
    rig.medium.set_host(move |request: &Request<'_>| {
        if request.action == Action::Write && !request.durable {
            seen.borrow_mut().push((request.offset, request.length));
        }
        Verdict::PROMPT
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
    let lengths = pieces.take().into_iter().map(|(offset, length)| {
        assert_eq!(offset, end, "no gap, and nothing twice");
        end += length;
        length
    });
    let lengths = lengths.collect();
    assert_eq!(end, SEGMENT);
    lengths
}

#[test]
fn zero_writes_are_small_with_one_client_and_grow_when_idle() {
    let pieces = zero_write_sizes(50, 300);
    assert_eq!(pieces[..40], [32 << 10; 40]);
    assert!(
        pieces.contains(&(1 << 20)) && pieces.len() < 100,
        "{pieces:?}"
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
