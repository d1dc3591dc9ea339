//! A member that has lost its disk starts while the only other copy of some writes is down.

use super::{CHANGE_TIMEOUT, add, new_member};
use crate::bad_input::assert_logs;
use crate::members::{Cluster, Plan, name, url};
use reeve_testing::grpc::Client;
use reeve_testing::server::{EXIT_CORRUPT, Launch, Server};
use reeve_testing::{assert_success, command, ports, programs, run, scheduler, wait};
use std::fs;

const WRITES: usize = 20;

fn write(server: &Server, prefix: &str) {
    for number in 0..WRITES {
        let key = format!("{prefix}{number}");
        let put = async || {
            Client::connect(&server.endpoint())
                .await
                .put(key.as_bytes(), b"")
                .await
        };
        wait::until_ok(CHANGE_TIMEOUT, || run(put()));
    }
}

fn assert_has_writes(server: &Server, prefix: &str) {
    assert!(server.wait_until_ready(), "timed out: {}", server.name());
    let key = format!("{prefix}{}", WRITES - 1);
    let get = async || {
        Client::connect(&server.endpoint())
            .await
            .get(key.as_bytes())
            .await
    };
    let found = wait::until_ok(CHANGE_TIMEOUT, || run(get()));
    assert_eq!(found.count, 1, "{key} is lost");
}

fn assert_needs_repair(server: &mut Server, text: &str) {
    assert_logs(server, &["cannot serve", text]);
    assert_eq!(server.wait_for_exit().code, EXIT_CORRUPT);
}

/// Stops all members, and starts the second one on an empty directory, and then the third, which lags.
fn start_emptied_and_lagging(cluster: &mut Cluster) {
    (0..2).for_each(|member| cluster.kill(member));
    fs::remove_dir_all(cluster.members[1].data_dir()).expect("failed to remove the directory");

    cluster.respawn(1);
    assert_logs(&cluster.members[1], &["starting local member"]);
    cluster.respawn(2);
}

fn lose_disk_next_to_lagging_member() -> Cluster {
    let plan = Plan::new(3).without_proxies();
    let mut cluster = plan.start_with(|_, launch| launch.argument("--self-repair"));
    write(&cluster.members[2], "early");
    cluster.kill(2);
    write(&cluster.members[0], "late");

    start_emptied_and_lagging(&mut cluster);
    cluster
}

#[test]
fn an_emptied_member_elects_no_leader_and_can_be_rebuilt() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("lost_disk::emptied") {
        return;
    }
    let mut cluster = lose_disk_next_to_lagging_member();
    assert_needs_repair(&mut cluster.members[1], "has already been bootstrapped");

    cluster.restart(0);
    assert_has_writes(&cluster.members[2], "late");

    // The refused member has a WAL by now, which must not let it in.
    cluster.respawn(1);
    assert_needs_repair(&mut cluster.members[1], "reeve rebuild");
    let rebuild = cluster.members[1].launch().subcommand("rebuild");
    let exit = rebuild.run_until_exit();
    assert_success!(exit.code, "{}", exit.stderr);
    cluster.restart(1);
}

fn founders() -> [Launch; 3] {
    let peer_ports = [(); 3].map(|()| ports::free());
    let listed = [0, 1, 2].map(|member| format!("{}={}", name(member), url(peer_ports[member])));
    [0, 1, 2].map(|member| {
        let launch = Launch::under_test().peer_port(peer_ports[member]);
        launch.member(&name(member), &url(peer_ports[member]), &listed.join(","))
    })
}

#[test]
fn a_late_founder_joins_but_a_member_that_missed_that_does_not_trust_an_empty_peer() {
    let _permit = scheduler::shared();
    let reevectl =
        programs::only_for_reeve("lost_disk::late").then(|| programs::built_program("reevectl"));
    let Some(Some(reevectl)) = reevectl else {
        return;
    };
    let doctor = |server: &Server| {
        let mut command = command::isolated(&reevectl);
        command.args(["--endpoints", &server.endpoint(), "doctor"]);
        command::run(&mut command, b"", CHANGE_TIMEOUT).stdout
    };

    let [first, late, third] = founders();
    let mut cluster = Cluster::start(programs::under_test(), vec![first, third], None);
    write(&cluster.members[1], "early");
    let report = doctor(&cluster.members[0]);
    assert!(report.contains("m2 has never joined"), "{report}");

    // The late founder restores the quorum.
    cluster.kill(1);
    cluster.members.insert(1, late.start_serving());
    write(&cluster.members[0], "late");
    let report = doctor(&cluster.members[0]);
    assert!(!report.contains("never joined"), "{report}");

    start_emptied_and_lagging(&mut cluster);
    assert_logs(&cluster.members[2], &["may have lost it"]);
    cluster.restart(0);
    assert_has_writes(&cluster.members[2], "late");
    assert_needs_repair(&mut cluster.members[1], "has already been bootstrapped");
}

#[test]
fn a_single_member_that_restarts_after_member_add_accepts_the_new_voter() {
    let _permit = scheduler::shared();
    let mut cluster = Plan::new(1).without_proxies().start();
    cluster.wait_for_etcd_versions();
    write(&cluster.members[0], "early");
    let launch = new_member(&cluster, 1);
    add(
        &cluster.members[0].endpoint(),
        launch.peer_listen_port(),
        false,
    );

    cluster.members[0].terminate();
    cluster.respawn(0);
    let added = wait::until_ok(CHANGE_TIMEOUT, || {
        // It exits if the first member does not respond yet.
        let added = launch.clone().spawn();
        added.wait_until_ready().then_some(added).ok_or("not ready")
    });
    assert_has_writes(&added, "early");
}

#[test]
fn a_member_with_writes_that_the_others_have_lost_does_not_repair_itself() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("lost_disk::only_copy") {
        return;
    }
    let plan = Plan::new(3).without_proxies().stable_leader();
    let mut cluster = plan.start_with(|_, launch| launch.argument("--self-repair"));
    cluster.make_leader(0);
    let data = cluster.members[1].data_dir().to_owned();
    let older = data.with_extension("older");
    cluster.members[1].terminate();
    let mut copy = std::process::Command::new("cp");
    let copied = copy.arg("-a").args([&data, &older]).status();
    assert!(copied.expect("cp did not start").success());
    cluster.restart(1);
    cluster.kill(2);
    write(&cluster.members[0], "late");

    (0..2).for_each(|member| cluster.kill(member));
    fs::remove_dir_all(&data).expect("failed to remove the directory");
    fs::rename(&older, &data).expect("failed to move the copy");
    cluster.respawn(1);
    cluster.restart(2);
    cluster.respawn(0);
    assert_needs_repair(&mut cluster.members[0], "may have the only copy");

    (1..3).for_each(|member| cluster.kill(member));
    let forced = cluster.members[0].launch().argument("--force-new-cluster");
    assert_has_writes(&forced.spawn(), "late");
}
