//! Two of three members are lost permanently, and the third continues with `--force-new-cluster`.

use super::{add_voter, list};
use crate::faults::{assert_writes, start_workload};
use crate::history::assert_consistent;
use crate::members::Plan;
use reeve_testing::grpc::Client;
use reeve_testing::random::Random;
use reeve_testing::server::Server;
use reeve_testing::{run, scheduler};

#[test]
fn a_lost_quorum_is_recovered() {
    let test = "a_lost_quorum_is_recovered";
    let _permit = scheduler::shared();
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).without_proxies().start();
    let workload = start_workload(&cluster, &mut random);
    assert_writes(&workload, &mut cluster, "at first");
    let history = workload.finish();
    let survivor = cluster.follower();
    // After a linearizable read, this member has every acknowledged write.
    run(async {
        let mut client = Client::connect(&cluster.members[survivor].endpoint()).await;
        client.get(b"any").await.expect("read failed");
    });
    for member in 0..3 {
        cluster.kill(member);
    }
    let mut survivor = cluster.members.swap_remove(survivor);
    let lost = std::mem::take(&mut cluster.members);
    let launch = survivor.launch();
    // The check below reads the whole history.
    let forced = launch.clone().argument("--force-new-cluster-bump-amount=0");
    survivor = forced.argument("--force-new-cluster").start();
    assert_eq!(list(&survivor.endpoint()).len(), 1);
    survivor.terminate();
    // `--force-new-cluster` is meant for a single start, so restart without it.
    cluster.members.push(launch.start());
    assert_consistent(test, &history, &cluster);
    for number in 3..5 {
        add_voter(&mut cluster, number);
    }
    let endpoint = cluster.members[0].endpoint();
    assert_eq!(list(&endpoint).len(), 3);
    // If the lost members return, they are no longer part of the cluster.
    let restarted_members = lost.into_iter().map(|server| server.launch().spawn());
    let restarted_members: Vec<Server> = restarted_members.collect();
    let workload = start_workload(&cluster, &mut random);
    let leader = cluster.leader();
    cluster.kill(leader);
    assert_writes(&workload, &mut cluster, "with the leader killed");
    cluster.restart(leader);
    // The clients started on a cluster that already had data, so their history cannot be verified. The test checks only that they
    // got responses.
    drop(workload.finish());
    for mut server in restarted_members {
        let exit = server.wait_for_exit();
        assert!(
            exit.stderr.contains("permanently removed"),
            "{}",
            exit.stderr
        );
    }
    assert_eq!(list(&endpoint).len(), 3);
}

/// A systemd unit starts its member with the same flags each time, so the flag may be left in place.
#[test]
fn a_leftover_force_new_cluster_flag_loses_no_data() {
    let _permit = scheduler::shared();
    let mut cluster = Plan::new(3).without_proxies().start();
    cluster.kill(0);
    let plain_launch = cluster.members[0].launch();
    let forced_launch = plain_launch.clone().argument("--force-new-cluster");
    let refused = forced_launch.clone().run_until_exit().stderr;
    assert!(refused.contains("without the flag"), "{refused}");
    cluster.restart(0);
    assert_eq!(list(&cluster.members[0].endpoint()).len(), 3);
    // Now the other members really are lost.
    (0..3).for_each(|member| cluster.kill(member));
    cluster.members.truncate(1);
    cluster.members[0] = forced_launch.start();
    assert_eq!(list(&cluster.members[0].endpoint()).len(), 1);
    for number in 3..5 {
        add_voter(&mut cluster, number);
    }
    // The other two can elect a leader only if they know of the last promotion.
    cluster.await_caught_up();
    cluster.kill(0);
    let leader = cluster.leader();
    let leader = cluster.members[leader].endpoint();
    let put = run(async {
        Client::connect(&leader)
            .await
            .put(b"key", b"without it")
            .await
    });
    put.expect("put failed");
    cluster.restart(0);
    let endpoint = cluster.members[0].endpoint();
    assert_eq!(list(&endpoint).len(), 3);
    let found = run(async { Client::connect(&endpoint).await.get(b"key").await });
    assert_eq!(found.expect("read failed").kvs.len(), 1);
}
