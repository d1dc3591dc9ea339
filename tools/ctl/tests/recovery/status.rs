//! `backup status` and `backup verify` as monitoring runs them, and scheduled backups of several clusters.

use crate::archive::archived_server;
use crate::cluster::{Store, launch};
use crate::tools::{
    Archive, assert_contains, directory, fails, has_programs, output_of, reevectl, succeeds,
    wait_until,
};
use std::fs;
use std::path::Path;

#[test]
fn a_stopped_archiver_fails_status_and_verify() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (_server, _store, archiver) = archived_server(&archive, &[]);
    archiver.stop();
    for command in ["status", "verify"] {
        let check = |max_age| archive.ctl(&["backup", command], &[max_age]);
        succeeds(check("--max-age=1h"));
        wait_until("the archive to be stale", || {
            output_of(&mut check("--max-age=1s")).code != Some(0)
        });
        assert_contains(&fails(check("--max-age=1s")), &["the backup is stale"]);
    }
}

#[test]
fn status_fails_if_a_file_is_missing_or_empty() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recovery/format-1");
    let (sample, place) = (Archive::at(&sample), directory());
    let archive = Archive::at(place.path());
    for path in [sample.files("changes"), sample.files("snapshot")].concat() {
        fs::copy(&path, place.path().join(path.file_name().unwrap())).unwrap();
    }
    let status = || archive.ctl(&["backup", "status"], &[]);
    succeeds(status());
    assert_eq!(archive.histories()[0]["complete"], true);
    let file = archive.files("changes").remove(2);
    fs::write(&file, "").unwrap();
    assert_contains(&fails(status()), &[file.to_str().unwrap(), "is empty"]);
    fs::remove_file(file).unwrap();
    assert_contains(&fails(status()), &["a file is missing after revision 4 "]);
    assert_eq!(archive.histories()[0]["complete"], false);
    fs::remove_file(archive.files("snapshot").remove(0)).unwrap();
    assert_contains(&fails(status()), &["has no snapshot"]);
}

#[test]
fn status_fails_if_a_snapshot_backup_is_empty() {
    let place = directory();
    let file = place.path().join("backup-20261220T020000Z-r1234.db");
    let status = || Archive::at(place.path()).ctl(&["backup", "status"], &[]);
    fs::write(&file, "status reads only the listing").unwrap();
    succeeds(status());
    fs::write(&file, "").unwrap();
    assert_contains(&fails(status()), &[file.to_str().unwrap(), "is empty"]);
}

#[test]
fn a_snapshot_backup_does_not_count_as_a_history() {
    let place = directory();
    fs::write(place.path().join("backup-20261220T020000Z-r1234.db"), "-").unwrap();
    for command in ["status", "verify"] {
        let check = Archive::at(place.path()).ctl(&["backup", command], &["--history=any"]);
        assert_contains(&fails(check), &["contains no continuous backup"]);
    }
}

#[test]
fn keep_spares_another_cluster_with_the_same_id() {
    if !has_programs() {
        return;
    }
    let (place, small, large) = (directory(), launch().start(), launch().start());
    let (archive, store) = (Archive::at(place.path()), Store::new(&large));
    let back_up = |server| succeeds(reevectl([server], &["backup", "--keep=2", &archive.place]));
    back_up(&small);
    for _ in 0..3 {
        store.put("key", "value");
        back_up(&large);
    }
    let status = succeeds(archive.ctl(&["backup", "status"], &["--max-age=1h"]));
    assert_contains(
        &status,
        &["-r1.db", "-r3.db", "-r4.db", "are of 2 clusters"],
    );
    assert_eq!(archive.files("db").len(), 3);
}
