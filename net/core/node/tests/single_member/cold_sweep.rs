//! Compactions of an aged store of which nothing is in memory: their disk requests, and their effect on writers.

#![allow(clippy::print_stdout, reason = "shows the counts behind a budget")]

use super::{Member, NONCE, new_device, options};
use reeve_engine::command::{
    Body, Compact, DeleteRange, Header, Operation, Put, RequestId, Txn, ValueEncoding,
};
use reeve_engine::pages::{PAGE_BYTES, PageFault};
use reeve_node::{CheckpointOptions, NodeOptions, TurnStage};
use std::collections::VecDeque;

/// The keys of a store, and how they are written.
#[derive(Clone, Copy, Debug)]
struct Shape {
    keys: u64,
    key_bytes: usize,
    value_bytes: usize,
    puts_per_txn: usize,
}

const LARGE_VALUES: Shape = Shape {
    keys: 1500,
    key_bytes: 16,
    value_bytes: 6000,
    puts_per_txn: 1,
};
const SMALL_VALUES: Shape = Shape {
    keys: 12_000,
    value_bytes: 300,
    ..LARGE_VALUES
};

impl Shape {
    fn key(self, number: u64) -> Vec<u8> {
        let mut key = format!("{:08}", number % self.keys).into_bytes();
        key.resize(self.key_bytes, b'.');
        key
    }

    /// Proposes a transaction, with its values packed as in the server. Returns false if it has to wait for space.
    fn propose(self, member: &mut Member, numbers: &[u64]) -> bool {
        let keys: Vec<_> = numbers.iter().map(|number| self.key(*number)).collect();
        let value = &vec![7; self.value_bytes];
        let puts = keys.iter().map(|key| Put {
            key,
            value,
            ..Put::default()
        });
        let body = Body::Txn(Txn {
            success: puts.map(Operation::Put).collect(),
            ..Txn::default()
        });

        member.sequence += 1;
        let request = RequestId {
            member: NONCE,
            sequence: member.sequence,
        };
        let header = Header {
            request,
            ..Header::default()
        };
        let command = member
            .encoder
            .encode_as(&header, &body, ValueEncoding::Packed);
        member.node.propose(command.unwrap()).is_ok()
    }

    /// Writes `count` different keys, in an order that depends on the prime `stride`.
    fn write(self, member: &mut Member, count: u64, stride: u64) {
        let numbers: Vec<_> = (0..count).map(|number| number * stride).collect();
        for txn in numbers.chunks(self.puts_per_txn) {
            while !self.propose(member, txn) {
                member.settle();
            }
            if member.sequence.is_multiple_of(50) {
                member.settle();
            }
        }
        member.settle();
    }

    fn overwrite(self, member: &mut Member) {
        self.write(member, self.keys, 104_729);
    }

    fn overwrite_few(self, member: &mut Member) {
        self.write(member, self.keys / 100, 104_729);
    }

    fn delete(self, member: &mut Member) {
        member.apply_command(&Body::DeleteRange(DeleteRange {
            key: b"0",
            range_end: b"1",
            ..DeleteRange::default()
        }));
        // Tombstones at the compacted revision are kept.
        self.write(member, 1, 1);
    }

    /// Ages a store with overwrites and a compaction, runs `change`, and restarts the member with a cache of 4 MiB.
    fn cold_member(self, change: fn(Self, &mut Member)) -> Member {
        let device = new_device();
        let start = |cache_bytes| {
            let checkpoints = CheckpointOptions::for_dirty_bytes(4 << 20);
            let mut member = Member::start_with(
                &device,
                NodeOptions {
                    checkpoints,
                    ..options()
                },
            );
            member.space.set_cache_bytes(cache_bytes);
            member.settle();
            member
        };

        let mut member = start(1 << 30);
        self.write(&mut member, self.keys, 1);
        self.write(&mut member, self.keys / 2, 7919);
        propose_compaction(&mut member, true);
        member.settle();
        change(self, &mut member);
        member.node.seal(0, &mut member.turn).unwrap();
        drop(member);
        start(4 << 20)
    }
}

