//! Backups of a cluster that is moved, restored or rehearsed.

use crate::archive::archived_server;
use crate::cluster::{Store, launch};
use crate::identity::{archive_once, copy_data_dir};
use crate::tools::{
    Archive, Archiver, assert_contains, directory, fails, has_programs, reevectl, succeeds,
    wait_until,
};
use reeve_testing::server::Server;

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
fn keep_follows_a_restore_to_a_lower_revision_but_not_a_drill() {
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
    assert_eq!(back_up(&restored, 1), [3, 8, 9, 22]);
    assert_eq!(back_up(&restored, 1), [3, 4, 8, 9]);
    let status = succeeds(archive.ctl(&["backup", "status"], &["--max-age=1h"]));
    assert!(!status.contains("Warning"), "{status}");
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
        !status.output().unwrap().status.success()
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
