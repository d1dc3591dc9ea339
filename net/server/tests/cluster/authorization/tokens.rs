//! Tokens on a member that has restarted or lags. An expired token must stay invalid, and a valid one must not end a watch for good.

use std::time::{Duration, Instant};

use tonic::Code;

use super::{add_user, enable_auth, log_in};
use crate::members::{Cluster, Plan};
use crate::network::Rule;
use reeve_testing::grpc::Client;
use reeve_testing::{programs, run, scheduler, wait_until};

const TOKEN_TTL: Duration = Duration::from_secs(2);

fn start(members: usize) -> Cluster {
    let ttl = format!("--auth-token-ttl={}", TOKEN_TTL.as_secs());
    Plan::new(members)
        .without_proxies()
        .start_with(|_, launch| launch.argument(&ttl))
}

/// Enables auth, logs in, and waits until the token has expired.
async fn expired_token(endpoint: &str) -> String {
    let mut client = Client::connect(endpoint).await;
    add_user(&mut client, "root", true).await;
    enable_auth(&mut client).await;
    let token = log_in(&mut client, "root").await;
    tokio::time::sleep(2 * TOKEN_TTL).await;
    assert_refused(endpoint, &token).await;
    token
}

async fn assert_refused(endpoint: &str, token: &str) {
    let mut client = Client::connect(endpoint).await.with("token", token);
    let code = client.get(b"key").await.map_err(|status| status.code());
    assert_eq!(code, Err(Code::Unauthenticated));
}

/// Returns the cancel reason, or the code with which the stream has failed.
async fn create_watch(endpoint: &str, token: &str) -> Result<String, Code> {
    use reeve_api::etcdserverpb::{self as pb, watch_methods};
    let mut client = Client::connect(endpoint).await.with("token", token);
    let create = pb::watch_request::RequestUnion::CreateRequest(Default::default());
    let request_union = Some(create);
    let request = tokio_stream::once(super::encoded(&pb::WatchRequest { request_union }));
    let stream = client.stream_raw(watch_methods::WATCH, request).await;
    let response = stream.map_err(|status| status.code())?.message().await;
    let response = response.map_err(|status| status.code())?;
    let response: pb::WatchResponse =
        reeve_testing::grpc::decode("Watch", response.expect("the stream ended"));
    Ok(response.cancel_reason)
}

async fn assert_login_works(endpoint: &str) {
    let mut client = Client::connect(endpoint).await;
    let started_at = Instant::now();
    let token = log_in(&mut client, "root").await;
    let mut read = client.clone().with("token", token).get(b"key").await;
    let is_refused = read
        .as_ref()
        .is_err_and(|status| status.code() == Code::Unauthenticated);
    if is_refused && started_at.elapsed() >= TOKEN_TTL {
        // The token may have expired during a stall.
        let token = log_in(&mut client, "root").await;
        read = client.with("token", token).get(b"key").await;
    }
    read.expect("a new token must be valid");
}

#[test]
fn wal_replay_does_not_issue_an_expired_token_again() {
    let _permit = scheduler::shared();
    let mut cluster = start(1);
    let endpoint = cluster.members[0].endpoint();
    let token = run(expired_token(&endpoint));
    cluster.kill(0);
    cluster.restart(0);
    run(assert_refused(&endpoint, &token));
    run(assert_login_works(&endpoint));
}

#[test]
fn catching_up_after_a_restart_does_not_issue_an_expired_token() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("catching_up_after_a_restart_does_not_issue_an_expired_token") {
        return;
    }
    let mut cluster = start(3);
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    let endpoints = cluster.endpoints();
    cluster.kill(follower);
    let token = run(expired_token(&endpoints[leader]));
    cluster.restart(follower);
    run(assert_refused(&endpoints[follower], &token));
    assert_watches_can_recover(&endpoints[follower], &token);
    run(assert_login_works(&endpoints[follower]));
}

/// etcd's client logs in again after a failed stream, and others only after a refused watch.
fn assert_watches_can_recover(endpoint: &str, token: &str) {
    let create = || run(create_watch(endpoint, token));
    assert_eq!(create(), Err(Code::Unavailable));
    let is_refused = || create().is_ok_and(|reason| reason.contains("invalid auth token"));
    wait_until!(Duration::from_secs(60), is_refused(), "no refusal");
}

#[test]
fn a_login_just_before_a_graceful_restart_does_not_end_a_watch() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("a_login_just_before_a_graceful_restart_does_not_end_a_watch") {
        return;
    }
    let mut server = reeve_testing::server::Launch::under_test().start();
    let token = run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        add_user(&mut client, "root", true).await;
        enable_auth(&mut client).await;
        log_in(&mut client, "root").await
    });
    server.terminate();
    server.restart();
    assert_watches_can_recover(&server.endpoint(), &token);
}

/// Cuts member 0 off, and returns the token of a user that it does not know yet.
fn log_in_elsewhere(auth_token: &str) -> (Cluster, String) {
    let flag = format!("--auth-token={auth_token}");
    let mut cluster = Plan::new(3).start_with(|_, launch| launch.argument(&flag));
    cluster.make_leader(1);
    let token = run(async {
        let mut lagging = Client::connect(&cluster.members[0].endpoint()).await;
        add_user(&mut lagging, "root", true).await;
        enable_auth(&mut lagging).await;
        cluster.network().isolate(0, Rule::Held);
        let mut client = Client::connect(&cluster.members[1].endpoint()).await;
        let token = log_in(&mut client, "root").await;
        add_user(&mut client.clone().with("token", token), "new", true).await;
        log_in(&mut client, "new").await
    });
    (cluster, token)
}

#[test]
fn a_lagging_member_does_not_refuse_a_token_that_may_still_arrive() {
    let _permit = scheduler::shared();
    let (cluster, token) = log_in_elsewhere("simple");
    let endpoint = cluster.members[0].endpoint();
    run(async {
        let mut client = Client::connect(&endpoint).await.with("token", &token);
        let path = reeve_api::etcdserverpb::maintenance_methods::STATUS;
        let status = tokio::spawn(async move { client.call_raw(path, Default::default()).await });
        let past_request_timeout = tokio::time::sleep(Duration::from_secs(9));
        if programs::under_test_is_reeve() {
            let watch = create_watch(&endpoint, &token).await;
            assert_eq!(watch, Err(Code::Unavailable));
        }
        past_request_timeout.await;
        assert!(!status.is_finished(), "{:?}", status.await);
        cluster.network().heal();
        let status = status.await.expect("the task panicked");
        status.expect("the token must be valid");
        assert_eq!(create_watch(&endpoint, &token).await, Ok(String::new()));
    });
}

#[test]
fn a_lagging_member_does_not_refuse_a_watch_with_a_newer_jwt() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("a_lagging_member_does_not_refuse_a_watch_with_a_newer_jwt") {
        return;
    }
    let key = tempfile::NamedTempFile::new().expect("no temporary file");
    std::fs::write(&key, [b'k'; 64]).expect("failed to write the key");
    let options = format!("jwt,sign-method=HS256,priv-key={}", key.path().display());
    let (cluster, token) = log_in_elsewhere(&options);
    let create = || run(create_watch(&cluster.members[0].endpoint(), &token));
    assert_eq!(create(), Err(Code::Unavailable));
    cluster.network().heal();
    let is_created = || create() == Ok(String::new());
    wait_until!(Duration::from_secs(60), is_created(), "no watch");
}
