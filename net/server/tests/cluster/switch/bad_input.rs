//! An etcd data directory that cannot be imported must cause a clear error and stay unchanged.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::rolling::{await_serving, replace};
use super::{as_reeve, ctl, oracle};
use crate::members::Plan;
use reeve_testing::http1::Http;
use reeve_testing::programs::Oracle;
use reeve_testing::server::{Launch, Server};
use reeve_testing::small_disk::SmallDisk;
use reeve_testing::{programs, scheduler};

/// Every path with a hash of its content.
pub(super) fn fingerprint(directory: &Path) -> BTreeMap<PathBuf, u64> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(fingerprint(&path));
        }
        let content = fs::read(&path).unwrap_or_default();
        found.insert(path, xxhash_rust::xxh3::xxh3_64(&content));
    }
    found
}

fn assert_refused(launch: Launch, expected: &str) {
    let data = launch.folder().to_owned();
    let before = fingerprint(&data);
    let refusal = launch.run_until_exit();
    assert_eq!(refusal.code, Some(1), "{}", refusal.stderr);
    assert!(
        refusal.stderr.contains(expected),
        "{expected}: {}",
        refusal.stderr
    );
    assert!(
        !refusal.stderr.contains("\"level\":\"fatal\""),
        "{}",
        refusal.stderr
    );
    assert_eq!(fingerprint(&data), before, "{expected}");
}

/// Runs `check` while every `old` in the first megabyte of a file is replaced with `new`.
fn with_replaced(path: &Path, old: &[u8], new: &[u8], check: impl FnOnce()) {
    let mut bytes = fs::read(path).expect("a file");
    bytes.truncate(1 << 20);
    let offsets = (0..bytes.len()).filter(|offset| bytes[*offset..].starts_with(old));
    let offsets: Vec<usize> = offsets.collect();
    assert!(!offsets.is_empty(), "{old:?} is not in {}", path.display());
    let file = fs::OpenOptions::new()
        .write(true)
        .open(path)
        .expect("a file");
    let write = |bytes: &[u8]| {
        for offset in &offsets {
            file.write_all_at(bytes, *offset as u64).expect("a write");
        }
    };
    write(new);
    check();
    write(old);
}

#[test]
fn the_files_of_etcd_3_8_are_imported_as_those_of_3_7() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::next_version") else {
        return;
    };
    let mut etcd = Launch::program(oracle.etcd()).start();
    ctl(&oracle, &etcd, "put key value");
    etcd.terminate();
    let member = etcd.data_dir().join("member");
    let database = member.join("snap/db");
    with_replaced(&database, b"Version3.7", b"Version3.8", || {
        assert_eq!(
            ctl(&oracle, &as_reeve(&etcd).start(), "get key"),
            "key\nvalue\n"
        );
    });
    assert_eq!(
        fs::read(member.join("reeve.imported")).expect("a file"),
        b"3.7.0"
    );
}

#[test]
fn locked_corrupt_foreign_and_newer_directories_are_refused() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::bad_input") else {
        return;
    };
    let mut etcd = Launch::program(oracle.etcd()).start();
    ctl(&oracle, &etcd, "put key needle");
    let data = etcd.data_dir().to_owned();
    let refusal = Launch::under_test().data_dir(&data).run_until_exit();
    assert!(
        refusal.stderr.contains("etcd is running"),
        "{}",
        refusal.stderr
    );
    // etcd writes its storage version shortly after it starts.
    let database = data.join("member/snap/db");
    super::await_true("the storage version", || {
        let bytes = fs::read(&database).expect("a database");
        bytes.windows(14).any(|window| window == b"storageVersion")
    });
    etcd.terminate();
    let wal = data.join("member/wal/0000000000000000-0000000000000000.wal");
    for (path, old, new, expected) in [
        (&wal, &b"needle"[..], &b"noodle"[..], "WAL is corrupt"),
        (&database, b"\xed\xda\x0c\xed", b"ELSE", "not a bbolt file"),
        (
            &database,
            b"storageVersion3.7",
            b"storageVersion3.9",
            "3.9.0 is newer",
        ),
        // This corruption is detected only halfway through the import.
        (&database, b"\x0a\x03key", b"\x0f\x03key", "cannot be read"),
    ] {
        with_replaced(path, old, new, || assert_refused(as_reeve(&etcd), expected));
    }
    let elsewhere = data.join("elsewhere");
    let flag = format!("--wal-dir={}", elsewhere.display());
    assert_refused(as_reeve(&etcd).argument(flag), "no etcd WAL here");
    fs::write(data.join("member/reeve.pages"), "").expect("a file");
    assert_refused(as_reeve(&etcd), "both etcd");
    fs::remove_file(data.join("member/reeve.pages")).expect("a file");
    assert_eq!(
        ctl(&oracle, &as_reeve(&etcd).start(), "get key"),
        "key\nneedle\n"
    );
}

