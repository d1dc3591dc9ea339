//! Many watchers, and large events.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::*;
use tokio::task::JoinSet;
use tonic::Streaming;

use super::fixture::{END, FIRST, Fixture, key, load, next, scaled, value};
use reeve_testing::{notice, run};

const WATCHERS: &str = "etcd_debugging_mvcc_watcher_total";

/// The number of events after which a test of a large revision reads no further watchers.
const MAX_EVENTS_READ: u64 = 4_000_000;

fn everything() -> WatchCreateRequest {
    WatchCreateRequest {
        key: FIRST,
        range_end: END,
        prev_kv: true,
        ..WatchCreateRequest::default()
    }
}

/// Opens a stream with `count` watchers on a new connection. Also returns the number of watchers that the server rejected.
async fn try_watch(
    fixture: &Fixture,
    count: u64,
    create: impl Fn(u64) -> WatchCreateRequest + Send + 'static,
) -> (Streaming<Bytes>, u64) {
    let requests = (0..count).map(move |number| {
        let request_union = Some(RequestUnion::CreateRequest(create(number)));
        Bytes::from(WatchRequest { request_union }.encode_to_vec())
    });
    let mut client = fixture.client().await;
    let responses = client
        .stream_raw(watch_methods::WATCH, tokio_stream::iter(requests))
        .await;
    let (mut responses, mut refused) = (responses.expect("failed to open the stream"), 0);
    for _ in 0..count {
        let response: WatchResponse = next(&mut responses).await;
        assert!(response.created);
        if response.canceled {
            assert_eq!(
                response.cancel_reason,
                "etcdserver: too many watchers for the memory limit"
            );
            refused += 1;
        }
    }
    (responses, refused)
}

async fn watch(fixture: &Fixture, count: u64, create: WatchCreateRequest) -> Streaming<Bytes> {
    let (responses, refused) = try_watch(fixture, count, move |_| create.clone()).await;
    assert_eq!(refused, 0);
    responses
}

#[test]
fn an_event_is_shared_by_its_watchers() {
    let mut fixture = Fixture::new("one event for many watchers");
    fixture.start_bystander(None);
    let (watchers, value) = (scaled(5000), value(0, 1_000_000));
    run(async {
        let create = WatchCreateRequest {
            key: key(0),
            ..WatchCreateRequest::default()
        };
        let mut responses = watch(&fixture, watchers, create).await;
        fixture
            .client()
            .await
            .put(&key(0), &value)
            .await
            .expect("put failed");
        // Read only this many messages. Those for the remaining watchers stay queued in the server.
        let read = watchers.min(5000);
        let mut ids = BTreeSet::new();
        for _ in 0..read {
            let mut response: WatchResponse = next(&mut responses).await;
            assert!(
                response
                    .events
                    .remove(0)
                    .kv
                    .expect("missing key-value")
                    .value
                    == value
            );
            ids.insert(response.watch_id);
        }
        assert_eq!(ids.len() as u64, read);
    });
    fixture.finish();
}

/// Deletes `keys` keys with values of `bytes` bytes in one revision, while `streams` watchers watch them. Every second watcher
/// accepts fragmented responses.
fn delete_under_watchers(name: &'static str, keys: u64, bytes: usize, streams: u64) {
    let mut fixture = Fixture::new(name);
    run(async { load(&mut fixture.client().await, keys, bytes).await });
    run(async {
        let mut watches = Vec::new();
        for number in 0..streams {
            let fragment = number % 2 == 1;
            watches.push((
                fragment,
                watch(
                    &fixture,
                    1,
                    WatchCreateRequest {
                        fragment,
                        ..everything()
                    },
                )
                .await,
            ));
        }
        let delete = DeleteRangeRequest {
            key: FIRST,
            range_end: END,
            prev_kv: false,
        };
        let mut client = fixture.client().await;
        let started_at = Instant::now();
        // Deleting millions of keys can take longer than the request timeout. The delete is applied nevertheless.
        let deleted = client.call::<DeleteRangeResponse>(kv_methods::DELETE_RANGE, &delete);
        if let Err(status) = deleted.await {
            assert_eq!(status.message(), "etcdserver: request timed out");
            fixture.wait_for_metric("etcd_debugging_mvcc_keys_total", |keys| keys == 0.0);
        }
        let took = started_at.elapsed();
        notice(&format!(
            "deleting {keys} keys blocked writes for up to {took:?}"
        ));
        // Writes are applied in order, so the bystander's put has to wait for the delete. It must not also wait for the delivery of
        // the delete events.
        fixture.start_bystander(None);
        client.put(&key(0), b"after").await.expect("put failed");
        // Only the first watchers are read, to limit the test's time. The events of the others stay pending in the server.
        let read = (MAX_EVENTS_READ / keys).clamp(2, streams) as usize;
        for (accepts_fragments, mut responses) in watches.drain(..read) {
            let (mut number, mut is_fragment) = (0, true);
            let mut later = Vec::new();
            while is_fragment {
                let response: WatchResponse = next(&mut responses).await;
                is_fragment = response.fragment;
                assert!(accepts_fragments || !is_fragment);
                for event in response.events {
                    if number == keys {
                        later.push(event);
                        continue;
                    }
                    let previous = event.prev_kv.expect("missing previous value");
                    assert!(previous.key == key(number) && previous.value == value(number, bytes));
                    number += 1;
                }
            }
            assert_eq!(number, keys, "a revision is split only into fragments");
            if later.is_empty() {
                later = next::<WatchResponse>(&mut responses).await.events;
            }
            assert_eq!(
                later.remove(0).kv.expect("missing key-value").value,
                "after"
            );
        }
    });
    fixture.finish();
}

