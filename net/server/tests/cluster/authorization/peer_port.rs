//! The peer port promotes a learner only for an administrator.

use std::time::{Duration, Instant};

use reeve_api::etcdserverpb::{self as pb, cluster_methods};

use super::{add_user, call, enable_auth, log_in, post};
use crate::members::Plan;
use crate::membership::{add, new_member};
use reeve_testing::grpc::Client;
use reeve_testing::{run, scheduler};

async fn is_learner(client: &mut Client, id: u64) -> bool {
    let request = pb::MemberListRequest { linearizable: true };
    let list: pb::MemberListResponse = call(client, cluster_methods::MEMBER_LIST, request).await;
    let mut members = list.members.iter();
    members.any(|member| member.id == id && member.is_learner)
}

/// Promotes a learner as soon as it has caught up.
async fn promote(client: &mut Client, id: u64) {
    let request = pb::MemberPromoteRequest { id };
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let result: Result<pb::MemberPromoteResponse, _> =
            client.call(cluster_methods::MEMBER_PROMOTE, &request).await;
        let is_behind = result
            .as_ref()
            .is_err_and(|status| status.message().contains("in sync with leader"));
        if !is_behind {
            result.expect("member promote failed");
            return;
        }
        assert!(
            Instant::now() < deadline,
            "timed out: the learner did not catch up"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[test]
fn the_peer_port_promotes_a_learner_only_for_an_administrator() {
    let _permit = scheduler::shared();
    let mut cluster = Plan::new(2)
        .stable_leader()
        .without_proxies()
        .start_with(|_, launch| launch.argument("--strict-reconfig-check=false"));
    let follower = cluster.follower();
    let endpoint = cluster.members[follower].endpoint();
    let launch = new_member(&cluster, 2);
    let id = add(&endpoint, launch.peer_listen_port(), true).id;
    cluster.start_member(launch);
    let peer_port = |member: usize| format!("127.0.0.1:{}", cluster.members[member].peer_port());
    run(async {
        let mut client = Client::connect(&endpoint).await;
        add_user(&mut client, "root", true).await;
        add_user(&mut client, "ann", false).await;
        enable_auth(&mut client).await;
        let ann = log_in(&mut client, "ann").await;
        let root_token = log_in(&mut client, "root").await;
        let mut root = client.with("token", root_token.clone());
        for member in 0..3 {
            for token in [None, Some("abcdefghijklmnop.1"), Some(&ann)] {
                for query in ["", "?forwarded=true", "?forwarded=true&check-only=true"] {
                    let path = format!("/members/promote/{id}{query}");
                    let response = post(&peer_port(member), &path, token, "");
                    assert_ne!(response.status, 200, "{path} at {member} with {token:?}");
                }
            }
        }
        assert!(is_learner(&mut root, id).await);

        // An administrator passes the permission check. The request then fails because the member is a voter, not a learner.
        let voter = pb::StatusRequest {};
        let voter: pb::StatusResponse =
            call(&mut root, pb::maintenance_methods::STATUS, voter).await;
        let path = format!("/members/promote/{}", voter.leader);
        for member in 0..2 {
            let response = post(&peer_port(member), &path, Some(&root_token), "");
            assert_eq!(response.status, 412, "{response:?}");
            assert!(response.body.contains("can only promote a learner"));
        }

        promote(&mut root, id).await;
        assert!(!is_learner(&mut root, id).await);
    });
}
