//! Clusters with the same cluster ID that share a destination.

use crate::archive::archived_server;
use crate::cluster::{Store, launch};
use crate::tools::{
    Archive, Archiver, assert_contains, directory, fails, has_programs, now, reevectl, succeeds,
    wait_until,
};
use reeve_testing::process::signal;
use reeve_testing::server::Server;
use rustix::process::Signal;
use std::fs;
use std::path::Path;
use std::process::Command;

pub fn archive_once(server: &Server, archive: &Archive) {
    let archiver = Archiver::start([server], archive, &[]);
    archiver.wait_for_output("Snapshot stored");
    archiver.stop();
}

pub fn copy_data_dir(server: &Server, copy: &Path) {
    let mut command = Command::new("cp");
    command.arg("-a").args([server.data_dir(), copy]);
    succeeds(command);
}

/// Copies the data directory as a block-level clone does, which preserves birth times.
fn clone_disk(server: &Server, copy: &Path) {
    copy_data_dir(server, copy);
    let origin = "member/snap/reeve.origin";
    fs::remove_file(copy.join(origin)).unwrap();
    fs::hard_link(server.data_dir().join(origin), copy.join(origin)).unwrap();
}

/// Freezes the server meanwhile, because it renames WAL segments even while it is idle.
pub fn clone_running_disk(server: &Server, copy: &Path) {
    signal(server.pid(), Signal::STOP);
    clone_disk(server, copy);
    signal(server.pid(), Signal::CONT);
}

fn restore_in_place(server: &mut Server, archive: &Archive, flags: &[&str]) {
    server.kill();
    fs::remove_dir_all(server.data_dir()).unwrap();
    succeeds(archive.restore_command(&server.launch(), flags));
    server.restart();
}

#[test]
fn after_a_wipe_a_restore_asks_for_the_history() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (mut server, store, archiver) = archived_server(&archive, &[]);
    store.put("key", "precious");
    let time = now();
    archive.wait_for(store.put("other", "precious"));
    server.kill();
    fs::remove_dir_all(server.data_dir()).unwrap();
    server.restart();
    wait_until("a second snapshot", || {
        archiver.output().matches("Snapshot stored").count() == 2
    });
    let ids = archive.history_ids();
    assert_contains(
        &archive.refusal(&[]),
        &["select one with --history", &ids[0], &ids[1]],
    );
    let (restored, _) = archive.restore(&["--to-time", &time]);
    assert_eq!(Store::new(&restored).contents(), ["key=precious"]);
    let undo = [
        "undo",
        "key",
        "--yes",
        "--to-time",
        &time,
        "--from",
        &archive.place,
    ];
    assert_contains(
        &fails(reevectl([&server], &undo)),
        &["another cluster", &ids[0]],
    );
}

#[test]
fn undo_selects_the_history_of_its_cluster_in_a_shared_destination() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let clusters = ["production", "drill"].map(|name| (name, archived_server(&archive, &[])));
    for (name, (_, store, _)) in &clusters {
        assert_eq!(store.put("key", name), 2);
        store.put("key", "mistake");
    }
    for (name, (server, store, archiver)) in clusters {
        archiver.stop();
        let undo = [
            "undo",
            "key",
            "--yes",
            "--to-revision=2",
            "--from",
            &archive.place,
        ];
        succeeds(reevectl([&server], &undo));
        assert_eq!(store.contents(), [format!("key={name}")]);
    }
    assert_contains(
        &archive.refusal(&["--to-revision=2"]),
        &["select one with --history"],
    );
}

