//! How a checkpoint shares the disk with a single client, whose puts wait for the writes already queued.

use super::{Member, PAGES, new_device, options};
use reeve_engine::command::{Body, Put};
use reeve_engine::disk::Action;
use reeve_node::{CheckpointOptions, NodeOptions};
use reeve_simulated_disk::{IoOutcome, Request};
use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;

const PACE: u64 = 64 << 10;

/// Approximate bytes that the checkpoint has to write.
const CHECKPOINT_BYTES: u64 = 8 << 20;

/// The disk operations of one checkpoint.
#[derive(Debug, Default)]
struct DiskOperations {
    unflushed: u64,
    /// Bytes covered by each fsync of the page file.
    flushes: Vec<u64>,
    is_complete: bool,
    milliseconds: u64,
}

/// Options with this WAL interval and padding allowance, and without early write-back.
fn options_with_wal_interval(log_bytes: u64, padding_bytes: u64) -> CheckpointOptions {
    CheckpointOptions {
        log_bytes,
        padding_bytes,
        settled_bytes: u64::MAX,
        pace: PACE,
        ..CheckpointOptions::default()
    }
}

/// Observes the first checkpoint while a client puts one value of this size per millisecond.
fn observe_checkpoint(value_bytes: usize, checkpoints: CheckpointOptions) -> DiskOperations {
    let device = new_device();
    let paced = NodeOptions {
        checkpoints,
        large_store_keys: u64::MAX,
        ..options()
    };
    let mut member = Member::start_with(&device, paced);
    member.settle();
    let seen = Rc::new(RefCell::new(DiskOperations::default()));
    let shared = Rc::clone(&seen);
    device.set_fault_injector(move |request: &Request<'_>| {
        let mut seen = shared.borrow_mut();
        match request.action {
            _ if request.path != Path::new(PAGES) => {}
            Action::Write if request.durable => seen.is_complete = true,
            Action::Write => seen.unflushed += request.length,
            Action::Sync => {
                let bytes = std::mem::take(&mut seen.unflushed);
                seen.flushes.push(bytes);
            }
            _ => {}
        }
        IoOutcome::IMMEDIATE_SUCCESS
    });
    // Each of these values takes a page.
    for number in 0..CHECKPOINT_BYTES / 8192 {
        member.propose(&Body::Put(Put {
            key: &number.to_be_bytes(),
            value: &[7; 5000],
            ..Put::default()
        }));
        if number % 64 == 63 {
            member.settle();
        }
    }
    while !seen.borrow().is_complete {
        member.now_ms += 1;
        member.put(b"meanwhile", &vec![1; value_bytes]);
        let mut seen = seen.borrow_mut();
        seen.milliseconds += u64::from(seen.unflushed > 0 || !seen.flushes.is_empty());
        assert!(member.now_ms < 20_000, "timed out");
    }
    seen.take()
}

#[test]
fn with_a_single_client_a_checkpoint_writes_slowly_in_small_batches() {
    let seen = observe_checkpoint(300, options_with_wal_interval(6 << 20, 160 << 20));
    assert!(
        seen.flushes.iter().all(|bytes| *bytes <= 128 << 10),
        "{seen:?}"
    );
    assert!(seen.milliseconds > 3 * CHECKPOINT_BYTES / PACE, "{seen:?}");
}

#[test]
fn early_write_back_uses_small_writes_too() {
    let with_write_back = CheckpointOptions {
        // This threshold is reached after a quarter of the WAL interval.
        settled_bytes: CHECKPOINT_BYTES + (256 << 10),
        ..options_with_wal_interval(32 << 20, 0)
    };
    let seen = observe_checkpoint(300, with_write_back);
    assert!(
        seen.flushes[..100].iter().all(|bytes| *bytes <= 128 << 10),
        "{seen:?}"
    );
}

#[test]
fn a_throttled_checkpoint_speeds_up_to_meet_its_deadline() {
    // At the lowest rate, the checkpoint would take more than 500 ms.
    for padding_bytes in [0, 1 << 20] {
        let log_bytes = 5 << 20;
        let seen = observe_checkpoint(300, options_with_wal_interval(log_bytes, padding_bytes));
        let puts_until_late = (log_bytes / 2 + padding_bytes) / 4096;
        assert!(seen.milliseconds < puts_until_late / 2 + 10, "{seen:?}");
        assert!(
            seen.flushes.iter().all(|bytes| *bytes <= 1280 << 10),
            "{seen:?}"
        );
    }
}

#[test]
fn a_checkpoint_ends_before_the_dirty_page_limit() {
    let dirty_bytes = CHECKPOINT_BYTES + (256 << 10);
    let by_pages = CheckpointOptions {
        dirty_bytes,
        ..options_with_wal_interval(32 << 20, 0)
    };
    // Each of these puts dirties a page, and throttling ends at 1.5 times `dirty_bytes`.
    let seen = observe_checkpoint(5000, by_pages);
    let puts_until_short = dirty_bytes / 2 / 8192;
    assert!(seen.milliseconds < puts_until_short / 2 + 10, "{seen:?}");
}

#[test]
fn large_wal_groups_cause_few_page_file_fsyncs() {
    let seen = observe_checkpoint(12_000, options_with_wal_interval(32 << 20, 0));
    let bytes: u64 = seen.flushes.iter().sum();
    assert!(seen.flushes.len() as u64 <= (bytes >> 20) + 1, "{seen:?}");
}
