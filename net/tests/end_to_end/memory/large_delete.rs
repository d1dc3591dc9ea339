//! Watches during a large delete.

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::*;
use std::time::Duration;

use super::fixture::{END, FIRST, Fixture, begin, load, next};
use reeve_testing::run;

const KEYS: u64 = 60_000;

#[test]
fn a_compaction_during_a_large_delete_leaves_the_events_of_other_keys_intact() {
    let fixture = Fixture::new("compaction during a delete");
    run(async {
        let (mut client, mut deleter) = (fixture.client().await, fixture.client().await);
        load(&mut client, KEYS, 8).await;
        client.put(b"other", b"0").await.unwrap();
        let request_union = Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: Bytes::from_static(b"other"),
            prev_kv: true,
            ..WatchCreateRequest::default()
        }));
        let create = WatchRequest { request_union }.encode_to_vec().into();
        let mut responses = begin(&mut client, watch_methods::WATCH, create).await;
        assert!(next::<WatchResponse>(&mut responses).await.created);
        let delete = tokio::spawn(async move {
            let request = DeleteRangeRequest {
                key: FIRST,
                range_end: END,
                prev_kv: false,
            };
            let deleted = deleter.call::<DeleteRangeResponse>(kv_methods::DELETE_RANGE, &request);
            deleted.await.map(|response| response.deleted)
        });
        while let count @ 1.. = client.count(&FIRST, &END).await.unwrap() {
            assert_eq!(count, KEYS as i64, "the delete must be atomic");
        }
        let revision = client.put(b"other", b"1").await.unwrap();
        let compaction = async {
            // Like etcd, a member looks up `prev_kv` when it sends the event, so the event needs a head start.
            tokio::time::sleep(Duration::from_millis(200)).await;
            let request = CompactionRequest {
                revision,
                physical: false,
            };
            let compacted = client.call::<CompactionResponse>(kv_methods::COMPACT, &request);
            compacted.await.unwrap();
        };
        let (response, ()) = tokio::join!(next::<WatchResponse>(&mut responses), compaction);
        assert!(!response.canceled, "{response:?}");
        let previous = response.events[0].prev_kv.as_ref();
        assert_eq!(previous.map(|pair| &pair.value[..]), Some(&b"0"[..]));
        assert_eq!(delete.await.unwrap().unwrap(), KEYS as i64);
    });
    fixture.finish();
}
