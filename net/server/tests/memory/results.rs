//! Results that the server builds in memory as a whole: the responses to writes, and the keys of sorted ranges.

use prost::Message as _;
use reeve_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::response_op::Response;
use reeve_api::etcdserverpb::*;
use tokio::task::JoinSet;

use super::fixture::{END, FIRST, Fixture, key, load, scaled, value};
use reeve_testing::grpc::Client;
use reeve_testing::http2::*;
use reeve_testing::run;

const MEGABYTE: usize = 1_000_000;
pub const RESERVED_METRIC: &str = "reeve_client_memory_bytes{pool=\"results\"}";

pub fn everything() -> RangeRequest {
    RangeRequest {
        key: FIRST,
        range_end: END,
        ..RangeRequest::default()
    }
}

pub fn newest_first() -> RangeRequest {
    RangeRequest {
        sort_target: SortTarget::Mod.into(),
        sort_order: SortOrder::Descend.into(),
        ..everything()
    }
}

fn one_key() -> RangeRequest {
    RangeRequest {
        key: key(0),
        ..RangeRequest::default()
    }
}

pub fn branch(requests: impl IntoIterator<Item = Request>) -> Vec<RequestOp> {
    let requests = requests.into_iter().map(Some);
    requests.map(|request| RequestOp { request }).collect()
}

/// A transaction that reads `range` and writes another key.
pub fn read_and_write(range: RangeRequest) -> TxnRequest {
    let put = PutRequest {
        key: "written".into(),
        ..PutRequest::default()
    };
    let operations = [Request::RequestRange(range), Request::RequestPut(put)];
    TxnRequest {
        success: branch(operations),
        ..TxnRequest::default()
    }
}

/// Kubernetes' update of the first key that [`load_long_keys`] has written, with an outdated revision.
fn failing_guarded_write(key_bytes: usize) -> TxnRequest {
    let mut key = key(0).to_vec();
    key.resize(key_bytes, b'x');
    let key = bytes::Bytes::from(key);
    let branch_with = |request| {
        let request = Some(request);
        vec![RequestOp { request }]
    };
    TxnRequest {
        compare: vec![Compare {
            key: key.clone(),
            target: compare::CompareTarget::Mod.into(),
            target_union: Some(compare::TargetUnion::ModRevision(1)),
            ..Compare::default()
        }],
        success: branch_with(Request::RequestPut(PutRequest {
            key: key.clone(),
            ..PutRequest::default()
        })),
        failure: branch_with(Request::RequestRange(RangeRequest {
            key,
            ..RangeRequest::default()
        })),
    }
}

/// Sends [`read_and_write`], and checks that the response holds the first `keys` keys with their values of one megabyte.
async fn check_txn(mut client: Client, range: RangeRequest, keys: u64) {
    let request = read_and_write(range);
    let response = client.call::<TxnResponse>(kv_methods::TXN, &request).await;
    let mut results = response.expect("transaction failed").responses;
    let Some(Response::ResponseRange(range)) = results.remove(0).response else {
        panic!("the first result is not a range");
    };
    let found = range.kvs.into_iter().map(|pair| (pair.key, pair.value));
    assert!(found.eq((0..keys).map(|number| (key(number), value(number, MEGABYTE)))));
}

/// Sends a request from a client that never enlarges its flow-control window.
pub fn send_without_reading(fixture: &Fixture, path: &str, request: &[u8]) -> Connection {
    let mut connection = Connection::open(&fixture.server.endpoint());
    connection.send(&frame(HEADERS, END_HEADERS, 1, &call_headers(path)));
    let message = message(request);
    let mut parts = message.chunks(16_384).peekable();
    while let Some(part) = parts.next() {
        let flags = parts.peek().map_or(END_STREAM, |_| 0);
        connection.send(&frame(DATA, flags, 1, part));
    }
    connection
}

/// Writes `count` keys of `key_bytes` bytes, each in its own revision.
pub async fn load_long_keys(client: &mut Client, count: u64, key_bytes: usize) {
    for number in 0..count {
        let mut key = key(number).to_vec();
        key.resize(key_bytes, b'x');
        client.put(&key, b"").await.expect("put failed");
    }
}

#[test]
fn concurrent_writes_with_large_responses_take_turns() {
    const KEYS: u64 = 20;
    let mut fixture = Fixture::new("large responses to writes");
    run(async { load(&mut fixture.client().await, KEYS, MEGABYTE).await });
    fixture.start_bystander(None);
    run(async {
        let mut calls = JoinSet::new();
        for _ in 0..scaled(10).max(16) {
            calls.spawn(check_txn(fixture.client().await, everything(), KEYS));
        }
        let client = fixture.client().await;
        for _ in 0..scaled(100).max(100) {
            calls.spawn(check_txn(client.clone(), one_key(), 1));
        }
        calls.join_all().await;
    });
    fixture.wait_for_metric(RESERVED_METRIC, |bytes| bytes == 0.0);
    fixture.finish();
}

