//! Large ranges: as Range requests, inside transactions, as RangeStream requests, and with sorting.

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use reeve_api::etcdserverpb::*;
use tokio::task::JoinSet;
use tonic::Streaming;

use super::fixture::{END, FIRST, Fixture, begin, key, load, next, scaled, value};
use reeve_testing::http2::*;
use reeve_testing::run;

const METHODS: [&str; 3] = [kv_methods::RANGE, kv_methods::TXN, kv_methods::RANGE_STREAM];
const MEGABYTE: usize = 1_000_000;

fn everything() -> RangeRequest {
    RangeRequest {
        key: FIRST,
        range_end: END,
        ..RangeRequest::default()
    }
}

/// Encodes a range as a request for `method`, which is one of [`METHODS`].
fn request(method: &str, range: RangeRequest) -> Bytes {
    if method != kv_methods::TXN {
        return range.encode_to_vec().into();
    }
    let operation = RequestOp {
        request: Some(request_op::Request::RequestRange(range)),
    };
    let txn = TxnRequest {
        success: vec![operation],
        ..TxnRequest::default()
    };
    txn.encode_to_vec().into()
}

async fn fetch(fixture: &Fixture, method: &str, range: RangeRequest) -> Streaming<Bytes> {
    begin(&mut fixture.client().await, method, request(method, range)).await
}

/// Reads a response, which must hold exactly the keys `numbers`, each with its value of `bytes` bytes.
async fn check(
    method: &str,
    mut responses: Streaming<Bytes>,
    numbers: impl Iterator<Item = u64>,
    bytes: usize,
) {
    let mut pairs = Vec::new();
    loop {
        let range = match method {
            kv_methods::RANGE => next::<RangeResponse>(&mut responses).await,
            kv_methods::TXN => match next::<TxnResponse>(&mut responses)
                .await
                .responses
                .remove(0)
                .response
            {
                Some(response_op::Response::ResponseRange(range)) => range,
                other => panic!("{other:?}"),
            },
            _ => next::<RangeStreamResponse>(&mut responses)
                .await
                .range_response
                .expect("missing chunk"),
        };
        pairs.extend(range.kvs);
        if range.header.is_some() {
            break;
        }
    }
    assert!(responses.message().await.expect("request failed").is_none());
    let found = pairs.into_iter().map(|pair| (pair.key, pair.value));
    assert!(
        found.eq(numbers.map(|number| (key(number), value(number, bytes)))),
        "{method}"
    );
}

#[test]
fn a_compaction_does_not_affect_a_range_that_has_begun() {
    const KEYS: u64 = 8000;
    let fixture = Fixture::new("ranges during a compaction");
    run(async {
        let mut client = fixture.client().await;
        load(&mut client, KEYS, 1000).await;
        let mut open_responses = Vec::new();
        for method in METHODS {
            open_responses.push((method, fetch(&fixture, method, everything()).await));
        }
        let delete = DeleteRangeRequest {
            key: FIRST,
            range_end: END,
            prev_kv: false,
        };
        client
            .call::<DeleteRangeResponse>(kv_methods::DELETE_RANGE, &delete)
            .await
            .expect("delete failed");
        let revision = client.put(b"later", b"").await.expect("put failed");
        let compaction = CompactionRequest {
            revision,
            physical: true,
        };
        client
            .call::<CompactionResponse>(kv_methods::COMPACT, &compaction)
            .await
            .expect("compaction failed");
        for (method, responses) in open_responses {
            check(method, responses, 0..KEYS, 1000).await;
        }
    });
    fixture.finish();
}

#[test]
fn a_sorted_range_with_a_limit_returns_the_lowest_values() {
    const KEYS: u64 = 2500;
    let fixture = Fixture::new("sorted with a limit");
    run(async {
        // The sort compares short values in full. Long values share their prefix, so the prefix does not determine their order.
        for bytes in [50, 200] {
            load(&mut fixture.client().await, KEYS, bytes).await;
            let range = RangeRequest {
                sort_target: SortTarget::Value.into(),
                sort_order: SortOrder::Ascend.into(),
                limit: 30,
                ..everything()
            };
            let responses = fetch(&fixture, kv_methods::RANGE, range).await;
            check(kv_methods::RANGE, responses, (KEYS - 30..KEYS).rev(), bytes).await;
        }
    });
    fixture.finish();
}

