//! Rebuilds with unusual or incomplete data directories.

use std::fs;

use super::{await_three_voters, id_of, rebuild, unstarted_member_id, write};
use crate::members::Plan;
use crate::membership::{add, new_member};
use reeve_testing::server::EXIT_CORRUPT;
use reeve_testing::small_disk::SmallDisk;
use reeve_testing::{programs, run, scheduler};

/// Enough space for the segments of both the corrupt WAL and the new one.
const WAL_MEGABYTES: u64 = 600;

/// The WAL directory is a mount point, which cannot be renamed.
#[test]
fn a_wal_on_a_separate_disk_is_quarantined_on_that_disk() {
    let test = "a_wal_on_a_separate_disk_is_quarantined_on_that_disk";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let Some(disk) = SmallDisk::mount(test, WAL_MEGABYTES) else {
        return;
    };
    let wal = format!("--wal-dir={}", disk.path().display());
    let mut cluster = Plan::new(3)
        .without_proxies()
        .start_with(|member, launch| match member {
            1 => launch.argument(wal.clone()),
            _ => launch,
        });
    cluster.make_leader(0);
    run(write(&cluster.endpoints()[0], 0));
    let old = id_of(&cluster, 0, 1);
    cluster.members[1].terminate();
    let folders = || -> Vec<String> {
        let entries = fs::read_dir(disk.path()).expect("failed to list the directory");
        let names = entries.map(|entry| entry.expect("readdir failed").file_name());
        let mut names: Vec<String> = names
            .map(|name| name.to_string_lossy().into_owned())
            .collect();
        // The lock file stays in place while the other files are moved.
        names.retain(|name| name != "reeve-wal.lock");
        names.sort();
        names
    };
    let segments = folders();
    assert!(!segments.is_empty());
    rebuild(&cluster, 1);
    let remaining_folders = folders();
    assert_eq!(remaining_folders.len(), 1, "{remaining_folders:?}");
    assert!(
        remaining_folders[0].starts_with("damaged-"),
        "{remaining_folders:?}"
    );
    let quarantined_files = fs::read_dir(disk.path().join(&remaining_folders[0]))
        .expect("failed to list the directory");
    assert_eq!(quarantined_files.count(), segments.len());
    cluster.restart(1);
    await_three_voters(&mut cluster, 0, old);
    cluster.members[1].terminate();
    cluster.restart(1);
    cluster.kill(2);
    run(write(&cluster.endpoints()[1], 0));
}

/// A crash during the creation of the first WAL segment leaves a partial segment.
#[test]
fn a_rebuilt_member_keeps_its_id_after_an_interrupted_first_start() {
    let test = "a_rebuilt_member_keeps_its_id_after_an_interrupted_first_start";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    let leader = cluster.leader();
    let corrupted = (leader + 1) % 3;
    let old = id_of(&cluster, leader, corrupted);
    cluster.members[corrupted].terminate();
    rebuild(&cluster, corrupted);
    let unstarted_id = unstarted_member_id(&cluster, leader);
    let wal = cluster.members[corrupted].data_dir().join("member/wal");
    fs::create_dir_all(&wal).expect("mkdir failed");
    fs::write(wal.join("next.spare"), vec![0; 1 << 20]).expect("failed to write the file");
    cluster.restart(corrupted);
    await_three_voters(&mut cluster, leader, old);
    assert_eq!(id_of(&cluster, leader, corrupted), unstarted_id);
}

