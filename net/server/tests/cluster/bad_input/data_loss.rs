//! Members that have lost their data. If they rejoined with their old IDs, they would have forgotten their votes and the entries
//! that they acknowledged.

use std::fs;
use std::thread;
use std::time::Duration;

use reeve_api::etcdserverpb::{
    MemberAddRequest, MemberAddResponse, MemberRemoveRequest, MemberRemoveResponse, cluster_methods,
};

use crate::members::{self, Cluster, Plan, name};
use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::EXIT_CORRUPT;
use reeve_testing::{ports, run, scheduler};

use super::{LeaderView, identifiers};

/// Adds a member with this peer port through the first member, and returns its ID.
fn add(cluster: &Cluster, peer_port: u16) -> u64 {
    run(async {
        let mut client = Client::connect(&cluster.members[0].endpoint()).await;
        let request = MemberAddRequest {
            peer_ur_ls: vec![members::url(peer_port)],
            is_learner: false,
        };
        let added: Result<MemberAddResponse, _> =
            client.call(cluster_methods::MEMBER_ADD, &request).await;
        let added = added.expect("member add failed");
        // The new member exits if it fetches the member list from a member that has not applied the change.
        for founding_member in &cluster.members[..3] {
            let mut client = Client::connect(&founding_member.endpoint()).await;
            client.get(b"any").await.expect("read failed");
        }
        added.member.map_or(0, |member| member.id)
    })
}

fn remove(cluster: &Cluster, id: u64) {
    run(async {
        let mut client = Client::connect(&cluster.members[0].endpoint()).await;
        let request = MemberRemoveRequest { id };
        let removed: Result<MemberRemoveResponse, _> =
            client.call(cluster_methods::MEMBER_REMOVE, &request).await;
        removed.expect("member remove failed");
    });
}

/// Kills a member, deletes its data and restarts it with the same flags. It must refuse to start, without disturbing the others.
fn assert_cannot_rejoin(cluster: &mut Cluster, emptied: usize) {
    let others: Vec<usize> = (0..cluster.members.len())
        .filter(|member| *member != emptied)
        .collect();
    cluster.make_leader(others[0]);
    cluster.await_caught_up();
    cluster.kill(emptied);
    let folder = cluster.members[emptied].data_dir().to_path_buf();
    fs::remove_dir_all(folder).expect("failed to remove the directory");
    let before = LeaderView::of(cluster, &others);
    let exit = cluster.members[emptied].launch().run_until_exit();
    assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
    for fragment in ["has already been bootstrapped", "reeve rebuild"] {
        assert!(exit.stderr.contains(fragment), "{}", exit.stderr);
    }
    run(async {
        let mut client = Client::connect(&cluster.members[others[0]].endpoint()).await;
        client.put(b"key", b"value").await.expect("put failed");
    });
    assert_eq!(LeaderView::of(cluster, &others), before);
}

/// Covers a member that joined (`--initial-cluster-state=existing`) and a founding member (`new`).
#[test]
fn a_member_that_lost_its_data_cannot_restart_with_its_old_id() {
    let test = "a_member_that_lost_its_data_cannot_restart_with_its_old_id";
    let _permit = scheduler::shared();
    if !only_for_reeve(test) {
        return;
    }
    // Disable the check that members must be connected for five seconds before a membership change.
    let mut cluster = Plan::new(3)
        .stable_leader()
        .without_proxies()
        .start_with(|_, launch| launch.argument("--strict-reconfig-check=false"));
    let launch = members::new_member(&cluster, &name(3), ports::free(), ports::free())
        .argument(members::LONG_ELECTION_TIMEOUT);
    let added = add(&cluster, launch.peer_listen_port());
    let new_member = cluster.start_member(launch);
    assert_eq!(identifiers(&cluster).1[new_member], added);
    assert_cannot_rejoin(&mut cluster, new_member);
    // With a new ID, the member can join with the same flags. The ID is derived from the time of the add, in whole seconds.
    remove(&cluster, added);
    thread::sleep(Duration::from_secs(1));
    let new_id = add(&cluster, cluster.members[new_member].peer_port());
    assert_ne!(new_id, added);
    cluster.restart(new_member);
    assert_eq!(identifiers(&cluster).1[new_member], new_id);
    assert_cannot_rejoin(&mut cluster, 2);
}
