//! What does not fit the table: resuming, long responses, old tokens, certificates as users, and new permissions.

use std::time::Duration;

use bytes::Bytes;
use reeve_api::etcdserverpb::{
    self as pb, auth_methods, kv_methods, maintenance_methods, watch_methods,
};
use reeve_testing::grpc::{Client, decode};
use reeve_testing::random::incompressible;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{ports, programs, run, scheduler};
use tokio::time::{sleep, timeout};
use tonic::{Code, Streaming};

use super::super::{PASSWORD, call, encoded};
use super::admin::{ALL_KEYS, Admin};
use super::streams::{KEY, Kind, SECRET, Stream, create_request, open_raw};
use super::tls::Pki;
use super::{OTHER_KEYS, TIMEOUT, jwt_flag};
use crate::members::Plan;
use crate::network::Rule;

/// Runs `scenario` on a single member, with authentication enabled.
pub(super) fn on_one_member(
    test: &str,
    launch: Launch,
    scenario: impl AsyncFnOnce(&Server, Admin),
) {
    let _permit = scheduler::shared();
    if programs::only_for_reeve(test) {
        let server = launch.argument("--bcrypt-cost=4").start();
        run(async {
            let mut admin = Admin::new(&server.endpoint()).await;
            admin.enable_auth().await;
            scenario(&server, admin).await;
        });
    }
}

pub(super) async fn client_of(admin: &mut Admin, user: &str, endpoint: &str) -> Client {
    Client::connect(endpoint)
        .await
        .with("token", admin.token_of(user).await)
}

pub(super) async fn next(stream: &mut Streaming<Bytes>) -> Result<pb::WatchResponse, Code> {
    let message = timeout(TIMEOUT, stream.message()).await.expect("timed out");
    let message = message.map_err(|status| status.code())?;
    Ok(decode(
        "Watch",
        message.expect("the stream has ended without an error"),
    ))
}

#[test]
fn a_quiet_watcher_on_the_same_stream_resumes_without_a_gap() {
    let test = "a_quiet_watcher_on_the_same_stream_resumes_without_a_gap";
    on_one_member(test, Launch::under_test(), async |server, mut admin| {
        admin.add_user("ann", ("kept", "")).await;
        admin.grant("ann", ("lost", "")).await;
        let mut ann = client_of(&mut admin, "ann", &server.endpoint()).await;
        // The lost watcher is beyond the first slice that the server checks.
        let mut requests = vec![create_request("kept", 0); 300];
        requests.push(create_request("lost", 0));
        let mut stream = open_raw(&mut ann, watch_methods::WATCH, requests).await;
        let mut position = 0;
        for _ in 0..301 {
            position = next(&mut stream)
                .await
                .expect("refused")
                .header
                .expect("no header")
                .revision;
        }

        admin.put("other", "").await;
        let revision = admin.put("other", "").await;
        let compaction = pb::CompactionRequest {
            revision,
            physical: false,
        };
        let _: pb::CompactionResponse =
            call(&mut admin.client, kv_methods::COMPACT, compaction).await;
        admin.revoke("ann", ("lost", "")).await;
        admin.put("lost", SECRET).await;
        let written = admin.put("kept", "new").await;

        let end = loop {
            match next(&mut stream).await {
                Ok(response) if !response.events.is_empty() => panic!("{response:?}"),
                Ok(response) if response.watch_id == 0 => {
                    position = response.header.expect("no header").revision
                }
                Ok(_) => {}
                Err(code) => break code,
            }
        };
        assert_eq!(end, Code::Unavailable);

        let requests = ["lost", "kept"].map(|key| create_request(key, position + 1));
        let mut stream = open_raw(&mut ann, watch_methods::WATCH, requests.into()).await;
        let refusal = next(&mut stream).await.expect("no refusal").cancel_reason;
        assert!(refusal.ends_with("permission denied"), "{refusal}");
        assert!(next(&mut stream).await.expect("not created").created);
        let events = next(&mut stream).await.expect("no event").events;
        let revisions = events
            .iter()
            .flat_map(|event| &event.kv)
            .map(|kv| kv.mod_revision);
        assert_eq!(Vec::from_iter(revisions), [written]);
    });
}

