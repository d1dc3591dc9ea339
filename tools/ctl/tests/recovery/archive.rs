//! Continuous backups in a directory, and restores from them.

use crate::cluster::{LONG_TTL, Store, launch};
use crate::tools::{
    Archive, Archiver, assert_contains, directory, fails, has_programs, now, output_of, reevectl,
    reeveutl, succeeds, wait_until,
};
use age::secrecy::ExposeSecret as _;
use reeve_api::etcdserverpb::{self as pb, kv_methods, request_op::Request};
use reeve_testing::programs::Oracle;
use reeve_testing::server::{Launch, Server};
use rustix::process::Signal;
use std::fs;
use std::path::Path;

/// A server whose archive already has a snapshot.
pub fn archived_server(archive: &Archive, args: &[&str]) -> (Server, Store, Archiver) {
    let server = launch().start();
    let archiver = Archiver::start([&server], archive, args);
    archiver.wait_for_output("Snapshot stored");
    let store = Store::new(&server);
    (server, store, archiver)
}

#[test]
fn a_restore_stops_at_a_time_or_a_revision() {
    if !has_programs() {
        return;
    }
    let (before, place) = (now(), directory());
    let archive = Archive::at(place.path());
    let (_server, store, archiver) = archived_server(&archive, &[]);
    store.put_leased("app/a", "1", store.grant(LONG_TTL));
    // The server compresses this value.
    store.put("app/b", &"large ".repeat(1000));
    let (state, time) = (store.state(), now());
    store.delete_prefix("app/");
    store.put("other", "2");
    archiver.stop();

    let (restored, output) = archive.restore(&["--to-time", &time]);
    assert_contains(
        &output,
        &[&format!("--to-time is {time}"), "restored revision 3 "],
    );
    assert_eq!(Store::new(&restored).state(), state);
    assert_eq!(
        Store::new(&archive.restore(&["--to-revision=3"]).0).state(),
        state
    );
    assert_eq!(Store::new(&archive.restore(&[]).0).state(), store.state());
    for flag in [
        format!("--to-time={before}"),
        format!("--to-time={}", now()),
        "--to-revision=6".to_owned(),
    ] {
        assert_contains(
            &archive.refusal(&[&flag]),
            &[
                "is not in the archive. Available: revision 1 at",
                "to revision 5 at",
            ],
        );
    }

    let Some(oracle) = Oracle::find("a restored snapshot for etcd") else {
        return;
    };
    let (file, etcd) = (place.path().join("out.db"), Launch::program(oracle.etcd()));
    succeeds(reeveutl(&[
        "snapshot",
        "restore",
        &archive.place,
        "--to-revision=3",
        "--output-snapshot",
        file.to_str().unwrap(),
    ]));
    let mut etcdutl = std::process::Command::new(oracle.etcdutl());
    etcdutl.args(Archive::at(&file).restore_command(&etcd, &[]).get_args());
    succeeds(etcdutl);
    assert_eq!(Store::new(&etcd.start()).state(), state);
}

#[test]
fn a_revision_that_takes_several_turns_and_watch_responses_is_archived_whole() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (_server, store, archiver) = archived_server(&archive, &[]);
    let run = |requests: Vec<Request>| {
        let success = requests
            .into_iter()
            .map(|request| pb::RequestOp {
                request: Some(request),
            })
            .collect();
        store.call::<()>(
            kv_methods::TXN,
            &pb::TxnRequest {
                success,
                ..Default::default()
            },
        );
    };
    for batch in 0..48 {
        let put = |number| pb::PutRequest {
            key: format!("big/{batch}/{number:0500}").into(),
            ..Default::default()
        };
        run((0..128).map(put).map(Request::RequestPut).collect());
    }
    let delete = pb::DeleteRangeRequest {
        key: "big/".into(),
        range_end: "big0".into(),
        prev_kv: false,
    };
    let put = pb::PutRequest {
        key: "last".into(),
        ..Default::default()
    };
    run(vec![
        Request::RequestDeleteRange(delete),
        Request::RequestPut(put),
    ]);
    store.put("after", "1");
    archiver.stop();
    assert_eq!(archive.histories().len(), 1);
    assert_eq!(Store::new(&archive.restore(&[]).0).state(), store.state());
}

