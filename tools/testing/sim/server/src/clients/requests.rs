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
use reeve_api::mvccpb::KeyValue;
use reeve_random::SplitMix64;
use std::sync::LazyLock;

/// Incompressible bytes for values.
static RANDOM_BYTES: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut numbers = SplitMix64::new(1);
    let words = (0..LARGE_VALUE_BYTES / 8).map(|_| numbers.draw().to_le_bytes());
    words.collect::<Vec<_>>().concat()
});

/// JSON-like bytes for values, which compress to about a fifth.
static TEXT: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut numbers = SplitMix64::new(2);
    let field = |_| format!("\"name\":\"container-{:05}\",", numbers.draw() % 100_000);
    (0..LARGE_VALUE_BYTES / 24)
        .map(field)
        .collect::<String>()
        .into_bytes()
});

/// Keys sort by `number`. Those of the last zone have a long common prefix, and some of the middle zone are up to 4 KB long.
pub(super) fn key(zone: u8, number: u64) -> Bytes {
    let prefix = if zone == ZONES[2] {
        "directory/".repeat(7)
    } else {
        String::new()
    };
    let is_long = zone == ZONES[1] && number % 29 == 3;
    let suffix = "x".repeat(if is_long {
        900 + number as usize * 97 % 3100
    } else {
        0
    });
    format!("{}/{prefix}{number:04}{suffix}", char::from(zone)).into()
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
pub(crate) fn value(world: &World, bytes: usize) -> Bytes {
    let mut value = format!("{} ", world.unique_id()).into_bytes();
    match between(0, 9) {
        0..=6 => value.extend_from_slice(&RANDOM_BYTES[..bytes]),
        7 | 8 => value.extend_from_slice(&TEXT[..bytes]),
        _ => value.extend_from_slice(&vec![0; bytes]),
    }
    value.into()
}

pub(crate) fn put_request(key: Bytes, value: Bytes) -> pb::PutRequest {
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
pub(crate) fn txn(requests: impl IntoIterator<Item = Request>) -> TxnRequest {
    TxnRequest {
        success: operations(requests),
        ..TxnRequest::default()
    }
}

/// A linearizable read of a range.
pub(crate) fn get(range: (Bytes, Bytes)) -> TxnRequest {
    txn([Request::RequestRange(range_request(range))])
}

/// A linearizable read of all zones.
pub(crate) fn get_all() -> TxnRequest {
    get(all_zones())
}

/// A read of all zones that the member serves from its own state.
pub(crate) fn get_all_serializable() -> TxnRequest {
    txn([Request::RequestRange(pb::RangeRequest {
        serializable: true,
        ..range_request(all_zones())
    })])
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
        (CompareTarget::Lease, TargetUnion::Lease(0)),
        (
            CompareTarget::Value,
            TargetUnion::Value(current(world, &key).value),
        ),
    ]);
    let results = [
        CompareResult::Equal,
        CompareResult::NotEqual,
        CompareResult::Less,
        CompareResult::Greater,
    ];
    let (key, range_end) = if chance(20) {
        few_keys(world)
    } else {
        (key, Bytes::new())
    };
    pb::Compare {
        range_end,
        ..compare(key, (target, pick(&results), value))
    }
}

fn compare(
    key: Bytes,
    (target, result, operand): (CompareTarget, CompareResult, TargetUnion),
) -> pb::Compare {
    pb::Compare {
        result: result.into(),
        target: target.into(),
        key,
        range_end: Bytes::new(),
        target_union: Some(operand),
    }
}

/// The newest key-value of `key`, as a client's cache would have it, or an empty one.
fn current(world: &World, key: &[u8]) -> KeyValue {
    let history = world.history.borrow();
    let ledger = history.ledger.borrow();
    let pair = ledger.range(key, &[], ledger.revision()).pop();
    pair.cloned().unwrap_or_default()
}

/// Kubernetes' create or update, for which the engine has a fast path. Some are sent with an outdated revision.
pub(super) fn guarded_put(world: &World, key: Bytes) -> TxnRequest {
    let expected = current(world, &key).mod_revision + i64::from(chance(20));
    let condition = (
        CompareTarget::Mod,
        CompareResult::Equal,
        TargetUnion::ModRevision(expected),
    );
    let put = put_request(key.clone(), value(world, random::index(3000)));
    let read = Request::RequestRange(range_request((key.clone(), Bytes::new())));
    TxnRequest {
        compare: vec![compare(key, condition)],
        success: operations([Request::RequestPut(put)]),
        failure: operations(chance(50).then_some(read)),
    }
}

/// A put that keeps the value or the lease of a key, if the key exists.
fn partial_put(world: &World, key: Bytes) -> TxnRequest {
    let exists = (
        CompareTarget::Version,
        CompareResult::Greater,
        TargetUnion::Version(0),
    );
    let ignore_value = chance(60);
    let value = if ignore_value {
        Bytes::new()
    } else {
        value(world, 10)
    };
    let put = pb::PutRequest {
        ignore_value,
        ignore_lease: !ignore_value || chance(50),
        ..put_request(key.clone(), value)
    };
    TxnRequest {
        compare: vec![compare(key, exists)],
        ..txn([Request::RequestPut(put)])
    }
}

/// A put, followed by a nested transaction whose compare must not see that put.
fn nested_txn(world: &World) -> TxnRequest {
    let (outer, inner) = (key(ZONES[0], between(0, 1)), key(ZONES[2], between(0, 1)));
    let read = || Request::RequestRange(random_read(world));
    let nested = TxnRequest {
        compare: vec![random_compare(world, outer.clone())],
        success: operations([random_put(world, inner, 100), read()]),
        failure: operations([read()]),
    };
    txn([random_put(world, outer, 100), Request::RequestTxn(nested)])
}

/// A request of the mixed workload.
pub(super) fn random_request(world: &World) -> TxnRequest {
    let read = || Request::RequestRange(random_read(world));
    let key = random_key(world);
    match between(0, 23) {
        20 | 21 => guarded_put(world, key),
        22 => partial_put(world, key),
        23 => nested_txn(world),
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
