//! `reevectl undo`.

use crate::archive::archived_server;
use crate::cluster::{LONG_TTL, Store, launch};
use crate::fake_clock::{Clock, library};
use crate::tools::{
    Archive, Archiver, TIMEOUT, assert_contains, directory, fails, has_programs, now, output_of,
    reevectl, succeeds, wait_until,
};
use reeve_testing::etcdctl;
use reeve_testing::programs::built_program;
use reeve_testing::server::{Log, Server};
use std::io::Write as _;
use std::process::{Command, Stdio};

/// The command that follows `label` in an undo's output.
pub fn printed_command(server: &Server, output: &str, label: &str) -> Command {
    let line = output
        .lines()
        .find_map(|line| line.split_once(label))
        .unwrap()
        .1;
    let args: Vec<&str> = line.split(' ').skip(1).chain(["--yes"]).collect();
    reevectl([server], &args)
}

#[test]
fn an_undo_puts_back_a_prefix_and_can_be_undone() {
    if !has_programs() {
        return;
    }
    // The limit is below the size of undo's batches.
    let server = launch().argument("--max-txn-ops=8").start();
    let store = Store::new(&server);
    for number in 0..20 {
        store.put(&format!("app/deleted/{number}"), "1");
    }
    store.put("app/changed", "1");
    store.put("app/same", "1");
    let (mut expected, time) = (store.contents(), now());
    store.delete_prefix("app/deleted/");
    store.put("app/changed", "2");
    store.put("app/new", "2");
    store.put("other", "2");
    let mistake = store.contents();

    let undo = |flags: &[&str]| {
        reevectl(
            [&server],
            &[&["undo", "app/", "--to-time", &time], flags].concat(),
        )
    };
    assert_contains(
        &succeeds(undo(&["--dry-run"])),
        &[
            "delete  app/new",
            "20 to create, 1 to change, 1 to delete, 1 unchanged",
        ],
    );
    assert_contains(&fails(undo(&[])), &["Nothing was changed"]);
    assert_eq!(store.contents(), mistake);
    let output = succeeds(undo(&["--yes"]));
    expected.push("other=2".to_owned());
    assert_eq!(store.contents(), expected);
    succeeds(printed_command(&server, &output, "To undo this undo: "));
    assert_eq!(store.contents(), mistake);
    assert_contains(
        &fails(reevectl([&server], &["undo", "app/", "--to-time=1d"])),
        &["know the revisions only since"],
    );
}

#[test]
fn a_key_that_changes_after_the_preview_is_left_alone_also_when_resuming() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    store.put("app/a", "old");
    let revision = store.put("app/b", "old").to_string();
    store.delete_prefix("app/");
    let mut undo = reevectl([&server], &["undo", "app/", "--to-revision", &revision]);
    let mut process = undo
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let stdout = Log::read(process.stdout.take().unwrap());
    assert!(
        stdout.wait(TIMEOUT, |lines| lines.concat().contains("2 to create")),
        "timed out"
    );
    store.put("app/b", "new");
    process.stdin.take().unwrap().write_all(b"y\n").unwrap();
    assert!(!etcdctl::wait(&mut process, TIMEOUT).unwrap().success());
    let output = stdout.finished();
    assert_contains(
        &output,
        &[
            "skipped app/b: it changed after the preview",
            "Restored 1 key",
        ],
    );
    assert_eq!(store.contents(), ["app/a=old", "app/b=new"]);

    let state = store.state();
    assert_contains(
        &fails(printed_command(&server, &output, "resume it with: ")),
        &["skipped app/b", "Restored 1 key"],
    );
    assert_eq!(store.state(), state);
}

#[test]
fn keys_of_an_ended_lease_are_skipped_unless_detached() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let (alive, ended) = (store.grant(LONG_TTL), store.grant(LONG_TTL));
    store.put_leased("app/alive", "1", alive);
    let revision = store.put_leased("app/ended", "1", ended).to_string();
    store.delete_prefix("app/");
    store.revoke(ended);
    let undo = |flag| {
        succeeds(reevectl(
            [&server],
            &[
                "undo",
                "app/",
                "--yes",
                "--live-leases=restore",
                "--to-revision",
                &revision,
                flag,
            ],
        ))
    };
    let leases = || {
        store
            .range(0)
            .kvs
            .iter()
            .map(|kv| kv.lease)
            .collect::<Vec<_>>()
    };
    assert_contains(
        &undo("--expired-leases=skip"),
        &["Skipping 1 key whose lease has ended"],
    );
    assert_eq!(leases(), [alive]);
    assert_contains(
        &undo("--expired-leases=detach"),
        &["Restoring 1 key without a lease"],
    );
    assert_eq!(leases(), [alive, 0]);
}