#[test]
fn a_large_delete_is_shared_by_its_watchers() {
    delete_under_watchers(
        "delete under prev_kv watchers",
        scaled(200_000),
        256,
        scaled(50).clamp(20, 50),
    );
}

#[test]
fn a_revision_larger_than_the_budget_is_streamed() {
    delete_under_watchers(
        "revision larger than the budget",
        scaled(60).max(60),
        1_000_000,
        4,
    );
}

#[test]
fn many_watchers_disconnect_at_once() {
    let mut fixture = Fixture::new("many watchers leave");
    fixture.start_bystander(None);
    let count = scaled(100_000);
    let shapes: [fn(u64) -> WatchCreateRequest; 3] = [
        |_| WatchCreateRequest {
            key: FIRST,
            ..WatchCreateRequest::default()
        },
        |_| everything(),
        |number| WatchCreateRequest {
            key: key(number),
            ..everything()
        },
    ];
    for create in shapes {
        run(async {
            let (_responses, refused) = try_watch(&fixture, count, create).await;
            assert!(
                count - refused >= count.min(100_000),
                "{refused} are refused"
            );
        });
        fixture.wait_for_metric(WATCHERS, |watchers| watchers == 0.0);
    }
    fixture.finish();
}

/// Kubernetes' pattern: updates of 10 KB at full rate, watched with `prev_kv`.
#[test]
fn watchers_of_previous_values_get_every_update() {
    const BYTES: usize = 10_000;
    const WRITERS: u64 = 64;
    let fixture = Fixture::new("prev_kv watchers at full rate");
    let keys = scaled(200) * WRITERS;
    run(async {
        let mut client = fixture.client().await;
        load(&mut client, keys, BYTES).await;
        let (mut readers, mut writers) = (JoinSet::new(), JoinSet::new());
        let started_at = Instant::now();
        for _ in 0..3 {
            let mut responses = watch(&fixture, 1, everything()).await;
            readers.spawn(async move {
                let (mut events, mut lag) = (0, Duration::ZERO);
                while events < keys {
                    for event in next::<WatchResponse>(&mut responses).await.events {
                        let (pair, previous) = (
                            event.kv.expect("missing key-value"),
                            event.prev_kv.expect("missing previous value"),
                        );
                        assert_eq!(
                            (pair.version, previous.version, previous.value.len()),
                            (2, 1, BYTES)
                        );
                        let sent =
                            u64::from_be_bytes(*pair.value.first_chunk().expect("invalid time"));
                        lag = lag.max(started_at.elapsed() - Duration::from_micros(sent));
                        events += 1;
                    }
                }
                lag
            });
        }
        for writer in 0..WRITERS {
            let mut client = client.clone();
            writers.spawn(async move {
                let mut value = value(0, BYTES).to_vec();
                for number in (writer..keys).step_by(WRITERS as usize) {
                    value[..8]
                        .copy_from_slice(&(started_at.elapsed().as_micros() as u64).to_be_bytes());
                    // Update the keys in a scattered order, so that consecutive events have their previous values on different
                    // pages.
                    client
                        .put(&key(number * 7919 % keys), &value)
                        .await
                        .expect("put failed");
                }
            });
        }
        writers.join_all().await;
        let written = started_at.elapsed();
        let lags = readers.join_all().await;
        notice(&format!(
            "{keys} updates in {written:?}; greatest lag of each watcher {lags:?}"
        ));
    });
    fixture.finish();
}

/// Each scan of the history takes time for each of its watchers, and sends each at most one response here.
#[test]
fn more_lagging_watchers_share_longer_scans() {
    const KEYS: u64 = 4000;
    let fixture = Fixture::new("many lagging watchers");
    run(async {
        let creates = (0..=KEYS).map(|number| {
            let create = WatchCreateRequest {
                key: key(number),
                ..WatchCreateRequest::default()
            };
            let request_union = Some(RequestUnion::CreateRequest(create));
            Bytes::from(WatchRequest { request_union }.encode_to_vec())
        });
        let mut watcher = fixture.client().await;
        let responses = watcher.stream_raw(watch_methods::WATCH, tokio_stream::iter(creates));
        let mut responses = responses.await.expect("watch failed");
        for _ in 0..=KEYS {
            assert!(next::<WatchResponse>(&mut responses).await.created);
        }
        // The events of the last watcher fill the stream, so that all others lag.
        let mut client = fixture.client().await;
        while fixture.metric("etcd_debugging_mvcc_slow_watcher_total") == 0.0 {
            client
                .put(&key(KEYS), &[0; 100_000])
                .await
                .expect("put failed");
        }
        for _ in 0..2 {
            load(&mut client, KEYS, 300).await;
        }
        let (mut events, mut messages) = (0, 0);
        while events < 2 * KEYS {
            let response: WatchResponse = next(&mut responses).await;
            if response.watch_id < KEYS as i64 {
                events += response.events.len() as u64;
                messages += 1;
            }
        }
        assert!(messages < KEYS * 3 / 2, "{messages} responses");
    });
    fixture.finish();
}
