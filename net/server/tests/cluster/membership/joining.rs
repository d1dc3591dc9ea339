//! Adding and promoting a learner.

use reeve_api::etcdserverpb::{RangeRequest, RangeResponse, kv_methods};

use super::{add, list, new_member, promote};
use crate::faults::{assert_writes, start_workload};
use crate::history::assert_consistent;
use crate::members::Plan;
use reeve_testing::random::Random;
use reeve_testing::{run, scheduler};

/// A learner joins, serves serializable reads, is promoted, is killed and restarted, and becomes the leader.
#[test]
fn a_learner_joins_is_promoted_and_becomes_leader() {
    let test = "a_learner_joins_is_promoted_and_becomes_leader";
    let _permit = scheduler::shared();
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).without_proxies().start();
    let workload = start_workload(&cluster, &mut random);
    let launch = new_member(&cluster, 3);
    let endpoint = cluster.members[0].endpoint();
    let added = add(&endpoint, launch.peer_listen_port(), true);
    assert!(added.is_learner, "{added:?}");
    let index = cluster.start_member(launch);
    let learner = cluster.members[index].endpoint();
    assert_eq!(list(&endpoint).len(), 4);
    run(assert_learner_responses(&learner));
    promote(&endpoint, added.id);
    // The new member rejects requests as a learner until it has applied its promotion.
    cluster.await_caught_up();
    assert!(list(&learner).iter().all(|member| !member.is_learner));
    assert_writes(&workload, &mut cluster, "with four voters");
    cluster.kill(index);
    assert_writes(&workload, &mut cluster, "without the new member");
    cluster.restart(index);
    cluster.make_leader(index);
    assert_writes(&workload, &mut cluster, "led by the new member");
    assert_consistent(test, &workload.finish(), &cluster);
}

/// A learner serves only serializable reads.
async fn assert_learner_responses(endpoint: &str) {
    let mut client = reeve_testing::grpc::Client::connect(endpoint).await;
    let serializable = RangeRequest {
        key: "any".into(),
        serializable: true,
        ..RangeRequest::default()
    };
    let response: Result<RangeResponse, _> = client.call(kv_methods::RANGE, &serializable).await;
    response.expect("the serializable read must succeed");
    let refused = client
        .get(b"any")
        .await
        .expect_err("a linearizable read must fail");
    assert_eq!(
        refused.message(),
        "etcdserver: rpc not supported for learner"
    );
    let refused = client
        .put(b"any", b"value")
        .await
        .expect_err("a write must fail");
    assert_eq!(
        refused.message(),
        "etcdserver: rpc not supported for learner"
    );
}
