//! Backups of a cluster that is moved, restored or rehearsed.

use crate::archive::archived_server;
use crate::cluster::{Store, launch};
use crate::identity::{archive_once, clone_running_disk, copy_data_dir};
use crate::tools::{
    Archive, Archiver, assert_contains, directory, fails, has_programs, output_of, reevectl,
    succeeds, wait_until,
};
use reeve_testing::programs::Oracle;
use reeve_testing::server::{Launch, Server};
use std::process::Command;

#[test]
fn a_moved_volume_continues_the_backup_and_a_pinned_history_gives_no_old_data() {
    if !has_programs() {
        return;
    }
    let (place, volume) = (directory(), directory());
    let (archive, data) = (Archive::at(place.path()), volume.path().join("data"));
    let (mut server, store, archiver) = archived_server(&archive, &[]);
    store.put("key", "before");
    archiver.stop();
    server.terminate();
    copy_data_dir(&server, &data);
    let moved = launch().data_dir(&data).start();
    Store::new(&moved).put("key", "after");
    archive_once(&moved, &archive);

    let restored = |flags: &[&str]| Store::new(&archive.restore(flags).0).contents();
    assert_eq!(restored(&[]), ["key=after"]);
    assert_eq!(restored(&["--to-revision=2"]), ["key=before"]);
    let ids = archive.history_ids();
    let pin = format!("--history={}", ids[0]);
    assert_contains(&archive.refusal(&[&pin]), &[&ids[1], "--to-revision=2"]);
    for command in ["status", "verify"] {
        succeeds(archive.ctl(&["backup", command], &["--max-age=1h"]));
        let pinned = archive.ctl(&["backup", command], &["--max-age=1h", &pin]);
        assert_contains(&fails(pinned), &["restored or moved", &ids[1]]);
    }
    let status = succeeds(archive.ctl(&["backup", "status"], &[]));
    let identity = ids[0].rsplit('-').next().unwrap();
    assert_contains(
        &status,
        &[&format!("continues cluster {identity} from revision 2")],
    );
}

#[test]
fn keep_deletes_another_clusters_backups_only_after_the_command() {
    if !has_programs() {
        return;
    }
    let (place, server) = (directory(), launch().start());
    let archive = Archive::at(place.path());
    // Returns the revisions of the backups that are left.
    let back_up = |server: &Server, writes: usize| {
        (0..writes).for_each(|_| _ = Store::new(server).put("key", "value"));
        succeeds(reevectl([server], &["backup", "--keep=2", &archive.place]));
        let revision = |path: std::path::PathBuf| {
            let stem = path.file_stem().unwrap().to_str().unwrap();
            stem.rsplit_once("-r").unwrap().1.parse::<i64>().unwrap()
        };
        let mut revisions = Vec::from_iter(archive.files("db").into_iter().map(revision));
        revisions.sort_unstable();
        revisions
    };
    back_up(&server, 1);
    let earlier = Archive::at(&archive.files("db")[0]);
    assert_eq!(back_up(&server, 20), [2, 22]);

    let (drill, _) = earlier.restore(&["--drill"]);
    back_up(&drill, 5);
    back_up(&drill, 1);
    assert_eq!(back_up(&drill, 1), [2, 8, 9, 22]);
    let (restored, _) = earlier.restore(&[]);
    assert_eq!(back_up(&restored, 1), [2, 3, 8, 9, 22]);
    let status = succeeds(archive.ctl(&["backup", "status"], &["--max-age=1h"]));
    assert_contains(
        &status,
        &["kB, revision 22 ", "never expire", "reevectl backup adopt"],
    );
    let adopt = |flags: &[&str]| {
        let mut command = reevectl([&restored], &["backup", "adopt", &archive.place]);
        command.args(flags);
        command
    };
    assert_contains(
        &fails(adopt(&[])),
        &["revision 22 ", "a drill", "Nothing was changed"],
    );
    assert_contains(
        &fails(adopt(&["--yes", "--replaces=0123456789abcdef"])),
        &["no backup"],
    );
    assert_contains(&fails(adopt(&["--yes", "--cluster=12"])), &["16 lowercase"]);
    assert_eq!(back_up(&restored, 1), [2, 3, 4, 8, 9, 22]);
    let original = &status.split_once("of cluster ").unwrap().1[..16];
    assert_contains(&status, &[&format!("--replaces={original}`")]);
    succeeds(adopt(&["--yes", "--replaces", original]));
    assert_eq!(back_up(&restored, 1), [4, 5, 8, 9]);
    // Release 0.2.0 did not record the cluster.
    std::fs::write(place.path().join("backup-20200101T000000Z-r1.db"), "-").unwrap();
    assert_eq!(back_up(&restored, 1), [1, 5, 6, 8, 9]);
    succeeds(adopt(&["--yes"]));
    assert_eq!(back_up(&restored, 1), [6, 7]);
    let status = succeeds(archive.ctl(&["backup", "status"], &["--max-age=1h"]));
    assert!(!status.contains("Warning"), "{status}");
}

