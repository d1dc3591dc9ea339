//! Two of three members are lost for good: what is left becomes a cluster of its own.

use super::{enlarge, list};
use crate::faults::{assert_writes, begin};
use crate::history::assert_sound;
use crate::members::{Plan, forms_clusters};
use reeve_testing::grpc::Client;
use reeve_testing::random::Random;
use reeve_testing::server::Server;
use reeve_testing::{run, scheduler};

#[test]
fn a_lost_quorum_is_recovered() {
    let test = "a_lost_quorum_is_recovered";
    let _permit = scheduler::shared();
    if !forms_clusters(test) {
        return;
    }
    let mut random = Random::announced(test);
    let mut cluster = Plan::new(3).directly().start();
    let workload = begin(&cluster, &mut random);
    assert_writes(&workload, &mut cluster, "at first");
    let history = workload.finish();
    let survivor = cluster.follower();
    // A linearizable read: whatever was acknowledged is on this member now.
    run(async {
        let mut client = Client::connect(&cluster.members[survivor].endpoint()).await;
        client.get(b"any").await.expect("a read");
    });
    for member in 0..3 {
        cluster.kill(member);
    }
    let mut survivor = cluster.members.swap_remove(survivor);
    let lost = std::mem::take(&mut cluster.members);
    let lonely = survivor.launch();
    survivor = lonely.clone().argument("--force-new-cluster").start();
    assert_eq!(list(&survivor.endpoint()).len(), 1);
    survivor.terminate();
    // The flag is for one start only.
    cluster.members.push(lonely.start());
    assert_sound(test, &history, &cluster);
    for number in 3..5 {
        enlarge(&mut cluster, number);
    }
    let endpoint = cluster.members[0].endpoint();
    assert_eq!(list(&endpoint).len(), 3);
    // Those that were lost have no part in it any more, should they come back.
    let returned = lost.into_iter().map(|server| server.launch().spawn());
    let returned: Vec<Server> = returned.collect();
    let workload = begin(&cluster, &mut random);
    let leader = cluster.leader();
    cluster.kill(leader);
    assert_writes(&workload, &mut cluster, "with the leader killed");
    cluster.start_again(leader);
    // The history of these clients begins in the midst of the cluster's: only that they were answered is checked.
    drop(workload.finish());
    for mut server in returned {
        let end = server.refusal();
        assert!(end.stderr.contains("permanently removed"), "{}", end.stderr);
    }
    assert_eq!(list(&endpoint).len(), 3);
}

/// A unit file starts its member with the same flags each time.
#[test]
fn the_flag_left_in_place_loses_nothing() {
    let _permit = scheduler::shared();
    if !forms_clusters("the_flag_left_in_place_loses_nothing") {
        return;
    }
    let mut cluster = Plan::new(3).directly().start();
    cluster.kill(0);
    let plain = cluster.members[0].launch();
    let flagged = plain.clone().argument("--force-new-cluster");
    let refused = flagged.clone().refused().stderr;
    assert!(refused.contains("without the flag"), "{refused}");
    cluster.start_again(0);
    assert_eq!(list(&cluster.members[0].endpoint()).len(), 3);
    // Now the others are lost indeed.
    (0..3).for_each(|member| cluster.kill(member));
    cluster.members.truncate(1);
    cluster.members[0] = flagged.start();
    assert_eq!(list(&cluster.members[0].endpoint()).len(), 1);
    for number in 3..5 {
        enlarge(&mut cluster, number);
    }
    cluster.kill(0);
    let leader = cluster.leader();
    let leader = cluster.members[leader].endpoint();
    let put = run(async {
        Client::connect(&leader)
            .await
            .put(b"key", b"without it")
            .await
    });
    put.expect("a put");
    cluster.start_again(0);
    let endpoint = cluster.members[0].endpoint();
    assert_eq!(list(&endpoint).len(), 3);
    let found = run(async { Client::connect(&endpoint).await.get(b"key").await });
    assert_eq!(found.expect("a read").kvs.len(), 1);
}
