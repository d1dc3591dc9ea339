//! In-place migration of a single-member etcd cluster.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use reeve_datadir::layout::{Layout, is_page_file};
use reeve_import::election::Stage;
use reeve_import::switch::Switch;

use super::{
    NO_COMMIT_FLAGS, as_reeve, assert_etcd_refuses, assert_exits, await_log, ctl, data_flag,
    oracle, tool, try_ctl,
};
use reeve_testing::programs::{self, Oracle};
use reeve_testing::scheduler;
use reeve_testing::server::{Launch, Server};

const ROOT: &str = "--user=root:secret";

fn reeveutl() -> Option<PathBuf> {
    programs::built_program("reeveutl")
}

/// Everything that a client can see. There is only one lease, because etcd and Reeve list leases in different orders.
fn state(oracle: &Oracle, server: &Server) -> Vec<String> {
    let commands = [
        "get a --from-key -w fields",
        "get a --rev=4",
        "endpoint hashkv -w fields",
        "member list",
        "lease list",
        "user list",
        "role get app",
    ];
    let outputs = commands.map(|command| ctl(oracle, server, &format!("{ROOT} {command}")));
    let lines = outputs.iter().flat_map(|output| output.lines());
    lines
        .filter(|line| !line.contains("RaftTerm"))
        .map(str::to_owned)
        .collect()
}

fn populate(oracle: &Oracle, server: &Server) {
    let granted = ctl(oracle, server, "lease grant 5000");
    let lease = granted.split(' ').nth(1).expect("an ID");
    for command in [
        "put a 1",
        "put a 2",
        "put b 1",
        "compaction 3",
        &format!("put leased 1 --lease={lease}"),
        "user add root:secret",
        "user grant-role root root",
        "user add app:app",
        "role add app",
        "role grant-permission app readwrite app --prefix",
        "user grant-role app app",
        "auth enable",
        &format!("{ROOT} del b"),
        "--user=app:app put app/1 allowed",
    ] {
        ctl(oracle, server, command);
    }
    // This put is written to the WAL, and fails its permission check when it is applied.
    assert_ne!(
        try_ctl(oracle, server, "--user=app:app put denied 1").code,
        Some(0)
    );
}

fn has_reeve_files(data: &Path, wal: &Path) -> bool {
    let database = data.join("member/snap/db");
    let has_pages = !database.is_symlink() && is_page_file(&database);
    has_pages && wal.join("0000000000000001.wal").is_file()
}

#[test]
fn a_killed_etcd_with_auth_and_a_wal_dir_is_imported_and_rolled_back() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::killed"), reeveutl()) else {
        return;
    };
    let folder = tempfile::tempdir().expect("a directory");
    let wal = format!("--wal-dir={}", folder.path().join("wal").display());
    let launch = Launch::program(oracle.etcd())
        .argument(&wal)
        .argument("--bcrypt-cost=4");
    let mut etcd = launch
        .argument(NO_COMMIT_FLAGS[0])
        .argument(NO_COMMIT_FLAGS[1])
        .spawn();
    // `start` would wait for the storage version, which etcd cannot set before a commit has stored its term.
    assert!(etcd.wait_until_ready(), "timed out: {}", etcd.printed());
    populate(&oracle, &etcd);
    let expected = state(&oracle, &etcd);
    etcd.kill();
    let data = etcd.data_dir().to_owned();
    let original = fs::read(data.join("member/snap/db")).expect("etcd's database");

    let mut reeve = as_reeve(&etcd).start();
    assert!(
        !reeve
            .stderr
            .lines_so_far()
            .concat()
            .contains("\"wal-requests\":0")
    );
    assert_eq!(state(&oracle, &reeve), expected);
    assert!(fs::read(data.join("member/etcd-original/snap/db")).is_ok_and(|kept| kept == original));
    assert!(has_reeve_files(&data, &folder.path().join("wal")));
    ctl(&oracle, &reeve, "--user=app:app put app/2 later");
    let expected = state(&oracle, &reeve);
    let rollback = ["rollback", &data_flag(&data), &wal];
    let (succeeded, printed) = tool(&reeveutl, &rollback);
    assert!(!succeeded && printed.contains("running"), "{printed}");
    reeve.kill();
    assert_etcd_refuses(&oracle, etcd.launch());

    let (succeeded, printed) = tool(&reeveutl, &rollback);
    assert!(succeeded, "{printed}");
    etcd.restart();
    assert_eq!(state(&oracle, &etcd), expected);
    ctl(&oracle, &etcd, "--user=app:app put app/3 back");
    let expected = state(&oracle, &etcd);
    etcd.terminate();
    assert_eq!(state(&oracle, &as_reeve(&etcd).start()), expected);
}

#[test]
fn an_import_continues_after_a_crash_at_each_stage() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::stages") else {
        return;
    };
    let steps: [fn(&mut Switch); 3] = [
        |switch| switch.advance(Stage::Fenced).expect("a fence"),
        |switch| drop(switch.complete(None).expect("a complete import")),
        |switch| switch.advance(Stage::Seed).expect("the next stage"),
    ];
    for count in 0..=steps.len() {
        let mut etcd = Launch::program(oracle.etcd()).start();
        ctl(&oracle, &etcd, "put a 1");
        etcd.terminate();
        let mut switch = Switch::open(Layout::new(etcd.data_dir(), None)).expect("etcd's files");
        switch.import(&mut |_| {}).expect("an import");
        steps[..count].iter().for_each(|step| step(&mut switch));
        drop(switch);
        let mut expected = "a\n1\n";
        if count == 0 {
            // Writing to etcd again makes the finished import out of date.
            etcd.restart();
            ctl(&oracle, &etcd, "put a 2");
            etcd.terminate();
            expected = "a\n2\n";
        } else {
            assert_etcd_refuses(&oracle, etcd.launch());
        }
        assert_eq!(ctl(&oracle, &as_reeve(&etcd).start(), "get a"), expected);
    }
}

