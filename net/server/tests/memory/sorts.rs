//! Requests are charged for the memory that they use, and a slow client delays no other.

use std::time::Duration;

use prost::Message as _;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::response_op::Response;
use reeve_api::etcdserverpb::*;

use super::fixture::{Fixture, begin, key, load, next, value};
use super::results::{
    branch, everything, load_long_keys, newest_first, read_and_write, send_without_reading,
};
use reeve_testing::http2::DATA;
use reeve_testing::run;

fn txn_of(requests: impl IntoIterator<Item = Request>) -> TxnRequest {
    TxnRequest {
        success: branch(requests),
        ..TxnRequest::default()
    }
}

/// The first range of a response, at any depth.
fn first_range(mut response: TxnResponse) -> RangeResponse {
    match response.responses.remove(0).response {
        Some(Response::ResponseRange(range)) => range,
        Some(Response::ResponseTxn(nested)) => first_range(nested),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_unused_branch_may_be_too_large_to_sort() {
    let fixture = Fixture::new("unused sort");
    run(async {
        let mut client = fixture.client().await;
        load_long_keys(&mut client, 70, 1_000_000).await;
        let newest = RangeRequest {
            limit: 1,
            ..newest_first()
        };
        for mut txn in [
            txn_of([Request::RequestRange(newest.clone())]),
            read_and_write(newest),
        ] {
            txn.failure = branch([Request::RequestRange(newest_first())]);
            let response = client.call(kv_methods::TXN, &txn).await;
            let range = first_range(response.expect("transaction failed"));
            assert!(range.kvs[0].key.starts_with(&key(69)));
        }
    });
    fixture.finish();
}

#[test]
fn a_nested_list_is_not_limited_like_the_response_to_a_write() {
    let fixture = Fixture::new("nested list");
    run(async {
        let mut client = fixture.client().await;
        load(&mut client, 40, 1_000_000).await;
        let inner = txn_of([Request::RequestRange(everything())]);
        let txn = txn_of([inner, txn_of([])].map(Request::RequestTxn));
        let response = client.call(kv_methods::TXN, &txn).await;
        let pairs = first_range(response.expect("transaction failed")).kvs;
        let values = pairs.into_iter().map(|pair| pair.value);
        assert!(values.eq((0..40).map(|number| value(number, 1_000_000))));
    });
    fixture.finish();
}

/// If the other client had to wait for the memory of the slow ones, they would lose their responses.
#[test]
fn slow_readers_of_large_results_do_not_delay_other_clients() {
    const KEYS: u64 = 200;
    let fixture = Fixture::new("slow readers of results");
    let check = |response| {
        let pairs = first_range(response).kvs;
        let prefixes = pairs.iter().map(|pair| pair.key.slice(..key(0).len()));
        assert!(prefixes.eq((0..KEYS).rev().map(key)));
    };
    run(async {
        let mut client = fixture.client().await;
        load_long_keys(&mut client, KEYS, 100_000).await;
        let read = txn_of([Request::RequestRange(newest_first())]);
        let write = read_and_write(newest_first());
        let mut unread = Vec::new();
        for txn in [&read, &read, &write] {
            let request = txn.encode_to_vec().into();
            unread.push(begin(&mut fixture.client().await, kv_methods::TXN, request).await);
        }
        for txn in [&write, &read] {
            check(
                client
                    .call(kv_methods::TXN, txn)
                    .await
                    .expect("transaction failed"),
            );
        }
        for mut responses in unread {
            check(next(&mut responses).await);
        }
    });
    fixture.finish();
}

#[test]
fn unread_nested_reads_of_many_keys_hold_little_more_than_their_response() {
    let fixture = Fixture::new("many nested reads");
    run(async { fixture.client().await.put(b"k", &[0; 100]).await }).expect("put failed");
    let mut read = Request::RequestRange(RangeRequest {
        key: "k".into(),
        ..RangeRequest::default()
    });
    for _ in 0..3 {
        read = Request::RequestTxn(txn_of(vec![read; 20]));
    }
    let request = txn_of([read]).encode_to_vec();
    let mut unread = send_without_reading(&fixture, kv_methods::TXN, &request);
    while unread.frame(Duration::from_secs(60)).0 != DATA {}
    // The response has 1 MB.
    let held = fixture.metric("reeve_client_memory_bytes");
    assert!(held < 2.5e6, "{held} bytes");
    fixture.finish();
}
