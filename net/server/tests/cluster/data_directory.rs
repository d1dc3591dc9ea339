//! What operators and their scripts do to `member/snap` and `member/wal`: delete them, copy them, revert them and put them on
//! another disk.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use crate::members::{Cluster, Plan, name, url};
use crate::membership::list;
use reeve_testing::cluster::membership;
use reeve_testing::grpc::Client;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::server::{EXIT_CORRUPT, Launch, Server};
use reeve_testing::small_disk::SmallDisk;
use reeve_testing::{assert_success, run, scheduler};

pub fn put(server: &Server, key: &str) {
    let written = run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        client.put(key.as_bytes(), b"value").await
    });
    written.expect("put failed");
}

pub fn count(server: &Server) -> i64 {
    let counted = run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        client.count(b"\0", b"\0").await
    });
    counted.expect("range failed")
}

/// Runs a shell command in a directory.
pub fn shell(directory: &Path, command: &str) {
    let mut shell = Command::new("sh");
    let status = shell.args(["-ec", command]).current_dir(directory).status();
    assert!(status.is_ok_and(|status| status.success()), "{command}");
}

/// Runs `reeveutl`, which must succeed, and returns its output.
pub fn reeveutl(program: &Path, directory: &Path, arguments: &str) -> String {
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).current_dir(directory);
    let output = command.output().expect("failed to run reeveutl");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_success!(output.status.code(), "{arguments}: {stderr}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

pub fn assert_refused(launch: Launch, fragment: &str) {
    let exit = launch.run_until_exit();
    assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
    assert!(exit.stderr.contains(fragment), "{}", exit.stderr);
}

fn stopped_with_a_key(launch: Launch) -> Server {
    let mut server = launch.start();
    put(&server, "old");
    server.terminate();
    server
}

#[test]
fn three_wiped_members_form_one_empty_cluster() {
    let _permit = scheduler::shared();
    let singles = [(); 3].map(|()| stopped_with_a_key(Launch::under_test()));
    let peer_urls = singles.each_ref().map(|single| url(single.peer_port()));
    let wipes = [
        "rm -rf member/snap/* member/wal/*",
        "rm -rf member/snap member/wal",
        "rm -rf member",
    ];
    let launch = |member: usize| {
        let single = &singles[member];
        shell(single.data_dir(), wipes[member]);
        single
            .launch()
            .membership(membership(member, &peer_urls, name))
    };
    let cluster = Cluster::start(programs::under_test(), [0, 1, 2].map(launch).into(), None);
    for server in &cluster.members {
        assert_eq!((list(&server.endpoint()).len(), count(server)), (3, 0));
    }
}

#[test]
fn a_wipe_has_the_effect_that_it_has_in_etcd_or_is_refused() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("data_directory::wipes") {
        return;
    }
    for has_wal_dir in [false, true] {
        let mut launch = Launch::under_test();
        let mut wal = launch.folder().join("member/wal");
        if has_wal_dir {
            wal = launch.folder().with_file_name("wal");
            launch = launch.argument(format!("--wal-dir={}", wal.display()));
        }
        let mut server = stopped_with_a_key(launch);
        // The WAL still begins with the first entry, so it is replayed.
        shell(server.data_dir(), "rm member/snap/*");
        server.restart();
        assert_eq!(count(&server), 1);
        server.terminate();
        shell(&wal, "rm *");
        assert_refused(server.launch(), "had a WAL, but it is missing");
        // The marker of a diverged member describes the deleted data.
        shell(
            server.data_dir(),
            "rm member/snap/*; touch member/reeve.fenced",
        );
        server.restart();
        assert_eq!(count(&server), 0);
    }
}

