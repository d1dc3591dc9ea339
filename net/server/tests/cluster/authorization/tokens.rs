//! A JWT on a member that lags must not end a watch for good. The simulator tests simple tokens.

use std::time::Duration;

use tonic::Code;

use super::{add_user, enable_auth, log_in};
use crate::members::{Cluster, Plan};
use crate::network::Rule;
use reeve_testing::grpc::Client;
use reeve_testing::{programs, run, scheduler, wait_until};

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