#[test]
fn a_copy_of_a_single_member_is_a_fork_once_the_original_is_archived_again() {
    if !has_programs() {
        return;
    }
    let (place, copies) = (directory(), directory());
    let (archive, copy) = (Archive::at(place.path()), copies.path().join("data"));
    let (mut server, store, archiver) = archived_server(&archive, &[]);
    store.put("key", "original");
    archiver.stop();
    server.terminate();
    copy_data_dir(&server, &copy);
    let mut staging = launch().data_dir(&copy).start();
    Store::new(&staging).put("key", "staging");
    archive_once(&staging, &archive);
    let ids = archive.history_ids();

    staging.terminate();
    staging.restart();
    server.restart();
    for (server, id) in [(&server, &ids[0]), (&staging, &ids[1])] {
        let archiver = Archiver::start([server], &archive, &[]);
        archiver.wait_for_output(&format!("Continuing history {id}"));
        archiver.stop();
    }
    assert_contains(&archive.refusal(&[]), &["select one with --history"]);
    let (restored, _) = archive.restore(&["--history", &ids[0]]);
    assert_eq!(Store::new(&restored).contents(), ["key=original"]);
}

#[test]
fn a_copy_of_only_snap_and_wal_is_another_cluster() {
    if !has_programs() {
        return;
    }
    let (place, copies) = (directory(), directory());
    let (archive, copy) = (Archive::at(place.path()), copies.path().join("data"));
    let (mut server, _, archiver) = archived_server(&archive, &[]);
    archiver.stop();
    server.terminate();
    copy_data_dir(&server, &copy);
    let mut staging = launch().data_dir(&copy).start();
    staging.terminate();
    for name in ["member/snap", "member/wal"] {
        fs::remove_dir_all(copy.join(name)).unwrap();
        let mut command = Command::new("cp");
        command.arg("-a").arg(server.data_dir().join(name));
        command.arg(copy.join(name));
        succeeds(command);
    }
    staging.restart();
    Store::new(&staging).put("key", "staging");
    archive_once(&staging, &archive);
    assert!(archive.histories()[1]["predecessor"].is_string());
}

#[test]
fn undo_on_a_copy_refuses_a_time_that_only_the_original_knows() {
    if !has_programs() {
        return;
    }
    let copies = directory();
    let (mut server, copy) = (launch().start(), copies.path().join("data"));
    Store::new(&server).put("key", "copied");
    server.terminate();
    copy_data_dir(&server, &copy);
    server.restart();
    Store::new(&server).put("key", "lost");
    let time = now();
    let replacement = launch().data_dir(&copy).start();
    Store::new(&replacement).put("key", "new");
    let undo = ["undo", "key", "--yes", "--to-time", &time];
    let refusal = fails(reevectl([&replacement], &undo));
    assert_contains(&refusal, &["use --to-revision"]);
}

#[test]
fn an_older_clone_of_the_disk_is_another_cluster() {
    if !has_programs() {
        return;
    }
    let (place, copies) = (directory(), directory());
    let (archive, copy) = (Archive::at(place.path()), copies.path().join("data"));
    let (mut server, _, archiver) = archived_server(&archive, &[]);
    server.terminate();
    clone_disk(&server, &copy);
    server.restart();
    Store::new(&server).put("key", "original");
    archiver.stop();
    server.kill();
    let mut clone = server.launch().data_dir(&copy).start();
    (0..5).for_each(|_| _ = Store::new(&clone).put("key", "clone"));
    archive_once(&clone, &archive);
    assert_contains(&archive.refusal(&[]), &["select one with --history"]);
    let archiver = Archiver::start([&clone], &archive, &[]);
    archiver.wait_for_output(&format!("Continuing history {}", archive.history_ids()[1]));

    // After a gap, the clone keeps the identity of its own history.
    archiver.signal(Signal::STOP);
    clone.terminate();
    clone.restart();
    Store::new(&clone).put("key", "clone");
    clone.terminate();
    fs::remove_file(copy.join("member/reeve.journal")).unwrap();
    clone.restart();
    archiver.signal(Signal::CONT);
    wait_until("a third history", || archive.histories().len() == 3);
    let ids = archive.history_ids();
    assert_eq!(ids[2].rsplit('-').next(), ids[1].rsplit('-').next());
}

