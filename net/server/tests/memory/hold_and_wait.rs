//! Requests that wait for one resource must not keep other requests from a second one.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::*;
use tokio::task::JoinSet;

use super::fixture::{Fixture, key, load, value};
use super::results::{
    RESERVED_METRIC, everything, load_long_keys, newest_first, read_and_write, send_without_reading,
};
use reeve_testing::http2::Connection;
use reeve_testing::run;

const PARKED_METRIC: &str = "reeve_client_memory_bytes{pool=\"watchers\"}";
const STARTED_METRIC: &str = "grpc_server_started_total";

/// Stores 20 MB, and fills the `results` pool with a response that its client does not read. That client loses the memory after
/// other requests have waited for 10 s, so enough such requests follow it to keep the pool full for minutes.
fn exhaust_results(fixture: &Fixture) -> Vec<Connection> {
    run(async { load_long_keys(&mut fixture.client().await, 170, 120_000).await });
    let txn = read_and_write(everything()).encode_to_vec();
    let started = fixture.metric(STARTED_METRIC);
    let unread = (0..30)
        .map(|_| send_without_reading(fixture, kv_methods::TXN, &txn))
        .collect();
    fixture.wait_for_metric(STARTED_METRIC, |calls| calls >= started + 30.0);
    fixture.wait_for_metric(RESERVED_METRIC, |bytes| bytes >= 20e6);
    unread
}

/// Awaits a request that would take minutes if it waited for the stalled clients.
async fn is_served<T>(request: impl Future<Output = Result<T, tonic::Status>>) -> T {
    let outcome = tokio::time::timeout(Duration::from_secs(60), request).await;
    outcome
        .expect("the request is stalled")
        .expect("the request failed")
}

#[test]
fn requests_that_wait_for_results_do_not_stall_other_requests() {
    let fixture = Fixture::new("waiting for results");
    let _unread = exhaust_results(&fixture);
    let started = fixture.metric(STARTED_METRIC);
    run(async {
        let mut calls = JoinSet::new();
        // These are large, and wait for large results. Together they exceed the `serving` pool three times.
        let mut txn = read_and_write(everything());
        txn.compare.push(Compare {
            key: "absent".into(),
            target: compare::CompareTarget::Value.into(),
            target_union: Some(compare::TargetUnion::Value(value(0, 1_000_000))),
            ..Compare::default()
        });
        let txn = Bytes::from(txn.encode_to_vec());
        for _ in 0..25 {
            let (mut client, txn) = (fixture.client().await, txn.clone());
            calls.spawn(async move { client.call_raw(kv_methods::TXN, txn).await });
        }
        // These are more than the response slots of their connection.
        let mut client = fixture.client().await;
        for _ in 0..70 {
            let (mut client, range) = (client.clone(), newest_first().encode_to_vec());
            calls.spawn(async move { client.call_raw(kv_methods::RANGE, range.into()).await });
        }
        // The last of them can only start after the first are parked.
        wait_until_started(&fixture, started + 25.0 + 70.0).await;

        // A response of several keys needs a slot.
        let keys = RangeRequest {
            limit: 5,
            ..everything()
        };
        let found: RangeResponse = is_served(client.call(kv_methods::RANGE, &keys)).await;
        assert_eq!(found.kvs.len(), 5);
        let mut client = fixture.client().await;
        is_served(client.put(b"other", &value(1, 50_000))).await;
        let put = PutRequest {
            key: "other".into(),
            prev_kv: true,
            ..PutRequest::default()
        };
        let response: PutResponse = is_served(client.call(kv_methods::PUT, &put)).await;
        assert_eq!(
            response.prev_kv.map(|pair| pair.value),
            Some(value(1, 50_000))
        );
    });
    fixture.finish();
}

/// Unlike [`Fixture::wait_for_metric`], this lets the clients on this thread run.
async fn wait_until_started(fixture: &Fixture, calls: f64) {
    is_served(async {
        while fixture.metric(STARTED_METRIC) < calls {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    })
    .await;
}

#[test]
fn large_reads_whose_responses_are_not_read_do_not_stall_other_requests() {
    let fixture = Fixture::new("unread responses to large reads");
    run(async {
        let mut client = fixture.client().await;
        load(&mut client, 20, 1_000_000).await;
        // The range's end is long, so the requests together exceed the `serving` pool three times.
        let range = RangeRequest {
            range_end: [&key(99)[..], &[0; 1_000_000]].concat().into(),
            ..everything()
        };
        let mut unread = Vec::new();
        for _ in 0..25 {
            let mut client = fixture.client().await;
            let request = tokio_stream::once(Bytes::from(range.encode_to_vec()));
            unread.push((
                is_served(client.stream_raw(kv_methods::RANGE, request)).await,
                client,
            ));
        }
        is_served(client.put(b"other", &value(1, 50_000))).await;
    });
    fixture.wait_for_metric(PARKED_METRIC, |bytes| bytes == 0.0);
    fixture.finish();
}
