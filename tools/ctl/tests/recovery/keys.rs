//! Changes of the encryption keys, forced snapshots, and restores that leave nothing behind.

use crate::archive::archived_server;
use crate::cluster::{Store, launch};
use crate::tools::{
    Archive, Archiver, TIMEOUT, assert_contains, directory, fails, has_programs, output_of,
    reevectl, reeveutl, succeeds, wait_until,
};
use age::secrecy::ExposeSecret as _;
use reeve_testing::{etcdctl, process};
use rustix::process::Signal;
use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;

/// The `--encrypt-to` and `--identity` flags of a new key.
#[allow(deprecated, reason = "age-keygen generates X25519 keys by default")]
fn key_flags(path: &Path) -> (String, String) {
    let key = age::x25519::Identity::generate();
    fs::write(path, key.to_string().expose_secret()).unwrap();
    (
        format!("--encrypt-to={}", key.to_public()),
        format!("--identity={}", path.display()),
    )
}

#[test]
fn a_new_key_takes_a_snapshot_and_restores_alone() {
    if !has_programs() {
        return;
    }
    let (place, keys) = (directory(), directory());
    let archive = Archive::at(place.path());
    let (server, store, archiver) = archived_server(&archive, &[]);
    archiver.stop();
    // The cluster is idle during the last change, so both snapshots have the same position.
    for (name, writes) in [("first", true), ("second", false), ("third", false)] {
        let (recipient, identity) = key_flags(&keys.path().join(name));
        let archiver = Archiver::start([&server], &archive, &[&recipient]);
        archiver.wait_for_output("Snapshot stored");
        if writes {
            store.put("key", name);
        }
        archiver.stop();
        assert_eq!(
            Store::new(&archive.restore(&[&identity]).0).state(),
            store.state()
        );
    }
    assert_eq!(archive.histories().len(), 1);
    // As if the archivers had been killed before their first snapshot.
    for file in archive.files("snapshot") {
        if String::from_utf8_lossy(&fs::read(&file).unwrap()).contains("age-encryption") {
            fs::remove_file(file).unwrap();
        }
    }
    let unencrypted = reevectl([&server], &["backup", "--continuous", &archive.place]);
    assert_contains(&fails(unencrypted), &["pass --encrypt-to"]);
}

#[test]
fn a_killed_snapshot_backup_leaves_no_plaintext() {
    if !has_programs() {
        return;
    }
    let (place, keys, server) = (directory(), directory(), launch().start());
    let (recipient, _) = key_flags(&keys.path().join("key"));
    let place_text = place.path().to_str().unwrap();
    fs::write(
        place.path().join(".reeve-backup.part"),
        "an earlier attempt",
    )
    .unwrap();
    let backup = reevectl([&server], &["backup", &recipient, place_text]);
    // The limit on the size of files ends the process during the download.
    let mut limited = std::process::Command::new("sh");
    limited.args(["-c", r#"ulimit -c 0; ulimit -f 8; exec "$0" "$@""#]);
    let status = limited
        .arg(backup.get_program())
        .args(backup.get_args())
        .status()
        .unwrap();
    assert_eq!(status.signal(), Some(Signal::XFSZ.as_raw()));
    for entry in fs::read_dir(place.path()).unwrap().flatten() {
        assert_eq!(entry.metadata().unwrap().len(), 0, "{entry:?}");
    }
}

#[test]
fn a_snapshot_can_be_forced() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (server, store, archiver) = archived_server(&archive, &[]);
    let revision = store.put("key", "1");
    archiver.signal(Signal::USR1);
    archiver.wait_for_output(&format!("Snapshot stored: revision {revision} "));
    archiver.stop();
    let revision = store.put("key", "2");
    let archiver = Archiver::start([&server], &archive, &["--snapshot-now"]);
    archiver.wait_for_output(&format!("Snapshot stored: revision {revision} "));
}

#[test]
fn neither_a_dry_run_nor_a_terminated_restore_leaves_data() {
    if !has_programs() {
        return;
    }
    let (place, output) = (directory(), directory());
    let archive = Archive::at(place.path());
    let (_server, store, archiver) = archived_server(&archive, &[]);
    store.put("key", "confidential");
    archiver.stop();
    let count = |path: &Path| fs::read_dir(path).map_or(0, Iterator::count);
    let launch = launch();
    let mut dry_run = archive.restore_command(&launch, &["--dry-run"]);
    dry_run.env("TMPDIR", output.path());
    assert_contains(&succeeds(dry_run), &["would restore revision 2 "]);
    assert_eq!(count(launch.folder()) + count(output.path()), 0);

    // The restore stops at its first report, because its standard error is a full socket.
    let snapshot = format!("--output-snapshot={}/out.db", output.path().display());
    for (mut command, directory) in [
        (archive.restore_command(&launch, &[]), launch.folder()),
        (
            reeveutl(&["snapshot", "restore", &archive.place, &snapshot]),
            output.path(),
        ),
    ] {
        let (_reader, mut writer) = std::os::unix::net::UnixStream::pair().unwrap();
        writer.set_nonblocking(true).unwrap();
        while std::io::Write::write(&mut writer, &[0]).is_ok() {}
        writer.set_nonblocking(false).unwrap();
        let mut restore = command
            .stderr(std::os::fd::OwnedFd::from(writer))
            .spawn()
            .unwrap();
        wait_until("the restore to begin", || count(directory) > 0);
        process::signal(restore.id(), Signal::TERM);
        let status = etcdctl::wait(&mut restore, TIMEOUT).unwrap();
        assert_eq!((status.code(), count(directory)), (Some(143), 0));
    }
}

#[test]
fn a_killed_restore_does_not_become_an_empty_cluster() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (_server, store, archiver) = archived_server(&archive, &[]);
    store.put("key", "value");
    archiver.stop();
    let launch = launch();
    succeeds(archive.restore_command(&launch, &[]));
    let warning = output_of(&mut archive.restore_command(&launch, &["--dry-run"])).stderr;
    assert_contains(&warning, &["the restore itself would fail", "not empty"]);

    let member = launch.folder().join("member");
    fs::rename(&member, member.with_extension("restoring")).unwrap();
    let exit = launch.clone().run_until_exit();
    assert_eq!(exit.code, Some(1), "{}", exit.stderr);
    assert_contains(&exit.stderr, &["is an incomplete restore"]);
    succeeds(archive.restore_command(&launch, &[]));
    assert_eq!(Store::new(&launch.start()).contents(), ["key=value"]);
}