#[test]
fn a_snapshot_and_a_range_stream_end_with_the_role() {
    let test = "a_snapshot_and_a_range_stream_end_with_the_role";
    on_one_member(test, Launch::under_test(), async |server, mut admin| {
        // This is several times what the client and the server buffer.
        let value = incompressible(1 << 20);
        for key in 0..16 {
            admin
                .client
                .put(&[b'k', key], &value)
                .await
                .expect("put failed");
        }
        let range = pb::RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            ..Default::default()
        };
        let mut streams = Vec::new();
        for (user, expected) in [
            ("victim", Err(Code::PermissionDenied)),
            ("bystander", Ok(())),
        ] {
            admin.add_user(user, OTHER_KEYS).await;
            admin.grant_role(user, "root").await;
            for (path, request) in [
                (maintenance_methods::SNAPSHOT, Bytes::new()),
                (kv_methods::RANGE_STREAM, encoded(&range)),
            ] {
                let mut client = client_of(&mut admin, user, &server.endpoint()).await;
                let mut stream = open_raw(&mut client, path, vec![request]).await;
                stream.message().await.expect("refused");
                streams.push((stream, path, expected));
            }
        }

        admin.revoke_role("victim", "root").await;
        admin.revoke_role("bystander", "bystander").await;
        for (mut stream, path, expected) in streams {
            let end = loop {
                match stream.message().await {
                    Ok(Some(_)) => {}
                    end => break end.map(drop).map_err(|status| status.code()),
                }
            };
            assert_eq!(end, expected, "{path}");
        }
    });
}

#[test]
fn a_jwt_ends_with_its_password_and_not_with_other_changes() {
    let test = "a_jwt_ends_with_its_password_and_not_with_other_changes";
    let (_key, flag) = jwt_flag("1h");
    on_one_member(
        test,
        Launch::under_test().argument(flag),
        async |server, mut admin| {
            admin.add_user("ann", OTHER_KEYS).await;
            admin.grant_role("ann", "root").await;
            let mut ann = client_of(&mut admin, "ann", &server.endpoint()).await;
            let mut expect = async |expected: Result<(), Code>| {
                let own = encoded(&pb::AuthUserGetRequest {
                    name: "ann".to_owned(),
                });
                for (path, request) in [
                    (maintenance_methods::SNAPSHOT, Bytes::new()),
                    (maintenance_methods::STATUS, Bytes::new()),
                    (auth_methods::USER_LIST, Bytes::new()),
                    (auth_methods::USER_GET, own),
                ] {
                    let outcome = ann.call_raw(path, request).await;
                    assert_eq!(
                        outcome.map(drop).map_err(|status| status.code()),
                        expected,
                        "{path}"
                    );
                }
            };

            admin.add_user("bob", OTHER_KEYS).await;
            admin.change_password("bob").await;
            expect(Ok(())).await;

            admin.change_password("ann").await;
            expect(Err(Code::InvalidArgument)).await;

            // A new user of the same name, even with the first password, does not inherit the token.
            admin.delete_user("ann").await;
            super::super::add_user(&mut admin.client, "ann", true).await;
            expect(Err(Code::InvalidArgument)).await;
        },
    );
}

#[test]
fn the_same_password_again_ends_no_stream_and_no_token() {
    let test = "the_same_password_again_ends_no_stream_and_no_token";
    let (_key, jwt) = jwt_flag("1h");
    for flag in ["--auth-token=simple", &jwt] {
        let launch = Launch::under_test().argument(flag);
        on_one_member(test, launch, async |server, mut admin| {
            admin.add_user("ann", ALL_KEYS).await;
            let (endpoint, token) = (server.endpoint(), admin.token_of("ann").await);
            let mut watch = Stream::open(Kind::Watch, "watch", &endpoint, Some(&token)).await;

            admin.set_password("ann", PASSWORD).await;
            admin.put(KEY, "harmless").await;
            watch.expect_value("harmless").await;
            let mut ann = Client::connect(&endpoint).await.with("token", token);
            ann.get(b"key").await.expect("the token must stay valid");
        });
    }
}

