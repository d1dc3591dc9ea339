//! Archives of all releases since 0.2.0, and the archiver and members of the previous release.

use crate::cluster::{Store, launch, three_members_from};
use crate::identity::archive_once;
use crate::tools::{
    Archive, Archiver, assert_contains, directory, has_programs, reeveutl, succeeds, wait_until,
};
use reeve_api::etcdserverpb::{PutRequest, kv_methods};
use reeve_testing::programs::{fetched, under_test};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

const RELEASE_0_3: &str = "ccc0ad4e";
const RELEASE_0_4: &str = "04166ff7";
const RELEASE_0_5: &str = "402ec8fb";
const RELEASE_0_6: &str = "f75a381d";
const RELEASE_0_7: &str = "cf40ecef";
const RELEASE_0_8: &str = "ad4777cb";

/// `reeve` and `reevectl` of a release.
fn released(commit: &str) -> Option<(PathBuf, PathBuf)> {
    let program = |name| fetched(&format!("released/{commit}/{name}"));
    program("reeve")
        .zip(program("reevectl"))
        .filter(|_| has_programs())
}

#[track_caller]
fn assert_restores(archive: &Archive, flags: &[&str], revision: i64) {
    let args = ["snapshot", "restore", &archive.place, "--dry-run"];
    let output = succeeds(reeveutl(&[&args, flags].concat()));
    assert_contains(&output, &[&format!("would restore revision {revision} ")]);
}

/// The successor's revision has jumped.
#[test]
fn an_archive_of_0_8_0_restores() {
    assert_adopted_archive_restores(RELEASE_0_8, "2027-01-09T02:37:49.201Z", 3_223_667_582_702);
}

#[test]
fn an_archive_of_0_7_0_restores() {
    assert_adopted_archive_restores(RELEASE_0_7, "2027-01-05T20:37:14.673Z", 5);
}

#[test]
fn an_archive_of_0_6_0_restores() {
    assert_adopted_archive_restores(RELEASE_0_6, "2027-01-04T19:03:18.473Z", 5);
}

#[test]
fn an_archive_of_0_5_0_restores() {
    assert_adopted_archive_restores(RELEASE_0_5, "2027-01-03T15:14:07.053Z", 5);
}

/// The archive has a cluster, a successor that was restored from an earlier state and has adopted it, and a drill of the successor.
/// `time` is after the first cluster's second put, and `revision` is the successor's last.
fn assert_adopted_archive_restores(commit: &str, time: &str, revision: i64) {
    if !has_programs() {
        return;
    }
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recovery");
    let archive = Archive::at(&fixtures.join(commit));
    for marker in ["successor", "replaces", "drill"] {
        assert_eq!(archive.files(marker).len(), 1, "{marker}");
    }
    succeeds(archive.ctl(&["backup", "verify"], &[]));

    let store_of = |flags: &[&str]| Store::new(&archive.restore(flags).0).contents();
    assert_eq!(store_of(&[]), ["a=3", "b=1"]);
    assert_eq!(store_of(&["--to-time", time]), ["a=2"]);
    // Without a jump, both clusters wrote this revision, so only the adoption selects one.
    let flag = format!("--to-revision={revision}");
    assert_eq!(store_of(&[&flag]), ["a=3", "b=1"]);
}

/// The archive has a cluster, and the successor that was restored from its latest state.
#[test]
fn an_archive_of_0_4_0_restores() {
    if !has_programs() {
        return;
    }
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recovery");
    let archive = Archive::at(&fixtures.join(RELEASE_0_4));
    assert_eq!(archive.files("successor").len(), 1);
    succeeds(archive.ctl(&["backup", "verify"], &[]));
    let store_of = |flags| Store::new(&archive.restore(flags).0).contents();
    assert_eq!(store_of(&[]), ["a=3", "b=1"]);
    assert_eq!(store_of(&["--to-time=2027-01-02T06:33:06.364Z"]), ["a=2"]);
}

