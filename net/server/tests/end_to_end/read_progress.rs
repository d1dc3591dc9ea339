//! Progress notifications that a read of a watched prefix causes, as the Kubernetes API server needs them.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::{self as pb, kv_methods, watch_methods};
use tokio::sync::mpsc::{Sender, channel};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use reeve_testing::grpc::{Client, decode};
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

const PREFIX: &[u8] = b"/registry/pods";

struct WatchStream {
    requests: Sender<Bytes>,
    responses: Streaming<Bytes>,
}

impl WatchStream {
    /// Opens a stream with a watcher of the pods for each `progress_notify` setting. Their IDs count from 0.
    async fn open(client: &mut Client, start_revision: i64, progress_notify: &[bool]) -> Self {
        let (requests, receiver) = channel(progress_notify.len());
        for &progress_notify in progress_notify {
            let create = pb::WatchCreateRequest {
                key: [PREFIX, b"/"].concat().into(),
                range_end: [PREFIX, b"0"].concat().into(),
                start_revision,
                progress_notify,
                ..pb::WatchCreateRequest::default()
            };
            send(&requests, RequestUnion::CreateRequest(create)).await;
        }
        let responses = client.stream_raw(watch_methods::WATCH, ReceiverStream::new(receiver));
        let responses = responses.await.unwrap();
        let mut stream = WatchStream {
            requests,
            responses,
        };
        for _ in progress_notify {
            assert!(stream.next().await.created);
        }
        stream
    }

    async fn next(&mut self) -> pb::WatchResponse {
        let message = tokio::time::timeout(Duration::from_secs(30), self.responses.message()).await;
        let message = message.expect("timed out waiting for a watch response");
        decode(watch_methods::WATCH, message.unwrap().unwrap())
    }

    /// The IDs of the watchers that are notified before the response to a progress request.
    async fn notified(&mut self) -> Vec<i64> {
        let mut ids = Vec::new();
        // The server may send the first response just ahead of the notifications that are due.
        for _ in 0..2 {
            let request = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
            send(&self.requests, request).await;
            while let id @ 0.. = self.next().await.watch_id {
                ids.push(id);
            }
        }
        ids
    }
}

async fn send(requests: &Sender<Bytes>, request: RequestUnion) {
    let request_union = Some(request);
    let message = pb::WatchRequest { request_union }.encode_to_vec();
    requests.send(message.into()).await.unwrap();
}

#[test]
fn a_read_of_the_prefix_is_followed_by_its_events_and_then_by_progress() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_read_of_the_prefix_is_followed_by_its_events_and_then_by_progress") {
        return;
    }
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        // More history than the client buffers, so that the watcher is still catching up at the first read.
        let mut unseen = 12;
        for _ in 0..unseen {
            let value = vec![7; 1 << 20];
            client.put(b"/registry/pods/a", &value).await.unwrap();
        }
        let mut stream = WatchStream::open(&mut client, 1, &[true]).await;
        for round in 0..10 {
            if round % 2 == 1 {
                client.put(b"/registry/pods/b", b"pod").await.unwrap();
                unseen += 1;
            }
            let revision = client.put(b"/registry/other", b"").await.unwrap();
            client.get(PREFIX).await.unwrap();
            while unseen > 0 {
                let events = stream.next().await.events.len();
                assert!(events > 0, "progress must not overtake events");
                unseen -= events;
            }
            let progress = stream.next().await;
            assert_eq!((progress.watch_id, progress.events.len()), (0, 0));
            assert_eq!(progress.header.unwrap().revision, revision);
        }
    });
}

#[test]
fn other_reads_and_other_watchers_cause_no_notifications() {
    let _permit = scheduler::shared();
    if !only_for_reeve("other_reads_and_other_watchers_cause_no_notifications") {
        return;
    }
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let mut other = Client::connect(&server.endpoint()).await;
        let settings = [[true; 10].as_slice(), &[false]].concat();
        let mut stream = WatchStream::open(&mut client, 0, &settings).await;
        client.put(b"/registry/other", b"").await.unwrap();

        other.get(PREFIX).await.unwrap();
        client.get(b"/registry/pods/a").await.unwrap();
        let serializable = pb::RangeRequest {
            key: PREFIX.into(),
            serializable: true,
            ..pb::RangeRequest::default()
        };
        let read = client.call::<pb::RangeResponse>(kv_methods::RANGE, &serializable);
        read.await.unwrap();
        assert_eq!(stream.notified().await, [0; 0]);

        for _ in 0..20 {
            client.get(PREFIX).await.unwrap();
        }
        let expected = "one revision must notify the four newest watchers once";
        assert_eq!(stream.notified().await, [6, 7, 8, 9], "{expected}");
    });
}

#[test]
fn the_flag_turns_the_notifications_off() {
    let _permit = scheduler::shared();
    if !only_for_reeve("the_flag_turns_the_notifications_off") {
        return;
    }
    let launch = Launch::under_test().argument("--watch-progress-on-read=false");
    let server = launch.start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let mut stream = WatchStream::open(&mut client, 0, &[true]).await;
        client.put(b"/registry/other", b"").await.unwrap();
        client.get(PREFIX).await.unwrap();
        assert_eq!(stream.notified().await, [0; 0]);
    });
}