#[test]
fn a_bad_file_is_named_with_the_last_point_that_can_be_restored() {
    if !has_programs() {
        return;
    }
    let archive = Archive::at(&sample());
    let changes = archive.files("changes");
    let name = changes[2].file_name().unwrap().to_str().unwrap();
    let (bytes, following) = (
        fs::read(&changes[2]).unwrap(),
        changes[3].file_name().unwrap().to_str().unwrap(),
    );
    let altered = |offset: usize| {
        let mut bytes = bytes.clone();
        bytes[offset] ^= 2;
        Some(bytes)
    };
    for (replacement, named, problem) in [
        (
            Some(bytes[..bytes.len() - 1].to_vec()),
            name,
            "is truncated",
        ),
        (Some(Vec::new()), name, "is truncated"),
        (altered(bytes.len() / 2), name, "SHA-256 mismatch"),
        (altered(8), name, "format version 3"),
        (
            Some(fs::read(&changes[3]).unwrap()),
            name,
            "belongs to another archive",
        ),
        (
            Some(b"some other file of the same name".to_vec()),
            name,
            "is corrupt",
        ),
        (None, following, "is missing before"),
    ] {
        let place = copy_of(&archive);
        let (copy, path) = (Archive::at(place.path()), place.path().join(name));
        replacement
            .map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes))
            .unwrap();
        let expected = [
            named,
            problem,
            "The last point that can be restored is revision 4 ",
        ];
        assert_contains(&copy.refusal(&[]), &expected);
        assert_contains(&fails(copy.ctl(&["backup", "verify"], &[])), &expected);
        assert_contains(&fails(copy.ctl(&["audit"], &[])), &[named, problem]);
        if named == following {
            assert_contains(
                &copy.restore(&["--to-revision=4"]).1,
                &["restored revision 4 "],
            );
        }
    }
    let place = copy_of(&archive);
    let copy = Archive::at(place.path());
    let snapshot = copy.files("snapshot").remove(0);
    fs::write(&snapshot, &fs::read(&snapshot).unwrap()[..100]).unwrap();
    assert_contains(
        &copy.refusal(&[]),
        &[snapshot.to_str().unwrap(), "is truncated"],
    );
    fs::remove_file(snapshot).unwrap();
    assert_contains(&copy.refusal(&[]), &["has no snapshot"]);
    assert_contains(
        &Archive::at(directory().path()).refusal(&[]),
        &["contains no continuous backup"],
    );
}

#[test]
fn an_archive_is_not_the_latest_state_if_a_snapshot_backup_is_newer() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (server, store, archiver) = archived_server(&archive, &[]);
    archiver.stop();
    let back_up = || succeeds(reevectl([&server], &["backup", &archive.place]));
    let dry_run = |args: &[&str]| {
        reeveutl(&[&["snapshot", "restore", "--dry-run", &archive.place], args].concat())
    };
    // The names of backups have whole seconds.
    std::thread::sleep(std::time::Duration::from_secs(1));
    store.put("key", "value");
    back_up();
    let refusal = fails(dry_run(&[]));
    assert_contains(&refusal, &["-r2.db is newer"]);
    assert_contains(
        &fails(archive.ctl(&["backup", "verify"], &[])),
        &["-r2.db is newer"],
    );
    let history = refusal.split_whitespace().last().unwrap();
    assert_contains(
        &succeeds(dry_run(&[history])),
        &["would restore revision 1 "],
    );
}

#[test]
fn a_later_snapshot_backup_is_newer_whatever_its_revision() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (_server, store, archiver) = archived_server(&archive, &[]);
    assert_eq!(store.put("key", "value"), 2);
    archiver.stop();
    for revision in [1, 2] {
        let name = format!("backup-21000101T000000Z-r{revision}.db");
        fs::write(place.path().join(&name), "only the name is read").unwrap();
        assert_contains(&archive.refusal(&[]), &[&format!("{name} is newer")]);
        fs::remove_file(place.path().join(name)).unwrap();
    }
}

#[test]
fn a_snapshot_backup_with_a_higher_revision_is_newer_whatever_its_time() {
    if !has_programs() || crate::fake_clock::library().is_none() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (server, store, archiver) = archived_server(&archive, &[]);
    archiver.stop();
    assert_eq!(store.put("key", "value"), 2);
    let mut clock = crate::fake_clock::Clock::new();
    clock.step(-3600);
    let mut backup = reevectl([&server], &["backup", &archive.place]);
    backup.envs(clock.environment());
    succeeds(backup);
    assert_contains(&archive.refusal(&[]), &["-r2.db is newer"]);
}

