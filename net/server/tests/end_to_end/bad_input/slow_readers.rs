//! Clients that request large responses and never read them. The server's memory use must stay bounded.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::{
    PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse, kv_methods,
};

use reeve_testing::grpc::Client;
use reeve_testing::http2::{
    Connection, DATA, END_HEADERS, END_STREAM, HEADERS, call_headers, frame, message,
};
use reeve_testing::process::peak_resident_bytes;
use reeve_testing::programs::under_test_is_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{notice, run, scheduler};

/// The number of requests that each of the two clients sends. The responses would total 600 MB.
const REQUESTS: u32 = 1500;

/// The server memory that those responses may use.
const MAX_MEMORY_GROWTH: u64 = 150 << 20;

fn range(key: &[u8], range_end: &[u8]) -> Vec<u8> {
    let request = RangeRequest {
        key: Bytes::copy_from_slice(key),
        range_end: Bytes::copy_from_slice(range_end),
        ..RangeRequest::default()
    };
    message(&request.encode_to_vec())
}

/// One client requests a single large value. The other requests so many small values that the server reads the range in several
/// steps.
#[test]
fn unread_responses_use_bounded_memory() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        client
            .put(b"large", &[b'v'; 200_000])
            .await
            .expect("put failed");
        for first in (0..700).step_by(100) {
            let put = |number| RequestOp {
                request: Some(Request::RequestPut(PutRequest {
                    key: format!("small/{number:03}").into(),
                    value: vec![b'v'; 250].into(),
                    ..PutRequest::default()
                })),
            };
            let request = TxnRequest {
                success: (first..first + 100).map(put).collect(),
                ..TxnRequest::default()
            };
            let put: Result<TxnResponse, _> = client.call(kv_methods::TXN, &request).await;
            assert!(put.expect("txn failed").succeeded);
        }
    });
    let before = peak_resident_bytes(server.pid());
    let requests = [range(b"large", b""), range(b"small/", b"small0")];
    let headers = call_headers(kv_methods::RANGE);
    let mut slow_readers = Vec::new();
    for body in &requests {
        let mut slow_reader = Connection::open(&server.endpoint());
        for number in 0..REQUESTS {
            let stream = 2 * number + 1;
            slow_reader.send(&frame(HEADERS, END_HEADERS, stream, &headers));
            slow_reader.send(&frame(DATA, END_STREAM, stream, body));
        }
        slow_readers.push(slow_reader);
    }
    // Another client is still served. By the time it gets its response, the server has received all the requests.
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for _ in 0..20 {
            client.put(b"other", b"value").await.expect("put failed");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    let peak = peak_resident_bytes(server.pid());
    notice(&format!(
        "slow readers: memory before {before}, peak {peak}"
    ));
    assert!(
        !under_test_is_reeve() || peak <= before + MAX_MEMORY_GROWTH,
        "peak RSS grew from {before} to {peak} bytes"
    );
}