#[test]
fn a_response_that_outgrows_its_estimate_is_dropped_when_memory_is_short() {
    let fixture = Fixture::new("underestimated responses");
    // Each transaction creates a key and reads it many times. The estimate finds no such key, but the response has 1.6 MB.
    let send = |number| {
        let put = Request::RequestPut(PutRequest {
            key: key(number),
            value: value(number, 13_000),
            ..PutRequest::default()
        });
        let read = Request::RequestRange(RangeRequest {
            key: key(number),
            ..RangeRequest::default()
        });
        let operations = std::iter::once(put).chain(std::iter::repeat_n(read, 127));
        let txn = TxnRequest {
            success: branch(operations),
            ..TxnRequest::default()
        };
        send_without_reading(&fixture, kv_methods::TXN, &txn.encode_to_vec())
    };
    let unread: Vec<Connection> = (0..200).map(send).collect();
    let dropped = "grpc_server_handled_total{grpc_code=\"ResourceExhausted\"";
    fixture.wait_for_metric("grpc_server_handled_total", |calls| calls >= 200.0);
    assert!(fixture.metric(dropped) > 0.0);
    drop(unread);
    fixture.wait_for_metric(RESERVED_METRIC, |bytes| bytes == 0.0);
    fixture.finish();
}

#[test]
fn clients_that_do_not_read_lose_their_reservations() {
    const KEYS: u64 = 100;
    let mut fixture = Fixture::new("unread results");
    run(async { load_long_keys(&mut fixture.client().await, KEYS, 120_000).await });
    fixture.start_bystander(None);
    // Each of the two requests reserves 12 MB, and together they exhaust the pool.
    let txn = read_and_write(everything()).encode_to_vec();
    let send = |_| send_without_reading(&fixture, kv_methods::TXN, &txn);
    let mut unread = [0, 1].map(send);
    fixture.wait_for_metric(RESERVED_METRIC, |bytes| bytes >= 24e6);
    run(async {
        let mut client = fixture.client().await;
        let small = read_and_write(one_key());
        let response = client.call::<TxnResponse>(kv_methods::TXN, &small).await;
        response.expect("a small response must not wait");
        let guarded = failing_guarded_write(120_000);
        let response = client.call::<TxnResponse>(kv_methods::TXN, &guarded).await;
        let response = response.expect("a guarded write must not wait");
        assert!(!response.succeeded && response.encoded_len() > 120_000);
        assert!(fixture.metric(RESERVED_METRIC) >= 24e6);
    });
    // These requests keep the pool contended until both clients have been evicted.
    let _waiting: Vec<Connection> = (0..scaled(50).max(30)).map(send).collect();
    for connection in &mut unread {
        while connection.frame(std::time::Duration::from_secs(120)).0 != RST_STREAM {}
    }
    fixture.finish();
}

#[test]
fn the_unsent_ranges_of_a_transaction_keep_no_keys() {
    let mut fixture = Fixture::new("unread transactions over long keys");
    run(async { load_long_keys(&mut fixture.client().await, 2, 1_300_000).await });
    fixture.start_bystander(None);
    let range = RequestOp {
        request: Some(request_op::Request::RequestRange(RangeRequest {
            limit: 1,
            ..everything()
        })),
    };
    let txn = TxnRequest {
        success: vec![range; 128],
        ..TxnRequest::default()
    };
    let send = |_| send_without_reading(&fixture, kv_methods::TXN, &txn.encode_to_vec());
    let mut unread: Vec<Connection> = (0..3).map(send).collect();
    for connection in &mut unread {
        while connection.frame(std::time::Duration::from_secs(120)).0 != DATA {}
    }
    fixture.finish();
}

#[test]
fn concurrent_sorted_ranges_take_turns() {
    const KEYS: u64 = 200;
    let mut fixture = Fixture::new("sorted ranges");
    run(async { load_long_keys(&mut fixture.client().await, KEYS, 100_000).await });
    fixture.start_bystander(None);
    run(async {
        let mut calls = JoinSet::new();
        for _ in 0..scaled(10).max(16) {
            let mut client = fixture.client().await;
            calls.spawn(async move {
                let request = newest_first();
                let response = client.call::<RangeResponse>(kv_methods::RANGE, &request);
                let pairs = response.await.expect("range failed").kvs;
                let prefixes = pairs.iter().map(|pair| pair.key.slice(..key(0).len()));
                assert!(prefixes.eq((0..KEYS).rev().map(key)));
            });
        }
        calls.join_all().await;
    });
    fixture.wait_for_metric(RESERVED_METRIC, |bytes| bytes == 0.0);
    fixture.finish();
}

#[test]
fn a_sort_that_can_never_fit_is_refused() {
    let fixture = Fixture::new("too many keys to sort");
    run(async {
        let mut client = fixture.client().await;
        load_long_keys(&mut client, 70, 1_000_000).await;
        let by_value = RangeRequest {
            sort_target: SortTarget::Value.into(),
            sort_order: SortOrder::Ascend.into(),
            ..everything()
        };
        let write = read_and_write(by_value.clone());
        let mut read_only = write.clone();
        read_only.success.pop();
        let unordered = RangeRequest {
            sort_order: SortOrder::None.into(),
            ..by_value.clone()
        };
        for (path, request) in [
            (kv_methods::RANGE_STREAM, unordered.encode_to_vec()),
            (kv_methods::RANGE, by_value.encode_to_vec()),
            (kv_methods::TXN, read_only.encode_to_vec()),
            (kv_methods::TXN, write.encode_to_vec()),
        ] {
            let outcome = client.call_raw(path, request.into()).await;
            let error = outcome.map(drop).expect_err("too many keys");
            assert!(error.message().contains("too many keys to sort"), "{error}");
        }
        assert_eq!(client.get(b"written").await.expect("read failed").count, 0);
        let limited = RangeRequest {
            limit: 1,
            ..by_value
        };
        let response = client.call::<RangeResponse>(kv_methods::RANGE, &limited);
        let pairs = response.await.expect("range failed").kvs;
        assert!(pairs[0].key.starts_with(&key(0)));
    });
    fixture.finish();
}
