//! New members: learners that are promoted, and those that take the place of a dead one.

use reeve_api::etcdserverpb::{
    MemberAddRequest, MemberAddResponse, RangeRequest, RangeResponse, cluster_methods, kv_methods,
};

use super::{PATIENCE, add, call, enlarge, id_of, list, newcomer, promote, remove};
use crate::faults::{assert_writes, begin};
use crate::history::assert_sound;
use crate::members::{Plan, forms_clusters, name, url};
use reeve_testing::programs::{only_for_reeve, under_test_is_reeve};
use reeve_testing::random::Random;
use reeve_testing::{run, scheduler};

/// A learner joins, answers what learners answer, is promoted, dies, comes back, and leads.
#[test]
fn a_learner_joins_and_in_the_end_leads() {
    let test = "a_learner_joins_and_in_the_end_leads";
    let _permit = scheduler::shared();
    if !forms_clusters(test) {
        return;
    }
    let mut random = Random::announced(test);
    let mut cluster = Plan::new(3).directly().start();
    let workload = begin(&cluster, &mut random);
    let launch = newcomer(&cluster, 3);
    let asked = cluster.members[0].endpoint();
    let added = add(&asked, launch.listens_for_peers_on(), true);
    assert!(added.is_learner, "{added:?}");
    let place = cluster.adopt(launch);
    let learner = cluster.members[place].endpoint();
    assert_eq!(list(&asked).len(), 4);
    run(learner_answers(&learner));
    promote(&asked, added.id);
    assert!(list(&learner).iter().all(|member| !member.is_learner));
    assert_writes(&workload, &mut cluster, "with four voters");
    cluster.kill(place);
    assert_writes(&workload, &mut cluster, "without the new member");
    cluster.start_again(place);
    cluster.lead(place);
    assert_writes(&workload, &mut cluster, "led by the new member");
    assert_sound(test, &workload.finish(), &cluster);
}

/// Reads of its own state are all that a learner answers.
async fn learner_answers(endpoint: &str) {
    let mut client = reeve_testing::grpc::Client::connect(endpoint).await;
    let serializable = RangeRequest {
        key: "any".into(),
        serializable: true,
        ..RangeRequest::default()
    };
    let answer: Result<RangeResponse, _> = client.call(kv_methods::RANGE, &serializable).await;
    assert!(answer.is_ok(), "{answer:?}");
    let refused = client.get(b"any").await.expect_err("a linearizable read");
    assert_eq!(
        refused.message(),
        "etcdserver: rpc not supported for learner"
    );
    let refused = client.put(b"any", b"value").await.expect_err("a write");
    assert_eq!(
        refused.message(),
        "etcdserver: rpc not supported for learner"
    );
}

#[test]
fn who_is_to_join_and_would_found_a_cluster_is_told_what_is_missing() {
    let _permit = scheduler::shared();
    if !forms_clusters("who_is_to_join") || !only_for_reeve("who_is_to_join") {
        return;
    }
    let mut cluster = Plan::new(3).directly().start();
    let launch = newcomer(&cluster, 3);
    let asked = cluster.members[0].endpoint();
    add(&asked, launch.listens_for_peers_on(), true);
    // The last one counts.
    let founding = launch.clone().argument("--initial-cluster-state=new");
    let refused = founding.refused().stderr;
    let wanted = "--initial-cluster-state=existing and the list";
    assert!(refused.contains(wanted), "{refused}");
    assert!(!launch.folder().exists(), "something was left behind");
    // Somebody is missing in its list.
    let mut membership = launch.told();
    let (first, rest) = membership.initial_cluster.split_once(',').expect("a list");
    let first = first.to_string();
    membership.initial_cluster = rest.to_string();
    let refused = launch.clone().membership(membership).refused().stderr;
    let wanted = format!("--initial-cluster lacks {first}");
    assert!(refused.contains(&wanted), "{refused}");
    cluster.adopt(launch);
    assert_eq!(list(&asked).len(), 4);
}

/// A member whose disk is gone is removed, and another takes its place at once as a voter.
#[test]
fn a_dead_member_is_replaced() {
    let test = "a_dead_member_is_replaced";
    let _permit = scheduler::shared();
    if !forms_clusters(test) {
        return;
    }
    let mut random = Random::announced(test);
    let mut cluster = Plan::new(3).directly().start();
    let workload = begin(&cluster, &mut random);
    let dead = cluster.leader();
    cluster.kill(dead);
    assert_writes(&workload, &mut cluster, "with one member dead");
    let gone = cluster.members.remove(dead);
    let asked = cluster.members[0].endpoint();
    let launch = newcomer(&cluster, 3);
    let request = MemberAddRequest {
        peer_ur_ls: vec![url(launch.listens_for_peers_on())],
        is_learner: false,
    };
    let refused = run(call::<MemberAddResponse>(
        &asked,
        cluster_methods::MEMBER_ADD,
        &request,
    ));
    let refused = refused.expect_err("three of four would have to be connected");
    assert!(refused.message().contains("unhealthy cluster"), "{refused}");
    if under_test_is_reeve() {
        let told = |line: &String| line.contains("a member counts as connected after five seconds");
        let told = |lines: &[String]| lines.iter().any(told);
        assert!(cluster.members[0].stderr.wait(PATIENCE, told));
    }
    remove(&asked, id_of(&list(&asked), gone.name()));
    let added = add(&asked, launch.listens_for_peers_on(), false);
    assert!(!added.is_learner, "{added:?}");
    let place = cluster.adopt(launch);
    assert_writes(&workload, &mut cluster, "with the member that came instead");
    let names: Vec<String> = list(&asked).into_iter().map(|member| member.name).collect();
    assert_eq!(names.len(), 3, "{names:?}");
    assert!(names.contains(&name(3)), "{names:?}");
    cluster.lead(place);
    assert_sound(test, &workload.finish(), &cluster);
}

/// Two of three members are replaced under load, the leader first; what was removed ends by itself and stays out.
#[test]
fn members_are_replaced_one_by_one() {
    let test = "members_are_replaced_one_by_one";
    let _permit = scheduler::shared();
    if !forms_clusters(test) {
        return;
    }
    let mut random = Random::announced(test);
    let mut cluster = Plan::new(3).directly().start();
    let workload = begin(&cluster, &mut random);
    for number in 3..5 {
        workload.next_round();
        enlarge(&mut cluster, number);
        assert_writes(&workload, &mut cluster, "with one more");
        // The first member stays: the clients know no others than the first three.
        let old = 1;
        cluster.lead(old);
        let asked = cluster.members[0].endpoint();
        let mut removed = cluster.members.remove(old);
        remove(&asked, id_of(&list(&asked), removed.name()));
        let end = removed.refusal();
        assert_eq!(end.code, Some(0), "{}", end.stderr);
        assert!(end.stderr.contains("permanently removed"), "{}", end.stderr);
        let again = removed.launch().refused();
        assert!(again.stderr.contains("removed"), "{}", again.stderr);
        assert_writes(&workload, &mut cluster, "without the removed one");
        assert_eq!(list(&asked).len(), 3);
    }
    assert_sound(test, &workload.finish(), &cluster);
}
