//! What one message of a watch holds: many clients take messages of 4 MiB at most, and some of them never watch again
//! after a larger one.

use bytes::Bytes;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::{
    DeleteRangeRequest, RequestOp, TxnRequest, TxnResponse, WatchCreateRequest, kv_methods,
};
use tokio::task::JoinSet;

use reeve_testing::grpc::Client;
use reeve_testing::server::Launch;
use reeve_testing::watch::{Told, Watching};
use reeve_testing::{run, scheduler};

/// What clients in Java, Python and Node take unless they are told otherwise.
const TAKEN: usize = 4 << 20;

/// Puts that are under way at once.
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

/// Puts many keys at the same time, so that the server commits many together.
async fn put_together(client: &Client, bytes: usize) {
    let mut puts = JoinSet::new();
    for number in 0..PUTS {
        let mut client = client.clone();
        puts.spawn(async move {
            let key = format!("key {number:03}");
            let put = client.put(key.as_bytes(), &vec![b'v'; bytes]).await;
            put.expect("a put");
        });
    }
    puts.join_all().await;
}

/// The revisions of the events in a message.
fn revisions(told: &Told) -> Vec<i64> {
    let events = told.response.events.iter();
    let pairs = events.map(|event| event.kv.as_ref().expect("a pair"));
    let mut revisions: Vec<i64> = pairs.map(|pair| pair.mod_revision).collect();
    revisions.dedup();
    revisions
}

/// Messages until this revision has been shown; none may be larger than clients take.
async fn until(watching: &mut Watching, last: i64) -> Vec<Told> {
    let mut all = Vec::new();
    loop {
        let told = watching.next().await;
        assert!(!told.response.canceled, "{:?}", told.response.cancel_reason);
        assert!(told.length < TAKEN, "a message of {} bytes", told.length);
        let is_last = revisions(&told).last() == Some(&last);
        all.push(told);
        if is_last {
            return all;
        }
    }
}

#[test]
fn a_live_message_holds_one_transaction() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let writer = Client::connect(&server.endpoint()).await;
        let mut watching = Watching::begin(&mut client, everything(0, false)).await;
        put_together(&writer, 100).await;
        let told = until(&mut watching, PUTS as i64 + 1).await;
        for (place, told) in told.iter().enumerate() {
            let revision = place as i64 + 2;
            assert_eq!(revisions(told), [revision]);
            let header = told.response.header.as_ref().expect("a header");
            assert_eq!(header.revision, revision);
        }
    });
}

#[test]
fn many_writes_at_once_make_no_message_that_clients_refuse() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let writer = Client::connect(&server.endpoint()).await;
        let mut watching = Watching::begin(&mut client, everything(0, false)).await;
        put_together(&writer, 20_000).await;
        let told = until(&mut watching, PUTS as i64 + 1).await;
        let shown: Vec<i64> = told.iter().flat_map(revisions).collect();
        assert_eq!(shown, (2..PUTS as i64 + 2).collect::<Vec<_>>());
    });
}

/// The events of one transaction stay together, so what came before them must not make the message too large.
#[test]
fn the_past_comes_in_messages_that_clients_take() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let value = vec![b'v'; 1_200_000];
        for key in [b"a", b"b", b"c"] {
            client.put(key, &value).await.expect("a put");
        }
        client.put(b"z", &value[..1_000_000]).await.expect("a put");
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
            .expect("a transaction");
        assert_eq!(deleted.responses.len(), 3);
        // From the put of `z` on: 1 MB, and 3.6 MB of what the deletes removed.
        let mut watching = Watching::begin(&mut client, everything(5, true)).await;
        let told = until(&mut watching, 6).await;
        let events: Vec<usize> = told.iter().map(|it| it.response.events.len()).collect();
        assert_eq!(events, [1, 3]);
    });
}
