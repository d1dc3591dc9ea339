//! Defragmentation shrinks the page file while the member serves, and survives interruptions.

use super::{Member, PAGES, new_device, options};
use reeve_engine::command::{Body, Compact, DeleteRange, Put};
use reeve_engine::disk::Action;
use reeve_node::CheckpointOptions;
use reeve_simulated_disk::{Delay, Fault, IoOutcome, Request, SimulatedDevice};
use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;

/// The number of initial puts. Seven of every eight keys are then deleted.
const PUTS: u32 = 4000;

/// Values of several sizes: stored inline in the leaf, in one page, or in many contiguous pages.
fn value(number: u32) -> Vec<u8> {
    let length = match number % 50 {
        0 => 200_000,
        1..5 => 6_000,
        _ => 900,
    };
    vec![number as u8; length]
}

fn key(number: u32) -> Vec<u8> {
    let mut key = format!("key {:06}", number.wrapping_mul(2_654_435_761) % 1_000_000).into_bytes();
    if number % 40 == 7 {
        // Too long to be stored inline in a leaf.
        key.resize(3000, b'k');
    }
    key
}

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// A member whose file is mostly free, and its remaining key-values.
fn mostly_free(device: &SimulatedDevice) -> (Member, Pairs) {
    let mut member = Member::start(device);
    member.settle();
    for number in 0..PUTS {
        member.put(&key(number), &value(number));
        member.now_ms += 1;
    }
    for number in (0..PUTS).filter(|number| number % 8 != 0) {
        member.apply_command(&Body::DeleteRange(DeleteRange {
            key: &key(number),
            ..DeleteRange::default()
        }));
    }
    let revision = member.node.state().revision;
    member.apply_command(&Body::Compact(Compact {
        revision,
        physical: false,
    }));
    idle_until_flushed(&mut member);
    let pairs = member.all();
    (member, pairs)
}

fn idle_until_flushed(member: &mut Member) {
    for _ in 0..30 {
        member.now_ms += 100;
        member.settle();
    }
}

fn file_bytes(device: &SimulatedDevice) -> usize {
    device.read_file(Path::new(PAGES)).unwrap().len()
}

fn defragment(member: &mut Member) {
    member.node.defragment();
    for _ in 0..1000 {
        member.now_ms += 10;
        member.settle();
        if !member.node.is_defragmenting() {
            return;
        }
    }
    panic!("timed out");
}

#[test]
fn the_file_shrinks_to_its_contents() {
    let device = new_device();
    let (mut member, pairs) = mostly_free(&device);
    let (before, length) = (member.node.status(), file_bytes(&device));
    assert!(before.file_bytes > 3 * before.used_bytes, "{before:?}");
    defragment(&mut member);
    let after = member.node.status();
    // Some free pages may remain, because a few are not worth another pass.
    let tolerance = after.used_bytes / 4 + (1 << 20);
    assert!(after.file_bytes < after.used_bytes + tolerance, "{after:?}");
    assert!(
        after.used_bytes <= before.used_bytes + (1 << 20),
        "{after:?}"
    );
    let saved = (before.file_bytes - after.file_bytes) as usize;
    assert!(
        file_bytes(&device) < length - saved / 4,
        "the file still has {} bytes",
        file_bytes(&device)
    );
    assert_eq!(member.all(), pairs);
    // Writes continue normally, and can grow the file again.
    for number in 20_000..21_000 {
        member.put(&key(number), &value(number));
    }
    let all = member.all();
    drop(member);
    device.lose_power_randomly(3);
    let mut restarted = Member::start(&device);
    restarted.settle();
    assert_eq!(restarted.all(), all);
}

