//! A range and a delete over many keys. Memory must stay bounded, and other clients must still be served.

use std::time::Duration;

use bytes::Bytes;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::*;
use tokio::task::JoinSet;

use reeve_testing::background_client::BackgroundClient;
use reeve_testing::grpc::Client;
use reeve_testing::process::peak_resident_bytes;
use reeve_testing::programs::under_test_is_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{notice, run, scheduler, tier};

const VALUE_BYTES: usize = 64;
/// Puts in one transaction: etcd's limit.
const BATCH: u64 = 128;
const WRITERS: u64 = 8;
/// The longest that another client may wait.
const LONGEST_WAIT: Duration = Duration::from_secs(20);
/// The number of clients that read all keys concurrently.
const READERS: u64 = 4;

fn key(number: u64) -> Bytes {
    Bytes::from(format!("large/{number:012}"))
}

async fn load(endpoint: String, keys: u64) {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let mut client = Client::connect(&endpoint).await;
        writers.spawn(async move {
            let mut first = writer * BATCH;
            while first < keys {
                let put = |number| RequestOp {
                    request: Some(Request::RequestPut(PutRequest {
                        key: key(number),
                        value: Bytes::from(vec![b'v'; VALUE_BYTES]),
                        ..PutRequest::default()
                    })),
                };
                let request = TxnRequest {
                    success: (first..keys.min(first + BATCH)).map(put).collect(),
                    ..TxnRequest::default()
                };
                client
                    .call::<TxnResponse>(kv_methods::TXN, &request)
                    .await
                    .expect("txn failed");
                first += BATCH * WRITERS;
            }
        });
    }
    writers.join_all().await;
}

fn everything() -> RangeRequest {
    RangeRequest {
        key: Bytes::from_static(b"large/"),
        range_end: Bytes::from_static(b"large0"),
        ..RangeRequest::default()
    }
}

#[test]
fn range_and_delete_of_many_keys() {
    tier::require!(Ci);
    let _permit = scheduler::exclusive();
    let keys = tier::size(100_000, 100_000, 300_000);
    let mut server = Launch::under_test()
        .argument("--warning-apply-duration=1ms")
        .start();
    run(load(server.endpoint(), keys));
    let loaded = peak_resident_bytes(server.pid());

    let background = BackgroundClient::start(server.endpoint());
    run(read_everything(server.endpoint(), keys));
    let stats_during_read = background.finish();
    let peak = peak_resident_bytes(server.pid());
    let response = keys * (VALUE_BYTES as u64 + 40);
    assert!(
        !under_test_is_reeve() || peak <= loaded.max(response) + 2 * READERS * response,
        "{READERS} ranges of {response} bytes raised the memory from {loaded} to {peak}"
    );

    let background = BackgroundClient::start(server.endpoint());
    run(delete_everything(server.endpoint(), keys));
    let stats_during_delete = background.finish();
    let after = peak_resident_bytes(server.pid());
    assert!(server.is_running());
    notice(&format!(
        "large: {keys} keys; memory loaded {loaded}, after {READERS} full ranges {peak}, after the delete {after}; another client waited at most {:?} during the ranges, {:?} during the delete",
        stats_during_read.slowest, stats_during_delete.slowest
    ));
    assert!(stats_during_read.slowest < LONGEST_WAIT && stats_during_delete.slowest < LONGEST_WAIT);
    let is_warning = |line: &String| {
        line.contains("apply request took too long")
            && line.contains(r#"delete_range:<key:\"large/"#)
    };
    let has_warning = |lines: &[String]| lines.iter().any(is_warning);
    assert!(
        server.stderr.wait(Duration::from_secs(10), has_warning),
        "timed out"
    );
    server.assert_log_is_clean();
}

async fn read_everything(endpoint: String, keys: u64) {
    let mut readers = JoinSet::new();
    for _ in 0..READERS {
        let mut client = Client::connect(&endpoint).await;
        readers.spawn(async move {
            let response: RangeResponse = client
                .call(kv_methods::RANGE, &everything())
                .await
                .expect("range failed");
            assert_eq!(response.count as u64, keys);
            assert!(
                (0..)
                    .zip(&response.kvs)
                    .all(|(number, pair)| pair.key == key(number))
            );
            assert_eq!(response.kvs.len() as u64, keys);
        });
    }
    readers.join_all().await;
}

async fn delete_everything(endpoint: String, keys: u64) {
    let mut client = Client::connect(&endpoint).await;
    let request = DeleteRangeRequest {
        key: everything().key,
        range_end: everything().range_end,
        prev_kv: false,
    };
    let response: DeleteRangeResponse = client
        .call(kv_methods::DELETE_RANGE, &request)
        .await
        .expect("delete failed");
    assert_eq!(response.deleted as u64, keys);
    let RangeRequest { key, range_end, .. } = everything();
    assert_eq!(
        client.count(&key, &range_end).await.expect("count failed"),
        0
    );
    let before = RangeRequest {
        revision: response.header.expect("missing header").revision - 1,
        count_only: true,
        ..everything()
    };
    let before: RangeResponse = client
        .call(kv_methods::RANGE, &before)
        .await
        .expect("count failed");
    assert_eq!(before.count as u64, keys);
}