#[test]
fn a_revision_needs_the_history_if_another_cluster_has_a_snapshot_backup() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (mut server, store, archiver) = archived_server(&archive, &[]);
    archive.wait_for(store.put("key", "first"));
    archiver.stop();
    let restored = |args: &[&str]| Store::new(&archive.restore(args).0).contents();
    succeeds(reevectl([&server], &["backup", &archive.place]));
    assert_eq!(restored(&["--to-revision=2"]), ["key=first"]);

    server.kill();
    fs::remove_dir_all(server.data_dir()).unwrap();
    server.restart();
    let store = Store::new(&server);
    store.put("key", "second");
    store.put("key", "third");
    succeeds(reevectl([&server], &["backup", &archive.place]));
    let refusal = archive.refusal(&["--to-revision=2"]);
    assert_contains(&refusal, &["more than one cluster", "revision 3 at"]);
    let history = &format!("--history={}", archive.history_ids()[0]);
    assert_eq!(restored(&["--to-revision=2", history]), ["key=first"]);
}

/// An archive in format 1, which every later release must read.
fn sample() -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recovery/format-1")
}

pub fn copy_of(archive: &Archive) -> tempfile::TempDir {
    let place = directory();
    for path in [archive.files("changes"), archive.files("snapshot")].concat() {
        fs::copy(&path, place.path().join(path.file_name().unwrap())).unwrap();
    }
    place
}

#[test]
fn format_1_stays_readable() {
    if !has_programs() {
        return;
    }
    let archive = Archive::at(&sample());
    succeeds(archive.ctl(&["backup", "verify"], &[]));
    let (server, _) = archive.restore(&[]);
    let (store, large) = (Store::new(&server), "large ".repeat(200));
    assert_eq!(
        store.contents(),
        [
            "app/a=3".to_owned(),
            format!("app/large={large}"),
            "app/leased=1".to_owned()
        ]
    );
    let state = store.state();
    assert_eq!(
        (state.revision, state.is_auth_enabled, state.leases.len()),
        (8, true, 1)
    );
    assert_eq!(state.users["ann"], ["app"]);
    assert_eq!(state.roles["app"][0].key, "app/");
}

#[test]
fn audit_reports_that_the_archive_has_stopped() {
    let archive = Archive::at(&sample());
    for args in [&[][..], &["--since=10s"]] {
        let output = succeeds(archive.ctl(&["audit"], args));
        assert_contains(&output, &["the archive ends at 2026-12-30T04:04:12.674Z"]);
    }
}

#[test]
fn the_audit_trail_has_times_and_users_but_no_secrets() {
    let archive = Archive::at(&sample());
    let lines = |args: &[&str]| -> Vec<serde_json::Value> {
        let output = succeeds(archive.ctl(&["audit", "-w", "json"], args));
        output
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok())
            .collect()
    };
    let all = lines(&[]);
    let actions: Vec<&str> = all
        .iter()
        .map(|line| line["action"].as_str().unwrap())
        .collect();
    for action in [
        "create",
        "update",
        "delete",
        "lease-grant",
        "lease-revoke",
        "compact",
        "user-add",
        "role-grant-permission",
        "auth-enable",
    ] {
        assert!(actions.contains(&action), "{action}: {actions:?}");
    }
    assert!(all.iter().all(|line| line.get("value").is_none()));
    let [first, last] = &lines(&["app/a", "--values"])[..] else {
        panic!("expected two changes of app/a");
    };
    assert_eq!(
        [
            &first["user"],
            &first["value"],
            &last["user"],
            &last["value"]
        ],
        ["", "2", "ann", "3"]
    );
    let time = last["time"].as_str().unwrap();
    assert_eq!(lines(&["--since", time, "--until", time]).len(), 1);
    let table = succeeds(archive.ctl(&["audit"], &["--values"]));
    assert_contains(&table, &["ann           update        app/a value=3"]);
    assert!(!table.contains("$2"), "{table}");
}

#[test]
fn a_restored_cluster_with_the_same_id_starts_a_new_history() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (mut server, store, archiver) = archived_server(&archive, &[]);
    store.put("key", "common");
    archive.wait_for(store.put("key", "first"));
    drop(archiver);
    server.kill();
    fs::remove_dir_all(server.data_dir()).unwrap();
    succeeds(archive.restore_command(&server.launch(), &["--to-revision=2"]));
    server.restart();
    // The new cluster passes the old one's index and revision before the archiver sees it.
    let store = Store::new(&server);
    let revisions: Vec<i64> = (0..10).map(|_| store.put("key", "second")).collect();
    let archiver = Archiver::start([&server], &archive, &[]);
    archiver.wait_for_output("Snapshot stored");
    archiver.stop();

    let ids = archive.history_ids();
    assert_eq!(ids.len(), 2);
    assert_eq!(
        ids[0].split('-').nth(1),
        ids[1].split('-').nth(1),
        "the cluster IDs must be equal"
    );
    assert_eq!(revisions[0], 3);
    // Both clusters had revision 3, although only the first one archived it.
    assert_contains(
        &archive.refusal(&["--to-revision=3"]),
        &["select one with --history", &ids[0], &ids[1]],
    );
    let (restored, _) = archive.restore(&["--to-revision=3", "--history", &ids[0]]);
    assert_eq!(Store::new(&restored).contents(), ["key=first"]);
    let (restored, _) = archive.restore(&[]);
    assert_eq!(Store::new(&restored).state(), store.state());
}

