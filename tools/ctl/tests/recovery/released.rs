//! Archives, archivers and members of releases 0.2.0 to 0.7.0.

use crate::cluster::{Store, launch, three_members_from};
use crate::identity::archive_once;
use crate::tools::{
    Archive, Archiver, assert_contains, directory, fails, has_programs, now, reevectl, reeveutl,
    succeeds, wait_until,
};
use reeve_api::etcdserverpb::{PutRequest, kv_methods};
use reeve_api::journalpb::{RevisionTimesRequest, RevisionTimesResponse, journal_methods};
use reeve_testing::programs::{fetched, under_test};
use reeve_testing::server::Server;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

const RELEASE_0_2: &str = "dc5831dd";
const RELEASE_0_3: &str = "ccc0ad4e";
const RELEASE_0_4: &str = "04166ff7";
const RELEASE_0_5: &str = "402ec8fb";
const RELEASE_0_6: &str = "f75a381d";
const RELEASE_0_7: &str = "cf40ecef";

/// `reeve` and `reevectl` of a release.
fn released(commit: &str) -> Option<(PathBuf, PathBuf)> {
    let program = |name| fetched(&format!("released/{commit}/{name}"));
    program("reeve")
        .zip(program("reevectl"))
        .filter(|_| has_programs())
}

fn identity(server: &Server) -> u64 {
    let response: RevisionTimesResponse = Store::new(server).call(
        journal_methods::REVISION_TIMES,
        &RevisionTimesRequest::default(),
    );
    response.cluster_identity
}

#[track_caller]
fn assert_restores(archive: &Archive, flags: &[&str], revision: i64) {
    let args = ["snapshot", "restore", &archive.place, "--dry-run"];
    let output = succeeds(reeveutl(&[&args, flags].concat()));
    assert_contains(&output, &[&format!("would restore revision {revision} ")]);
}

#[test]
fn an_archive_of_0_7_0_restores() {
    assert_adopted_archive_restores(RELEASE_0_7, "2027-01-05T20:37:14.673Z");
}

#[test]
fn an_archive_of_0_6_0_restores() {
    assert_adopted_archive_restores(RELEASE_0_6, "2027-01-04T19:03:18.473Z");
}

#[test]
fn an_archive_of_0_5_0_restores() {
    assert_adopted_archive_restores(RELEASE_0_5, "2027-01-03T15:14:07.053Z");
}

