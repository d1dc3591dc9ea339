//! The size of watch responses. Many clients accept at most 4 MiB, and some never recover from a larger message.

use bytes::Bytes;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::{
    DeleteRangeRequest, RequestOp, TxnRequest, TxnResponse, WatchCreateRequest, kv_methods,
};
use tokio::task::JoinSet;

use reeve_testing::grpc::Client;
use reeve_testing::server::Launch;
use reeve_testing::watch::{WatchMessage, WatchStream};
use reeve_testing::{run, scheduler};

/// The default receive limit of the Java, Python and Node clients.
const CLIENT_LIMIT: usize = 4 << 20;

/// The number of concurrent puts.
const PUTS: usize = 400;

fn everything(start_revision: i64, prev_kv: bool) -> WatchCreateRequest {
    WatchCreateRequest {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        start_revision,
        prev_kv,
        ..WatchCreateRequest::default()
    }
}

/// Puts many keys concurrently, so that the server commits them in large batches.
async fn put_concurrently(client: &Client, bytes: usize) {
    let mut puts = JoinSet::new();
    for number in 0..PUTS {
        let mut client = client.clone();
        puts.spawn(async move {
            let key = format!("key {number:03}");
            let put = client.put(key.as_bytes(), &vec![b'v'; bytes]).await;
            put.expect("put failed");
        });
    }
    puts.join_all().await;
}

/// The revisions of the events in a message.
fn revisions(received: &WatchMessage) -> Vec<i64> {
    let events = received.response.events.iter();
    let pairs = events.map(|event| event.kv.as_ref().expect("missing key-value"));
    let mut revisions: Vec<i64> = pairs.map(|pair| pair.mod_revision).collect();
    revisions.dedup();
    revisions
}

/// Reads messages up to revision `last`, and checks that none exceeds the client limit.
async fn read_until(stream: &mut WatchStream, last: i64) -> Vec<WatchMessage> {
    let mut all = Vec::new();
    loop {
        let received = stream.next().await;
        assert!(
            !received.response.canceled,
            "{:?}",
            received.response.cancel_reason
        );
        assert!(
            received.length < CLIENT_LIMIT,
            "a message of {} bytes",
            received.length
        );
        let is_last = revisions(&received).last() == Some(&last);
        all.push(received);
        if is_last {
            return all;
        }
    }
}

#[test]
fn a_synced_watcher_gets_one_transaction_per_message() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let writer = Client::connect(&server.endpoint()).await;
        let mut stream = WatchStream::begin(&mut client, everything(0, false)).await;
        put_concurrently(&writer, 100).await;
        let received = read_until(&mut stream, PUTS as i64 + 1).await;
        for (position, received) in received.iter().enumerate() {
            let revision = position as i64 + 2;
            assert_eq!(revisions(received), [revision]);
            let header = received.response.header.as_ref().expect("missing header");
            assert_eq!(header.revision, revision);
        }
    });
}

#[test]
fn concurrent_writes_do_not_exceed_the_client_message_limit() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let writer = Client::connect(&server.endpoint()).await;
        let mut stream = WatchStream::begin(&mut client, everything(0, false)).await;
        put_concurrently(&writer, 20_000).await;
        let received = read_until(&mut stream, PUTS as i64 + 1).await;
        let delivered: Vec<i64> = received.iter().flat_map(revisions).collect();
        assert_eq!(delivered, (2..PUTS as i64 + 2).collect::<Vec<_>>());
    });
}

/// A transaction's events stay in one message, so earlier events must not push that message over the limit.
#[test]
fn catch_up_messages_stay_below_the_client_limit() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let value = vec![b'v'; 1_200_000];
        for key in [b"a", b"b", b"c"] {
            client.put(key, &value).await.expect("put failed");
        }
        client
            .put(b"z", &value[..1_000_000])
            .await
            .expect("put failed");
        let delete = |key| RequestOp {
            request: Some(Request::RequestDeleteRange(DeleteRangeRequest {
                key: Bytes::from_static(key),
                ..DeleteRangeRequest::default()
            })),
        };
        let deletes = TxnRequest {
            success: vec![delete(b"a"), delete(b"b"), delete(b"c")],
            ..TxnRequest::default()
        };
        let deleted: TxnResponse = client
            .call(kv_methods::TXN, &deletes)
            .await
            .expect("txn failed");
        assert_eq!(deleted.responses.len(), 3);
        // Start at the put of `z`. Its event has 1 MB, and the deletes that follow have 3.6 MB of previous values.
        let mut stream = WatchStream::begin(&mut client, everything(5, true)).await;
        let received = read_until(&mut stream, 6).await;
        let events: Vec<usize> = received
            .iter()
            .map(|message| message.response.events.len())
            .collect();
        assert_eq!(events, [1, 3]);
    });
}

/// Some clients resume a watch after the revision in the last header.
#[test]
fn no_header_covers_events_that_are_still_to_come() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for _ in 2..=6 {
            client
                .put(b"a", &vec![b'v'; 600_000])
                .await
                .expect("put failed");
        }
        let current = client.put(b"b", b"").await.expect("put failed");

        let request = WatchCreateRequest {
            key: "a".into(),
            start_revision: 2,
            ..WatchCreateRequest::default()
        };
        let mut stream = WatchStream::begin(&mut client, request).await;
        for message in read_until(&mut stream, 6).await {
            let last = revisions(&message).pop().expect("no events");
            let header = message.response.header.expect("missing header");
            assert_eq!(header.revision, if last == 6 { current } else { last });
        }
    });
}
