//! Watches through `reeve grpc-proxy`: identical watches are coalesced, and no event is lost.

use super::support::{Client, Etcd, TIMEOUT, fetch_page, grpc_proxy};
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, PutRequest, PutResponse, WatchCancelRequest,
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse, kv_methods,
    watch_methods, watch_request::RequestUnion,
};
use reeve_testing::command::Signal;
use reeve_testing::{await_until, run};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

/// A watch stream.
struct WatchStream {
    requests: mpsc::UnboundedSender<Bytes>,
    responses: Streaming<Bytes>,
}

impl WatchStream {
    /// Opens a stream and waits until its first watcher is created.
    async fn begin(client: &Client, create: WatchCreateRequest) -> (Self, WatchResponse) {
        let (requests, receiver) = mpsc::unbounded_channel();
        let first = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        requests.send(first.encode_to_vec().into()).unwrap();
        let responses = client.stream(watch_methods::WATCH, UnboundedReceiverStream::new(receiver));
        let responses = responses.await.unwrap();
        let mut watching = WatchStream {
            requests,
            responses,
        };
        let created = watching.next().await;
        assert!(created.created, "{created:?}");
        (watching, created)
    }

    fn send(&self, union: RequestUnion) {
        let request = WatchRequest {
            request_union: Some(union),
        };
        self.requests.send(request.encode_to_vec().into()).unwrap();
    }

    async fn next(&mut self) -> WatchResponse {
        let message = timeout(Duration::from_secs(60), self.responses.message()).await;
        let message = message
            .expect("timed out waiting for a watch response")
            .unwrap()
            .expect("the watch stream must stay open");
        WatchResponse::decode(message).unwrap()
    }

    /// The revisions of the next `count` events.
    async fn revisions(&mut self, count: usize) -> Vec<i64> {
        let mut revisions = Vec::new();
        while revisions.len() < count {
            let response = self.next().await;
            assert!(!response.canceled && response.watch_id == 0, "{response:?}");
            revisions.extend(
                response
                    .events
                    .iter()
                    .map(|event| event.kv.as_ref().unwrap().mod_revision),
            );
        }
        revisions
    }
}

fn all() -> WatchCreateRequest {
    WatchCreateRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..WatchCreateRequest::default()
    }
}

async fn put(client: &Client, key: &str, length: usize) -> i64 {
    let request = PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: vec![b'v'; length].into(),
        ..PutRequest::default()
    };
    let response: PutResponse = client.call(kv_methods::PUT, &request).await.unwrap();
    response.header.unwrap().revision
}

/// Reads the value of a metric.
fn metric(address: &str, metrics_path: &str, name: &str) -> u64 {
    let (_, body) = fetch_page(address, metrics_path);
    let line = body
        .lines()
        .find_map(|line| line.strip_prefix(&format!("{name} ")));
    let number: f64 = line
        .unwrap_or_else(|| panic!("{name}: {body}"))
        .parse()
        .unwrap();
    number as u64
}