#[test]
fn streams_outlive_their_token() {
    let (_key, flag) = jwt_flag("8s");
    on_one_member(
        "streams_outlive_their_token",
        Launch::under_test().argument(flag),
        async |server, mut admin| {
            let endpoint = server.endpoint();
            admin.add_user("ann", ALL_KEYS).await;
            let token = admin.token_of("ann").await;
            let watch = Stream::open(Kind::Watch, "watch", &endpoint, Some(&token)).await;
            admin.put("e/0", "first leader").await;
            let observer = Stream::open(Kind::Observe, "observer", &endpoint, Some(&token)).await;

            let mut ann = Client::connect(&endpoint).await.with("token", token);
            while ann.get(b"key").await.is_ok() {
                sleep(Duration::from_millis(100)).await;
            }
            admin.renew_token().await;
            admin.grant("ann", OTHER_KEYS).await;
            admin.put(KEY, SECRET).await;
            let resignation = pb::DeleteRangeRequest {
                key: "e/0".into(),
                ..Default::default()
            };
            let _: pb::DeleteRangeResponse =
                call(&mut admin.client, kv_methods::DELETE_RANGE, resignation).await;
            for mut stream in [watch, observer] {
                stream.expect_value(SECRET).await;
            }
        },
    );
}

#[test]
fn the_stream_of_a_certificate_ends_with_its_user_and_not_with_the_password() {
    let test = "the_stream_of_a_certificate_ends_with_its_user_and_not_with_the_password";
    let (pki, tls_port) = (Pki::new(), ports::free());
    let launch = pki
        .listening(Launch::under_test(), tls_port)
        .argument("--client-cert-auth");
    on_one_member(test, launch, async |_, mut admin| {
        admin.add_user("ann", ALL_KEYS).await;
        let endpoint = pki.tunnel(tls_port, "ann", 21).await;
        let mut watch = Stream::open(Kind::Watch, "watch", &endpoint, None).await;

        admin.change_password("ann").await;
        admin.put(KEY, "harmless").await;
        watch.expect_value("harmless").await;

        admin.delete_user("ann").await;
        admin.put(KEY, SECRET).await;
        watch.expect_failure_without_secret().await;
    });
}

#[test]
fn a_member_that_lags_accepts_a_watch_whose_permission_was_just_granted() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(
        "a_member_that_lags_accepts_a_watch_whose_permission_was_just_granted",
    ) {
        return;
    }
    let mut cluster = Plan::new(3)
        .stable_leader()
        .start_with(|_, launch| launch.argument("--bcrypt-cost=4"));
    cluster.make_leader(1);
    let endpoints = cluster.endpoints();
    run(async {
        let mut admin = Admin::new(&endpoints[1]).await;
        admin.add_user("ann", ("old", "")).await;
        admin.enable_auth().await;
        let mut ann = client_of(&mut admin, "ann", &endpoints[0]).await;
        ann.get(b"old").await.expect("read failed");

        cluster.network().isolate(0, Rule::Held);
        admin.grant("ann", ("new", "")).await;
        let requests = ["new", "other"].map(|key| create_request(key, 0));
        let heal = async {
            sleep(Duration::from_millis(300)).await;
            cluster.network().heal();
        };
        let (mut stream, ()) = tokio::join!(
            open_raw(&mut ann, watch_methods::WATCH, requests.into()),
            heal
        );
        for is_refused in [false, true] {
            let response = next(&mut stream).await.expect("the stream has failed");
            assert_eq!(response.canceled, is_refused, "{response:?}");
        }
    });
}
