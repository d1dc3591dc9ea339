//! The zeros of a new segment, beside the groups that have to wait for them.

use std::cell::RefCell;
use std::rc::Rc;

use reeve_engine::disk::Action;
use reeve_engine::disk::simulated::{Request, Verdict};

use super::harness::Rig;

const SEGMENT: u64 = 16 << 20;

/// The pieces of zeros for the third segment, which is made while the log writes so many groups of about this length, and then none.
fn pieces_beside(groups: usize, group_bytes: usize) -> Vec<u64> {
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
fn one_client_meets_small_pieces_which_grow_when_it_has_gone() {
    let pieces = pieces_beside(50, 300);
    assert_eq!(pieces[..40], [32 << 10; 40]);
    assert!(
        pieces.contains(&(1 << 20)) && pieces.len() < 100,
        "{pieces:?}"
    );
}

#[test]
fn many_clients_meet_few_pieces() {
    assert_eq!(pieces_beside(50, 200_000), [1 << 20; 16]);
}

#[test]
fn one_client_that_never_pauses_finds_each_segment_ready() {
    let mut rig = Rig::new(1 << 20);
    rig.settle().unwrap();
    while rig.wal.statistics().segments < 4 {
        rig.extend(1, 300);
        rig.turn().unwrap();
        assert_eq!(rig.wal.durable_index(), rig.state.last);
    }
}
