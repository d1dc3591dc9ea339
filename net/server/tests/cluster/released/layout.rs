//! The conversion of 5540004e's data directories, which have `member/reeve.pages` and `member/reeve-wal`.

use super::{OLD_LAYOUT, release_build, unpack};
use crate::data_directory::{assert_refused, count, put, shell};
use crate::members::{Plan, name};
use reeve_testing::server::Launch;
use reeve_testing::{programs, scheduler};

const IS_CONVERTED: &str = "test -f member/snap/db; test ! -L member/snap/db; ls member/wal/????????????????.wal >/dev/null";

#[test]
fn a_wipe_before_the_upgrade_is_refused() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("released::wipe") {
        return;
    }
    for wipe in [
        "rm member/snap/* member/wal/*",
        "rm member/snap/*",
        "rm member/wal/*",
        "rm -r member/snap member/wal",
    ] {
        let folder = unpack(OLD_LAYOUT, "stopped");
        let data = folder.path().join(name(0));
        shell(&data, wipe);
        let launch = Launch::under_test().data_dir(&data);
        assert_refused(launch.clone(), "was deleted");
        shell(&data, "touch member/reeve.convert");
        assert!(count(&launch.start()) > 100);
        shell(&data, IS_CONVERTED);
    }
}

#[test]
fn a_wipe_of_a_member_with_peers_is_refused() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("released::wipe_with_peers") {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    let server = &mut cluster.members[0];
    put(server, "key");
    server.terminate();
    // The old layout after `rm -r member/snap member/wal`.
    shell(
        &server.data_dir().join("member"),
        "mv snap/db reeve.pages; rm -r snap reeve-wal; mv wal reeve-wal",
    );
    assert_refused(server.launch(), "was deleted");
    shell(server.data_dir(), "touch member/reeve.convert");
    server.restart();
    assert_eq!(count(server), 1);
    shell(server.data_dir(), IS_CONVERTED);
}

#[test]
fn a_wipe_between_the_two_starts_of_a_conversion_is_refused() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("released::wipe_between") {
        return;
    }
    let folder = unpack("c491ea5", "stopped");
    let data = folder.path().join(name(0));
    let launch = Launch::under_test().data_dir(&data);
    let mut server = launch.clone().start();
    put(&server, "key");
    server.terminate();
    shell(&data, "rm -r member/snap member/wal");
    assert_refused(launch, "was deleted");
}

#[test]
fn a_wipe_of_a_member_killed_before_its_first_checkpoint_is_refused() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("released::wipe_killed") {
        return;
    }
    let mut server = Launch::under_test().start();
    put(&server, "key");
    server.kill();
    // The old layout after `rm -r member/snap member/wal`.
    let member = server.data_dir().join("member");
    shell(
        &member,
        "mv snap/db reeve.pages; rm -r snap reeve-wal; mv wal reeve-wal",
    );
    let newer = server.launch();
    assert_refused(newer.clone(), "was deleted");
    shell(server.data_dir(), "touch member/reeve.convert");
    assert_eq!(count(&newer.start()), 1);
}

#[test]
fn deleting_the_link_to_a_wal_on_another_disk_is_refused() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("released::linked_wal") {
        return;
    }
    let folder = unpack(OLD_LAYOUT, "stopped");
    let data = folder.path().join(name(0));
    shell(
        &data,
        "mv member/reeve-wal disk; ln -s ../disk member/reeve-wal",
    );
    let launch = Launch::under_test().data_dir(&data);
    launch.clone().start().terminate();
    shell(&data, "rm member/wal");
    assert_refused(launch.clone(), "only a link");
    shell(&data, "touch member/reeve.convert");
    let mut server = launch.clone().start();
    assert!(count(&server) > 100);
    server.terminate();
    shell(&data, "rm -r member/snap member/wal");
    assert_refused(launch.clone(), "only a link");
    shell(&data, "rm member/reeve-wal/*");
    assert_eq!(count(&launch.start()), 0);
}

#[test]
fn a_release_of_the_old_layout_does_not_start_empty_on_a_converted_directory() {
    let test = "released::converted";
    let _permit = scheduler::shared();
    let Some(older) = release_build(test, OLD_LAYOUT) else {
        return;
    };
    let mut server = Launch::program(older.clone()).start();
    put(&server, "key");
    server.terminate();
    let newer = server.launch().with_program(&programs::under_test());
    newer.clone().start().terminate();
    shell(server.data_dir(), IS_CONVERTED);
    // The bootstrap record must not be the only obstacle: a restored directory has none.
    shell(server.data_dir(), "rm member/reeve.entrance");
    let exit = server.launch().run_until_exit();
    assert!(exit.stderr.contains("member/reeve-wal"), "{}", exit.stderr);
    assert_eq!(count(&newer.start()), 1);
}
