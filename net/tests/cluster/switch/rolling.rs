//! In-place migration of etcd clusters with several members. The clients' history is checked for lost writes and for
//! linearizability.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use reeve_import::election::Stage;
use reeve_import::layout::Layout;
use reeve_import::switch::Switch;

use super::{
    LAZY, TIMEOUT, as_reeve, assert_etcd_refuses, await_log, await_true, ctl, data_flag, oracle,
    status_of, tool,
};
use crate::faults::{assert_writes, start_workload};
use crate::history::{Workload, assert_consistent};
use crate::members::{Cluster, Plan, name};
use reeve_testing::certificates::{CertificateAuthority, Subject};
use reeve_testing::programs::{self, Oracle};
use reeve_testing::random::Random;
use reeve_testing::server::Membership;
use reeve_testing::{ports, scheduler};

const FORWARDING: &str = "forwarding clients to etcd";
const WAITING: &str = "waiting for a majority";

fn etcd_cluster(oracle: &Oracle, size: usize) -> Cluster {
    let plan = Plan::new(size).program(oracle.etcd()).without_proxies();
    plan.start_with(|_, launch| launch.argument(LAZY[0]).argument(LAZY[1]))
}

/// Starts clients that switch to new keys often. The checker's run time is exponential in the number of unknown outcomes per key,
/// and an outage causes many.
fn start_load(cluster: &Cluster, random: &mut Random) -> Arc<Workload> {
    let workload = Arc::new(start_workload(cluster, random));
    let weak = Arc::downgrade(&workload);
    std::thread::spawn(move || {
        while weak
            .upgrade()
            .map(|workload| workload.next_round())
            .is_some()
        {
            std::thread::sleep(Duration::from_millis(400));
        }
    });
    workload
}

/// Kills a member if it is running, and starts this program in its place.
fn replace(cluster: &mut Cluster, member: usize, program: &Path) {
    cluster.kill(member);
    cluster.members[member] = cluster.members[member]
        .launch()
        .with_program(program)
        .spawn();
}

fn await_serving(cluster: &mut Cluster, members: &[usize]) {
    for member in members {
        let is_ready = cluster.members[*member].wait_until_ready();
        assert!(
            is_ready,
            "{} does not serve:\n{}",
            name(*member),
            cluster.printed()
        );
    }
}

fn finish(test: &str, workload: Arc<Workload>, cluster: &mut Cluster) {
    let all: Vec<usize> = (0..cluster.members.len()).collect();
    await_serving(cluster, &all);
    assert_writes(&workload, cluster, "at the end");
    let mut workload = workload;
    let workload = loop {
        // The thread that `start_load` spawned holds a reference briefly from time to time, so retry.
        match Arc::try_unwrap(workload) {
            Ok(workload) => break workload,
            Err(shared) => workload = shared,
        }
    };
    assert_consistent(test, &workload.finish(), cluster);
}

/// Advances a stopped member through these migration stages, as if it had been killed after the last one.
fn advance(cluster: &Cluster, member: usize, stages: &[Stage]) -> u64 {
    let layout = Layout::new(cluster.members[member].data_dir(), None);
    let mut switch = Switch::open(layout).expect("etcd's files");
    switch.import(&mut |_| {}).expect("an import");
    for stage in stages {
        switch.advance(*stage).expect("the next stage");
    }
    switch.report().member
}

#[test]
fn three_members_are_replaced_with_a_rollback_at_each_stage() {
    let test = "switch::three";
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle(test), programs::built_program("reeveutl")) else {
        return;
    };
    let (etcd, reeve) = (oracle.etcd(), programs::under_test());
    let roll_back = |cluster: &Cluster, member: usize| {
        tool(
            &reeveutl,
            &["rollback", &data_flag(cluster.members[member].data_dir())],
        )
    };
    let mut cluster = etcd_cluster(&oracle, 3);
    let workload = start_load(&cluster, &mut Random::with_logged_seed(test));

    // In standby, Reeve forwards clients to the etcd members, and etcd can be started again without a rollback.
    replace(&mut cluster, 0, &reeve);
    await_log(&cluster.members[0], FORWARDING);
    assert_writes(&workload, &mut cluster, "with one member in standby");
    ctl(&oracle, &cluster.members[0], "member list");
    replace(&mut cluster, 0, &etcd);
    await_serving(&mut cluster, &[0]);

    // Once the data directory is fenced (etcd can no longer start on it), going back to etcd needs the rollback command.
    cluster.kill(1);
    advance(&cluster, 1, &[Stage::Fenced]);
    assert_etcd_refuses(&oracle, cluster.members[1].launch());
    assert_writes(&workload, &mut cluster, "with one member fenced");
    assert!(roll_back(&cluster, 1).0);
    replace(&mut cluster, 1, &etcd);
    await_serving(&mut cluster, &[1]);

    // Member 0 falls behind. Member 1 is killed as soon as it becomes the seed (the member whose data the new cluster starts from),
    // and member 0 is set to follow that seed.
    cluster.kill(0);
    assert_writes(&workload, &mut cluster, "without member 0");
    cluster.kill(1);
    let seed = advance(&cluster, 1, &[Stage::Fenced, Stage::Seed]);
    advance(&cluster, 0, &[Stage::Fenced, Stage::Follows(seed)]);
    for member in [0, 1] {
        assert_etcd_refuses(&oracle, cluster.members[member].launch());
        let (is_done, printed) = roll_back(&cluster, member);
        assert!(!is_done && printed.contains("second cluster"), "{printed}");
    }
    replace(&mut cluster, 0, &reeve);
    await_log(&cluster.members[0], WAITING);
    let endpoint = cluster.members[0].endpoint();
    assert_eq!(
        (
            status_of(&endpoint, "/livez"),
            status_of(&endpoint, "/readyz")
        ),
        (200, 503)
    );
    replace(&mut cluster, 1, &reeve);
    await_serving(&mut cluster, &[0, 1]);
    assert_writes(&workload, &mut cluster, "with two members migrated");

    // The last etcd member is restarted once more, and then replaced.
    replace(&mut cluster, 2, &etcd);
    assert_writes(&workload, &mut cluster, "with one etcd member left");
    replace(&mut cluster, 2, &reeve);
    finish(test, workload, &mut cluster);
    cluster.kill(2);
    let (is_done, printed) = roll_back(&cluster, 2);
    assert!(
        !is_done && printed.contains("one member of several"),
        "{printed}"
    );
}