fn propose_compaction(member: &mut Member, physical: bool) -> i64 {
    let revision = member.node.state().revision;
    member.propose(&Body::Compact(Compact { revision, physical }));
    revision
}

/// Runs a turn, and loads the pages that applying needs. The sweep's pages are left to the caller.
fn turn(member: &mut Member) {
    member.node.turn(member.now_ms, &mut member.turn).unwrap();
    member
        .space
        .load_pages(&std::mem::take(&mut member.turn.faults))
        .unwrap();
    member.node.pages_arrived();
}

fn load_batch(member: &mut Member) {
    let faults = std::mem::take(&mut member.turn.background_faults);
    member.space.load_pages(&faults).unwrap();
    member.node.background_pages_arrived();
}

fn pages_of(batch: &[PageFault]) -> u64 {
    batch.iter().map(|fault| u64::from(fault.count)).sum()
}

/// The loader reads across gaps of up to four pages.
fn requests_of(batch: &[PageFault]) -> u64 {
    let mut batch = batch.to_vec();
    batch.sort_by_key(|fault| fault.page.0);
    batch
        .chunk_by(|left, right| right.page.0 <= left.page.0 + left.count + 4)
        .count() as u64
}

/// Asserts the cost of a physical compaction, and that no batch can delay the WAL for long.
fn assert_budget(mut member: Member, max_waits: u64, max_requests: u64) {
    let store_pages = member.node.status().used_bytes / PAGE_BYTES as u64;
    let revision = propose_compaction(&mut member, true);

    let mut batches = Vec::new();
    while member.node.reclaimed_revision() < revision {
        turn(&mut member);
        let batch = &member.turn.background_faults;
        if !batch.is_empty() {
            batches.push((requests_of(batch), pages_of(batch)));
            load_batch(&mut member);
        }
    }

    let waits = batches.len() as u64;
    let requests: u64 = batches.iter().map(|(requests, _)| requests).sum();
    let pages: u64 = batches.iter().map(|(_, pages)| pages).sum();
    println!("{waits} waits and {requests} requests for {pages} of {store_pages} pages");
    assert!((1..=max_waits).contains(&waits) && requests <= max_requests);
    // A deleted value is read once for its size, and once to remove it.
    assert!(pages <= store_pages * 5 / 2);
    assert!(
        batches
            .iter()
            .all(|(requests, pages)| *requests <= 16 && *pages <= 64)
    );
}

#[test]
fn budget_for_large_values() {
    assert_budget(LARGE_VALUES.cold_member(Shape::overwrite), 65, 220);
}

#[test]
fn budget_for_small_values() {
    assert_budget(SMALL_VALUES.cold_member(Shape::overwrite), 50, 500);
}

#[test]
fn budget_for_scattered_rows() {
    assert_budget(SMALL_VALUES.cold_member(Shape::overwrite_few), 12, 70);
}

#[test]
fn budget_for_large_transactions() {
    let shape = Shape {
        puts_per_txn: 1000,
        ..SMALL_VALUES
    };
    assert_budget(shape.cold_member(Shape::overwrite), 45, 270);
}

#[test]
fn budget_for_a_deleted_range() {
    assert_budget(LARGE_VALUES.cold_member(Shape::delete), 135, 1350);
}

/// The effect of a sweep on writers.
#[derive(Debug, Default)]
struct Slowdown {
    max_latency_ms: u64,
    /// The longest time without a result.
    max_gap_ms: u64,
    reported_delay_ms: u64,
}

