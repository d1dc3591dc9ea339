//! Watches during a large delete.

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::*;
use tonic::Streaming;

use super::fixture::{END, FIRST, Fixture, begin, key, load, next};
use reeve_testing::grpc::Client;
use reeve_testing::run;

async fn watch(client: &mut Client, key: Bytes, range_end: Bytes) -> Streaming<Bytes> {
    let request_union = Some(RequestUnion::CreateRequest(WatchCreateRequest {
        key,
        range_end,
        prev_kv: true,
        ..WatchCreateRequest::default()
    }));
    let create = WatchRequest { request_union }.encode_to_vec().into();
    let mut responses = begin(client, watch_methods::WATCH, create).await;
    assert!(next::<WatchResponse>(&mut responses).await.created);
    responses
}

/// Deletes the keys from `FIRST` to `end`. Returns as soon as the delete is visible, which may be before its response.
async fn delete(fixture: &Fixture, client: &mut Client, end: Bytes) {
    let before = client.count(&FIRST, &end).await.unwrap();
    let mut deleter = fixture.client().await;
    let request = DeleteRangeRequest {
        key: FIRST,
        range_end: end.clone(),
        prev_kv: false,
    };
    tokio::spawn(async move {
        let deleted = deleter.call::<DeleteRangeResponse>(kv_methods::DELETE_RANGE, &request);
        deleted.await
    });
    while let count @ 1.. = client.count(&FIRST, &end).await.unwrap() {
        assert_eq!(count, before, "the delete must be atomic");
    }
}

#[test]
fn a_compaction_after_a_large_delete_leaves_the_events_of_other_keys_intact() {
    let fixture = Fixture::with_flags("compaction after a delete", &["--reactors=1"]);
    run(async {
        let mut client = fixture.client().await;
        load(&mut client, 220_000, 8).await;
        client.put(b"other", b"value").await.unwrap();
        let mut responses = watch(&mut client, "other".into(), Bytes::new()).await;
        // The events of the first delete are kept in memory. Those of the second are too many.
        for end in [key(30_000), END] {
            delete(&fixture, &mut client, end).await;
            let request = CompactionRequest {
                revision: client.put(b"other", b"value").await.unwrap(),
                physical: false,
            };
            let compacted = client.call::<CompactionResponse>(kv_methods::COMPACT, &request);
            compacted.await.unwrap();
            let response = next::<WatchResponse>(&mut responses).await;
            assert!(!response.canceled, "{response:?}");
            assert!(response.events[0].prev_kv.is_some(), "{response:?}");
        }
    });
    fixture.finish();
}

#[test]
fn watchers_at_the_edges_of_a_large_delete_get_their_events() {
    const KEYS: u64 = 2000;
    let fixture = Fixture::new("edges of a delete");
    run(async {
        let mut client = fixture.client().await;
        for (start, end, deleted) in [
            (key(0), Bytes::new(), key(0)),
            (key(KEYS - 1), Bytes::new(), key(KEYS - 1)),
            (key(7), key(8), key(7)),
            ("a".into(), key(1), key(0)),
            (key(KEYS - 1), "\0".into(), key(KEYS - 1)),
        ] {
            load(&mut client, KEYS, 8).await;
            let mut responses = watch(&mut client, start, end).await;
            delete(&fixture, &mut client, END).await;
            let events = next::<WatchResponse>(&mut responses).await.events;
            let keys: Vec<_> = events
                .into_iter()
                .map(|event| event.kv.unwrap().key)
                .collect();
            assert_eq!(keys, [deleted]);
        }
    });
    fixture.finish();
}
