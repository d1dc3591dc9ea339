//! Watches that start at an old revision.

use reeve_testing::random::incompressible;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse, watch_methods};
use tonic::Streaming;

use reeve_testing::grpc::{Client, decode};
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

const VALUE_BYTES: usize = 1 << 20;
/// With this many megabytes of memory, the server caches 32 MiB of pages.
const MEMORY_MEGABYTES: u64 = 80;
const LARGE_VALUES: usize = 80;
/// Time limit for each message. It only detects hangs.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_watch_catches_up_on_a_store_larger_than_memory() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().memory(MEMORY_MEGABYTES).start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let value = incompressible(VALUE_BYTES);
        client.put(b"small", b"first").await.expect("put failed");
        for number in 0..LARGE_VALUES {
            let key = format!("large {number:04}");
            client
                .put(key.as_bytes(), &value)
                .await
                .expect("put failed");
        }
        client.put(b"small", b"last").await.expect("put failed");
        let small = first_events(client.clone(), b"small", b"smalm", false, 2).await;
        assert_eq!(small.len(), 2);
        assert_eq!(small[1].1, 4);
        let large = first_events(client.clone(), b"large", b"largf", false, LARGE_VALUES).await;
        for (number, (key, length, _)) in large.iter().enumerate() {
            assert_eq!(key, format!("large {number:04}").as_bytes());
            assert_eq!(*length, VALUE_BYTES);
        }
        // The previous values have to be read from the store too.
        for number in 0..3 {
            let key = format!("large {number:04}");
            client
                .put(key.as_bytes(), b"small now")
                .await
                .expect("put failed");
        }
        let again = first_events(client, b"large", b"largf", true, LARGE_VALUES + 3).await;
        let previous: Vec<usize> = again.iter().map(|event| event.2).collect();
        assert_eq!(previous[..LARGE_VALUES], vec![0; LARGE_VALUES]);
        assert_eq!(previous[LARGE_VALUES..], [VALUE_BYTES; 3]);
    });
}

/// Counts the events of an old watch that are sent while a watch of the last revision waits for its only event.
#[test]
fn a_recent_watch_does_not_wait_for_an_old_one() {
    const REVISIONS: usize = 30;
    if !only_for_reeve("a_recent_watch_does_not_wait_for_an_old_one") {
        return;
    }
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        // A scan ends after one such value.
        let value = incompressible(VALUE_BYTES);
        for _ in 0..REVISIONS {
            client.put(b"old", &value).await.expect("put failed");
        }
        let last = client.put(b"recent", b"").await.expect("put failed");
        let watches = [(b"old".as_slice(), 1), (b"recent", last)];
        let watches = watches.map(|(key, start_revision)| WatchCreateRequest {
            key: Bytes::from_static(key),
            start_revision,
            ..WatchCreateRequest::default()
        });
        let mut responses = open(&mut client, watches.into()).await;
        let mut old_events = 0;
        loop {
            let response = next(&mut responses).await;
            match response.watch_id {
                0 => old_events += response.events.len(),
                _ if response.created => {}
                _ => break,
            }
        }
        assert!(old_events < REVISIONS / 2, "{old_events} events came first");
    });
}

/// One scan reads the whole history, up to the last revision that was delivered live. So a live event can have a higher revision than
/// the scan's last one only if it was delivered during the scan. That needs a put at the right time, hence the attempts.
#[test]
fn live_events_do_not_wait_for_a_long_scan() {
    reeve_testing::tier::require!(Ci);
    if !only_for_reeve("live_events_do_not_wait_for_a_long_scan") {
        return;
    }
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        client.put(b"watched", b"").await.expect("put failed");
        let keys = (0..200_000).map(|number| Bytes::from(format!("key/{number:09}")));
        client
            .put_all(keys.map(|key| (key, Bytes::new())), 128)
            .await;
        // All puts together stay below the 1,000 revisions with events that end a scan.
        for _ in 0..30 {
            let watches = [0, 1].map(|start_revision| WatchCreateRequest {
                key: Bytes::from_static(b"watched"),
                start_revision,
                ..WatchCreateRequest::default()
            });
            let mut responses = open(&mut client, watches.into()).await;
            for _ in 0..30 {
                client.put(b"watched", b"").await.expect("put failed");
            }
            let mut live = 0;
            let scanned = loop {
                let response = next(&mut responses).await;
                match (
                    response.watch_id,
                    response.events.last().and_then(|event| event.kv.as_ref()),
                ) {
                    (_, None) => {}
                    (0, Some(last)) => live = last.mod_revision,
                    (_, Some(last)) => break last.mod_revision,
                }
            };
            if live > scanned {
                return;
            }
        }
        panic!("no live event overtook the scan");
    });
}

async fn open(client: &mut Client, watches: Vec<WatchCreateRequest>) -> Streaming<Bytes> {
    let requests = watches.into_iter().map(|create| {
        let request_union = Some(RequestUnion::CreateRequest(create));
        Bytes::from(WatchRequest { request_union }.encode_to_vec())
    });
    let responses = client.stream_raw(watch_methods::WATCH, tokio_stream::iter(requests));
    responses.await.expect("failed to open the watch")
}

async fn next(responses: &mut Streaming<Bytes>) -> WatchResponse {
    let message = tokio::time::timeout(MESSAGE_TIMEOUT, responses.message()).await;
    let message = message
        .expect("timed out")
        .expect("the watch must stay open");
    decode("Watch", message.expect("no message"))
}

/// The key, value length and previous value length of the first events in the history.
async fn first_events(
    mut client: Client,
    key: &'static [u8],
    range_end: &'static [u8],
    prev_kv: bool,
    wanted: usize,
) -> Vec<(Bytes, usize, usize)> {
    let create = WatchCreateRequest {
        key: Bytes::from_static(key),
        range_end: Bytes::from_static(range_end),
        start_revision: 1,
        prev_kv,
        ..WatchCreateRequest::default()
    };
    let mut responses = open(&mut client, vec![create]).await;
    let mut events = Vec::new();
    while events.len() < wanted {
        for event in next(&mut responses).await.events {
            let pair = event.kv.expect("missing key-value");
            let previous = event.prev_kv.map_or(0, |pair| pair.value.len());
            events.push((pair.key, pair.value.len(), previous));
        }
    }
    events
}
