//! Back-pressure on clients that send large values faster than the page file accepts them.

use super::{Member, PAGES, new_device, options};
use reeve_engine::command::{Body, LeaseGrant, Put};
use reeve_engine::disk::Action;
use reeve_node::{CheckpointOptions, NodeOptions};
use reeve_simulated_disk::{Delay, IoOutcome, Request};
use std::path::Path;

const PUTS: u64 = 200;
const VALUE_BYTES: u64 = 64_000;
const SETTLED_BYTES: u64 = 1 << 20;

#[test]
fn applying_waits_for_write_back_long_before_the_dirty_page_limit() {
    let device = new_device();
    let options = NodeOptions {
        checkpoints: CheckpointOptions {
            settled_bytes: SETTLED_BYTES,
            ..CheckpointOptions::default()
        },
        large_store_keys: u64::MAX,
        ..options()
    };
    let mut member = Member::start_with(&device, options);
    member.settle();
    device.set_fault_injector(|request: &Request<'_>| {
        if request.action == Action::Write && request.path == Path::new(PAGES) {
            IoOutcome {
                delay: Delay::Held,
                fault: None,
            }
        } else {
            IoOutcome::IMMEDIATE_SUCCESS
        }
    });
    let first_revision = member.node.state().revision;
    let applied = |member: &Member| (member.node.state().revision - first_revision).unsigned_abs();
    let value = vec![7; VALUE_BYTES as usize];
    for number in 0..PUTS {
        let put = Body::Put(Put {
            key: &number.to_be_bytes(),
            value: &value,
            ..Put::default()
        });
        // A refused proposal waits for the page file to grow. `Member::propose` would also wait for the held writes.
        let is_accepted = (0..100).any(|_| {
            let outcome = member.propose_once(&put);
            for _ in 0..4 {
                member.now_ms += 1;
                member.run_turn();
            }
            outcome.is_ok()
        });
        assert!(is_accepted, "put {number} was never accepted");
    }
    let bytes = applied(&member) * VALUE_BYTES;
    assert!(bytes < 5 * SETTLED_BYTES, "{bytes} bytes were applied");

    device.set_fault_injector(|_: &Request<'_>| IoOutcome::IMMEDIATE_SUCCESS);
    device.release();
    member.settle();
    assert_eq!(applied(&member), PUTS);
}

/// A put stores its value before it detaches the key from its lease. Starting a write-back discards the page loads in progress.
#[test]
fn a_put_that_triggers_a_write_back_and_then_misses_a_page_finishes() {
    let device = new_device();
    // Above this limit, the put is retried only after the write-back has finished.
    let mut low_limit = options();
    low_limit.checkpoints.dirty_limit = low_limit.checkpoints.dirty_bytes;
    let mut member = Member::start_with(&device, low_limit);
    member.settle();
    member.apply_command(&Body::LeaseGrant(LeaseGrant { id: 1, ttl: 1000 }));
    let put = |value, lease| {
        Body::Put(Put {
            key: b"key",
            value,
            lease,
            ..Put::default()
        })
    };
    member.apply_command(&put(b"value", 1));
    for _ in 0..options().checkpoints.entries {
        member.put(b"other", b"value");
    }
    // The idle member writes a checkpoint. On a simulated disk, that evicts the written pages.
    for _ in 0..20 {
        member.now_ms += 100;
        member.settle();
    }
    let value = vec![7; options().checkpoints.dirty_bytes as usize + 50_000];
    let faults = member.faults;
    let sequence = member.propose(&put(&value, 0));
    let has_finished = (0..1000).any(|_| !member.run_turn());
    assert!(member.faults > faults, "the put caused no page fault");
    assert!(has_finished && member.result_of(sequence).is_some());
}
