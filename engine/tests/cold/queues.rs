//! Queues of commands that each read a different old value, key range or lease. Together they must wait for the disk far less
//! often than they read from it.

use super::SHAPES;
use super::member::{AMPLE_MEMORY, Member, Shape, aged_store, key};
use super::volume::Counts;
use reeve_engine::command::{
    Body, Compare, CompareTarget, DeleteRange, Interval, LeaseGrant, LeaseRevoke, Operation, Put,
    RangeRequest, Relation, SortOrder, Txn,
};
use reeve_engine::mvcc::{
    Event, Observer, State, WatchScan, with_previous_pair, with_previous_prefetch,
};
use reeve_engine::pages::Outcome;
use reeve_simulated_disk::SimulatedDevice;
use std::ops::ControlFlow;

const COMMANDS: usize = 200;

/// The descents from the roots take this many waits, however long the queue is.
const FIRST_WAITS: u64 = 12;
const MIN_REQUESTS_PER_WAIT: u64 = 10;

/// What one command of a queue works on. No two targets overlap.
struct Target {
    key: Vec<u8>,
    /// The end of a range of two keys.
    end: Vec<u8>,
    /// A third key, which is the only one of its lease.
    leased_key: Vec<u8>,
    lease: i64,
    old_revision: i64,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Put,
    PutWithPrevKv,
    PutKeepingValue,
    DeleteWithPrevKv,
    DeleteRangeWithPrevKv,
    SwapByValue,
    CompareRangeByValue,
    UpdateOrGet,
    FailedUpdateOrGet,
    NestedGet,
    GetOldRevision,
    GetRange,
    GetLastOfRange,
    Revoke,
}

#[rustfmt::skip]
const KINDS: [Kind; 14] = [
    Kind::Put, Kind::PutWithPrevKv, Kind::PutKeepingValue, Kind::DeleteWithPrevKv, Kind::DeleteRangeWithPrevKv,
    Kind::SwapByValue, Kind::CompareRangeByValue, Kind::UpdateOrGet, Kind::FailedUpdateOrGet, Kind::NestedGet,
    Kind::GetOldRevision, Kind::GetRange, Kind::GetLastOfRange, Kind::Revoke,
];

impl Kind {
    #[rustfmt::skip]
    fn body(self, target: &Target) -> Body<'_> {
        let (key, range_end) = (&target.key[..], &target.end[..]);
        let put = Put { key, ..Put::default() };
        let get = RangeRequest { key, ..RangeRequest::default() };
        let list = RangeRequest { range_end, ..get };
        let reading = |range| Txn { success: vec![Operation::Range(range)], ..Txn::default() };
        let update = |range_end, target, relation| Txn {
            compares: vec![Compare { key, range_end, target, relation }],
            success: vec![Operation::Put(put)],
            failure: vec![Operation::Range(get)],
        };

        match self {
            Kind::Put => Body::Put(put),
            Kind::PutWithPrevKv => Body::Put(Put { prev_kv: true, ..put }),
            Kind::PutKeepingValue => Body::Put(Put { ignore_value: true, ..put }),
            Kind::DeleteWithPrevKv => Body::DeleteRange(DeleteRange { key, range_end: &[], prev_kv: true }),
            Kind::DeleteRangeWithPrevKv => Body::DeleteRange(DeleteRange { key, range_end, prev_kv: true }),
            Kind::SwapByValue => Body::Txn(update(&[], CompareTarget::Value(b""), Relation::NotEqual)),
            Kind::CompareRangeByValue => Body::Txn(update(range_end, CompareTarget::Value(b""), Relation::NotEqual)),
            Kind::UpdateOrGet => Body::Txn(update(&[], CompareTarget::Mod(0), Relation::Greater)),
            Kind::FailedUpdateOrGet => Body::Txn(update(&[], CompareTarget::Mod(0), Relation::Equal)),
            Kind::NestedGet => Body::Txn(Txn { success: vec![Operation::Txn(reading(get))], ..Txn::default() }),
            Kind::GetOldRevision => Body::Txn(reading(RangeRequest { revision: target.old_revision, ..get })),
            Kind::GetRange => Body::Txn(reading(list)),
            Kind::GetLastOfRange => Body::Txn(reading(RangeRequest { sort_order: SortOrder::Descend, limit: 1, ..list })),
            Kind::Revoke => Body::LeaseRevoke(LeaseRevoke { id: target.lease, expired_in_term: 0 }),
        }
    }
}