#[test]
fn an_archive_of_0_3_0_restores() {
    if !has_programs() {
        return;
    }
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recovery");
    let archive = Archive::at(&fixtures.join(RELEASE_0_3));
    succeeds(archive.ctl(&["backup", "verify"], &[]));
    let store_of = |flags| Store::new(&archive.restore(flags).0).contents();
    assert_eq!(store_of(&[]), ["a=3", "b=1"]);
    assert_eq!(store_of(&["--to-time=2027-01-01T10:42:45.792Z"]), ["a=2"]);
}

/// The archive has two histories of one cluster, because a graceful restart left a gap.
#[test]
fn an_archive_of_0_2_0_restores() {
    if !has_programs() {
        return;
    }
    let archive =
        Archive::at(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recovery/dc5831dd"));
    assert_eq!(archive.histories().len(), 2);
    succeeds(archive.ctl(&["backup", "verify"], &[]));
    let store_of = |flags| Store::new(&archive.restore(flags).0).contents();
    assert_eq!(store_of(&[]), ["a=4", "b=1"]);
    assert_eq!(store_of(&["--to-time=2026-12-30T21:56:11.857Z"]), ["a=1"]);

    let place = crate::archive::copy_of(&archive);
    let archive = Archive::at(place.path());
    let (restored, _) = archive.restore(&[]);
    let revision = Store::new(&restored).put("a", "5");
    archive_once(&restored, &archive);
    assert_restores(&archive, &[], revision);
}

/// Runs `action` while `store` receives puts of new keys below `prefix`. Returns the keys whose puts were acknowledged.
fn under_load(store: &Store, prefix: usize, action: impl FnOnce() + Send) -> Vec<String> {
    let count = AtomicUsize::new(0);
    let await_puts = || {
        let target = count.load(Relaxed) + 10;
        wait_until("more puts", || count.load(Relaxed) >= target);
    };
    std::thread::scope(|scope| {
        let operator = scope.spawn(|| {
            await_puts();
            action();
            await_puts();
        });
        let is_acknowledged = |key: &String| {
            std::thread::sleep(Duration::from_millis(5));
            let request = PutRequest {
                key: key.clone().into(),
                ..PutRequest::default()
            };
            let is_ok = store.try_call::<()>(kv_methods::PUT, &request).is_ok();
            count.fetch_add(is_ok.into(), Relaxed);
            is_ok
        };
        let numbers = (0..).take_while(|_| !operator.is_finished());
        let keys = numbers.map(|number| format!("{prefix}/{number}"));
        keys.filter(is_acknowledged).collect()
    })
}

#[test]
fn a_rolling_upgrade_from_0_8_0_under_load_loses_no_write_in_the_members_or_the_archive() {
    let Some((old_server, old_ctl)) = released(RELEASE_0_8) else {
        return;
    };
    let mut old = three_members_from(|| launch().with_program(&old_server));
    let place = directory();
    let archive = Archive::at(place.path());
    let archiver = Archiver::with_program(&old_ctl, &old, &archive, &[]);
    archiver.wait_for_output("Snapshot stored");
    let (mut upgraded, mut acknowledged) = (Vec::new(), Vec::new());
    for number in 0..3 {
        let store = Store::new(&old[(number + 1) % 3]);
        acknowledged.extend(under_load(&store, number, || {
            old[number].terminate();
            upgraded.push(old[number].launch().with_program(&under_test()).start());
        }));
        archive.wait_for(store.range(0).header.unwrap().revision);
    }
    let last = Store::new(&upgraded[0]).put("last", "");
    archive.wait_for(last);
    archiver.stop();
    let (restored, _) = archive.restore(&[]);
    for server in upgraded.iter().chain([&restored]) {
        let contents = Store::new(server).contents();
        let mut keys = acknowledged.iter();
        assert_eq!(
            keys.find(|key| !contents.contains(&format!("{key}="))),
            None
        );
    }
}
