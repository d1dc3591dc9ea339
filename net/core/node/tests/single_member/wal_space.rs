//! WAL back-pressure, and the length of the replay at startup.

use super::{Member, new_device, options};
use reeve_engine::command::{Body, LeaseGrant, Put};
use reeve_engine::disk::Action;
use reeve_node::{NodeOptions, ProposalRefusal};
use reeve_simulated_disk::{Delay, Fault, Faultless, IoOutcome, Request};

fn put(value: &[u8]) -> Body<'_> {
    Body::Put(Put {
        key: b"key",
        value,
        ..Put::default()
    })
}

/// Options with a high dirty-page threshold, so that dirty pages trigger no checkpoint.
fn high_dirty_limits() -> NodeOptions {
    let mut high_dirty_limits = options();
    high_dirty_limits.checkpoints.dirty_bytes = 64 << 20;
    high_dirty_limits.checkpoints.dirty_limit = 128 << 20;
    high_dirty_limits.checkpoints.entries = u64::MAX;
    high_dirty_limits
}

#[test]
fn a_burst_is_held_back_and_woken_when_the_wal_catches_up() {
    let mut member = Member::start_with(&new_device(), high_dirty_limits());
    member.settle();
    let value = vec![7; 400 << 10];
    // Let the page file grow enough for the whole burst.
    for _ in 0..100 {
        member.put(b"room", &value);
    }
    member.delete_and_compact(b"room", b"");
    for _ in 0..10 {
        member.put(b"checkpoints", &value);
    }
    member.apply_command(&Body::LeaseGrant(LeaseGrant { id: 7, ttl: 2 }));
    let (mut admitted, before) = (0, member.node.consensus().last_point().index);
    let refusal = loop {
        match member.propose_once(&put(&value)) {
            Ok(_) => admitted += 1,
            Err(refusal) => break refusal,
        }
    };
    assert_eq!((admitted, refusal), (16, ProposalRefusal::AwaitsRoom));
    // Leases still expire.
    member.now_ms += 10_000;
    member.turn.take_retry_proposals();
    member.node.turn(member.now_ms, &mut member.turn).unwrap();
    assert_eq!(
        member.node.consensus().last_point().index,
        before + admitted + 1
    );
    member.settle();
    assert!(member.turn.take_retry_proposals());
    member.propose_once(&put(&value)).unwrap();
}

#[test]
fn a_write_that_exceeds_the_last_segment_is_rejected() {
    let device = new_device();
    let mut options = high_dirty_limits();
    (options.checkpoints.log_bytes, options.checkpoints.log_limit) = (1 << 30, 1 << 30);
    let mut member = Member::start_with(&device, options);
    member.settle();
    device.set_capacity(device.used());
    let value = vec![7; 100 << 10];
    let mut admitted = 0;
    while let Ok(sequence) = member.try_propose(&put(&value)) {
        member.settle();
        assert!(
            member.result_of(sequence).is_some(),
            "put {admitted} was admitted but not applied"
        );
        admitted += 1;
    }
    assert!(
        (15..20).contains(&admitted),
        "expected two segments to hold 15 to 19 puts, got {admitted}"
    );
    assert_eq!(
        member.try_propose(&put(&value)),
        Err(ProposalRefusal::NoSpace)
    );
    member.delete_and_compact(b"key", b"");
}

#[test]
fn repeated_kills_do_not_lengthen_the_replay() {
    let device = new_device();
    for _ in 0..8 {
        let mut member = Member::start_with(&device, high_dirty_limits());
        // A checkpoint is due after ten of these puts.
        assert!(
            member.replayed < 25,
            "too many entries replayed: {}",
            member.replayed
        );
        member.settle();
        for _ in 0..6 {
            member.put(b"key", &[7; 100 << 10]);
        }
    }
}

#[test]
fn no_write_is_admitted_for_a_segment_that_is_not_allocated_yet() {
    let device = new_device();
    let mut options = high_dirty_limits();
    (options.checkpoints.log_bytes, options.checkpoints.log_limit) = (1 << 30, 1 << 30);
    let mut member = Member::start_with(&device, options);
    member.settle();
    device.set_fault_injector(|request: &Request<'_>| {
        if request.action == Action::Allocate && request.path.starts_with("/wal") {
            IoOutcome {
                delay: Delay::Held,
                fault: Some(Fault::NoSpace),
            }
        } else {
            IoOutcome::IMMEDIATE_SUCCESS
        }
    });
    let value = vec![7; 100 << 10];
    let refusal = loop {
        let sequence = match member.propose_once(&put(&value)) {
            Ok(sequence) => sequence,
            Err(refusal) => break refusal,
        };
        // The member does not become idle while the allocation is pending.
        (0..200).for_each(|_| _ = member.run_turn());
        assert!(
            member.result_of(sequence).is_some(),
            "the put was admitted but not applied"
        );
    };
    assert_eq!(refusal, ProposalRefusal::AwaitsRoom);
    member.turn.take_retry_proposals();
    device.set_capacity(device.used());
    device.set_fault_injector(Faultless);
    device.release();
    member.settle();
    assert!(member.turn.take_retry_proposals());
    assert_eq!(
        member.propose_once(&put(&value)),
        Err(ProposalRefusal::NoSpace)
    );
}

#[test]
fn exempt_padding_reduces_checkpoints_for_a_single_client() {
    let replayed = |padding_bytes, puts, value: &[u8]| {
        let device = new_device();
        let mut options = high_dirty_limits();
        options.checkpoints.padding_bytes = padding_bytes;
        let mut member = Member::start_with(&device, options);
        member.settle();
        (0..puts).for_each(|_| _ = member.put(b"key", value));
        drop(member);
        Member::start_with(&device, high_dirty_limits()).replayed
    };
    // Each put takes one block, and 256 blocks trigger a checkpoint.
    assert!(replayed(0, 700, b"small") < 256);
    assert!(replayed(2 << 20, 700, b"small") >= 700);
    assert!(replayed(2 << 20, 1000, b"small") < 256);
    // Bytes that are not padding have to be replayed, so they count in full.
    assert!(replayed(2 << 20, 15, &[7; 100 << 10]) < 10);
}
