//! A large checkpoint runs in many short steps (slices), so that clients are served in between.

use super::{Member, PAGES, new_device, options};
use reeve_engine::command::{Body, Put};
use reeve_engine::disk::{Action, Disk};
use reeve_node::{CheckpointOptions, NodeOptions};
use reeve_simulated_disk::{IoOutcome, Request};
use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;

/// Writes a checkpoint of this many one-page values. Returns the number of event loop iterations (`Node::turn`) before the
/// checkpoint's first page write and after its last.
fn turns_around_page_writes(values: u32) -> (usize, usize) {
    let device = new_device();
    let writes = Rc::new(Cell::new(0));
    let count = Rc::clone(&writes);
    device.set_fault_injector(move |request: &Request<'_>| {
        if request.action == Action::Write && request.path == Path::new(PAGES) {
            count.set(count.get() + 1);
        }
        IoOutcome::IMMEDIATE_SUCCESS
    });
    let checkpoint_when_idle = NodeOptions {
        checkpoints: CheckpointOptions {
            entries: 1,
            quiet_ms: 1_000_000,
            settled_bytes: u64::MAX,
            slice_bytes: 1 << 30,
            ..CheckpointOptions::default()
        },
        large_store_keys: u64::MAX,
        ..options()
    };
    let mut member = Member::start_with(&device, checkpoint_when_idle);
    member.settle();
    writes.set(0);
    for number in 0..values {
        member.propose(&Body::Put(Put {
            key: &number.to_be_bytes(),
            value: &[7; 5000],
            ..Put::default()
        }));
        if number % 100 == 99 {
            member.settle();
        }
    }
    member.settle();
    assert_eq!(writes.get(), 0, "the checkpoint started too early");
    member.now_ms += 1_000_000;
    let (mut before, mut after) = (0, 0);
    loop {
        let written = writes.get();
        member.node.turn(member.now_ms, &mut member.turn).unwrap();
        match written {
            _ if writes.get() > written => after = 0,
            0 => before += 1,
            _ => after += 1,
        }
        if !member.turn.work_left && member.node.disk().outstanding() == 0 {
            return (before, after);
        }
    }
}

#[test]
fn a_large_checkpoint_collects_and_releases_its_pages_in_slices() {
    let (few, many) = (turns_around_page_writes(10), turns_around_page_writes(2500));
    assert!(
        many.0 >= few.0 + 2,
        "collecting more pages must take more turns: {few:?}, {many:?}"
    );
    assert!(
        many.1 >= few.1 + 2,
        "releasing more pages must take more turns: {few:?}, {many:?}"
    );
}