/// Operators often delete, compact and defragment in quick succession, while both checkpoints still hold the deleted data.
#[test]
fn space_freed_just_before_defragmentation_is_released_too() {
    let mut rare_checkpoints = options();
    rare_checkpoints.checkpoints = CheckpointOptions {
        dirty_bytes: 64 << 20,
        log_bytes: 64 << 20,
        dirty_limit: 128 << 20,
        ..rare_checkpoints.checkpoints
    };
    let mut member = Member::start_with(&new_device(), rare_checkpoints);
    member.settle();
    for number in 0..2000_u32 {
        let group = if number < 1750 { b'a' } else { b'b' };
        member.put(&[&[group], &number.to_be_bytes()[..]].concat(), &[7; 2_000]);
    }
    idle_until_flushed(&mut member);
    member.delete_and_compact(b"a", b"b");
    defragment(&mut member);
    let after = member.node.status();
    // Up to 512 KiB of free pages do not cause another pass. The deleted values took seven times that.
    let limit = after.used_bytes * 9 / 8 + (512 << 10);
    assert!(after.file_bytes <= limit, "{after:?}");
    assert_eq!(member.all().len(), 250);
}

/// Scattered free pages cannot hold a large value, however many there are.
#[test]
fn large_values_are_moved_although_the_free_pages_are_scattered() {
    let mut member = Member::start(&new_device());
    member.settle();
    let mut put = |group: u8, count: u32, bytes: usize| {
        for number in 0..count {
            member.put(
                &[&[group], &number.to_be_bytes()[..]].concat(),
                &vec![group; bytes],
            );
            member.now_ms += 1;
        }
    };
    put(b'a', 2400, 6_000);
    put(b'b', 100, 120_000);
    put(b'c', 100, 120_000);
    for number in (0..2400_u32).step_by(2) {
        member.propose(&Body::DeleteRange(DeleteRange {
            key: &[b"a", &number.to_be_bytes()[..]].concat(),
            ..DeleteRange::default()
        }));
    }
    member.delete_and_compact(b"b", b"c");
    defragment(&mut member);
    let after = member.node.status();
    assert!(after.file_bytes < after.used_bytes * 5 / 4, "{after:?}");
    assert_eq!(member.all().len(), 1300);
}

/// Runs some turns of a member whose disk may delay operations.
fn turns(member: &mut Member, number: u32) {
    for _ in 0..number {
        member.now_ms += 10;
        member.node.turn(member.now_ms, &mut member.turn).unwrap();
        let faults = std::mem::take(&mut member.turn.faults);
        if !faults.is_empty() {
            member.space.load_pages(&faults).unwrap();
            member.node.pages_arrived();
        }
        let faults = std::mem::take(&mut member.turn.background_faults);
        if !faults.is_empty() {
            member.space.load_pages(&faults).unwrap();
            member.node.background_pages_arrived();
        }
    }
}

/// Moved pages have to be written, but clients must not wait for those writes.
#[test]
fn moving_pages_on_a_slow_disk_does_not_block_clients() {
    let device = new_device();
    drop(mostly_free(&device));
    let mut high_dirty_limit = options();
    high_dirty_limit.checkpoints.dirty_limit = 2560 << 10;
    let mut member = Member::start_with(&device, high_dirty_limit);
    member.settle();
    device.set_fault_injector(|request: &Request<'_>| IoOutcome {
        delay: if request.action == Action::Write && request.path == Path::new(PAGES) {
            Delay::Held
        } else {
            Delay::Nanoseconds(0)
        },
        fault: None,
    });
    member.node.defragment();
    turns(&mut member, 1000);
    assert!(
        member.node.is_defragmenting(),
        "defragmentation ended although its writes are held"
    );
    let sequence = member.propose(&Body::Put(Put {
        key: b"meanwhile",
        value: b"1",
        ..Put::default()
    }));
    turns(&mut member, 10);
    let mut answers = member.turn.results.iter();
    assert!(answers.any(|result| result.request.sequence == sequence));
    device.release();
}

