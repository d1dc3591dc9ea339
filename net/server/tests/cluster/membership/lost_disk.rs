//! A member that has lost its disk starts while the only other copy of some writes is down.

use super::CHANGE_TIMEOUT;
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
fn doctor_reports_a_founder_until_it_has_joined() {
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
}
