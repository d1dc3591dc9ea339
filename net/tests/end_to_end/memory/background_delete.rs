//! Requests that need the whole history, sent while a large delete is still writing its tombstones.

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::*;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::fixture::{END, FIRST, Fixture, begin, key, load, next};
use reeve_testing::grpc::Client;
use reeve_testing::run;

const KEYS: u64 = 60_000;

/// Loads the keys and deletes them. Returns as soon as the delete is visible.
async fn begin_delete(client: &mut Client) -> JoinHandle<DeleteRangeResponse> {
    load(client, KEYS, 8).await;
    let mut deleter = client.clone();
    let delete = tokio::spawn(async move {
        let request = DeleteRangeRequest {
            key: FIRST,
            range_end: END,
            prev_kv: false,
        };
        deleter
            .call(kv_methods::DELETE_RANGE, &request)
            .await
            .unwrap()
    });
    while !delete.is_finished()
        && let count @ 1.. = client.count(&FIRST, &END).await.unwrap()
    {
        assert_eq!(count, KEYS as i64, "the delete must be atomic");
    }
    delete
}

fn encode(request: RequestUnion) -> Bytes {
    let request_union = Some(request);
    WatchRequest { request_union }.encode_to_vec().into()
}

#[test]
fn progress_includes_a_write_that_overtook_a_delete() {
    let fixture = Fixture::new("progress during a delete");
    run(async {
        let (mut client, (requests, stream)) = (fixture.client().await, mpsc::unbounded_channel());
        let create = WatchCreateRequest {
            key: Bytes::from_static(b"unchanged"),
            ..WatchCreateRequest::default()
        };
        requests
            .send(encode(RequestUnion::CreateRequest(create)))
            .unwrap();
        let stream = UnboundedReceiverStream::new(stream);
        let mut responses = client
            .stream_raw(watch_methods::WATCH, stream)
            .await
            .unwrap();
        assert!(next::<WatchResponse>(&mut responses).await.created);
        let _delete = begin_delete(&mut client).await;
        let revision = client.put(b"other", b"value").await.unwrap();
        // As in etcd, a request gets no response while a watcher is catching up.
        for _ in 0..60 {
            requests
                .send(encode(RequestUnion::ProgressRequest(
                    WatchProgressRequest {},
                )))
                .unwrap();
            if let Ok(progress) = timeout(
                Duration::from_secs(1),
                next::<WatchResponse>(&mut responses),
            )
            .await
            {
                return assert_eq!(progress.header.unwrap().revision, revision);
            }
        }
        panic!("timed out waiting for progress");
    });
    fixture.finish();
}

#[test]
fn watches_hashes_and_snapshots_wait_for_a_background_delete() {
    let fixture = Fixture::new("history during a delete");
    run(async {
        let mut client = fixture.client().await;
        let (mut hasher, mut backup) = (fixture.client().await, fixture.client().await);
        let delete = begin_delete(&mut client).await;
        let revision = client.put(b"other", b"value").await.unwrap();
        // This key is the last to get its tombstone.
        let create = WatchCreateRequest {
            key: key(KEYS - 1),
            range_end: Bytes::from_static(b"\0"),
            start_revision: revision - 1,
            ..WatchCreateRequest::default()
        };
        let create = encode(RequestUnion::CreateRequest(create));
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
        let deleted = delete.await.unwrap();
        assert_eq!(
            (deleted.deleted, deleted.header.unwrap().revision),
            (KEYS as i64, revision - 1)
        );
        assert_eq!((hash, size), (read_hash().await, read_size().await));
    });
    fixture.finish();
}