#[test]
fn a_rolled_back_volume_keeps_its_new_identity_across_gaps() {
    if !has_programs() {
        return;
    }
    let (place, volume) = (directory(), directory());
    let (archive, data) = (Archive::at(place.path()), volume.path().join("data"));
    let (mut server, store, archiver) = archived_server(&archive, &[]);
    clone_running_disk(&server, &data);
    (0..50).for_each(|_| _ = store.put("key", "lost"));
    archiver.stop();
    server.kill();
    let mut server = server.launch().data_dir(&data).start();
    archive_once(&server, &archive);
    let identity = |number: usize| {
        archive.history_ids()[number]
            .rsplit('-')
            .next()
            .unwrap()
            .to_owned()
    };
    let store = Store::new(&server);
    store.put("key", "compacted");
    store.compact(store.put("key", "kept"));
    archive_once(&server, &archive);
    assert_eq!(identity(2), identity(1));

    let adopt = ["backup", "adopt", "--yes", &archive.place];
    assert_contains(&fails(reevectl([&server], &adopt)), &["pass --cluster"]);
    succeeds(archive.ctl(&adopt[..3], &["--cluster", &identity(1)]));
    store.put("key", "not in the journal");
    server.terminate();
    std::fs::remove_file(data.join("member/reeve.journal")).unwrap();
    server.restart();
    archive_once(&server, &archive);
    assert_eq!(identity(3), identity(1));
    succeeds(archive.ctl(&["backup", "verify"], &["--max-age=1h"]));
}

#[test]
fn the_command_adopts_a_cluster_that_no_record_connects() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    #[allow(deprecated, reason = "age-keygen generates X25519 keys by default")]
    let key = age::x25519::Identity::generate().to_public().to_string();
    archived_server(&archive, &["--encrypt-to", &key]).2.stop();
    // The other cluster's encryption does not stop this archiver.
    let (server, store, archiver) = archived_server(&archive, &[]);
    archiver.wait_for_output("never deletes the files of cluster");
    archive.wait_for(store.put("key", "new"));
    let status = || archive.ctl(&["backup", "status"], &["--max-age=1h"]);
    assert_contains(&fails(status()), &["reevectl backup adopt"]);
    succeeds(reevectl(
        [&server],
        &["backup", "adopt", "--yes", &archive.place],
    ));
    succeeds(status());
    let (restored, printed) = archive.restore(&[]);
    assert_eq!(Store::new(&restored).contents(), ["key=new"]);
    assert_contains(
        &printed,
        &["Reading the backup of cluster", "Not chosen: cluster"],
    );
}

#[test]
fn audit_prints_a_change_once_if_two_archivers_each_began_a_history() {
    if !has_programs() {
        return;
    }
    let places = [directory(), directory()];
    let [archive, other] = places.each_ref().map(|place| Archive::at(place.path()));
    let (server, store, first) = archived_server(&archive, &[]);
    let second = Archiver::start([&server], &other, &[]);
    second.wait_for_output("Snapshot stored");
    store.put("in-both", "");
    first.stop();
    store.put("in-one", "");
    second.stop();
    for file in [other.files("snapshot"), other.files("changes")].concat() {
        std::fs::copy(&file, places[0].path().join(file.file_name().unwrap())).unwrap();
    }
    let printed = succeeds(archive.ctl(&["audit"], &[]));
    assert_eq!(
        ["in-both", "in-one"].map(|key| printed.matches(key).count()),
        [1, 1]
    );
}