/// Waits until `doctor` prints `text`, and returns its report.
fn await_doctor(server: &Server, text: &str) -> String {
    let mut report = String::new();
    wait_until(text, || {
        report = output_of(&mut reevectl([server], &["doctor"])).stdout;
        report.contains(text)
    });
    report
}

#[test]
fn doctor_shows_a_lagging_archiver_as_a_backup() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (server, store, archiver) = archived_server(&archive, &[]);
    archive.wait_for(store.put("key", "archived"));

    archiver.signal(Signal::STOP);
    wait_until("a lagging stream", || {
        store.put("key", &"x".repeat(1_000_000));
        server.metric("reeve_lagging_watch_streams") == 1
    });
    let report = await_doctor(&server, "the continuous backup lags");
    assert!(
        !report.contains("a watcher") && !report.contains("has a gap"),
        "{report}"
    );
    assert_contains(
        &succeeds(reevectl([&server], &["client", "list"])),
        &["(backup)"],
    );

    archiver.signal(Signal::CONT);
    wait_until("the archiver to catch up", || {
        server.metric("reeve_backup_lagging_watch_streams") == 0
    });
}

#[test]
fn a_compaction_while_the_archiver_is_down_leaves_a_gap() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (server, store, archiver) = archived_server(&archive, &[]);
    archive.wait_for(store.put("key", "archived"));
    drop(archiver);
    store.put("key", "lost");
    let time = now();
    store.put("key", "lost too");
    store.compact(store.put("key", "in the snapshot"));
    let archiver = Archiver::start([&server], &archive, &[]);
    archiver.wait_for_output("Snapshot stored");
    assert_contains(&archiver.output(), &["ends with revision 2 ", "compacted"]);
    await_doctor(&server, "the continuous backup has a gap");
    assert_contains(
        &succeeds(archive.ctl(&["backup", "status"], &[])),
        &["gap from"],
    );
    assert_contains(
        &succeeds(archive.ctl(&["audit"], &[])),
        &["does not cover the time from"],
    );
    // A runbook that names the first history must not get its older state.
    let (_, output) = archive.restore(&["--history", &archive.history_ids()[0]]);
    assert_contains(&output, &["restored revision 5 "]);
    for flag in [format!("--to-time={time}"), "--to-revision=3".to_owned()] {
        assert_contains(
            &archive.refusal(&[&flag]),
            &[
                "is not in the archive",
                "to revision 2 at",
                "; revision 5 at",
            ],
        );
    }
}

#[test]
fn a_restarted_archiver_replaces_a_corrupt_snapshot() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (server, _store, archiver) = archived_server(&archive, &[]);
    archiver.stop();
    let snapshot = &archive.files("snapshot")[0];
    fs::write(snapshot, &fs::read(snapshot).unwrap()[..100]).unwrap();
    let archiver = Archiver::start([&server], &archive, &[]);
    archiver.wait_for_output("Snapshot stored");
    archiver.stop();
    archive.restore(&[]);
}

#[test]
fn a_dangling_link_is_not_the_end_of_an_archive() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (_server, store, archiver) = archived_server(&archive, &[]);
    store.put("key", "value");
    archiver.stop();
    for file in archive.files("changes") {
        fs::remove_file(&file).unwrap();
        std::os::unix::fs::symlink("unmounted", &file).unwrap();
    }
    assert_contains(&archive.refusal(&[]), &[".changes"]);
    fails(archive.ctl(&["backup", "verify"], &[]));
}

