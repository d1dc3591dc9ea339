//! Requests that need the whole history, sent while a large delete is still writing its tombstones.

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::*;

use super::fixture::{END, FIRST, Fixture, begin, key, load, next};
use reeve_testing::run;

const KEYS: u64 = 60_000;

#[test]
fn watches_hashes_and_snapshots_wait_for_a_background_delete() {
    let fixture = Fixture::new("history during a delete");
    run(async {
        let [mut client, mut deleter, mut hasher, mut backup] = [
            fixture.client().await,
            fixture.client().await,
            fixture.client().await,
            fixture.client().await,
        ];
        load(&mut client, KEYS, 8).await;
        let delete = tokio::spawn(async move {
            let request = DeleteRangeRequest {
                key: FIRST,
                range_end: END,
                prev_kv: false,
            };
            deleter
                .call::<DeleteRangeResponse>(kv_methods::DELETE_RANGE, &request)
                .await
        });
        while let count @ 1.. = client.count(&FIRST, &END).await.unwrap() {
            assert_eq!(count, KEYS as i64, "the delete must be atomic");
        }
        let revision = client.put(b"other", b"value").await.unwrap();
        // This key is the last to get its tombstone.
        let create = WatchCreateRequest {
            key: key(KEYS - 1),
            range_end: Bytes::from_static(b"\0"),
            start_revision: revision - 1,
            ..WatchCreateRequest::default()
        };
        let request_union = Some(RequestUnion::CreateRequest(create));
        let create = WatchRequest { request_union }.encode_to_vec().into();
        let watch = async {
            let (mut responses, mut keys) = (
                begin(&mut client, watch_methods::WATCH, create).await,
                Vec::new(),
            );
            while keys.len() < 2 {
                let events = next::<WatchResponse>(&mut responses).await.events;
                keys.extend(events.into_iter().map(|event| event.kv.unwrap().key));
            }
            keys
        };
        let mut read_hash = async || {
            let request = HashKvRequest { revision };
            hasher
                .call::<HashKvResponse>(maintenance_methods::HASH_KV, &request)
                .await
                .unwrap()
                .hash
        };
        let mut read_size = async || {
            let mut responses =
                begin(&mut backup, maintenance_methods::SNAPSHOT, Bytes::new()).await;
            next::<SnapshotResponse>(&mut responses)
                .await
                .remaining_bytes
        };
        let (keys, hash, size) = tokio::join!(watch, read_hash(), read_size());
        assert_eq!(keys, [key(KEYS - 1), "other".into()]);
        let deleted = delete.await.unwrap().unwrap();
        assert_eq!(
            (deleted.deleted, deleted.header.unwrap().revision),
            (KEYS as i64, revision - 1)
        );
        assert_eq!((hash, size), (read_hash().await, read_size().await));
    });
    fixture.finish();
}