#[test]
fn identical_watchers_share_a_watch_and_get_each_event_once() {
    let directory = tempfile::tempdir().unwrap();
    let Some(mut etcd) = Etcd::start(directory.path(), &[]) else {
        return;
    };
    let (mut proxy, address) = grpc_proxy(&[&format!("--endpoints={}", etcd.address)]);
    run(async {
        // This client bypasses the proxy, because the test later breaks the proxy's upstream connection.
        let direct = Client::new(&etcd.address);
        let client = Client::new(&address);
        let mut last = 0;
        for _ in 0..20 {
            last = put(&direct, "k1", 1).await;
        }
        let mut watchers = Vec::new();
        for _ in 0..50 {
            let (watching, created) = WatchStream::begin(&client, all()).await;
            assert_eq!(
                (created.header.unwrap().revision, created.watch_id),
                (last, 0)
            );
            watchers.push((watching, last + 1));
        }
        // A watcher that starts at a past revision joins the others once it has caught up.
        let past = WatchCreateRequest {
            start_revision: 5,
            ..all()
        };
        watchers.push((WatchStream::begin(&client, past).await.0, 5));
        let shared = || {
            metric(
                &address,
                "/proxy/metrics",
                "etcd_grpc_proxy_watchers_coalescing_total",
            )
        };
        await_until!(
            TIMEOUT,
            shared() >= 49,
            "the current watchers must share a watch"
        );
        for _ in 0..30 {
            last = put(&direct, "k2", 1).await;
        }
        for (watching, first) in &mut watchers {
            let expected: Vec<i64> = (*first..=last).collect();
            assert_eq!(watching.revisions(expected.len()).await, expected);
        }
        await_until!(TIMEOUT, shared() == 50, "watchers that share a watch");
        assert!(
            metric(
                &address,
                "/proxy/metrics",
                "etcd_grpc_proxy_events_coalescing_total"
            ) > 0
        );
        // The proxy's `/metrics` endpoint returns the cluster's metrics. The cluster should see only one watcher.
        let upstream = || metric(&address, "/metrics", "etcd_debugging_mvcc_watcher_total");
        await_until!(TIMEOUT, upstream() == 1, "a single watch in the cluster");

        etcd.restart();
        let direct = Client::new(&etcd.address);
        for _ in 0..10 {
            last = put(&direct, "k3", 1).await;
        }
        for (watching, _) in &mut watchers {
            let expected: Vec<i64> = (last - 9..=last).collect();
            assert_eq!(watching.revisions(10).await, expected);
        }
        drop(watchers);
        await_until!(TIMEOUT, upstream() == 0, "no watch in the cluster");

        let (watching, _) = WatchStream::begin(&client, all()).await;
        proxy.process.signal(Signal::TERM);
        assert_ended_by_shutdown(watching).await;
    });
}

/// Shutting down the proxy ends the stream, so that the client can reconnect elsewhere.
async fn assert_ended_by_shutdown(mut watching: WatchStream) {
    let ended = timeout(Duration::from_secs(60), watching.responses.message()).await;
    let ended = ended.expect("timed out waiting for shutdown").unwrap_err();
    assert_eq!(ended.message(), "the proxy is shutting down");
}

#[test]
#[allow(clippy::too_many_lines, reason = "one scenario")]
fn rejections_cancellations_and_progress_match_the_server() {
    let directory = tempfile::tempdir().unwrap();
    let Some(etcd) = Etcd::start(directory.path(), &[]) else {
        return;
    };
    let (_proxy, address) = grpc_proxy(&[&format!("--endpoints={}", etcd.address)]);
    run(async {
        let (direct, client) = (Client::new(&etcd.address), Client::new(&address));
        for _ in 0..20 {
            put(&direct, "k", 1).await;
        }
        let compact = CompactionRequest {
            revision: 10,
            physical: true,
        };
        direct
            .call::<CompactionResponse>(kv_methods::COMPACT, &compact)
            .await
            .unwrap();
        let mut output = Vec::new();
        for client in [&client, &direct] {
            let past = WatchCreateRequest {
                start_revision: 4,
                watch_id: 9,
                ..all()
            };
            let (mut compacted, created) = WatchStream::begin(client, past).await;
            output.push(created);
            output.push(compacted.next().await);
            // Use a new stream, because etcd stops reporting progress on a stream with a compacted watcher.
            let quiet = WatchCreateRequest {
                watch_id: 5,
                prev_kv: true,
                filters: vec![1],
                ..all()
            };
            let (mut watching, created) = WatchStream::begin(client, quiet).await;
            output.push(created);
            let create = |request| watching.send(RequestUnion::CreateRequest(request));
            create(WatchCreateRequest {
                watch_id: 5,
                ..all()
            });
            create(WatchCreateRequest {
                range_end: "a".into(),
                ..all()
            });
            create(WatchCreateRequest {
                start_revision: -3,
                ..all()
            });
            create(all());
            // Each watcher has its own upstream watch, so they may be created in any order.
            let mut created = Vec::new();
            for _ in 0..4 {
                created.push(watching.next().await);
            }
            created.sort_by_key(|response| (response.watch_id, response.cancel_reason.clone()));
            output.append(&mut created);
            watching.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
            output.push(watching.next().await);
            for id in [5, 77, 0] {
                watching.send(RequestUnion::CancelRequest(WatchCancelRequest {
                    watch_id: id,
                }));
            }
            output.push(watching.next().await);
            output.push(watching.next().await);
        }
        let theirs = output.split_off(output.len() / 2);
        for (ours, theirs) in output.iter().zip(&theirs) {
            // The header of a rejection is unspecified.
            let is_refusal = theirs.created && theirs.canceled;
            let header = if is_refusal {
                ours.header
            } else {
                theirs.header
            };
            assert_eq!(
                *ours,
                WatchResponse {
                    header,
                    ..theirs.clone()
                }
            );
            assert!(
                is_refusal || ours.header == theirs.header,
                "{ours:?} {theirs:?}"
            );
        }
    });
}