#[test]
fn audit_reports_a_missing_first_file_and_undo_another_cluster() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (_server, store, archiver) = archived_server(&archive, &[]);
    archive.wait_for(store.put("key", "first"));
    store.put("key", "second");
    archiver.stop();

    let other = launch().argument("--initial-cluster-token=other").start();
    let undo = [
        "undo",
        "key",
        "--yes",
        "--to-revision=2",
        "--from",
        &archive.place,
    ];
    assert_contains(
        &fails(reevectl([&other], &undo)),
        &["another cluster", "--history="],
    );

    let warning = "does not cover the time from";
    assert!(!succeeds(archive.ctl(&["audit"], &[])).contains(warning));
    for file in archive.files("changes").iter().rev().skip(1) {
        fs::remove_file(file).unwrap();
    }
    assert_contains(&succeeds(archive.ctl(&["audit"], &[])), &[warning]);
}

#[test]
fn two_archivers_share_a_history_and_old_files_expire() {
    if !has_programs() {
        return;
    }
    let (place, server) = (directory(), launch().start());
    let (archive, store) = (Archive::at(place.path()), Store::new(&server));
    let start = || Archiver::start([&server], &archive, &["--every=1s", "--retention=2s"]);
    let (first, second) = (start(), start());
    wait_until("the first revisions to expire", || {
        store.put("key", &now());
        let histories = archive.histories();
        histories.len() == 1
            && histories[0]["restorable"][0]["first"]["revision"].as_i64() > Some(5)
    });
    drop(first);
    store.put("key", "last");
    second.stop();
    succeeds(archive.ctl(&["backup", "verify"], &[]));
    assert_eq!(Store::new(&archive.restore(&[]).0).state(), store.state());
}

#[test]
#[allow(deprecated, reason = "age-keygen generates X25519 keys by default")]
fn encrypted_backups_need_their_key() {
    if !has_programs() {
        return;
    }
    let (place, keys) = (directory(), directory());
    let [(recipient, identity), (_, other)] = ["own", "other"].map(|name| {
        let (key, path) = (age::x25519::Identity::generate(), keys.path().join(name));
        fs::write(
            &path,
            format!("# a comment\n{}\n", key.to_string().expose_secret()),
        )
        .unwrap();
        (
            format!("--encrypt-to={}", key.to_public()),
            format!("--identity={}", path.display()),
        )
    });
    let archive = Archive::at(place.path());
    let (server, store, archiver) = archived_server(&archive, &[&recipient]);
    store.put("key", "confidential");
    archiver.stop();
    let unencrypted = reevectl([&server], &["backup", "--continuous", &archive.place]);
    assert_contains(&fails(unencrypted), &["pass --encrypt-to"]);
    succeeds(reevectl([&server], &["backup", &recipient, &archive.place]));
    for path in ["changes", "snapshot", "db"]
        .map(|extension| archive.files(extension))
        .concat()
    {
        assert!(!String::from_utf8_lossy(&fs::read(path).unwrap()).contains("confidential"));
    }
    for source in [archive.clone(), Archive::at(&archive.files("db")[0])] {
        assert_contains(
            &source.refusal(&[]),
            &[&source.place, "pass the private key with --identity"],
        );
        assert_contains(
            &source.refusal(&[&other]),
            &[&source.place, "encrypted to another key"],
        );
        assert_eq!(
            Store::new(&source.restore(&[&other, &identity]).0).state(),
            store.state()
        );
    }
    assert_eq!(
        succeeds(archive.ctl(&["backup", "verify"], &[&identity]))
            .matches("ok: ")
            .count(),
        2
    );
    assert_contains(
        &fails(archive.ctl(&["backup", "verify"], &[&other])),
        &["2 problems"],
    );
}

#[test]
fn unusable_settings_end_the_archiver() {
    let place = directory();
    let archive = Archive::at(place.path());
    for (flag, error) in [
        ("--keep=3", "use --retention"),
        ("--flush-interval=1ms", "between 100ms and 10s"),
        ("--encrypt-to=key", "expected an age public key"),
    ] {
        assert_contains(
            &fails(archive.ctl(&["backup", "--continuous"], &[flag])),
            &[error],
        );
    }
    if let Some(oracle) = Oracle::find("continuous backup of etcd") {
        let etcd = Launch::program(oracle.etcd()).start_serving();
        let output = fails(reevectl(
            [&etcd],
            &["backup", "--continuous", &archive.place],
        ));
        assert_contains(&output, &["does not support continuous backup"]);

        // With a member down, the refusal is not final, but it is reported.
        let mut down = Launch::program(oracle.etcd()).spawn();
        down.kill();
        let args = ["backup", "--continuous", &archive.place];
        Archiver::spawn(reevectl([&etcd, &down], &args))
            .wait_for_output("does not support continuous backup");
    }
}
