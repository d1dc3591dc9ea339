//! What installers and service managers expect of a migration, and the commands of the guide.

use std::os::unix::fs::symlink;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;

use super::check::{BLOCKED, assert_check, reeveutl};
use super::refusals::assert_unfenced;
use super::rolling::WAITING;
use super::split_brain::await_success;
use super::{TIMEOUT, as_reeve, assert_exits, await_log, ctl, data_flag, oracle};
use crate::members::Plan;
use reeve_testing::server::Launch;
use reeve_testing::{command, ports, programs, scheduler};

#[test]
fn unsupported_installers_are_blocked() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::unsupported"), reeveutl()) else {
        return;
    };
    let folder = tempfile::tempdir().expect("a directory");
    let data = folder.path().join("server/db/etcd");
    let mut etcd = Launch::program(oracle.etcd()).data_dir(&data).start();
    etcd.terminate();
    let file = folder.path().join("env");
    let flag = format!("--env-file={}", file.display());
    let check = |variable: &str, code, finding| {
        let text = format!("ETCD_DATA_DIR={}\n{variable}\n", data.display());
        std::fs::write(&file, text).expect("a file");
        assert_check(&reeveutl, &[&flag], code, &[finding]);
    };
    check("ETCD_INITIAL_CLUSTER_TOKEN=k8s_etcd", 0, "kubespray");
    check("ETCD_ON_K8S=yes", BLOCKED, "Bitnami's Helm chart");
    check("ETCD_HOST_WHITELST=a", BLOCKED, "would be ignored");

    std::fs::write(data.join("name"), "server1-0a1b2c3d").expect("a file");
    check("", BLOCKED, "k3s and RKE2");
    assert_check(&reeveutl, &[&data_flag(&data)], BLOCKED, &["k3s and RKE2"]);
    assert_exits(as_reeve(&etcd), "k3s and RKE2");
    assert_unfenced(&etcd);
}

#[test]
fn systemd_is_notified_when_the_next_member_must_be_replaced() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::notified") else {
        return;
    };
    let advertised = format!("--advertise-client-urls=http://localhost:{}", ports::free());
    let plan = Plan::new(3).program(oracle.etcd()).without_proxies();
    let mut cluster = plan.start_with(|_, launch| launch.argument(advertised.clone()));
    for member in &cluster.members {
        await_success(&oracle, member, "put a 1");
    }
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path().join("notify");
    let manager = UnixDatagram::bind(&path).expect("a socket");
    cluster.members[0].terminate();
    let launch = as_reeve(&cluster.members[0]);
    let member = launch
        .environment("NOTIFY_SOCKET", &path.to_string_lossy())
        .spawn();
    await_log(&member, WAITING);
    // The notification precedes the log line.
    manager.set_nonblocking(true).expect("a socket");
    let mut state = [0; 64];
    let mut next = || {
        manager
            .recv(&mut state)
            .map(|length| &state[..length] == b"READY=1")
    };
    while !next().expect("no READY=1") {}
}

/// Runs the first `sh` block below a heading of the migration guide.
fn run_block(heading: &str, directory: &Path, prelude: &str) -> String {
    let guide = include_str!("../../../../../docs/operating/migration.md");
    let (_, section) = guide.split_once(heading).expect("the heading");
    let block = section
        .split("```")
        .nth(1)
        .and_then(|block| block.strip_prefix("sh"));
    let script = format!("{prelude}\n{}", block.expect("a command block"));
    let mut shell = command::isolated("sh");
    shell.args(["-ec", &script]).current_dir(directory);
    let output = command::run(&mut shell, b"", TIMEOUT);
    assert_eq!(output.code, Some(0), "{script}: {output:?}");
    output.stdout
}

#[test]
fn the_commands_of_the_guide_migrate_a_single_member() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::guide"), reeveutl()) else {
        return;
    };
    let mut etcd = Launch::program(oracle.etcd()).start();
    ctl(&oracle, &etcd, "put a 1");
    let folder = tempfile::tempdir().expect("a directory");
    let release = folder.path().join("release");
    std::fs::create_dir_all(release.join("bin")).expect("a directory");
    symlink(reeveutl, release.join("bin/reeveutl")).expect("a link");
    let mut tar = Command::new("tar");
    tar.args(["-czf", "reeve-0-linux-amd64.tar.gz", "release"]);
    assert!(tar.current_dir(&folder).status().expect("tar").success());
    let prelude = |etcdctl: &Path| {
        format!(
            "etcdctl() {{ '{}' --endpoints={} --command-timeout=60s \"$@\"; }}\npidof() {{ echo {}; }}",
            etcdctl.display(),
            etcd.endpoint(),
            etcd.pid()
        )
    };
    let Some(reevectl) = programs::built_program("reevectl") else {
        return;
    };
    let (before, after) = (prelude(&oracle.etcdctl()), prelude(&reevectl));
    let printed = run_block("1. Back up", folder.path(), &before);
    assert!(printed.contains("no blockers found"), "{printed}");
    etcd.terminate();
    let reeve = as_reeve(&etcd).start();
    let printed = run_block("4. Check", folder.path(), &after);
    assert!(printed.contains("started"), "{printed}");
    assert_eq!(ctl(&oracle, &reeve, "get a"), "a\n1\n");
}
