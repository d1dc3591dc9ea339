//! A member that runs as its own user, in a directory in which root has been at work.

use std::fs;
use std::path::Path;

use super::bad_input::fingerprint;
use super::check::reeveutl;
use super::{assert_exits, ctl, data_flag, oracle, tool};
use crate::data_directory::shell;
use reeve_testing::server::Launch;
use reeve_testing::{programs, scheduler};

const USER: u32 = 12345;

#[test]
fn files_of_root_stop_neither_etcd_nor_the_way_back() {
    let test = "switch::permissions";
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle(test), reeveutl()) else {
        return;
    };
    if !rustix::process::geteuid().is_root() {
        return reeve_testing::skip(&format!("{test}: needs root"));
    }
    // The user may not be able to enter the build directory.
    let folder = tempfile::tempdir().expect("a directory");
    let (root, data) = (folder.path(), folder.path().join("data"));
    let install = |program: &Path, name: &str| {
        shell(root, &format!("install {} {name}", program.display()));
        root.join(name)
    };
    let (etcd, reeve) = (
        install(&oracle.etcd(), "etcd"),
        install(&programs::under_test(), "reeve"),
    );
    shell(root, &format!("chown {USER} ."));
    let mut server = Launch::program(etcd).data_dir(&data).user(USER).start();
    ctl(&oracle, &server, "put a 1");
    server.terminate();
    let (etcd, reeve) = (server.launch(), server.launch().with_program(&reeve));

    // The user can read and write these segments, but not move them.
    shell(
        &data,
        "chown -R 0 member/wal; chmod 666 member/wal/*; chmod 1777 member/wal",
    );
    let before = fingerprint(&data);
    let (succeeded, printed) = tool(&reeveutl, &["migrate", "--check", &data_flag(&data)]);
    assert!(!succeeded && printed.contains("sticky bit"), "{printed}");
    assert_exits(reeve.clone(), "sticky bit");
    assert_eq!(fingerprint(&data), before);
    etcd.clone().start().terminate();

    shell(
        &data,
        &format!("chown -R {USER} member/wal; chmod 700 member/wal"),
    );
    shell(
        &data,
        "mkdir member/snap/backup; install -m 600 /dev/null member/reeve.lock",
    );
    let (succeeded, printed) = tool(&reeveutl, &["migrate", "--check", &data_flag(&data)]);
    assert!(succeeded, "{printed}");
    reeve.clone().start().terminate();
    // A restored directory has no lock files either, so the tools create them.
    shell(&data, "rm member/reeve.lock member/wal/reeve-wal.lock");
    for command in ["verify", "defrag"] {
        let (succeeded, printed) = tool(&reeveutl, &[command, &data_flag(&data)]);
        assert!(succeeded, "{printed}");
    }
    let mut server = reeve.start();
    ctl(&oracle, &server, "put b 2");
    server.terminate();
    let (succeeded, printed) = tool(&reeveutl, &["rollback", &data_flag(&data)]);
    assert!(succeeded, "{printed}");
    assert_eq!(ctl(&oracle, &etcd.start(), "get a z"), "a\n1\nb\n2\n");
    assert!(fs::read_dir(data.join("member/snap/backup")).is_ok());
}
