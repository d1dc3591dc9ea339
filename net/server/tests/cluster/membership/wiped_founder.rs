//! A founder starts on an empty directory, with the flags of its first start.

use super::{add_voter, id_of, list};
use crate::bad_input::assert_logs;
use crate::data_directory::{count, put};
use crate::members::{Cluster, Plan, url};
use crate::rebuild::await_three_voters;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::{EXIT_CORRUPT, Launch, Server};
use reeve_testing::{assert_success, scheduler};
use std::fs;

const READY: &str = r#""ready to serve client requests""#;

fn on_all_addresses(launch: Launch) -> Launch {
    let port = launch.peer_listen_port();
    launch.argument(format!("--listen-peer-urls=http://0.0.0.0:{port}"))
}

/// A cluster that has grown from its first member to three, and has one key.
fn grown_cluster() -> Cluster {
    let plan = Plan::new(1).without_proxies();
    let mut cluster = plan.start_with(|_, launch| launch.argument("--strict-reconfig-check=false"));
    put(&cluster.members[0], "key");
    for number in 1..3 {
        add_voter(&mut cluster, number);
    }
    cluster.await_caught_up();
    cluster
}

fn wipe(server: &mut Server) {
    server.kill();
    fs::remove_dir_all(server.data_dir()).expect("failed to remove the directory");
}

/// Asserts that the member exits as one that has lost its data, and keeps its files.
fn assert_stops(server: &mut Server) {
    assert_logs(server, &["has already been bootstrapped", "reeve rebuild"]);
    let exit = server.wait_for_exit();
    assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
    assert!(server.data_dir().join("member/snap/db").exists());
}

fn assert_stops_before_it_serves(launch: Launch) {
    let mut server = launch.spawn();
    assert_stops(&mut server);
    let log = server.stderr.finished();
    assert!(!log.contains(READY), "{log}");
}

/// Follows the advice of the error for the first member.
fn rebuild_first(cluster: &mut Cluster) {
    let old_id = id_of(&list(&cluster.members[1].endpoint()), "m1");
    wipe(&mut cluster.members[0]);
    let entry = |server: &Server| format!("{}={}", server.name(), url(server.peer_port()));
    let all = Vec::from_iter(cluster.members.iter().map(entry)).join(",");

    let rebuild = cluster.members[0].launch().subcommand("rebuild");
    let exit = (rebuild.argument(format!("--initial-cluster={all}"))).run_until_exit();
    assert_success!(exit.code, "{}", exit.stderr);
    cluster.restart(0);
    await_three_voters(cluster, 1, old_id);
}

#[test]
fn the_founder_of_a_grown_cluster_serves_no_empty_store() {
    let _permit = scheduler::shared();
    if !only_for_reeve("wiped_founder::grown") {
        return;
    }
    let mut cluster = grown_cluster();
    let founder = on_all_addresses(cluster.members[0].launch());

    // The second start finds the files of the first.
    wipe(&mut cluster.members[0]);
    for _ in 0..2 {
        assert_stops_before_it_serves(founder.clone());
    }
    rebuild_first(&mut cluster);
    assert_eq!(count(&cluster.members[0]), 1);

    // The peers now dial another ID at the founder's address.
    wipe(&mut cluster.members[0]);
    assert_stops_before_it_serves(founder);
}
