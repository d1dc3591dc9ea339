//! Creates watches one at a time during writes, so that each is the server's only watch. No event may be lost between a watch's
//! creation revision and its first event.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse, watch_methods};
use tokio::sync::mpsc::channel;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;

use reeve_testing::grpc::{Client, decode};
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler, tier};

const WRITERS: u64 = 8;
/// The number of events checked per watch.
const EVENTS: i64 = 5;

#[test]
fn a_watch_created_during_writes_misses_no_event() {
    let _permit = scheduler::shared();
    let rounds = tier::size(15, 60, 300);
    let server = Launch::under_test().start();
    run(async {
        let mut writers = JoinSet::new();
        for number in 0..WRITERS {
            let mut client = Client::connect(&server.endpoint()).await;
            writers.spawn(async move {
                let key = format!("key {number}");
                loop {
                    client
                        .put(key.as_bytes(), b"value")
                        .await
                        .expect("put failed");
                }
            });
        }
        for _ in 0..rounds {
            // Use a new connection each time, to cover every reactor.
            let watch = watch_for_a_while(Client::connect(&server.endpoint()).await);
            let watched = tokio::time::timeout(Duration::from_secs(60), watch).await;
            watched.expect("timed out waiting for events");
        }
    });
}

/// Watches all keys from the current revision. Every write has its own revision, so a gap reveals a missed event.
async fn watch_for_a_while(mut client: Client) {
    let create = WatchCreateRequest {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let (requests, receiver) = channel(1);
    let sent = requests.send(Bytes::from(request.encode_to_vec())).await;
    sent.expect("the stream must be open");
    let mut responses = client
        .stream_raw(watch_methods::WATCH, ReceiverStream::new(receiver))
        .await
        .expect("failed to open the watch");
    // The first response confirms the watch and gives its start revision.
    let mut expected: Option<i64> = None;
    let mut event_count = 0;
    while event_count < EVENTS {
        let message = responses.message().await.expect("the watch must stay open");
        let response: WatchResponse = decode(watch_methods::WATCH, message.expect("no message"));
        let created = response.header.expect("missing header").revision;
        let expected = expected.get_or_insert(created + 1);
        for event in response.events {
            let revision = event.kv.expect("missing key-value").mod_revision;
            assert_eq!(revision, *expected, "an event is missing");
            *expected += 1;
            event_count += 1;
        }
    }
}
