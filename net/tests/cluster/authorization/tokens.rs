//! A restart must not make an expired simple token valid again.

use std::time::{Duration, Instant};

use tonic::Code;

use super::{add_user, enable_auth, log_in};
use crate::members::{Cluster, Plan};
use reeve_testing::grpc::Client;
use reeve_testing::{programs, run, scheduler};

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
    // etcd's client logs in again after a failed stream, but not after a refused watch.
    let first = run(create_watch(&endpoints[follower], &token));
    assert_eq!(first, Err(Code::Unavailable));
    let second = run(create_watch(&endpoints[follower], &token));
    assert!(second.is_ok_and(|reason| reason.contains("invalid auth token")));
    run(assert_login_works(&endpoints[follower]));
}
