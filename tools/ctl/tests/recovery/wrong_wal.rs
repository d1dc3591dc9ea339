//! A page file is not opened with the WAL of another cluster, or with an outdated one.

use crate::cluster::{Store, launch};
use crate::tools::{
    Archive, Archiver, assert_contains, directory, fails, has_programs, reeveutl, succeeds,
};
use std::fs;

#[test]
fn a_restored_member_does_not_replay_the_old_wal() {
    if !has_programs() {
        return;
    }
    let (place, disk) = (directory(), directory());
    let archive = Archive::at(place.path());
    let wal = disk.path().join("wal");
    let wal_flag = format!("--wal-dir={}", wal.display());
    let launch = launch().argument(wal_flag.clone());
    let mut server = launch.clone().start();
    let archiver = Archiver::start([&server], &archive, &[]);
    archiver.wait_for_output("Snapshot stored");
    let store = Store::new(&server);
    store.put("key", "value");
    archiver.stop();
    store.put("key", "mistake");
    server.terminate();

    let other_flag = format!("--wal-dir={}/other", disk.path().display());
    for flags in [vec![], vec![other_flag.as_str()]] {
        fs::remove_dir_all(launch.folder()).unwrap();
        succeeds(archive.restore_command(&launch, &flags));
        let exit = launch.clone().run_until_exit();
        assert_eq!(exit.code, Some(1), "{}", exit.stderr);
        assert_contains(&exit.stderr, &["was not created by the restore"]);
    }

    // A start with the restore's own WAL does not end the check.
    let (old, other) = (disk.path().join("old"), disk.path().join("other"));
    fs::rename(&wal, &old).unwrap();
    fs::rename(&other, &wal).unwrap();
    let mut restored = launch.clone().start();
    restored.terminate();
    fs::rename(&wal, &other).unwrap();
    fs::rename(&old, &wal).unwrap();
    let exit = launch.clone().run_until_exit();
    assert_eq!(exit.code, Some(1), "{}", exit.stderr);
    assert_contains(&exit.stderr, &["was not created by the restore"]);
    assert_contains(&exit.stderr, &["reeve rebuild", "has never served"]);

    fs::remove_dir_all(launch.folder()).unwrap();
    fs::remove_dir_all(&wal).unwrap();
    succeeds(archive.restore_command(&launch, &[&wal_flag]));
    assert_eq!(Store::new(&launch.start()).contents(), ["key=value"]);
}

#[test]
fn the_old_data_is_not_opened_with_the_wal_of_a_restored_member() {
    if !has_programs() {
        return;
    }
    let (place, disk) = (directory(), directory());
    let archive = Archive::at(place.path());
    let [wal, old, restored] = ["wal", "old", "restored"].map(|name| disk.path().join(name));
    let wal_flag = format!("--wal-dir={}", wal.display());
    let launch = launch().argument(wal_flag.clone());
    let mut server = launch.clone().start();
    let archiver = Archiver::start([&server], &archive, &[]);
    archiver.wait_for_output("Snapshot stored");
    archiver.stop();
    Store::new(&server).put("old", "value");
    server.terminate();

    fs::rename(launch.folder(), &old).unwrap();
    fs::remove_dir_all(&wal).unwrap();
    succeeds(archive.restore_command(&launch, &[&wal_flag]));
    let mut server = launch.clone().start();
    let store = Store::new(&server);
    // The new WAL must reach the index of the old checkpoint.
    for number in 0..=20 {
        store.put("new", &number.to_string());
    }
    server.kill();

    fs::rename(launch.folder(), &restored).unwrap();
    fs::rename(&old, launch.folder()).unwrap();
    let data_flag = format!("--data-dir={}", server.data_dir().display());
    for command in ["verify", "defrag", "rollback"] {
        let refusal = fails(reeveutl(&[command, &data_flag, &wal_flag]));
        assert_contains(&refusal, &["the WAL does not continue"]);
    }
    let exit = launch.clone().run_until_exit();
    assert_contains(&exit.stderr, &["the WAL does not continue"]);

    fs::remove_dir_all(launch.folder()).unwrap();
    fs::rename(&restored, launch.folder()).unwrap();
    assert_eq!(Store::new(&launch.start()).contents(), ["new=20"]);
}

#[test]
fn a_wal_that_is_older_than_the_page_file_is_refused() {
    if !has_programs() {
        return;
    }
    let disk = directory();
    let [wal, stale] = ["wal", "stale"].map(|name| disk.path().join(name));
    let [wal_flag, stale_flag] = [&wal, &stale].map(|path| format!("--wal-dir={}", path.display()));
    let launch = launch().argument(wal_flag);
    launch.clone().start().terminate();
    let mut copy = std::process::Command::new("cp");
    copy.arg("-a").args([&wal, &stale]);
    succeeds(copy);
    let mut server = launch.clone().start();
    Store::new(&server).put("key", "value");
    server.terminate();

    let pages = || fs::read(server.data_dir().join("member/snap/db")).unwrap();
    let before = pages();
    let data_flag = format!("--data-dir={}", server.data_dir().display());
    let refusal = fails(reeveutl(&["verify", &data_flag, &stale_flag]));
    assert_contains(&refusal, &["the WAL does not continue"]);
    let exit = launch.clone().argument(stale_flag).run_until_exit();
    assert_contains(&exit.stderr, &["the WAL does not continue"]);
    assert!(pages() == before, "the page file has changed");
}
