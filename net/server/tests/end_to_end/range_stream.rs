//! The messages of a RangeStream response.

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse, kv_methods};

use reeve_testing::grpc::{Client, decode};
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

async fn messages(client: &mut Client, limit: i64) -> Vec<RangeResponse> {
    let request = RangeRequest {
        key: Bytes::from_static(b"k"),
        range_end: Bytes::from_static(b"l"),
        limit,
        ..RangeRequest::default()
    };
    let path = kv_methods::RANGE_STREAM;
    let requests = tokio_stream::once(Bytes::from(request.encode_to_vec()));
    let mut responses = client
        .stream_raw(path, requests)
        .await
        .expect("failed to open the stream");
    let mut all = Vec::new();
    while let Some(response) = responses.message().await.expect("the stream must be open") {
        let response: RangeStreamResponse = decode(path, response);
        all.push(response.range_response.expect("invalid chunk"));
    }
    all
}

/// Clients treat an empty message as the end of the stream, and apply the last message's header to the whole response.
#[test]
fn every_message_has_keys_and_the_last_has_the_header() {
    let _permit = scheduler::shared();
    let launch = Launch::under_test().argument("--max-request-bytes=10240");
    let server = launch.start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for number in 0..50 {
            let key = format!("k{number:02}");
            let put = client.put(key.as_bytes(), &[b'v'; 3000]).await;
            put.expect("put failed");
        }
        for (limit, expected) in [(0, 50), (20, 20), (10, 10), (1, 1)] {
            let all = messages(&mut client, limit).await;
            assert!(
                all.iter().all(|message| !message.kvs.is_empty()),
                "limit {limit}"
            );
            let pairs: usize = all.iter().map(|message| message.kvs.len()).sum();
            assert_eq!(pairs, expected);
            let (last, others) = all.split_last().expect("no message");
            assert_eq!((last.count, last.more), (50, limit != 0));
            assert!(last.header.is_some() && others.iter().all(|message| message.header.is_none()));
        }
    });
}
