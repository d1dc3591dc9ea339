//! Write-back keeps up with clients that send large values as fast as the WAL accepts them.

use super::{Member, PAGES, fresh, options};
use reeve_engine::command::{Body, Put};
use reeve_engine::disk::Action;
use reeve_engine::disk::simulated::{Request, Verdict};
use reeve_node::{CheckpointOptions, NodeOptions};
use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;

const VALUE_BYTES: u64 = 64_000;
const SETTLED_BYTES: u64 = 4 << 20;

#[test]
fn dirty_pages_do_not_accumulate_under_large_writes() {
    let medium = fresh();
    let written = Rc::new(Cell::new(0));
    let counter = Rc::clone(&written);
    medium.set_host(move |request: &Request<'_>| {
        if request.action == Action::Write && request.path == Path::new(PAGES) {
            counter.set(counter.get() + request.length);
        }
        Verdict::PROMPT
    });
    let options = NodeOptions {
        checkpoints: CheckpointOptions {
            settled_bytes: SETTLED_BYTES,
            ..CheckpointOptions::default()
        },
        large_store_keys: u64::MAX,
        ..options()
    };
    let mut member = Member::start_with(&medium, options);
    member.settle();
    let (value, mut largest_backlog) = (vec![7; VALUE_BYTES as usize], 0);
    for number in 0..2000_u64 {
        member.propose(&Body::Put(Put {
            key: &number.to_be_bytes(),
            value: &value,
            ..Put::default()
        }));
        if number % 12 == 11 {
            member.now_ms += 1;
            member.take_turn();
            let backlog = (number * VALUE_BYTES).saturating_sub(written.get());
            largest_backlog = largest_backlog.max(backlog);
        }
    }
    assert!(largest_backlog < 6 * SETTLED_BYTES, "{largest_backlog}");
}