#[test]
fn five_members_are_replaced_while_they_are_killed() {
    let test = "switch::five";
    let _permit = scheduler::shared();
    let Some(oracle) = oracle(test) else { return };
    let reeve = programs::under_test();
    let mut random = Random::with_logged_seed(test);
    let mut cluster = etcd_cluster(&oracle, 5);
    let workload = start_load(&cluster, &mut random);
    for member in [0, 1] {
        replace(&mut cluster, member, &reeve);
        await_log(&cluster.members[member], FORWARDING);
        assert_writes(&workload, &mut cluster, "with a minority in standby");
    }
    replace(&mut cluster, 2, &reeve);
    // Each time the third member logs one of these lines, one of the three Reeve members is killed at random.
    for text in [
        "imported etcd's data",
        "can no longer start",
        "switched from etcd",
    ] {
        let has_passed =
            |line: &String| line.contains(text) || line.contains("starting an etcd server");
        let log = &cluster.members[2].stderr;
        assert!(
            log.wait(TIMEOUT, |lines| lines.iter().any(has_passed)),
            "{}",
            cluster.printed()
        );
        replace(&mut cluster, random.below(3) as usize, &reeve);
    }
    await_serving(&mut cluster, &[0, 1, 2]);
    assert_writes(&workload, &mut cluster, "with a majority migrated");
    replace(&mut cluster, 3, &reeve);
    replace(&mut cluster, 4, &reeve);
    finish(test, workload, &mut cluster);
}

#[test]
fn all_members_are_replaced_at_once() {
    let test = "switch::at_once";
    let _permit = scheduler::shared();
    let Some(oracle) = oracle(test) else { return };
    let reeve = programs::under_test();
    let mut cluster = etcd_cluster(&oracle, 3);
    let workload = start_load(&cluster, &mut Random::with_logged_seed(test));
    cluster.kill(0);
    assert_writes(&workload, &mut cluster, "without member 0");
    cluster.kill(1);
    cluster.kill(2);
    // The lagging member is replaced first. The new cluster must not start from its outdated data.
    replace(&mut cluster, 0, &reeve);
    await_log(&cluster.members[0], WAITING);
    replace(&mut cluster, 1, &reeve);
    replace(&mut cluster, 2, &reeve);
    finish(test, workload, &mut cluster);
    assert!(
        !cluster.members[0]
            .stderr
            .lines_so_far()
            .concat()
            .contains("this member's data")
    );
}

/// The usual restore runbook: `etcdutl snapshot restore` for each member, then start the servers.
#[test]
fn members_restored_by_etcdutl_form_a_cluster() {
    let test = "switch::restored";
    let _permit = scheduler::shared();
    let Some(oracle) = oracle(test) else { return };
    let mut cluster = Plan::new(3).without_proxies().start();
    let folder = tempfile::tempdir().expect("a directory");
    let snapshot = folder.path().join("snapshot").display().to_string();
    ctl(&oracle, &cluster.members[0], "put a 1");
    ctl(
        &oracle,
        &cluster.members[0],
        &format!("snapshot save {snapshot}"),
    );
    ctl(&oracle, &cluster.members[0], "put a 2");
    for member in 0..3 {
        cluster.kill(member);
        let launch = cluster.members[member].launch();
        let (data, config) = (launch.folder(), launch.cluster_config());
        std::fs::remove_dir_all(data.join("member")).expect("a directory");
        let flags = [
            data_flag(data),
            format!("--name={}", config.name),
            format!("--initial-cluster={}", config.initial_cluster),
            format!("--initial-advertise-peer-urls={}", config.peer_url),
        ];
        let mut arguments = vec!["snapshot", "restore", &snapshot];
        arguments.extend(flags.iter().map(String::as_str));
        let (is_done, printed) = tool(&oracle.etcdutl(), &arguments);
        assert!(is_done, "{printed}");
        if member == 0 {
            // The restored member has its old ID, and has forgotten its votes.
            let refusal = launch.run_until_exit();
            assert!(
                refusal.stderr.contains("stop all members first"),
                "{}",
                refusal.stderr
            );
        }
    }
    (0..3).for_each(|member| cluster.respawn(member));
    await_serving(&mut cluster, &[0, 1, 2]);
    for server in &cluster.members {
        assert_eq!(ctl(&oracle, server, "get a"), "a\n1\n");
    }
}