/// The archive has a cluster, a successor that was restored from an earlier state and has adopted it, and a drill of the successor.
/// `time` is after the first cluster's second put.
fn assert_adopted_archive_restores(commit: &str, time: &str) {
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
    // Both clusters wrote this revision, so only the adoption selects one.
    assert_eq!(store_of(&["--to-revision=5"]), ["a=3", "b=1"]);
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

#[test]
fn a_lineage_continues_from_0_3_0() {
    let Some((old_server, old_ctl)) = released(RELEASE_0_3) else {
        return;
    };
    let (place, mut server) = (directory(), launch().with_program(&old_server).start());
    let archive = Archive::at(place.path());
    let archive_with = |program: &Path, server: &Server| {
        let archiver = Archiver::with_program(program, [server], &archive, &[]);
        archiver.wait_for_output(" history ");
        let revision = Store::new(server).put("key", "value");
        archive.wait_for(revision);
        (archiver, revision)
    };
    let new_ctl = Path::new(env!("CARGO_BIN_EXE_reevectl"));
    archive_with(&old_ctl, &server).0.stop();
    archive_with(new_ctl, &server).0.stop();
    assert_eq!(archive.histories().len(), 1);
    server.terminate();

    // The old archiver does not record the predecessor, but the new one makes up for it.
    let (restored, _) = archive.restore(&[]);
    archive_with(&old_ctl, &restored).0.stop();
    let (archiver, revision) = archive_with(new_ctl, &restored);
    wait_until("the predecessor", || !archive.files("successor").is_empty());
    archiver.stop();
    assert_eq!(archive.histories().len(), 2);
    assert_restores(&archive, &[], revision);
    let mut old_status = std::process::Command::new(old_ctl);
    old_status.args(["backup", "status", &archive.place]);
    succeeds(old_status);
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
fn a_rolling_upgrade_from_0_2_0_under_load_loses_no_write_in_the_members_or_the_archive() {
    upgrade_under_load(RELEASE_0_2);
}

#[test]
fn a_rolling_upgrade_from_0_3_0_under_load_loses_no_write_in_the_members_or_the_archive() {
    upgrade_under_load(RELEASE_0_3);
}

#[test]
fn a_rolling_upgrade_from_0_4_0_under_load_loses_no_write_in_the_members_or_the_archive() {
    upgrade_under_load(RELEASE_0_4);
}

#[test]
fn a_rolling_upgrade_from_0_5_0_under_load_loses_no_write_in_the_members_or_the_archive() {
    upgrade_under_load(RELEASE_0_5);
}

#[test]
fn a_rolling_upgrade_from_0_6_0_under_load_loses_no_write_in_the_members_or_the_archive() {
    upgrade_under_load(RELEASE_0_6);
}

#[test]
fn a_rolling_upgrade_from_0_7_0_under_load_loses_no_write_in_the_members_or_the_archive() {
    upgrade_under_load(RELEASE_0_7);
}

fn upgrade_under_load(commit: &str) {
    let Some((old_server, old_ctl)) = released(commit) else {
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

#[test]
fn one_history_lasts_through_a_rolling_upgrade_of_members_and_archiver() {
    let Some((old_server, old_ctl)) = released(RELEASE_0_2) else {
        return;
    };
    let mut servers = three_members_from(|| launch().with_program(&old_server));
    let place = directory();
    let archive = Archive::at(place.path());
    let old_archiver = Archiver::with_program(&old_ctl, &servers, &archive, &[]);
    old_archiver.wait_for_output("Snapshot stored");
    // Two unknown identities do not prove that the cluster is the same.
    let undo = [
        "undo",
        "key",
        "--dry-run",
        "--to-revision=1",
        "--from",
        &archive.place,
    ];
    let refusal = fails(reevectl(&servers, &undo));
    assert_contains(&refusal, &["does not report the cluster's identity"]);
    // The launches own the data directories.
    let mut stopped = Vec::new();
    let mut points = Vec::new();
    for number in 0..3 {
        servers[number].terminate();
        let upgraded = servers[number].launch().with_program(&under_test()).start();
        stopped.push(std::mem::replace(&mut servers[number], upgraded));
        if number < 2 {
            assert_eq!(identity(&servers[number]), 0);
            // Members of the earlier release now apply marked commands.
            if !Store::new(&servers[0]).is_leader() {
                let id = Store::new(&servers[0]).range(0).header.unwrap().member_id;
                succeeds(reevectl(&servers, &["move-leader", &format!("{id:x}")]));
            }
        }
        let revision = Store::new(&servers[2]).put("key", &"compressed ".repeat(1000 + number));
        archive.wait_for(revision);
        points.push((revision, now()));
        assert_eq!(
            Store::new(&servers[2]).state(),
            Store::new(&servers[0]).state()
        );
    }
    wait_until("an identity", || {
        servers.iter().all(|server| identity(server) != 0)
    });
    old_archiver.stop();
    // Until the archive records the identity, it could be that of a predecessor with the same cluster ID.
    let target = format!("--to-revision={}", points[0].0);
    let undo = [
        "undo",
        "key",
        "--dry-run",
        &target,
        "--from",
        &archive.place,
    ];
    let refusal = fails(reevectl(&servers, &undo));
    assert_contains(&refusal, &["does not record the cluster's identity"]);
    let archiver = Archiver::start(&servers, &archive, &[]);
    archiver.wait_for_output("Continuing history");
    wait_until("the archive to record the identity", || {
        !archive.files("identity").is_empty()
    });
    let last = Store::new(&servers[0]).put("key", "last");
    archiver.stop();
    assert_eq!(archive.histories().len(), 1);
    succeeds(reevectl(&servers, &undo));
    assert_restores(&archive, &[], last);
    for (revision, time) in points {
        assert_restores(&archive, &["--to-time", &time], revision);
    }
}