#[test]
fn a_copy_of_member_snap_db_is_restored() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::copy"), reeveutl()) else {
        return;
    };
    let mut reeve = Launch::under_test().start();
    assert!(has_reeve_files(
        reeve.data_dir(),
        &reeve.data_dir().join("member/wal")
    ));
    ctl(&oracle, &reeve, "put a 1");
    reeve.terminate();
    assert_etcd_refuses(&oracle, reeve.launch());
    let folder = tempfile::tempdir().expect("a directory");
    let (copy, data) = (folder.path().join("db"), folder.path().join("data"));
    fs::copy(reeve.data_dir().join("member/snap/db"), &copy).expect("a copy");
    let (copy, data_flag) = (copy.display().to_string(), data_flag(&data));
    let restore = [
        "snapshot",
        "restore",
        &copy,
        &data_flag,
        "--skip-hash-check",
    ];
    assert!(!tool(&reeveutl, &restore[..4]).0);
    let (succeeded, printed) = tool(&reeveutl, &restore);
    assert!(
        succeeded && printed.contains("last checkpoint, revision 2"),
        "{printed}"
    );
    assert!(has_reeve_files(&data, &data.join("member/wal")));
    let restored = Launch::under_test().data_dir(&data).start();
    assert_eq!(ctl(&oracle, &restored, "get a"), "a\n1\n");
    reeve.restart();
}

/// The sample is an etcd 3.4 data directory, created by the `record` script.
#[test]
fn a_directory_of_etcd_3_4_is_imported() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::old"), reeveutl()) else {
        return;
    };
    let folder = tempfile::tempdir().expect("a directory");
    let (data, copy) = (folder.path().join("data"), folder.path().join("copy"));
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster/switch/etcd-3.4.tar.gz");
    let archive = flate2::read::GzDecoder::new(File::open(sample).expect("the sample"));
    tar::Archive::new(archive)
        .unpack(&data)
        .expect("an archive");
    let from = format!("--from={}", data.display());
    let (target, accept) = (data_flag(&copy), "--accept-wider-access=v2-keys");
    let (succeeded, printed) = tool(&reeveutl, &["migrate", "--check", &from, &target]);
    assert!(!succeeded && printed.contains(accept), "{printed}");
    let (succeeded, printed) = tool(&reeveutl, &["migrate", &from, &target, accept]);
    assert!(succeeded, "{printed}");
    for data in [&copy, &data] {
        let reeve = Launch::under_test()
            .argument("--enable-v2")
            .data_dir(data)
            .start();
        assert_eq!(ctl(&oracle, &reeve, &format!("{ROOT} get k5")), "k5\n5\n");
        // This user was added last, so its password is in the WAL in plain text.
        assert!(ctl(&oracle, &reeve, "--user=late:late user get late").contains("User: late"));
        let members = ctl(&oracle, &reeve, &format!("{ROOT} member list"));
        assert!(members.starts_with("8e9e05c52164694d"), "{members}");
        if *data != copy {
            await_log(&reeve, "v2 store has keys");
        }
    }
    assert!(printed.contains("v2 store has keys"), "{printed}");
}

/// A directory in place of a temporary file makes each operation fail after it has moved most of the files.
#[test]
fn an_interrupted_install_and_an_interrupted_rollback_are_resumed() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::interrupted"), reeveutl()) else {
        return;
    };
    let mut etcd = Launch::program(oracle.etcd()).start();
    ctl(&oracle, &etcd, "put a 1");
    etcd.terminate();
    let member = etcd.data_dir().join("member");
    let mut switch = Switch::open(Layout::new(etcd.data_dir(), None)).expect("etcd's files");
    switch.import(&mut |_| {}).expect("an import");
    switch.advance(Stage::Fenced).expect("a fence");
    switch.complete(None).expect("a complete import");
    switch.become_seed(&[]).expect("the next stage");
    let obstacle = member.join("reeve.new");
    fs::create_dir(&obstacle).expect("a directory");
    switch.install().expect_err("an obstacle");
    assert!(member.join("reeve.pages").exists());
    assert_etcd_refuses(&oracle, etcd.launch());
    fs::remove_dir(obstacle).expect("a directory");
    let mut reeve = as_reeve(&etcd).start();
    ctl(&oracle, &reeve, "put b 2");
    reeve.terminate();

    let obstacle = member.join("wal/0000000000000000-0000000000000000.part");
    fs::create_dir(&obstacle).expect("a directory");
    let rollback = ["rollback", &data_flag(etcd.data_dir())];
    assert!(!tool(&reeveutl, &rollback).0);
    assert!(!is_page_file(&member.join("snap/db")));
    assert_etcd_refuses(&oracle, etcd.launch());
    assert_exits(reeve.launch(), "rollback");
    fs::remove_dir(obstacle).expect("a directory");
    let (succeeded, printed) = tool(&reeveutl, &rollback);
    assert!(succeeded, "{printed}");
    etcd.restart();
    assert_eq!(ctl(&oracle, &etcd, "get a z"), "a\n1\nb\n2\n");
}