#[test]
fn a_cluster_with_tls_and_auth_is_replaced() {
    let test = "switch::secured";
    let _permit = scheduler::shared();
    let Some(oracle) = oracle(test) else { return };
    let folder = tempfile::tempdir().expect("a directory");
    let authority = CertificateAuthority::new("ca");
    let ca = authority.write(folder.path()).display().to_string();
    let certify = |name: &str| {
        let files = authority.issue(
            folder.path(),
            name,
            Subject {
                name,
                ..Subject::LOCAL
            },
        );
        (
            files.certificate.display().to_string(),
            files.key.display().to_string(),
        )
    };
    let plan = Plan::new(3).program(oracle.etcd()).without_proxies();
    let (ports, metrics) = (plan.ports.clone(), [(); 3].map(|()| ports::free()));
    let url = |port: u16| format!("https://127.0.0.1:{port}");
    let peers: Vec<String> = (0..3)
        .map(|member| format!("{}={}", name(member), url(ports[member].1)))
        .collect();
    let mut cluster = plan.start_with(|member, launch| {
        let ((certificate, key), (client, peer)) = (issue(&name(member)), ports[member]);
        let mut launch = launch.membership(Membership {
            name: name(member),
            peer_url: url(peer),
            initial_cluster: peers.join(","),
        });
        for side in ["--", "--peer-"] {
            launch = launch
                .argument(format!("{side}cert-file={certificate}"))
                .argument(format!("{side}key-file={key}"))
                .argument(format!("{side}trusted-ca-file={ca}"))
                .argument(format!("{side}client-cert-auth"));
        }
        launch
            .argument(format!("--listen-peer-urls={}", url(peer)))
            .argument(format!("--listen-client-urls={}", url(client)))
            .argument(format!("--advertise-client-urls={}", url(client)))
            .argument(format!(
                "--listen-metrics-urls=http://127.0.0.1:{}",
                metrics[member]
            ))
            .argument("--bcrypt-cost=4")
    });
    // The client authenticates as root by the common name in its certificate.
    let (certificate, key) = issue("root");
    let tls = format!("--cacert={ca} --cert={certificate} --key={key}");
    let run = |cluster: &Cluster, member: usize, command: &str| {
        ctl(
            &oracle,
            &cluster.members[member],
            &format!("{tls} {command}"),
        )
    };
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "auth enable",
    ] {
        run(&cluster, 0, command);
    }
    let granted = run(&cluster, 0, "lease grant 5000");
    let lease = granted.split(' ').nth(1).expect("an ID");
    let members = run(&cluster, 0, "member list");
    cluster.members[0].terminate();
    cluster.members[0] = as_reeve(&cluster.members[0]).spawn();
    await_log(&cluster.members[0], FORWARDING);
    assert_eq!(
        status_of(&format!("127.0.0.1:{}", metrics[0]), "/readyz"),
        200
    );
    run(&cluster, 0, &format!("put a forwarded --lease={lease}"));
    cluster.members[1].terminate();
    cluster.members[1] = as_reeve(&cluster.members[1]).spawn();
    await_serving(&mut cluster, &[0, 1]);
    // Password authentication works before the last member is replaced.
    assert_eq!(
        run(&cluster, 0, "--user=root:secret get a"),
        "a\nforwarded\n"
    );
    replace(&mut cluster, 2, &programs::under_test());
    await_serving(&mut cluster, &[2]);
    assert!(run(&cluster, 2, &format!("lease timetolive {lease} --keys")).contains("keys([a])"));
    await_true("the same members", || {
        run(&cluster, 2, "member list") == members
    });
}

#[test]
fn the_last_member_of_a_lost_cluster_continues_with_force_new_cluster() {
    let test = "switch::forced";
    let _permit = scheduler::shared();
    let Some(oracle) = oracle(test) else { return };
    let mut cluster = etcd_cluster(&oracle, 3);
    ctl(&oracle, &cluster.members[0], "put a 1");
    cluster.kill(0);
    let forced = as_reeve(&cluster.members[0]).argument("--force-new-cluster");
    let refusal = forced.clone().run_until_exit();
    assert!(
        refusal.stderr.contains("other members are serving"),
        "{}",
        refusal.stderr
    );
    cluster.kill(1);
    cluster.kill(2);
    let reeve = forced.start();
    assert_eq!(ctl(&oracle, &reeve, "get a"), "a\n1\n");
    assert_eq!(ctl(&oracle, &reeve, "member list").lines().count(), 1);
}
