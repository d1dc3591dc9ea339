//! Generates KV requests. Each is a transaction; one with a single operation and no compares is sent as that operation.

use crate::checks::ZONES;
use crate::options::LARGE_VALUE_BYTES;
use crate::random::{self, between, chance, pick};
use crate::world::World;
use bytes::Bytes;
use reeve_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use reeve_api::etcdserverpb::range_request::SortOrder;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::{self as pb, TxnRequest};
use reeve_random::SplitMix64;
use std::sync::LazyLock;

/// Incompressible bytes for values.
static RANDOM_BYTES: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut numbers = SplitMix64::new(1);
    let words = (0..LARGE_VALUE_BYTES / 8).map(|_| numbers.draw().to_le_bytes());
    words.collect::<Vec<_>>().concat()
});

pub(super) fn key(zone: u8, number: u64) -> Bytes {
    format!("{}/{number:04}", char::from(zone)).into()
}

/// A key of the workload. Half of all requests go to a few hot keys.
pub(super) fn random_key(world: &World) -> Bytes {
    let keys = world.options.workload.keys_per_zone;
    key(pick(&ZONES), between(0, pick(&[2, keys]) - 1))
}

/// The `key` and `range_end` of a zone.
pub(super) fn zone_range(zone: u8) -> (Bytes, Bytes) {
    (vec![zone].into(), vec![zone + 1].into())
}

/// The range of all zones.
pub(super) fn all_zones() -> (Bytes, Bytes) {
    (zone_range(ZONES[0]).0, zone_range(ZONES[2]).1)
}

/// A single key, a few keys, a zone or all zones.
pub(super) fn random_range(world: &World) -> (Bytes, Bytes) {
    match between(0, 9) {
        0..=3 => (random_key(world), Bytes::new()),
        4..=6 => few_keys(world),
        7 | 8 => zone_range(pick(&ZONES)),
        _ => all_zones(),
    }
}

fn few_keys(world: &World) -> (Bytes, Bytes) {
    let zone = pick(&ZONES);
    let first = between(0, world.options.workload.keys_per_zone - 1);
    (key(zone, first), key(zone, first + between(1, 20)))
}

/// A value of about `bytes` bytes that no other request has.
pub(super) fn value(world: &World, bytes: usize) -> Bytes {
    let mut value = format!("{} ", world.unique_id()).into_bytes();
    if chance(70) {
        value.extend_from_slice(&RANDOM_BYTES[..bytes]);
    } else {
        value.extend_from_slice(&vec![0; bytes]);
    }
    value.into()
}

pub(super) fn put_request(key: Bytes, value: Bytes) -> pb::PutRequest {
    pb::PutRequest {
        key,
        value,
        ..pb::PutRequest::default()
    }
}

pub(super) fn range_request((key, range_end): (Bytes, Bytes)) -> pb::RangeRequest {
    pb::RangeRequest {
        key,
        range_end,
        ..pb::RangeRequest::default()
    }
}

fn operations(requests: impl IntoIterator<Item = Request>) -> Vec<pb::RequestOp> {
    let operation = |request| pb::RequestOp {
        request: Some(request),
    };
    requests.into_iter().map(operation).collect()
}

/// A transaction without compares.
pub(super) fn txn(requests: impl IntoIterator<Item = Request>) -> TxnRequest {
    TxnRequest {
        success: operations(requests),
        ..TxnRequest::default()
    }
}

/// A linearizable read of a range.
pub(super) fn get(range: (Bytes, Bytes)) -> TxnRequest {
    txn([Request::RequestRange(range_request(range))])
}

/// A linearizable read of all zones.
pub(crate) fn get_all() -> TxnRequest {
    get(all_zones())
}

/// A put of a small value to the first key of `zone`.
pub(crate) fn put(world: &World, zone: u8) -> TxnRequest {
    let request = put_request(key(zone, 0), value(world, 10));
    txn([Request::RequestPut(request)])
}

fn random_put(world: &World, key: Bytes, max_bytes: usize) -> Request {
    let bytes = match between(0, 99) {
        0..=1 => max_bytes,
        2..=19 => random::index(max_bytes.min(20_000)),
        _ => random::index(100),
    };
    Request::RequestPut(pb::PutRequest {
        prev_kv: chance(30),
        ..put_request(key, value(world, bytes))
    })
}

fn random_delete(world: &World) -> Request {
    let (key, range_end) = match between(0, 49) {
        0 => zone_range(pick(&ZONES)),
        1..=20 => few_keys(world),
        _ => (random_key(world), Bytes::new()),
    };
    Request::RequestDeleteRange(pb::DeleteRangeRequest {
        key,
        range_end,
        prev_kv: chance(40),
    })
}

fn random_read(world: &World) -> pb::RangeRequest {
    let mut request = range_request(random_range(world));
    request.limit = pick(&[0, 1, 5, 50]);
    match between(0, 9) {
        0 => request.count_only = true,
        1 => request.keys_only = true,
        2 => request.set_sort_order(SortOrder::Descend),
        3 => request.min_mod_revision = recent_revision(world),
        _ => {}
    }
    request
}

pub(super) fn recent_revision(world: &World) -> i64 {
    let age = between(0, pick(&[3, 30, 300])).cast_signed();
    (world.revision() - age).max(1)
}

fn random_compare(world: &World, key: Bytes) -> pb::Compare {
    let revision = recent_revision(world);
    let (target, value) = pick(&[
        (CompareTarget::Mod, TargetUnion::ModRevision(revision)),
        (CompareTarget::Create, TargetUnion::CreateRevision(0)),
        (CompareTarget::Version, TargetUnion::Version(2)),
    ]);
    let results = [
        CompareResult::Equal,
        CompareResult::NotEqual,
        CompareResult::Less,
        CompareResult::Greater,
    ];
    pb::Compare {
        result: pick(&results).into(),
        target: target.into(),
        key,
        range_end: Bytes::new(),
        target_union: Some(value),
    }
}

/// A request of the mixed workload.
pub(super) fn random_request(world: &World) -> TxnRequest {
    let read = || Request::RequestRange(random_read(world));
    let key = random_key(world);
    match between(0, 19) {
        0..=6 => txn([random_put(
            world,
            key,
            world.options.workload.max_value_bytes,
        )]),
        7 => txn([random_delete(world)]),
        8..=11 => txn([read()]),
        12 | 13 => txn([Request::RequestRange(pb::RangeRequest {
            serializable: chance(60),
            revision: pick(&[0, recent_revision(world)]),
            ..random_read(world)
        })]),
        14 => txn([read(), read()]),
        15 | 16 => TxnRequest {
            compare: vec![random_compare(world, key.clone())],
            success: operations([random_put(world, key, 100), read()]),
            failure: operations([if chance(50) {
                read()
            } else {
                random_delete(world)
            }]),
        },
        _ => {
            let number = between(0, 1);
            txn(ZONES.map(|zone| random_put(world, self::key(zone, number), 100)))
        }
    }
}