#[test]
fn clients_that_do_not_read_do_not_starve_others() {
    const KEYS: u64 = 20;
    let mut fixture = Fixture::new("unread ranges");
    run(async { load(&mut fixture.client().await, KEYS, MEGABYTE).await });
    fixture.start_bystander(None);
    let mut unread = Vec::new();
    for number in 0..scaled(50).max(50) {
        let mut connection = Connection::open(&fixture.server.endpoint());
        // Half of the clients never enlarge their flow-control window. The others open it wide but never read their socket.
        if number % 2 == 0 {
            connection.send(&frame(SETTINGS, 0, 0, &[0, 4, 0x40, 0, 0, 0]));
            connection.send(&frame(WINDOW_UPDATE, 0, 0, &[0x40, 0, 0, 0]));
        }
        let method = METHODS[number as usize % METHODS.len()];
        connection.send(&frame(HEADERS, END_HEADERS, 1, &call_headers(method)));
        connection.send(&frame(
            DATA,
            END_STREAM,
            1,
            &message(&request(method, everything())),
        ));
        unread.push(connection);
    }
    let memory_metric = "reeve_client_memory_bytes{pool=\"responses\"}";
    fixture.wait_for_metric(memory_metric, |bytes| bytes >= 30e6);
    run(async {
        for method in METHODS {
            check(
                method,
                fetch(&fixture, method, everything()).await,
                0..KEYS,
                MEGABYTE,
            )
            .await;
        }
    });
    drop(unread);
    fixture.wait_for_metric(memory_metric, |bytes| bytes == 0.0);
    fixture.finish();
}

#[test]
fn ranges_in_transactions_are_not_held_in_memory() {
    let mut fixture = Fixture::new("ranges in transactions");
    let keys = scaled(80).clamp(20, 80);
    run(async { load(&mut fixture.client().await, keys, MEGABYTE).await });
    fixture.start_bystander(None);
    run(async {
        let mut open_responses = Vec::new();
        for _ in 0..scaled(12).max(12) {
            open_responses.push(fetch(&fixture, kv_methods::TXN, everything()).await);
        }
        // Read only twelve responses, to limit the test's own memory and time. The others stay pending in the server.
        let first_responses = open_responses.drain(..12);
        let checks =
            first_responses.map(|responses| check(kv_methods::TXN, responses, 0..keys, MEGABYTE));
        checks.collect::<JoinSet<()>>().join_all().await;
    });
    fixture.finish();
}

#[test]
fn a_range_sorted_by_value_does_not_hold_the_values() {
    let mut fixture = Fixture::new("sorted by value");
    let keys = scaled(80).max(20);
    run(async { load(&mut fixture.client().await, keys, MEGABYTE).await });
    fixture.start_bystander(None);
    let sorted = |order: SortOrder, limit| RangeRequest {
        sort_target: SortTarget::Value.into(),
        sort_order: order.into(),
        limit,
        ..everything()
    };
    run(async {
        let method = kv_methods::RANGE;
        let mut open_responses = Vec::new();
        // All values differ only in their last bytes, so every merge reads two of them. Large runs have time for few sorts.
        for _ in 0..(1000 / keys).clamp(1, 12) {
            open_responses.push(fetch(&fixture, method, sorted(SortOrder::Ascend, 0)).await);
        }
        check(method, open_responses.remove(0), (0..keys).rev(), MEGABYTE).await;
        check(
            method,
            fetch(&fixture, method, sorted(SortOrder::Descend, 7)).await,
            0..7,
            MEGABYTE,
        )
        .await;
    });
    fixture.finish();
}