#[test]
fn a_slow_client_loses_no_events_and_blocks_no_other_client() {
    let directory = tempfile::tempdir().unwrap();
    let Some(etcd) = Etcd::start(directory.path(), &[]) else {
        return;
    };
    let (_proxy, address) = grpc_proxy(&[&format!("--endpoints={}", etcd.address)]);
    run(async {
        let (direct, client) = (Client::new(&etcd.address), Client::new(&address));
        // Use separate connections, because a client that does not read fills its connection's window.
        let slow = Client::new(&address);
        let (mut slow, _) = WatchStream::begin(&slow, all()).await;
        let (mut quick, _) = WatchStream::begin(&client, all()).await;
        let count = 24;
        let mut revisions = Vec::new();
        for _ in 0..count {
            revisions.push(put(&direct, "k", 1 << 20).await);
            assert_eq!(quick.revisions(1).await, revisions[revisions.len() - 1..]);
        }
        assert_eq!(slow.revisions(count).await, revisions);
        revisions = vec![put(&direct, "k", 1).await];
        assert_eq!(
            (slow.revisions(1).await, quick.revisions(1).await),
            (revisions.clone(), revisions)
        );
    });
}

#[test]
fn many_parked_watchers_of_one_stream_get_each_event_once() {
    let directory = tempfile::tempdir().unwrap();
    let Some(etcd) = Etcd::start(directory.path(), &[]) else {
        return;
    };
    let (_proxy, address) = grpc_proxy(&[&format!("--endpoints={}", etcd.address)]);
    run(async {
        let direct = Client::new(&etcd.address);
        let (mut slow, _) = WatchStream::begin(&Client::new(&address), all()).await;
        // There are more topics than resume at a time, and most have two watchers.
        for id in 1..80 {
            slow.send(RequestUnion::CreateRequest(WatchCreateRequest {
                range_end: format!("l{}", id / 2).into(),
                ..all()
            }));
            assert!(slow.next().await.created);
        }
        let mut revisions = Vec::new();
        for _ in 0..8 {
            revisions.push(put(&direct, "k", 64 << 10).await);
        }
        let upstream = || metric(&address, "/metrics", "etcd_debugging_mvcc_watcher_total");
        await_until!(TIMEOUT, upstream() < 20, "the watchers must be parked");
        let mut received = vec![Vec::new(); 80];
        while received.iter().any(|seen| seen.len() < revisions.len()) {
            let response = slow.next().await;
            let kvs = response.events.into_iter().filter_map(|event| event.kv);
            received[usize::try_from(response.watch_id).unwrap()]
                .extend(kvs.map(|kv| kv.mod_revision));
        }
        assert_eq!(received, vec![revisions; 80]);
        drop(slow);
        await_until!(TIMEOUT, upstream() == 0, "no watch in the cluster");
    });
}