/// Compacts a store that takes `quota_percent` of its quota, under 500 puts/s. Loading a batch takes the milliseconds that `load_ms`
/// returns.
fn compact_under_load(quota_percent: u64, load_ms: fn(&[PageFault]) -> u64) -> Slowdown {
    let mut member = LARGE_VALUES.cold_member(Shape::overwrite);
    member.node.save_space(quota_percent >= 80);
    let store_bytes = member.node.status().used_bytes;
    let quota = store_bytes * 100 / quota_percent;
    let revision = propose_compaction(&mut member, false);

    let mut slowdown = Slowdown::default();
    let mut proposed_at = VecDeque::from([member.now_ms]);
    let mut last_result_ms = member.now_ms;
    let mut load_end_ms = None;
    while member.node.reclaimed_revision() < revision || !proposed_at.is_empty() {
        member.now_ms += 1;
        let now_ms = member.now_ms;
        assert!(now_ms < 120_000, "the sweep does not end: {slowdown:?}");
        let is_due = now_ms.is_multiple_of(2) && member.node.reclaimed_revision() < revision;
        if is_due && proposed_at.len() < 500 && LARGE_VALUES.propose(&mut member, &[now_ms / 2]) {
            proposed_at.push_back(now_ms);
        }

        turn(&mut member);
        let wait = member.node.apply_wait();
        slowdown.reported_delay_ms += u64::from(wait == Some(reeve_node::ApplyWait::Sweep));
        let batch = &member.turn.background_faults;
        if !batch.is_empty() && now_ms >= *load_end_ms.get_or_insert(now_ms + load_ms(batch)) {
            load_end_ms = None;
            load_batch(&mut member);
        }

        for _ in member.turn.results.drain(..) {
            let latency_ms = now_ms - proposed_at.pop_front().unwrap();
            slowdown.max_latency_ms = slowdown.max_latency_ms.max(latency_ms);
            slowdown.max_gap_ms = slowdown.max_gap_ms.max(now_ms - last_result_ms);
            last_result_ms = now_ms;
        }
        let used_bytes = member.node.status().used_bytes;
        assert!(
            used_bytes < quota,
            "the quota is full, from {quota_percent}%"
        );
        member.node.set_quota(quota);
    }

    println!(
        "{quota_percent}% of the quota: {} ms, {slowdown:?}",
        member.now_ms
    );
    slowdown
}

#[test]
fn a_sweep_on_an_ordinary_volume_delays_no_writes() {
    for quota_percent in [50, 80] {
        // 3,000 IOPS and 125 MB/s. Each load also takes until the next turn.
        let slowdown = compact_under_load(quota_percent, |batch| {
            (requests_of(batch) / 3).max(pages_of(batch) / 15)
        });
        assert!(slowdown.max_latency_ms <= 20 && slowdown.reported_delay_ms == 0);
    }
}

#[test]
fn a_lagging_sweep_slows_writers_without_stopping_them_or_filling_the_quota() {
    // One page per request, at 500 IOPS.
    for (quota_percent, max_gap_ms) in [(80, 150), (88, 300), (95, 600)] {
        let slowdown = compact_under_load(quota_percent, |batch| 2 * pages_of(batch));
        assert!(slowdown.max_gap_ms <= max_gap_ms && slowdown.reported_delay_ms >= 1000);
    }
}

#[test]
fn results_are_returned_before_the_slice_of_a_sweep() {
    let mut member = LARGE_VALUES.cold_member(Shape::overwrite);
    let revision = propose_compaction(&mut member, false);
    while member.turn.background_faults.is_empty() {
        turn(&mut member);
    }

    let mut early_results = 0;
    while member.node.reclaimed_revision() < revision {
        load_batch(&mut member);
        member.space.load_pages(&member.turn.faults).unwrap();
        member.node.pages_arrived();
        member.turn = reeve_node::Turn::default();
        SMALL_VALUES.propose(&mut member, &[0]);

        let stage = member
            .node
            .begin_turn(member.now_ms, &mut member.turn)
            .unwrap();
        assert_eq!(stage == TurnStage::Finished, member.turn.results.is_empty());
        if stage == TurnStage::BeforeBackgroundWork {
            assert!(member.turn.background_faults.is_empty());
            early_results += member.turn.results.len();
            member
                .node
                .finish_turn(member.now_ms, &mut member.turn)
                .unwrap();
        }
    }
    assert!(early_results >= 20, "only {early_results} results");
}
