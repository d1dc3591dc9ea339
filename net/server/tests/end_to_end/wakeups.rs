//! A reactor sleeps through the writes that its watchers do not watch, and they miss nothing because of that.

use std::collections::BTreeMap;
use std::fs;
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
use reeve_testing::server::{Launch, Server};
use reeve_testing::{run, scheduler};

/// A watch stream on its own connection, and therefore on its own reactor.
struct Watches {
    requests: Sender<Bytes>,
    responses: Streaming<Bytes>,
}

fn create(prefix: &str, start_revision: i64) -> RequestUnion {
    RequestUnion::CreateRequest(pb::WatchCreateRequest {
        key: format!("{prefix}/").into(),
        range_end: format!("{prefix}0").into(),
        start_revision,
        progress_notify: true,
        ..pb::WatchCreateRequest::default()
    })
}

fn encode(request: RequestUnion) -> Bytes {
    let request_union = Some(request);
    pb::WatchRequest { request_union }.encode_to_vec().into()
}

impl Watches {
    async fn open(server: &Server, prefix: &str) -> Self {
        let mut client = Client::connect(&server.endpoint()).await;
        let (requests, receiver) = channel(1);
        requests.send(encode(create(prefix, 0))).await.unwrap();
        let responses = client.stream_raw(watch_methods::WATCH, ReceiverStream::new(receiver));
        let responses = responses.await.unwrap();
        let mut watches = Watches {
            requests,
            responses,
        };
        assert!(watches.next().await.created);
        watches
    }

    async fn request(&mut self, request: RequestUnion) -> pb::WatchResponse {
        self.requests.send(encode(request)).await.unwrap();
        self.next().await
    }

    async fn next(&mut self) -> pb::WatchResponse {
        let message = tokio::time::timeout(Duration::from_secs(30), self.responses.message()).await;
        let message = message.expect("timed out waiting for a watch response");
        decode(watch_methods::WATCH, message.unwrap().unwrap())
    }

    /// The revisions of the events in the next response.
    async fn next_events(&mut self) -> Vec<i64> {
        let events = self.next().await.events.into_iter();
        events.map(|event| event.kv.unwrap().mod_revision).collect()
    }
}

/// How often each reactor thread has gone to sleep.
fn sleeps(server: &Server) -> BTreeMap<String, u64> {
    let threads = fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
    let of_thread = |thread: fs::DirEntry| {
        let status = fs::read_to_string(thread.path().join("status")).ok()?;
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
        let count = field("voluntary_ctxt_switches:\t")?.parse().ok()?;
        (field("Name:\t")? == "reactor").then_some((field("Pid:\t")?.to_owned(), count))
    };
    threads.flatten().filter_map(of_thread).collect()
}

#[test]
fn writes_wake_only_the_reactors_that_watch_their_keys() {
    const PUTS: u64 = 400;
    let _permit = scheduler::shared();
    if !only_for_reeve("writes_wake_only_the_reactors_that_watch_their_keys") {
        return;
    }
    let server = Launch::under_test().argument("--reactors=16").start();
    run(async {
        let mut streams = Vec::new();
        for number in 0..14 {
            streams.push(Watches::open(&server, &format!("/registry/{number}")).await);
        }
        let mut client = Client::connect(&server.endpoint()).await;
        let before = sleeps(&server);
        for _ in 0..PUTS {
            let revision = client.put(b"/registry/1/name", b"value").await.unwrap();
            assert_eq!(streams[1].next_events().await, [revision]);
        }
        let after = sleeps(&server);
        let counts = before.iter().map(|(thread, count)| after[thread] - count);
        let counts: Vec<u64> = counts.collect();
        assert!(counts.len() >= 16, "{counts:?}");
        // The sequencer, the writer and the watcher.
        let busy = counts.iter().filter(|count| **count > PUTS / 2).count();
        assert!(busy <= 3, "{counts:?}");
    });
}

#[test]
fn a_sleeping_reactors_watchers_stay_current() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_sleeping_reactors_watchers_stay_current") {
        return;
    }
    let server = Launch::under_test().argument("--reactors=4").start();
    run(async {
        let mut watches = Watches::open(&server, "quiet").await;
        let mut client = Client::connect(&server.endpoint()).await;

        // More than the event ring holds is written and compacted, but none of it concerns the watcher.
        let mut revision = 0;
        for _ in 0..40 {
            revision = client.put(b"busy/key", &vec![0; 1 << 20]).await.unwrap();
        }
        let compact = pb::CompactionRequest {
            revision,
            physical: false,
        };
        let compacted = client.call::<pb::CompactionResponse>(kv_methods::COMPACT, &compact);
        compacted.await.unwrap();
        let revision = client.put(b"quiet/key", b"").await.unwrap();
        assert_eq!(watches.next_events().await, [revision]);

        let revision = client.put(b"busy/key", b"").await.unwrap();
        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        let progress = watches.request(progress).await;
        assert_eq!(progress.header.unwrap().revision, revision);

        // A new watcher starts at a revision that its reactor has slept through.
        let revision = client.put(b"busy/key", b"").await.unwrap();
        assert!(watches.request(create("busy", revision)).await.created);
        assert_eq!(watches.next_events().await, [revision]);
    });
}
