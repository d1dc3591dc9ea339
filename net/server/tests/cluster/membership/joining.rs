//! Adding members: promoting learners and replacing dead members.

use reeve_api::etcdserverpb::{
    MemberAddRequest, MemberAddResponse, RangeRequest, RangeResponse, cluster_methods, kv_methods,
};

use super::{CHANGE_TIMEOUT, add, add_voter, call, id_of, list, new_member, promote, remove};
use crate::faults::{assert_writes, start_workload};
use crate::history::assert_consistent;
use crate::members::{Plan, name, url};
use reeve_testing::programs::{only_for_reeve, under_test_is_reeve};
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

#[test]
fn a_joining_member_with_wrong_flags_gets_a_clear_error() {
    let test = "a_joining_member_with_wrong_flags_gets_a_clear_error";
    let _permit = scheduler::shared();
    if !only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    let launch = new_member(&cluster, 3);
    let endpoint = cluster.members[0].endpoint();
    add(&endpoint, launch.peer_listen_port(), true);
    // A member list from before the add would cause a different error.
    cluster.await_caught_up();
    // The last occurrence of a flag wins.
    let as_new_cluster = launch.clone().argument("--initial-cluster-state=new");
    let refused = as_new_cluster.run_until_exit().stderr;
    let expected_message = "--initial-cluster-state=existing and the list";
    assert!(refused.contains(expected_message), "{refused}");
    assert!(!launch.folder().exists(), "the data directory was created");
    // The member's `--initial-cluster` omits one of the existing members.
    let mut membership = launch.cluster_config();
    let (first, rest) = membership
        .initial_cluster
        .split_once(',')
        .expect("expected several members");
    let first = first.to_string();
    membership.initial_cluster = rest.to_string();
    let refused = launch
        .clone()
        .membership(membership)
        .run_until_exit()
        .stderr;
    let expected_message = format!("--initial-cluster lacks {first}");
    assert!(refused.contains(&expected_message), "{refused}");
    cluster.start_member(launch);
    assert_eq!(list(&endpoint).len(), 4);
}

/// A member that has lost its disk is removed, and its replacement joins directly as a voter.
#[test]
fn a_dead_member_is_replaced() {
    let test = "a_dead_member_is_replaced";
    let _permit = scheduler::shared();
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).without_proxies().start();
    let workload = start_workload(&cluster, &mut random);
    let dead = cluster.leader();
    cluster.kill(dead);
    assert_writes(&workload, &mut cluster, "with one member dead");
    let dead_server = cluster.members.remove(dead);
    let endpoint = cluster.members[0].endpoint();
    let launch = new_member(&cluster, 3);
    let request = MemberAddRequest {
        peer_ur_ls: vec![url(launch.peer_listen_port())],
        is_learner: false,
    };
    let refused = run(call::<MemberAddResponse>(
        &endpoint,
        cluster_methods::MEMBER_ADD,
        &request,
    ));
    let refused = refused.expect_err("an add that breaks the quorum must fail");
    assert!(refused.message().contains("unhealthy cluster"), "{refused}");
    if under_test_is_reeve() {
        let is_logged =
            |line: &String| line.contains("a member counts as connected after five seconds");
        let is_logged = |lines: &[String]| lines.iter().any(is_logged);
        assert!(
            cluster.members[0].stderr.wait(CHANGE_TIMEOUT, is_logged),
            "timed out"
        );
    }
    remove(&endpoint, id_of(&list(&endpoint), dead_server.name()));
    let added = add(&endpoint, launch.peer_listen_port(), false);
    assert!(!added.is_learner, "{added:?}");
    let index = cluster.start_member(launch);
    assert_writes(&workload, &mut cluster, "with the replacement member");
    let names: Vec<String> = list(&endpoint)
        .into_iter()
        .map(|member| member.name)
        .collect();
    assert_eq!(names.len(), 3, "{names:?}");
    assert!(names.contains(&name(3)), "{names:?}");
    cluster.make_leader(index);
    assert_consistent(test, &workload.finish(), &cluster);
}

/// Two of three members are replaced under load, each while it is the leader. Removed members exit and cannot rejoin.
#[test]
fn members_are_replaced_one_by_one() {
    let test = "members_are_replaced_one_by_one";
    let _permit = scheduler::shared();
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).without_proxies().start();
    let workload = start_workload(&cluster, &mut random);
    for number in 3..5 {
        workload.next_round();
        add_voter(&mut cluster, number);
        assert_writes(&workload, &mut cluster, "with the added member");
        // The first member stays, because the clients know only the original three endpoints.
        let old = 1;
        cluster.make_leader(old);
        let endpoint = cluster.members[0].endpoint();
        let mut removed = cluster.members.remove(old);
        remove(&endpoint, id_of(&list(&endpoint), removed.name()));
        let exit = removed.wait_for_exit();
        assert_eq!(exit.code, Some(0), "{}", exit.stderr);
        assert!(
            exit.stderr.contains("permanently removed"),
            "{}",
            exit.stderr
        );
        let second_exit = removed.launch().run_until_exit();
        assert!(
            second_exit.stderr.contains("removed"),
            "{}",
            second_exit.stderr
        );
        assert_writes(&workload, &mut cluster, "after the removal");
        assert_eq!(list(&endpoint).len(), 3);
    }
    assert_consistent(test, &workload.finish(), &cluster);
}