#[test]
fn a_held_lock_stays_held_and_a_released_one_stays_released() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let revision = store
        .put_leased("lock/first", "", store.grant(LONG_TTL))
        .to_string();
    store.delete_prefix("lock/first");
    store.put_leased("lock/second", "", store.grant(LONG_TTL));
    let undo = reevectl(
        [&server],
        &["undo", "lock/", "--yes", "--to-revision", &revision],
    );
    assert_contains(
        &succeeds(undo),
        &[
            "lock/second: it has a live lease",
            "Skipping 2 keys with a live lease",
            "Warning: not restoring 2 keys",
        ],
    );
    assert_eq!(store.contents(), ["lock/second="]);
}

#[test]
fn a_key_that_cannot_be_written_does_not_stop_the_others() {
    if !has_programs() {
        return;
    }
    let server = launch().argument("--max-request-bytes=10000").start();
    let store = Store::new(&server);
    // This fits in a put, but not in a transaction, which has the key three times.
    let large = format!("app/b{}", "b".repeat(5000));
    let revision = ["app/a", &large, "app/c"].map(|key| store.put(key, "1"))[2].to_string();
    store.delete_prefix("app/");
    let undo = reevectl(
        [&server],
        &["undo", "app/", "--yes", "--to-revision", &revision],
    );
    assert_contains(
        &fails(undo),
        &["request is too large", "left 1 key unchanged"],
    );
    assert_eq!(store.contents(), ["app/a=1", "app/c=1"]);
}

#[test]
fn a_proxy_does_not_hide_that_a_backup_is_of_another_cluster() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (staging, store, archiver) = archived_server(&archive, &[]);
    store.put("key", "staging");
    archiver.stop();
    // The cluster ID follows from the advertised peer URLs, so this cluster has the same one.
    let membership = staging.launch().cluster_config();
    let production = launch().membership(membership).start();
    let store = Store::new(&production);
    store.put("key", "production");
    let address = format!("127.0.0.1:{}", reeve_testing::ports::free());
    let mut proxy = Command::new(built_program("reeve").unwrap());
    proxy.args(["grpc-proxy", "start", "--listen-addr", &address]);
    proxy.args(["--endpoints", &production.endpoint()]);
    let _proxy = Archiver::spawn(proxy);
    let through_proxy = |args: &[&str]| reevectl([], &[&["--endpoints", &address], args].concat());
    wait_until("the proxy", || {
        output_of(&mut through_proxy(&["get", "key"])).code == Some(0)
    });
    let undo = [
        "undo",
        "key",
        "--yes",
        "--to-revision=2",
        "--from",
        &archive.place,
    ];
    let refusal = fails(through_proxy(&undo));
    assert_contains(
        &refusal,
        &["cannot check that the backup is of this cluster"],
    );
    assert_eq!(store.contents(), ["key=production"]);
    let history = refusal.split_whitespace().last().unwrap();
    succeeds(through_proxy(&[&undo[..], &[history]].concat()));
    assert_eq!(store.contents(), ["key=staging"]);
}

#[test]
fn audit_escapes_control_characters_in_json() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (_server, store, _archiver) = archived_server(&archive, &[]);
    archive.wait_for(store.put("a\u{9b}b", "\u{7f}\u{202e}"));
    let output = succeeds(archive.ctl(&["audit", "-w", "json"], &["--values"]));
    assert_contains(&output, &[r#""a\u009bb""#, r#""\u007f\u202e""#]);
}

#[test]
fn audit_separates_the_changes_of_two_clusters() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    // The second cluster has the higher revision, so waiting for that revision waits for its changes.
    for (writes, is_mixed) in [(1, false), (2, true)] {
        let (_server, store, _archiver) = archived_server(&archive, &[]);
        let revision = (0..writes).map(|_| store.put("key", "value")).max();
        let last = format!(" {}  -  ", revision.unwrap());
        let audit = || succeeds(archive.ctl(&["audit"], &[]));
        wait_until("the last change", || audit().contains(&last));
        let output = audit();
        assert_eq!(output.contains("several clusters"), is_mixed, "{output}");
        assert_eq!(output.contains("can hide a gap"), is_mixed, "{output}");
        assert_eq!(output.contains("Changes of history"), is_mixed, "{output}");
    }
}

