//! The WAL's next fsync overlaps with applying the entries of the previous one.

use super::{Member, new_device};
use reeve_engine::command::{Body, Put};
use reeve_simulated_disk::{IoOutcome, Request};
use std::cell::RefCell;
use std::time::Instant;

thread_local!(static STEPS: RefCell<Vec<&'static str>> = RefCell::default());

fn record(step: &'static str) {
    STEPS.with_borrow_mut(|steps| steps.push(step));
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the time itself is not used")]
fn a_waiting_group_is_written_before_the_previous_one_is_applied() {
    let device = new_device();
    let mut member = Member::start(&device);
    member.settle();
    member.put(b"first", b"");
    device.set_fault_injector(|request: &Request<'_>| {
        if request.durable && request.path.starts_with("/wal") {
            record("fsync");
        }
        IoOutcome::after(1000)
    });
    // The node reads this clock when it begins to apply entries.
    member.turn.measured.clock = Some(|| {
        record("apply");
        Instant::now()
    });

    for key in [b"a", b"b"] {
        member.propose(&Body::Put(Put {
            key,
            ..Put::default()
        }));
        member.node.turn(member.now_ms, &mut member.turn).unwrap();
    }
    assert_eq!(STEPS.take(), ["fsync"]);

    device.advance_to(device.now() + 1000);
    member.node.turn(member.now_ms, &mut member.turn).unwrap();
    assert_eq!(STEPS.take()[..2], ["fsync", "apply"]);
}
