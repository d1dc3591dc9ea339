//! Collects a watch's events until the server reports progress up to a revision.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::*;
use reeve_api::mvccpb::Event;
use tokio::sync::mpsc::{Sender, channel};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::grpc::{Client, decode};

/// Time limit for each watch response.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The watch ID of a progress response for the whole stream.
const ALL_WATCHES: i64 = -1;

/// The events and outcome of a watch from a past revision.
#[derive(Debug, PartialEq)]
pub(super) struct WatchResult {
    id: i64,
    events: Vec<Event>,
    /// The compaction revision and the reason, if the server canceled the watch.
    canceled: Option<(i64, String)>,
}

/// A long-lived watch on all keys.
pub(super) struct LiveWatch {
    stream: Stream,
}

impl LiveWatch {
    /// Watches from now on.
    pub(super) async fn open(client: &mut Client) -> LiveWatch {
        let create = WatchCreateRequest {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            prev_kv: true,
            ..WatchCreateRequest::default()
        };
        let mut stream = Stream::open(client, &create).await;
        let created = stream.next().await;
        assert!(created.created && !created.canceled, "{created:?}");
        LiveWatch { stream }
    }

    /// Returns the events since the last call, up to `revision`.
    pub(super) async fn drain(&mut self, revision: i64) -> Vec<Event> {
        let mut events = Vec::new();
        let canceled = self.stream.read_until(revision, &mut events).await;
        assert_eq!(canceled, None, "the watch must stay open");
        events
    }
}

/// Opens a watch and collects its events up to revision `until`.
pub(super) async fn catch_up(
    client: &mut Client,
    create: &WatchCreateRequest,
    until: i64,
) -> WatchResult {
    let mut stream = Stream::open(client, create).await;
    let created = stream.next().await;
    assert!(created.created, "{created:?}");
    let mut result = WatchResult {
        id: created.watch_id,
        events: Vec::new(),
        canceled: None,
    };
    if created.canceled {
        result.canceled = Some((created.compact_revision, created.cancel_reason));
        return result;
    }
    result.canceled = stream.read_until(until, &mut result.events).await;
    result
}

struct Stream {
    requests: Sender<Bytes>,
    responses: Streaming<Bytes>,
}

impl Stream {
    async fn open(client: &mut Client, create: &WatchCreateRequest) -> Stream {
        let (requests, receiver) = channel(8);
        let create = RequestUnion::CreateRequest(create.clone());
        send(&requests, create).await;
        let responses = client
            .stream_raw(watch_methods::WATCH, ReceiverStream::new(receiver))
            .await
            .expect("failed to open the watch");
        Stream {
            requests,
            responses,
        }
    }

    async fn next(&mut self) -> WatchResponse {
        let response = timeout(MESSAGE_TIMEOUT, self.responses.message())
            .await
            .expect("no watch response within the time limit")
            .expect("the watch must stay open")
            .expect("the watch must stay open");
        decode(watch_methods::WATCH, response)
    }

    /// Collects events until the server reports progress up to `until` or cancels the watch. The server ignores progress requests
    /// while the watch is behind, so this function repeats them.
    async fn read_until(&mut self, until: i64, events: &mut Vec<Event>) -> Option<(i64, String)> {
        let requests = self.requests.clone();
        let request_progress = async move {
            loop {
                let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
                send(&requests, progress).await;
                sleep(Duration::from_millis(30)).await;
            }
        };
        tokio::select! {
            () = request_progress => unreachable!("the progress request loop ended"),
            canceled = self.collect_events(until, events) => canceled,
        }
    }

    async fn collect_events(
        &mut self,
        until: i64,
        events: &mut Vec<Event>,
    ) -> Option<(i64, String)> {
        let mut split = false;
        loop {
            let response = self.next().await;
            if response.canceled {
                return Some((response.compact_revision, response.cancel_reason));
            }
            let header = response.header.expect("missing header");
            if response.watch_id == ALL_WATCHES {
                assert!(
                    response.events.is_empty(),
                    "a progress response must have no events"
                );
                if header.revision >= until {
                    return None;
                }
                continue;
            }
            let revision = |event: &Event| event.kv.as_ref().map_or(0, |pair| pair.mod_revision);
            let first = response.events.first().map(revision);
            let last = events.last().map(revision);
            assert!(
                split || first.is_none() || first > last,
                "revision {first:?} comes after {last:?}: a revision is split or the order is broken"
            );
            split = response.fragment;
            events.extend(response.events);
        }
    }
}

async fn send(requests: &Sender<Bytes>, request: RequestUnion) {
    let request = WatchRequest {
        request_union: Some(request),
    };
    // If the stream has ended, the reader reports the error.
    let _ = requests.send(Bytes::from(request.encode_to_vec())).await;
}
