//! Watch streams that are held, because their user has lost a permission that may return.

use bytes::Bytes;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::{self as pb, watch_methods};
use reeve_testing::server::{Launch, Server};
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Streaming};

use super::super::encoded;
use super::admin::{ALL_KEYS, Admin};
use super::cases::{client_of, next, on_one_member};
use super::streams::{Kind, SECRET, Stream, create_request};

const LOST: (&str, &str) = ("lost", "");

/// A stream of the user `ann`, with watcher 0 on the key `kept` and watcher 1 on the key `lost`.
struct Watch {
    requests: UnboundedSender<Bytes>,
    responses: Streaming<Bytes>,
}

impl Watch {
    async fn open(server: &Server, admin: &mut Admin) -> Self {
        admin.add_user("ann", ("kept", "")).await;
        admin.grant("ann", LOST).await;
        let mut ann = client_of(admin, "ann", &server.endpoint()).await;

        let (requests, receiver) = mpsc::unbounded_channel();
        for key in ["kept", "lost"] {
            requests.send(create_request(key, 0)).expect("closed");
        }
        let opened = ann.stream_raw(watch_methods::WATCH, UnboundedReceiverStream::new(receiver));
        let mut watch = Watch {
            requests,
            responses: opened.await.expect("failed to open the stream"),
        };
        for _ in 0..2 {
            assert!(!watch.next().await.canceled);
        }
        watch
    }

    fn send(&self, request: RequestUnion) {
        let request_union = Some(request);
        let message = encoded(&pb::WatchRequest { request_union });
        self.requests.send(message).expect("closed");
    }

    async fn next(&mut self) -> pb::WatchResponse {
        let response = next(&mut self.responses).await;
        response.expect("the stream has ended")
    }

    /// Cancels a watcher. The confirmation must be the next response, which shows that nothing else was sent until then.
    async fn cancel(&mut self, watch_id: i64) {
        self.send(RequestUnion::CancelRequest(pb::WatchCancelRequest {
            watch_id,
        }));
        let response = self.next().await;
        assert!(response.canceled, "{response:?}");
    }

    async fn next_revisions(&mut self) -> Vec<i64> {
        let events = self.next().await.events.into_iter();
        let pairs = events.flat_map(|event| event.kv);
        pairs.map(|kv| kv.mod_revision).collect()
    }
}

#[test]
fn a_short_gap_in_a_permission_ends_no_watch_and_loses_no_event() {
    let test = "a_short_gap_in_a_permission_ends_no_watch_and_loses_no_event";
    let launch = Launch::under_test().argument("--enable-v2");
    on_one_member(test, launch, async |server, mut admin| {
        admin.add_user("ann", ALL_KEYS).await;
        let (endpoint, token) = (server.endpoint(), admin.token_of("ann").await);
        let mut streams = Vec::new();
        for kind in [
            Kind::Watch,
            Kind::JsonWatch,
            Kind::WebSocketWatch,
            Kind::V2Watch,
        ] {
            streams.push(Stream::open(kind, &format!("{kind:?}"), &endpoint, Some(&token)).await);
        }

        admin.revoke("ann", ALL_KEYS).await;
        admin.write(&endpoint, "without the permission").await;
        admin.grant("ann", ALL_KEYS).await;
        for stream in &mut streams {
            stream.expect_value("without the permission").await;
        }

        admin.revoke_role("ann", "ann").await;
        admin.write(&endpoint, "without the role").await;
        admin.grant_role("ann", "ann").await;
        for stream in &mut streams {
            stream.expect_value("without the role").await;
        }
    });
}

#[test]
fn a_held_stream_gets_its_progress_and_events_only_after_the_grant() {
    let test = "a_held_stream_gets_its_progress_and_events_only_after_the_grant";
    on_one_member(test, Launch::under_test(), async |server, mut admin| {
        let mut watch = Watch::open(server, &mut admin).await;

        admin.revoke("ann", LOST).await;
        let revision = admin.put("other", "").await;
        watch.send(RequestUnion::ProgressRequest(Default::default()));
        watch.cancel(0).await;
        admin.grant("ann", LOST).await;
        let progress = watch.next().await;
        assert_eq!(
            progress.header.map(|header| header.revision),
            Some(revision)
        );

        admin.revoke("ann", LOST).await;
        let written = [admin.put("lost", "1").await, admin.put("lost", "2").await];
        admin.grant("ann", LOST).await;
        assert_eq!(watch.next_revisions().await, written);
    });
}

#[test]
fn other_grants_neither_release_a_held_stream_nor_hold_it_for_ever() {
    let test = "other_grants_neither_release_a_held_stream_nor_hold_it_for_ever";
    on_one_member(test, Launch::under_test(), async |server, mut admin| {
        let mut watch = Watch::open(server, &mut admin).await;
        admin.revoke("ann", LOST).await;

        let changes = async {
            loop {
                admin.put("lost", SECRET).await;
                admin.grant("ann", ("other", "")).await;
                admin.revoke("ann", ("other", "")).await;
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            code = end_without_events(&mut watch) => assert_eq!(code, Code::Unavailable),
            () = changes => {}
        }
    });
}

#[test]
fn a_held_stream_continues_without_the_watcher_that_its_client_cancels() {
    let test = "a_held_stream_continues_without_the_watcher_that_its_client_cancels";
    on_one_member(test, Launch::under_test(), async |server, mut admin| {
        let mut watch = Watch::open(server, &mut admin).await;

        admin.revoke("ann", LOST).await;
        admin.put("lost", SECRET).await;
        let written = admin.put("kept", "").await;
        watch.cancel(1).await;
        assert_eq!(watch.next_revisions().await, [written]);
    });
}

#[test]
fn a_grant_does_not_release_the_stream_of_an_old_password() {
    let test = "a_grant_does_not_release_the_stream_of_an_old_password";
    on_one_member(test, Launch::under_test(), async |server, mut admin| {
        let mut watch = Watch::open(server, &mut admin).await;

        admin.revoke("ann", LOST).await;
        admin.change_password("ann").await;
        admin.put("lost", SECRET).await;
        admin.grant("ann", LOST).await;
        assert_eq!(end_without_events(&mut watch).await, Code::Unavailable);
    });
}

/// A stream that was held earlier outlasts the other two, so those were not held.
#[test]
fn the_streams_of_a_deleted_user_and_of_an_old_password_are_not_held() {
    let test = "the_streams_of_a_deleted_user_and_of_an_old_password_are_not_held";
    on_one_member(test, Launch::under_test(), async |server, mut admin| {
        let mut held = Watch::open(server, &mut admin).await;
        let mut others = Vec::new();
        for user in ["deleted", "changed"] {
            admin.add_user(user, ALL_KEYS).await;
            let token = admin.token_of(user).await;
            others.push(Stream::open(Kind::Watch, user, &server.endpoint(), Some(&token)).await);
        }

        admin.revoke("ann", LOST).await;
        admin.delete_user("deleted").await;
        admin.change_password("changed").await;
        for stream in &mut others {
            stream.expect_failure_without_secret().await;
        }

        admin.grant("ann", LOST).await;
        let written = admin.put("lost", "").await;
        assert_eq!(held.next_revisions().await, [written]);
    });
}

async fn end_without_events(watch: &mut Watch) -> Code {
    loop {
        match next(&mut watch.responses).await {
            Ok(response) => assert!(response.events.is_empty(), "{response:?}"),
            Err(code) => return code,
        }
    }
}