#[test]
fn copies_of_member_snap_and_member_wal_hold_the_data() {
    let _permit = scheduler::shared();
    let tool = programs::built_program("reeveutl");
    let Some(tool) = tool.filter(|_| programs::only_for_reeve("data_directory::copies")) else {
        return;
    };
    let mut server = stopped_with_a_key(Launch::under_test());
    server.restart();
    put(&server, "only in the WAL");
    server.kill();
    let folder = server.data_dir().parent().expect("no parent");
    shell(
        folder,
        "cp -a data/member/snap/db db; cp db original; chmod 400 db
         mkdir archived; tar -cS -C data member/snap member/wal | tar -x -C archived",
    );
    let status = reeveutl(&tool, folder, "snapshot status db -w json");
    let status: serde_json::Value = serde_json::from_str(&status).expect("invalid JSON");
    assert!(status["totalKey"].as_u64() >= Some(1), "{status}");
    reeveutl(&tool, folder, "hashkv db");
    reeveutl(
        &tool,
        folder,
        "snapshot restore db --skip-hash-check --data-dir=restored",
    );
    shell(folder, "cmp db original");
    let start = |name: &str| server.launch().data_dir(folder.join(name)).start();
    assert_eq!(Some(count(&start("restored"))), status["totalKey"].as_i64());
    assert_eq!(count(&start("archived")), 2);
    let verified = reeveutl(&tool, folder, "verify --data-dir=data");
    assert!(verified.contains("last Raft entry: term "), "{verified}");
}

#[test]
fn member_wal_on_another_file_system_is_imported_and_rolled_back() {
    let test = "data_directory::wal_disk";
    let _permit = scheduler::shared();
    let oracle = Oracle::find(test).filter(|_| programs::only_for_reeve(test));
    let (Some(oracle), Some(tool)) = (oracle, programs::built_program("reeveutl")) else {
        return;
    };
    let Some(disk) = SmallDisk::mount(test, 250) else {
        return;
    };
    let mut etcd = stopped_with_a_key(Launch::program(oracle.etcd()));
    let (data, wal) = (etcd.data_dir().to_owned(), disk.path().join("wal"));
    let reeve = etcd.launch().with_program(&programs::under_test());
    let move_to_disk = |name: &str| {
        let (from, to) = (data.join("member").join(name), disk.path().join(name));
        shell(&data, &format!("mv member/{name} {}", to.display()));
        symlink(to, from).expect("symlink failed");
    };
    move_to_disk("wal");
    // etcd's database cannot be kept from there, which must be found out while etcd can still start.
    move_to_disk("snap");
    let refusal = reeve.clone().run_until_exit().stderr;
    assert!(refusal.contains("on another file system"), "{refusal}");
    let snap = disk.path().join("snap");
    shell(
        &data,
        &format!("rm member/snap; mv {} member", snap.display()),
    );

    let mut server = reeve.start();
    put(&server, "new");
    server.terminate();
    assert!(wal.join("0000000000000001.wal").is_file());
    assert!(wal.join("etcd-original-wal").is_dir());
    fs::remove_dir_all(wal.join("etcd-original-wal")).expect("failed to remove the directory");
    reeveutl(&tool, &data, "rollback --data-dir=.");
    etcd.restart();
    assert_eq!(count(&etcd), 2);
    assert!(data.join("member/wal").is_symlink());
}

#[test]
fn a_rebuilt_member_keeps_the_symbolic_link_to_its_wal() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("data_directory::rebuild") {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    let follower = cluster.follower();
    put(&cluster.members[follower], "key");
    cluster.members[follower].terminate();
    let data = cluster.members[follower].data_dir().to_owned();
    shell(&data, "mv member/wal ../disk; ln -s ../../disk member/wal");
    let rebuild = cluster.members[follower].launch().subcommand("rebuild");
    let exit = rebuild.run_until_exit();
    assert_eq!(exit.code, Some(0), "{}", exit.stderr);
    cluster.restart(follower);
    shell(
        &data,
        "test -L member/wal; ls ../disk/*.wal ../disk/damaged-*/*.wal >/dev/null",
    );
}