#[test]
fn revisions_that_etcd_added_to_a_snapshot_are_not_inherited() {
    let (true, Some(oracle)) = (has_programs(), Oracle::find("a round trip through etcd")) else {
        return;
    };
    let (place, files) = (directory(), directory());
    let save = |server: &Server, name: &str| {
        let file = Archive::at(&files.path().join(name));
        succeeds(reevectl([server], &["snapshot", "save", &file.place]));
        file
    };
    let with_etcdutl = |file: &Archive, launch: Launch| {
        let mut etcdutl = Command::new(oracle.etcdutl());
        etcdutl.args(file.restore_command(&launch, &[]).get_args());
        succeeds(etcdutl);
        launch.start()
    };
    let archive = Archive::at(place.path());
    let (server, store, archiver) = archived_server(&archive, &[]);
    store.put("key", "common");
    let etcd = with_etcdutl(&save(&server, "reeve.db"), Launch::program(oracle.etcd()));
    store.put("key", "abandoned");
    archiver.stop();
    (0..2).for_each(|_| _ = Store::new(&etcd).put("key", "etcd"));
    let file = save(&etcd, "etcd.db");

    for restored in [file.restore(&[]).0, with_etcdutl(&file, launch())] {
        archive_once(&restored, &archive);
        archive.refusal(&["--to-revision=3"]);
        let adopt = ["backup", "adopt", "--yes", &archive.place];
        succeeds(reevectl([&restored], &adopt));
        archive.refusal(&["--to-revision=3"]);
        let (common, _) = archive.restore(&["--to-revision=2"]);
        assert_eq!(Store::new(&common).contents(), ["key=common"]);
    }
}

#[test]
fn a_drill_is_not_advised_to_adopt_and_the_command_announces_its_promotion() {
    if !has_programs() {
        return;
    }
    let (place, server) = (directory(), launch().start());
    let archive = Archive::at(place.path());
    let back_up =
        |server: &Server| succeeds(reevectl([server], &["backup", "--keep=2", &archive.place]));
    back_up(&server);
    let file = Archive::at(&archive.files("db")[0]);
    let (drill, staging) = (file.restore(&["--drill"]).0, file.restore(&[]).0);
    for (server, is_drill) in [(&drill, true), (&staging, false)] {
        let printed = back_up(server);
        assert_contains(&printed, &["never deletes the files of cluster"]);
        assert_eq!(printed.contains("backup adopt"), !is_drill, "{printed}");
        let printed = fails(reevectl([server], &["backup", "adopt", &archive.place]));
        let is_announced = printed.contains("will become the production cluster");
        assert_eq!(is_announced, is_drill, "{printed}");
    }
}

#[test]
fn a_drill_does_not_hide_productions_snapshot_backups() {
    if !has_programs() {
        return;
    }
    let (place, server) = (directory(), launch().start());
    let archive = Archive::at(place.path());
    succeeds(reevectl([&server], &["backup", &archive.place]));
    let file = archive.files("db").remove(0);
    let (drill, _) = Archive::at(&file).restore(&["--drill"]);
    let archiver = Archiver::start([&drill], &archive, &[]);
    archiver.wait_for_output("Snapshot stored");
    wait_until("production's backup to be stale", || {
        let mut status = archive.ctl(&["backup", "status"], &["--max-age=6s"]);
        output_of(&mut status).code != Some(0)
    });
    let refusal = archive.refusal(&[]);
    assert_contains(&refusal, &["only a drill"]);
    let history = refusal
        .rsplit("(history ")
        .next()
        .unwrap()
        .split(',')
        .next()
        .unwrap();
    let (promoted, printed) = archive.restore(&["--history", history]);
    assert_contains(&printed, &["is of a drill"]);
    let archiver = Archiver::start([&promoted], &archive, &[]);
    archiver.wait_for_output("Snapshot stored");
    succeeds(archive.ctl(&["backup", "status"], &["--max-age=1m"]));

    let cluster_id = |flags: &[&str]| {
        let printed = Archive::at(&file).restore(flags).1;
        printed.rsplit_once("of cluster ").unwrap().1.to_owned()
    };
    assert_ne!(cluster_id(&["--drill"]), cluster_id(&[]));
}