#[test]
fn a_time_is_refused_if_the_two_clocks_select_different_revisions() {
    if library().is_none() || !has_programs() {
        return;
    }
    let mut clock = Clock::new();
    clock.set_offset(3600);
    let server = clock.attach(launch()).start();
    let store = Store::new(&server);
    let old = store.put("key", "old");
    std::thread::sleep(std::time::Duration::from_millis(100));
    let time = now();
    std::thread::sleep(std::time::Duration::from_millis(100));
    store.put("key", "new");
    let undo = reevectl([&server], &["undo", "key", "--dry-run", "--to-time", &time]);
    let choice = format!("Select --to-revision={old} by this host's clock");
    assert_contains(&fails(undo), &["3600s ahead of this host's", &choice]);
}

#[test]
fn a_namespace_comes_back_before_and_after_a_compaction() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (server, store, _archiver) = archived_server(&archive, &[]);
    let objects = [
        "deployments/shop/web",
        "example.com/widgets/shop/one",
        "services/specs/shop/web",
    ];
    store.put("/registry/namespaces/shop", r#"{"metadata":{}}"#);
    for key in objects
        .iter()
        .chain(&["secrets/shop-2/token", "example.com/shop/cluster-scoped"])
    {
        store.put(&format!("/registry/{key}"), "intact");
    }
    let undo = |flags: &[&str]| {
        reevectl(
            [&server],
            &[&["undo", "--kubernetes-namespace=shop", "--yes"], flags].concat(),
        )
    };
    assert_contains(&fails(undo(&[])), &["found no deletion of namespace shop"]);
    for is_compacted in [false, true] {
        store.put(
            "/registry/namespaces/shop",
            r#"{"metadata":{"deletionTimestamp":"2026-01-01T00:00:00Z"}}"#,
        );
        store.put("/registry/secrets/shop-2/token", "intact");
        let mut expected = store.contents();
        for key in objects.map(|key| format!("/registry/{key}")) {
            store.put(&key, "terminating");
            store.delete_prefix(&key);
        }
        let during = now();
        store.delete_prefix("/registry/namespaces/shop");
        if is_compacted {
            let revision = store.put("/registry/secrets/shop-2/token", "intact");
            archive.wait_for(revision);
            store.compact(revision);
            assert_contains(&fails(undo(&[])), &["use --from"]);
            assert_contains(
                &succeeds(undo(&[
                    "--from",
                    &archive.place,
                    "--to-time",
                    &during,
                    "--dry-run",
                ])),
                &["4 to create"],
            );
            let stale = copy_of(&archive.place).expect("failed to copy the archive");
            succeeds(undo(&["--from", &archive.place]));
            let again = undo(&["--from", &stale.path().to_string_lossy()]);
            assert_contains(&fails(again), &["exists again", "may lack later ones"]);
        } else {
            succeeds(undo(&[]));
        }
        expected[3] = r#"/registry/namespaces/shop={\"metadata\":{}}"#.to_owned();
        assert_eq!(store.contents(), expected);
        assert_contains(
            &fails(undo(&["--from", &archive.place, "--to-revision=99"])),
            &["is not in the archive"],
        );
    }
}

#[test]
fn a_stopped_archive_is_not_trusted_to_have_the_last_deletion_of_a_namespace() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (server, store, archiver) = archived_server(&archive, &[]);
    let create_and_delete = |value: &str| {
        store.put("/registry/namespaces/shop", r#"{"metadata":{}}"#);
        let revision = store.put("/registry/secrets/shop/token", value);
        store.delete_prefix("/registry/");
        revision
    };
    let undo = |flags: &[&str]| {
        let args = [
            "undo",
            "--kubernetes-namespace=shop",
            "--dry-run",
            "--from",
            &archive.place,
        ];
        reevectl([&server], &[&args[..], flags].concat())
    };
    let flag = format!("--to-revision={}", create_and_delete("old"));
    archiver.stop();
    store.put("other", "value");
    assert_contains(&succeeds(undo(&[])), &["2 to create"]);

    create_and_delete("new");
    assert_contains(&fails(undo(&[])), &["deleted again", &flag]);
    store.compact(store.put("other", "value"));
    assert_contains(&fails(undo(&[])), &["deleted again", &flag]);
    assert_contains(&succeeds(undo(&[&flag])), &["2 to create"]);
    let histories = archive.histories();
    let own = ["--history", histories[0]["history"].as_str().unwrap()];
    assert_contains(&fails(undo(&own)), &["deleted again", &flag]);
}

