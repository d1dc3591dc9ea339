//! A completely full disk: the member keeps running, and loses nothing once space is freed.

use super::{Member, PAGES, new_device, options};
use reeve_engine::command::{Body, Compact, DeleteRange};
use reeve_engine::disk::Action;
use reeve_node::CheckpointOptions;
use reeve_simulated_disk::{Fault, IoOutcome, Request, SimulatedDevice};
use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;

/// Idles for this many seconds, so that checkpoints are written.
pub(super) fn idle_for_seconds(member: &mut Member, seconds: u64) {
    for _ in 0..seconds * 10 {
        member.now_ms += 100;
        member.settle();
    }
}

/// Options that start a checkpoint after any change.
pub(super) fn eager_checkpoint_options() -> reeve_node::NodeOptions {
    let mut eager = options();
    eager.checkpoints = CheckpointOptions {
        entries: 1,
        ..eager.checkpoints
    };
    eager
}

/// A new page file has regions that were never written. They must be preallocated, so that the first checkpoints need no new space.
#[test]
fn a_member_works_on_a_disk_that_is_full_from_the_start() {
    for entries in 0..6 {
        let device = new_device();
        let mut member = Member::start_with(&device, eager_checkpoint_options());
        member.settle();
        for number in 0..entries {
            member.put(&[number], b"before");
            idle_for_seconds(&mut member, 1);
        }
        device.set_capacity(device.used());
        for number in 0..10 {
            member.put(&[b'f', number], b"full");
            idle_for_seconds(&mut member, 1);
        }
        drop(member);
        let mut restarted = Member::start_with(&device, eager_checkpoint_options());
        assert_eq!(
            restarted.replayed, 0,
            "checkpoints must succeed on the full disk"
        );
        restarted.settle();
        assert_eq!(restarted.all().len(), 10 + usize::from(entries));
    }
}

/// A simulated disk that fails the action `refused` on the page file with ENOSPC while `is_full` is set, as a copy-on-write file
/// system can do even for overwrites.
pub(super) fn device_failing_when_full(
    is_full: &Rc<Cell<bool>>,
    refused: Action,
) -> SimulatedDevice {
    let device = new_device();
    let is_full = Rc::clone(is_full);
    device.set_fault_injector(move |request: &Request<'_>| {
        let is_refused = request.action == refused && request.path == Path::new(PAGES);
        if is_refused && is_full.get() {
            IoOutcome::fault(Fault::NoSpace)
        } else {
            IoOutcome::IMMEDIATE_SUCCESS
        }
    });
    device
}

#[test]
fn a_checkpoint_is_retried_after_enospc() {
    for refused in [Action::Write, Action::Sync] {
        let is_full = Rc::new(Cell::new(false));
        let device = device_failing_when_full(&is_full, refused);
        let mut member = Member::start_with(&device, eager_checkpoint_options());
        member.settle();
        for number in 0..100 {
            member.put(&[number], &[b'v'; 500]);
        }
        is_full.set(true);
        idle_for_seconds(&mut member, 5);
        assert!(
            member.node.status().no_space,
            "the full disk was not reported"
        );
        assert_eq!(member.all().len(), 100);
        // Committed entries are still applied.
        member.put(b"meanwhile", b"1");
        is_full.set(false);
        idle_for_seconds(&mut member, 5);
        assert!(
            !member.node.status().no_space,
            "the disk still counts as full"
        );
        drop(member);
        device.lose_power_randomly(1);
        let mut restarted = Member::start_with(&device, eager_checkpoint_options());
        assert_eq!(restarted.replayed, 0, "the checkpoint was not retried");
        restarted.settle();
        assert_eq!(restarted.all().len(), 101);
    }
}

#[test]
fn a_member_shuts_down_cleanly_although_no_checkpoint_can_be_written() {
    let is_full = Rc::new(Cell::new(false));
    let device = device_failing_when_full(&is_full, Action::Write);
    let mut member = Member::start_with(&device, eager_checkpoint_options());
    member.settle();
    is_full.set(true);
    for number in 0..100 {
        member.put(&[number], &[b'v'; 500]);
    }
    let now_ms = member.now_ms;
    member.node.seal(now_ms, &mut member.turn).unwrap();
    drop(member);
    is_full.set(false);
    let mut restarted = Member::start_with(&device, eager_checkpoint_options());
    restarted.settle();
    assert_eq!(restarted.all().len(), 100);
}

/// Puts until the member reports that it is out of space.
fn fill(member: &mut Member) -> usize {
    let mut number = 0_u32;
    while !member.node.status().no_space {
        assert!(number < 20_000, "the full disk was not reported");
        member.put(&number.to_be_bytes(), &[7; 2000]);
        member.now_ms += 1;
        number += 1;
    }
    number as usize
}

/// Linearizable reads wait for earlier commits. If a delete waited for a checkpoint that is blocked by the full disk, reads would
/// stall too.
#[test]
fn deletes_continue_while_no_checkpoint_can_be_written() {
    let is_full = Rc::new(Cell::new(false));
    let device = device_failing_when_full(&is_full, Action::Write);
    let mut member = Member::start_with_max_size(&device, eager_checkpoint_options(), 24 << 20);
    member.settle();
    let mut pairs = fill(&mut member) as u32;
    idle_for_seconds(&mut member, 2);
    // Checkpoints have freed the pages replaced by copy-on-write. Keep writing until checkpoints no longer free enough.
    while !member.node.status().no_space {
        for _ in 0..50 {
            if !member.node.status().no_space {
                member.put(&pairs.to_be_bytes(), &[7; 2000]);
                pairs += 1;
            }
        }
        idle_for_seconds(&mut member, 2);
    }
    is_full.set(true);
    for number in 0..200_u32 {
        member.apply_command(&Body::DeleteRange(DeleteRange {
            key: &number.to_be_bytes(),
            ..DeleteRange::default()
        }));
        member.now_ms += 100;
    }
    assert_eq!(member.all().len(), pairs as usize - 200);
    is_full.set(false);
    idle_for_seconds(&mut member, 5);
    member.apply_command(&Body::DeleteRange(DeleteRange {
        key: b"after",
        ..DeleteRange::default()
    }));
}

/// The file cannot outgrow its mapped address range. Reaching that limit is reported and handled like a full disk.
#[test]
fn a_page_file_at_its_maximum_size_is_reported_and_recovers() {
    let mut member =
        Member::start_with_max_size(&new_device(), eager_checkpoint_options(), 24 << 20);
    member.settle();
    let pairs = fill(&mut member);
    assert_eq!(member.all().len(), pairs);
    // Delete in batches, because the remaining space is too small to delete everything at once.
    for first in (0..pairs as u32).step_by(2000) {
        member.apply_command(&Body::DeleteRange(DeleteRange {
            key: &first.to_be_bytes(),
            range_end: &(first + 2000).to_be_bytes(),
            ..DeleteRange::default()
        }));
        let revision = member.node.state().revision;
        member.apply_command(&Body::Compact(Compact {
            revision,
            physical: false,
        }));
        idle_for_seconds(&mut member, 2);
    }
    assert_eq!(member.all(), []);
    assert!(
        !member.node.status().no_space,
        "the disk still counts as full"
    );
    member.put(b"after", b"1");
}