/// The WAL is lost, but the bootstrap record (the file that stores the member's identity) survives. The member must not start with
/// the same ID again.
#[test]
fn a_rebuilt_member_that_lost_its_wal_cannot_reuse_its_id() {
    let test = "a_rebuilt_member_that_lost_its_wal_cannot_reuse_its_id";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    let leader = cluster.leader();
    let corrupted = (leader + 1) % 3;
    let old = id_of(&cluster, leader, corrupted);
    cluster.members[corrupted].terminate();
    rebuild(&cluster, corrupted);
    cluster.restart(corrupted);
    await_three_voters(&mut cluster, leader, old);
    let lost = id_of(&cluster, leader, corrupted);
    cluster.members[corrupted].terminate();
    let member = cluster.members[corrupted].data_dir().join("member");
    fs::remove_dir_all(member.join("wal")).expect("failed to remove the directory");
    let refused = |fragment: &str| {
        let exit = cluster.members[corrupted].launch().run_until_exit();
        assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
        for fragment in [fragment, "reeve rebuild"] {
            assert!(exit.stderr.contains(fragment), "{}", exit.stderr);
        }
    };
    refused("had a WAL, but it is missing");
    fs::remove_file(member.join("snap/db")).expect("failed to remove the file");
    refused("was removed from cluster");
    // Even if the bootstrap record is restored from an old copy, the other members know that the ID has been used.
    let bootstrap_record = member.join("reeve.entrance");
    let text = fs::read_to_string(&bootstrap_record).expect("failed to read the file");
    let unused = text.replace(r#""begun":true"#, r#""begun":false"#);
    assert_ne!(unused, text);
    fs::write(&bootstrap_record, unused).expect("failed to write the file");
    refused("has already been bootstrapped");
    rebuild(&cluster, corrupted);
    cluster.restart(corrupted);
    await_three_voters(&mut cluster, leader, lost);
}

/// The WAL and the bootstrap record are both lost. The original flags yield the member's old ID, which the rebuild removed from the
/// cluster.
#[test]
fn a_rebuilt_member_that_lost_all_data_cannot_bootstrap_again() {
    let test = "a_rebuilt_member_that_lost_all_data_cannot_bootstrap_again";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    let leader = cluster.leader();
    let corrupted = (leader + 1) % 3;
    let old = id_of(&cluster, leader, corrupted);
    cluster.members[corrupted].terminate();
    rebuild(&cluster, corrupted);
    cluster.restart(corrupted);
    await_three_voters(&mut cluster, leader, old);
    let lost = id_of(&cluster, leader, corrupted);
    cluster.members[corrupted].terminate();
    fs::remove_dir_all(cluster.members[corrupted].data_dir())
        .expect("failed to remove the directory");
    let exit = cluster.members[corrupted].launch().run_until_exit();
    assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
    for fragment in [&*format!("member {old:x} was removed"), "reeve rebuild"] {
        assert!(exit.stderr.contains(fragment), "{}", exit.stderr);
    }
    rebuild(&cluster, corrupted);
    cluster.restart(corrupted);
    await_three_voters(&mut cluster, leader, lost);
}

/// Simulates a crash between the last two steps of a rebuild: the old directory is gone, and the new one has not been renamed.
#[test]
fn startup_completes_a_rebuild_interrupted_in_its_last_step() {
    let test = "startup_completes_a_rebuild_interrupted_in_its_last_step";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    let leader = cluster.leader();
    let corrupted = (leader + 1) % 3;
    let old = id_of(&cluster, leader, corrupted);
    cluster.members[corrupted].terminate();
    rebuild(&cluster, corrupted);
    let unstarted_id = unstarted_member_id(&cluster, leader);
    let data = cluster.members[corrupted].data_dir();
    fs::rename(data.join("member"), data.join("member.new")).expect("rename failed");
    cluster.restart(corrupted);
    await_three_voters(&mut cluster, leader, old);
    assert_eq!(id_of(&cluster, leader, corrupted), unstarted_id);
}

/// A member that joined an existing cluster must not rejoin after losing its disk, although its flags would allow that.
#[test]
fn a_member_that_joined_and_has_lost_its_disk_does_not_join_again() {
    let test = "a_member_that_joined_and_has_lost_its_disk_does_not_join_again";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    cluster.leader();
    let launch = new_member(&cluster, 3);
    let endpoint = cluster.endpoints()[0].clone();
    add(&endpoint, launch.peer_listen_port(), false);
    let joined = cluster.start_member(launch);
    // The peers know that the member has run only after they have applied its client URLs.
    cluster.await_caught_up();
    cluster.kill(joined);
    fs::remove_dir_all(cluster.members[joined].data_dir()).expect("failed to remove the directory");
    let exit = cluster.members[joined].launch().run_until_exit();
    assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
    for fragment in ["has already been bootstrapped", "reeve rebuild"] {
        assert!(exit.stderr.contains(fragment), "{}", exit.stderr);
    }
    let old = id_of(&cluster, 0, joined);
    rebuild(&cluster, joined);
    cluster.restart(joined);
    assert_ne!(id_of(&cluster, 0, joined), old);
}

#[test]
fn a_rebuild_does_not_start_without_the_free_space_to_finish() {
    let test = "a_rebuild_does_not_start_without_the_free_space_to_finish";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let Some(disk) = SmallDisk::mount(test, 200) else {
        return;
    };
    let mut cluster = Plan::new(3)
        .without_proxies()
        .start_with(|member, launch| match member {
            1 => launch.data_dir(disk.path().join("data")),
            _ => launch,
        });
    cluster.make_leader(0);
    run(write(&cluster.endpoints()[0], 0));
    let old = id_of(&cluster, 0, 1);
    cluster.members[1].terminate();
    disk.fill_until_free(10);
    let launch = cluster.members[1].launch().subcommand("rebuild");
    let exit = launch.run_until_exit();
    assert_eq!(exit.code, Some(1), "{}", exit.stderr);
    assert!(
        exit.stderr.contains("not enough free space"),
        "{}",
        exit.stderr
    );
    assert_eq!(id_of(&cluster, 0, 1), old);

    // The estimate is enough.
    let needed = exit
        .stderr
        .split_once("needs about ")
        .and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    fs::remove_file(disk.path().join("taken")).expect("failed to free the space");
    disk.fill_until_free(needed.expect("the error names no size"));
    rebuild(&cluster, 1);
    cluster.restart(1);
    await_three_voters(&mut cluster, 0, old);
}