/// An aged store in which each target has its lease. The targets are in random order.
fn store_with_targets(shape: Shape) -> (SimulatedDevice, Vec<Target>) {
    let device = aged_store(shape);
    let mut member = Member::reboot(&device, AMPLE_MEMORY);
    let old_revision = member.state().compacted;

    let mut keys: Vec<_> = (0..shape.keys).map(key).collect();
    keys.sort();
    let target = |(lease, keys): (i64, &[Vec<u8>])| Target {
        key: keys[0].clone(),
        leased_key: keys[2].clone(),
        lease,
        end: [&keys[1][..], &[0]].concat(),
        old_revision,
    };
    let ranges = keys.chunks_exact(keys.len() / COMMANDS);
    let mut targets: Vec<_> = (2..).zip(ranges).map(target).collect();
    targets.sort_by_key(|target| target.key[7]);

    for Target {
        leased_key: key,
        lease,
        ..
    } in &targets
    {
        member.apply(&Body::LeaseGrant(LeaseGrant {
            id: *lease,
            ttl: 60,
        }));
        member.apply(&Body::Put(Put {
            key,
            lease: *lease,
            ..Put::default()
        }));
    }
    member.checkpoint();
    (device, targets)
}

/// In a store that fits, reading whole extents would hide loads that are not batched.
fn cold_member(device: &SimulatedDevice) -> Member {
    let used_bytes = Member::reboot(device, AMPLE_MEMORY).store.used_bytes();
    Member::reboot(device, used_bytes - 1)
}

/// Reads the previous value of every event.
struct PreviousValues<'a, V>(&'a V);

impl<V: reeve_engine::btree::View> Observer for PreviousValues<'_, V> {
    fn wants(&mut self, _: &[u8]) -> bool {
        true
    }

    fn take(&mut self, event: &Event<'_>) -> Outcome<ControlFlow<()>> {
        let view = self.0;
        with_previous_pair(view, &State::load(view)?, event, |_| ())
            .map_err(|error| with_previous_prefetch(view, event.revision, &|_| true, error))?;
        Ok(ControlFlow::Continue(()))
    }
}

fn check_queues(shape: usize) {
    let (device, targets) = store_with_targets(SHAPES[shape]);
    let mut exceeded = Vec::new();
    let mut check = |name: String, counts: Counts| {
        println!("shape {shape}, {name}: {counts:?}");
        if !(1..=FIRST_WAITS + counts.requests / MIN_REQUESTS_PER_WAIT).contains(&counts.waits) {
            exceeded.push((name, counts));
        }
    };

    for kind in KINDS {
        let queue: Vec<_> = targets.iter().map(|target| kind.body(target)).collect();
        let mut member = cold_member(&device);
        member.apply_queue(&queue);
        check(format!("{kind:?}"), member.take_counts());
    }

    let member = cold_member(&device);
    let first = member.state().revision + 1 - targets.len() as i64;
    let mut scan = WatchScan::new(Interval::From(&[0]), first, i64::MAX, usize::MAX);
    member.read(|view, budget| scan.step_for(view, budget, &mut PreviousValues(view)));
    check("WatchWithPrevKv".to_owned(), member.take_counts());

    assert!(exceeded.is_empty(), "{exceeded:?}");
}

#[test]
fn queues_over_small_values_wait_once_per_batch() {
    check_queues(0);
}

#[test]
fn queues_over_split_values_wait_once_per_batch() {
    check_queues(1);
}

#[test]
fn queues_over_large_values_wait_once_per_batch() {
    check_queues(2);
}

/// Kubernetes updates objects in this way.
#[test]
fn the_value_of_a_branch_that_is_not_taken_is_not_loaded() {
    let (device, targets) = store_with_targets(Shape {
        keys: 600,
        ..SHAPES[1]
    });
    let pages = [Kind::Put, Kind::UpdateOrGet].map(|kind| {
        let queue: Vec<_> = targets.iter().map(|target| kind.body(target)).collect();
        let mut member = cold_member(&device);
        member.apply_queue(&queue);
        member.take_counts().pages
    });
    assert!(pages[1] <= pages[0] + 10, "{pages:?}");
}