/// A server and its archiver, and the running clone of its disk, which has the archive's last entry.
fn original_and_clone(archive: &Archive, copy: &Path) -> (Server, Archiver, Server) {
    let (mut server, store, archiver) = archived_server(archive, &[]);
    archive.wait_for(store.put("key", "shared"));
    server.terminate();
    archiver.signal(Signal::STOP);
    clone_disk(&server, copy);
    server.restart();
    (server, archiver, launch().data_dir(copy).start())
}

#[test]
fn a_clone_does_not_displace_the_idle_original() {
    if !has_programs() {
        return;
    }
    let (place, copies) = (directory(), directory());
    let (archive, copy) = (Archive::at(place.path()), copies.path().join("data"));
    let (server, store, _archiver) = archived_server(&archive, &[]);
    archive.wait_for(store.put("key", "original"));
    clone_running_disk(&server, &copy);
    let clone = launch().data_dir(&copy).start();
    Store::new(&clone).put("key", "clone");
    let _other = Archiver::start([&clone], &archive, &[]);
    wait_until("a second history", || archive.histories().len() == 2);
    assert_contains(&archive.refusal(&[]), &["select one with --history"]);
}

#[test]
fn two_copies_that_both_continued_a_history_leave_it() {
    if !has_programs() {
        return;
    }
    let (place, copies) = (directory(), directory());
    let archive = Archive::at(place.path());
    let (server, archiver, clone) = original_and_clone(&archive, &copies.path().join("data"));
    let other = Archiver::start([&clone], &archive, &[]);
    other.wait_for_output("Continuing history");
    (0..5).for_each(|_| _ = Store::new(&clone).put("key", "clone"));
    let (revision, time) = (Store::new(&server).put("key", "original"), now());
    other.stop();
    archiver.signal(Signal::CONT);
    wait_until("a second snapshot", || {
        archiver.output().matches("Snapshot stored").count() == 2
    });
    archiver.stop();
    let ids = archive.history_ids();
    assert_contains(&archive.refusal(&[]), &["select one with --history"]);
    archive.refusal(&["--to-time", &time]);
    let (restored, _) =
        archive.restore(&["--history", &ids[1], &format!("--to-revision={revision}")]);
    assert_eq!(Store::new(&restored).contents(), ["key=original"]);
    let identity = ids[1].rsplit('-').next().unwrap();
    succeeds(archive.ctl(&["backup", "adopt"], &["--yes", "--cluster", identity]));
    for check in ["status", "verify"] {
        succeeds(archive.ctl(&["backup", check], &["--max-age=1h"]));
    }
}

#[test]
fn two_restores_of_one_revision_have_their_own_histories_and_rising_terms() {
    if !has_programs() {
        return;
    }
    let (place, later_place) = (directory(), directory());
    let (archive, later) = (Archive::at(place.path()), Archive::at(later_place.path()));
    let (mut server, store, archiver) = archived_server(&archive, &[]);
    succeeds(reevectl([&server], &["user", "add", "ann:secret"]));
    let time = now();
    succeeds(reevectl([&server], &["user", "delete", "ann"]));
    archiver.stop();
    let mut last = store.range(0).header.unwrap();
    for flags in [&[][..], &["--to-time", &time]] {
        restore_in_place(&mut server, &archive, flags);
        let header = Store::new(&server).range(0).header.unwrap();
        assert_eq!(
            (header.cluster_id, header.revision),
            (last.cluster_id, last.revision)
        );
        assert!(header.raft_term > last.raft_term, "{header:?} {last:?}");
        last = header;
        archive_once(&server, &later);
    }
    assert_contains(&later.refusal(&[]), &["reevectl backup adopt"]);
    succeeds(reevectl(
        [&server],
        &["backup", "adopt", "--yes", &later.place],
    ));
    let (restored, _) = later.restore(&[]);
    assert!(Store::new(&restored).state().users.contains_key("ann"));
}