/// Runs `check` with a stopped etcd that has one key, and whose data directory or WAL directory is on a volume of this size.
fn with_etcd_on_volume(
    megabytes: u64,
    is_wal_dir: bool,
    check: impl FnOnce(&Oracle, &Server, &SmallDisk),
) {
    let _permit = scheduler::shared();
    let test = "switch::disk_space";
    let (Some(oracle), Some(disk)) = (oracle(test), SmallDisk::mount(test, megabytes)) else {
        return;
    };
    let (launch, path) = (Launch::program(oracle.etcd()), disk.path().join("etcd"));
    let mut etcd = if is_wal_dir {
        launch
            .argument(format!("--wal-dir={}", path.display()))
            .start()
    } else {
        launch.data_dir(path).start()
    };
    ctl(&oracle, &etcd, "put a 1");
    etcd.terminate();
    check(&oracle, &etcd, &disk);
}

#[test]
fn too_little_disk_space_is_refused() {
    // In the last two cases, the page file fits and the WAL does not.
    for (megabytes, free, is_wal_dir) in [(200, 20, false), (260, 70, false), (260, 20, true)] {
        with_etcd_on_volume(megabytes, is_wal_dir, |oracle, etcd, disk| {
            disk.fill_until_free(free);
            assert_refused(as_reeve(etcd), "not enough disk space");
            disk.grow();
            assert_eq!(ctl(oracle, &as_reeve(etcd).start(), "get a"), "a\n1\n");
        });
    }
}

#[test]
fn an_import_on_a_small_volume_creates_small_files() {
    with_etcd_on_volume(200, false, |oracle, etcd, disk| {
        disk.fill_until_free(50);
        assert_refused(
            as_reeve(etcd).argument("--max-request-bytes=13000000"),
            "not enough disk space",
        );
        let mut reeve = as_reeve(etcd).start();
        ctl(oracle, &reeve, "put b 2");
        reeve.terminate();
        // The imported WAL's segment is too small for this request.
        disk.grow();
        let mut reeve = reeve
            .launch()
            .argument("--max-request-bytes=13000000")
            .start();
        let put = format!(r#"{{"key":"Yw==","value":"{}"}}"#, "A".repeat(16_000_000));
        let mut http = Http::connect(&reeve.endpoint());
        http.set_timeout(super::TIMEOUT);
        let response = http.request("POST", "/v3/kv/put", &[], &put);
        assert_eq!(response.status, 200, "{}", response.body);
        reeve.kill();
        reeve.restart();
        assert_eq!(
            ctl(oracle, &reeve, "get a z --keys-only"),
            "a\n\nb\n\nc\n\n"
        );
    });
}

#[test]
fn a_member_without_space_for_a_snapshot_does_not_join() {
    let _permit = scheduler::shared();
    let test = "switch::join_space";
    let (Some(oracle), Some(disk)) = (oracle(test), SmallDisk::mount(test, 200)) else {
        return;
    };
    let plan = Plan::new(3).program(oracle.etcd()).without_proxies();
    let mut cluster = plan.start_with(|member, launch| match member {
        2 => launch.data_dir(disk.path().join("data")),
        _ => launch,
    });
    (0..3).for_each(|member| cluster.kill(member));
    (0..2).for_each(|member| replace(&mut cluster, member, &programs::under_test()));
    await_serving(&mut cluster, &[0, 1]);
    disk.fill_until_free(20);
    assert_refused(as_reeve(&cluster.members[2]), "not enough disk space");
    disk.grow();
    as_reeve(&cluster.members[2]).start();
}