/// Throttling is needed because a WAL fsync waits for the writes already queued on the disk.
#[test]
fn defragmentation_is_throttled_while_clients_write() {
    const PACE: u64 = 16 << 10;
    let device = new_device();
    drop(mostly_free(&device));
    let mut throttled = options();
    throttled.checkpoints = CheckpointOptions {
        dirty_bytes: 4 << 20,
        dirty_limit: 16 << 20,
        log_limit: 64 << 20,
        log_bytes: 64 << 20,
        pace: PACE,
        ..throttled.checkpoints
    };
    let mut member = Member::start_with(&device, throttled);
    idle_until_flushed(&mut member);
    let written = Rc::new(Cell::new(0));
    let count = Rc::clone(&written);
    device.set_fault_injector(move |request: &Request<'_>| {
        if request.action == Action::Write && request.path == Path::new(PAGES) {
            count.set(count.get() + request.length);
        }
        IoOutcome::IMMEDIATE_SUCCESS
    });
    member.put(b"meanwhile", b"0");
    let started_at = member.now_ms;
    written.set(0);
    member.node.defragment();
    while member.node.is_defragmenting() {
        member.now_ms += 1;
        let passed = member.now_ms - started_at;
        member.put(b"meanwhile", b"1");
        assert!(written.get() <= passed * PACE + (2 << 20));
        assert!(passed < 20_000, "timed out");
    }
    assert!(written.get() > 3 << 20, "{} bytes", written.get());
    assert_shortened(&member, &device);
}

/// Asserts that the file has only a little preallocated space left.
fn assert_shortened(member: &Member, device: &SimulatedDevice) {
    let (file, after) = (file_bytes(device), member.node.status());
    let max_bytes = after.file_bytes as usize + (18 << 20);
    assert!(file < max_bytes, "{file} bytes, {after:?}");
}

#[test]
fn shrinking_continues_after_the_file_needs_to_grow() {
    let device = new_device();
    let mut throttled = options();
    throttled.checkpoints.pace = 16 << 10;
    let mut member = Member::start_with(&device, throttled);
    let large = |member: &mut Member, group: u8, count: u32| {
        for number in 0..count {
            member.now_ms += 1;
            let key = [&[group], &number.to_be_bytes()[..]].concat();
            member.put(&key, &[0; 500_000]);
        }
    };
    idle_until_flushed(&mut member);
    large(&mut member, b'a', 160);
    member.delete_and_compact(b"a", b"b");
    idle_until_flushed(&mut member);
    let before = member.node.status().file_bytes;
    member.node.defragment();
    for _ in 0..20_000 {
        member.now_ms += 1;
        member.put(b"meanwhile", b"1");
        if member.node.status().file_bytes < before / 2 {
            break;
        }
    }
    assert!(
        member.node.is_defragmenting(),
        "the truncation must still be in progress"
    );
    large(&mut member, b'b', 40);
    idle_until_flushed(&mut member);
    assert!(!member.node.is_defragmenting());
    assert_shortened(&member, &device);
}

/// Some file systems need space to truncate a file.
#[test]
fn a_failed_truncation_leaves_the_file_unchanged() {
    let device = new_device();
    let (mut member, pairs) = mostly_free(&device);
    let length = file_bytes(&device);
    let truncations = Rc::new(Cell::new(0));
    let count = Rc::clone(&truncations);
    device.set_fault_injector(move |request: &Request<'_>| match request.action {
        Action::Truncate => {
            count.set(count.get() + 1);
            IoOutcome::fault(Fault::NoSpace)
        }
        _ => IoOutcome::IMMEDIATE_SUCCESS,
    });
    defragment(&mut member);
    assert!(truncations.get() > 0);
    assert_eq!(file_bytes(&device), length);
    assert_eq!(member.all(), pairs);
    member.put(b"after", b"1");
}

#[test]
fn writes_continue_and_survive_a_power_loss() {
    let original = new_device();
    drop(mostly_free(&original));
    for seed in 0..16 {
        let device = original.copy();
        let mut member = Member::start(&device);
        member.settle();
        member.node.defragment();
        // Vary the number of turns, so that the power loss hits every stage.
        for turn in 0..seed * seed * 2 {
            turns(&mut member, 1);
            if turn % 5 == 0 {
                member.put(&key(30_000 + turn as u32), b"meanwhile");
            }
        }
        let pairs = member.all();
        drop(member);
        device.lose_power_randomly(seed);
        let mut restarted = Member::start(&device);
        restarted.settle();
        assert_eq!(restarted.all(), pairs, "seed {seed}");
    }
}
