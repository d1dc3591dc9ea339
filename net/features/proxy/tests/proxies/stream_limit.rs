//! `reeve grpc-proxy` in front of a member with a low `--max-concurrent-streams`.

use super::support::{Client, Etcd, grpc_proxy};
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, kv_methods, watch_methods, watch_request::RequestUnion};
use reeve_api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, lock_methods};
use reeve_testing::run;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_stream::StreamExt as _;

const CLIENTS: usize = 10;

fn with_limited_member(test: impl AsyncFnOnce(&Client)) {
    let directory = tempfile::tempdir().unwrap();
    let Some(etcd) = Etcd::start(directory.path(), &["--max-concurrent-streams=3"]) else {
        return;
    };
    let endpoints = format!("--endpoints={}", etcd.address);
    let (_proxy, address) = grpc_proxy(&[&endpoints]);
    run(async {
        let client = Client::new(&address);
        let finished = tokio::time::timeout(Duration::from_secs(60), test(&client)).await;
        finished.expect("timed out: a stream is stalled");
    });
}

#[test]
fn watches_beyond_the_members_stream_limit_get_their_events() {
    with_limited_member(async |client| {
        let mut watchers = JoinSet::new();
        for number in 0..CLIENTS {
            let (client, key) = (client.clone(), Bytes::from(number.to_string()));
            watchers.spawn(async move {
                let create = pb::WatchCreateRequest {
                    key: key.clone(),
                    ..Default::default()
                };
                let request_union = Some(RequestUnion::CreateRequest(create));
                let request = pb::WatchRequest { request_union }.encode_to_vec();
                let requests = tokio_stream::once(request.into()).chain(tokio_stream::pending());
                let mut responses = client.stream(watch_methods::WATCH, requests).await.unwrap();
                responses.message().await.unwrap();
                let put = pb::PutRequest {
                    key,
                    ..Default::default()
                };
                client.call::<()>(kv_methods::PUT, &put).await.unwrap();
                let response = responses.message().await.unwrap().unwrap();
                assert_eq!(pb::WatchResponse::decode(response).unwrap().events.len(), 1);
                responses
            });
        }
        // The finished tasks keep their streams open.
        watchers.join_all().await;
    });
}

#[test]
fn waiting_lock_requests_do_not_block_the_unlock() {
    with_limited_member(async |client| {
        let mut contenders = JoinSet::new();
        for _ in 0..CLIENTS {
            let client = client.clone();
            contenders.spawn(async move {
                let lock = LockRequest {
                    name: "lock".into(),
                    lease: 0,
                };
                let locked: LockResponse = client.call(lock_methods::LOCK, &lock).await.unwrap();
                let unlock = UnlockRequest { key: locked.key };
                let unlocked = client.call::<()>(lock_methods::UNLOCK, &unlock).await;
                unlocked.unwrap();
            });
        }
        contenders.join_all().await;
    });
}