#[test]
fn a_stopped_archive_is_not_trusted_after_a_terminating_namespace_was_revived() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (server, store, archiver) = archived_server(&archive, &[]);
    let key = "/registry/namespaces/shop";
    let terminating = r#"{"metadata":{"deletionTimestamp":"2026-01-01T00:00:00Z"}}"#;
    let from = format!("--from={}", archive.place);
    let args = ["undo", "--kubernetes-namespace=shop", "--dry-run", &from];
    store.put(key, r#"{"metadata":{}}"#);
    store.put(key, terminating);
    archiver.stop();
    store.put(key, terminating);
    assert_contains(&succeeds(reevectl([&server], &args)), &["1 to change"]);

    store.put(key, r#"{"metadata":{}}"#);
    store.delete_prefix(key);
    assert_contains(&fails(reevectl([&server], &args)), &["deleted again"]);
}

#[test]
fn the_final_delete_of_an_encrypted_namespace_is_not_the_start_of_its_deletion() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    store.put("/registry/namespaces/shop", "k8s:enc:aescbc:v1:key:");
    store.compact(store.put("other", "value"));
    store.delete_prefix("/registry/");
    let args = ["undo", "--kubernetes-namespace=shop", "--dry-run"];
    assert_contains(&fails(reevectl([&server], &args)), &["encrypted at rest"]);
    let time = format!("--to-time={}", now());
    let args = ["undo", "--kubernetes-namespace=shop", "--dry-run", &time];
    assert_contains(&fails(reevectl([&server], &args)), &["encrypted at rest"]);
}

/// A copy of an archive. Its archiver may rename files meanwhile, so the copy is repeated until it succeeds.
fn copy_of(place: &str) -> Option<tempfile::TempDir> {
    (0..10).find_map(|_| {
        let folder = tempfile::tempdir().ok()?;
        let status = std::process::Command::new("cp")
            .arg("-rT")
            .arg(place)
            .arg(folder.path())
            .status();
        status.ok()?.success().then_some(folder)
    })
}

#[test]
fn an_undo_that_cannot_be_resumed_after_a_compaction_names_the_remedy() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (server, store, _archiver) = archived_server(&archive, &[]);
    let revision = store.put("app/a", "old").to_string();
    archive.wait_for(store.put("app/a", "mistake"));
    let args = [
        "undo",
        "app/",
        "--yes",
        "--to-revision",
        &revision,
        "--from",
        &archive.place,
    ];
    let output = succeeds(reevectl([&server], &args));
    store.compact(store.put("app/a", "mistake"));
    let output = fails(printed_command(&server, &output, "resume it with: "));
    succeeds(printed_command(&server, &output, "check its preview: "));
    assert_eq!(store.contents(), ["app/a=old"]);
}

#[test]
fn the_commands_of_the_guide_work() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (server, store, _archiver) = archived_server(&archive, &[]);
    let guide = include_str!("../../../../docs/operating/undo.md");
    let lines = guide
        .lines()
        .map(|line| line.trim_start_matches([' ', '$']));
    let commands: Vec<&str> = lines
        .filter_map(|line| line.strip_prefix("reevectl "))
        .collect();
    // `revert.rs` runs the commands that name revisions or list them.
    let is_own = |line: &&str| !line.starts_with("history") && !line.contains("--revisions");
    let commands = Vec::from_iter(commands.into_iter().filter(is_own));
    assert_eq!(commands.len(), 4);
    for line in commands {
        store.put("app/config", "good");
        store.put("/registry/namespaces/shop", r#"{"metadata":{}}"#);
        let (expected, time) = (store.contents(), format!("--to-time={}", now()));
        store.delete_prefix(if line.contains("app/") {
            "app/"
        } else {
            "/registry/"
        });
        archive.wait_for(store.range(0).header.unwrap().revision);
        let line = line.replace("/var/backups/reeve", &archive.place);
        let words = line.split_whitespace().take_while(|word| *word != "#");
        let words = words.map(|word| {
            if word.starts_with("--to-time") {
                &time
            } else {
                word
            }
        });
        let mut command = reevectl([&server], &words.collect::<Vec<_>>());
        if line.starts_with("audit") {
            assert_contains(&succeeds(command), &["REVISION", "delete", "app/config"]);
        } else {
            command.arg("--yes");
            succeeds(command);
            assert_eq!(store.contents(), expected, "{line}");
        }
    }
}
