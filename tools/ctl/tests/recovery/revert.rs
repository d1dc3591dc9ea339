//! `reevectl history --prefix` finds a mistake, and `reevectl undo --revisions` reverts only that.

use crate::archive::archived_server;
use crate::cluster::{LONG_TTL, Store, launch};
use crate::tools::{
    Archive, TIMEOUT, assert_contains, directory, fails, has_programs, now, output_of, reevectl,
    succeeds,
};
use crate::twin::relay::{Direction, Relay};
use crate::undo::printed_command;
use reeve_testing::command::Running;
use reeve_testing::server::{Log, Server};
use reeve_testing::{etcdctl, process};
use rustix::process::Signal;
use serde_json::Value;
use std::io::Write as _;
use std::process::{Command, Stdio};

fn ctl(server: &Server, line: &str) -> Command {
    reevectl([server], &Vec::from_iter(line.split_whitespace()))
}

fn fill(store: &Store, keys: usize) -> i64 {
    for numbers in Vec::from_iter(0..keys).chunks(128) {
        store.write(
            numbers
                .iter()
                .map(|number| (format!("app/{number:04}"), Some(("old", 0)))),
        );
    }
    store.revision()
}

/// Deletes the keys, after which another team rewrites one and creates one. Returns the revision of the delete.
fn make_mistake(store: &Store) -> i64 {
    store.delete_prefix("app/");
    let revision = store.revision();
    store.put("app/0002", "theirs");
    store.put("app/new", "theirs");
    revision
}

/// The contents after the mistake has been reverted.
fn reverted(keys: usize) -> Vec<String> {
    let mut contents = Vec::from_iter((0..keys).map(|number| format!("app/{number:04}=old")));
    contents[2] = "app/0002=theirs".to_owned();
    contents.push("app/new=theirs".to_owned());
    contents
}

fn lines_of(mut history: Command) -> Vec<Value> {
    let output = output_of(history.args(["--prefix", "-w", "json"]));
    assert_eq!(output.code, Some(0), "{output:?}");
    let lines = output.stdout.lines();
    lines
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[test]
fn the_story_of_the_guide_brings_back_a_prefix_and_keeps_later_work() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (server, store, _archiver) = archived_server(&archive, &[]);
    fill(&store, 300);
    let mistake = make_mistake(&store).to_string();
    let before = store.contents();

    let guide = include_str!("../../../../docs/operating/undo.md");
    let commands = guide
        .lines()
        .filter_map(|line| line.strip_prefix("$ reevectl "));
    let commands = commands.map(|line| line.replace("1042", &mistake));
    let [find, revert, ..] = &Vec::from_iter(commands)[..] else {
        panic!("the guide lacks its commands");
    };
    let from = format!("--from={}", archive.place);
    for source in ["", &from] {
        archive.wait_for(store.revision());
        let listing = succeeds(ctl(&server, &format!("{find} {source}")));
        let line = listing
            .lines()
            .rfind(|line| line.contains("300 deleted"))
            .unwrap();
        assert!(
            line.ends_with(&format!("app/0000 .. app/0299  {mistake}")),
            "{listing}"
        );
        assert!(
            line.starts_with("20")
                && listing.contains("may combine")
                && listing.contains("300 created"),
            "{listing}"
        );
    }

    let output = succeeds(ctl(&server, &format!("{revert} --yes")));
    assert_contains(
        &output,
        &[
            "keep    app/0002: written again",
            "299 to create",
            "an unknown user",
        ],
    );
    assert_eq!(store.contents(), reverted(300));

    store.put("app/0005", "theirs");
    let output = succeeds(printed_command(&server, &output, "To undo this undo: "));
    assert_contains(
        &output,
        &["keep    app/0005", "298 to delete", "may be several"],
    );
    assert_eq!(
        store.contents(),
        [&before[0], "app/0005=theirs", &before[1]]
    );
}

#[test]
fn a_mistake_in_a_busy_prefix_can_be_singled_out() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    fill(&store, 300);
    let churn = || {
        store.put("app/job", "");
        store.delete_prefix("app/job");
    };
    store.put("app/0150-token", "secret");
    churn();
    let mistake = store.write((0..128).map(|number| (format!("app/{:04}", 100 + number), None)));
    store.delete_prefix("app/0150-token");
    churn();
    store.put("app/0050", "new");
    store.put("app/0050-new", "new");

    let lines = lines_of(ctl(&server, "history app/"));
    let line = lines
        .iter()
        .find(|line| line["revisions"].as_str() == Some(&mistake.to_string()));
    assert!(line.is_some_and(|line| line["deleted"] == 128), "{lines:?}");

    let open = format!("history app/ --revisions={}-{}", mistake + 1, mistake + 3);
    let lines = lines_of(ctl(&server, &open));
    let keys = Value::from_iter(lines.iter().map(|line| line["lowest_key"].clone()));
    assert_eq!(
        keys,
        serde_json::json!(["app/job", "app/job", "app/0150-token"])
    );

    let undo = format!("undo app/ --revisions={mistake}-{}", store.revision());
    let listed = [
        "create  app/0100\n",
        "create  app/0150-token\n",
        "change  app/0050:",
        "delete  app/0050-new:",
        "and 81 more",
    ];
    assert_contains(&fails(ctl(&server, &undo)), &listed);
}

#[test]
fn the_cases_that_the_console_shares_pass() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let cases: Value = serde_json::from_str(include_str!("../undo_cases.json")).unwrap();
    for case in cases["plans"].as_array().unwrap() {
        store.delete_prefix("c/");
        let (live, ended) = (store.grant(LONG_TTL), store.grant(LONG_TTL));
        let play = |entry: &Value| {
            store.write(entry.as_object().unwrap().iter().map(|(key, state)| {
                let lease = if state[1] == "live" { live } else { ended };
                let leased = state[0].as_str().map(|value| (value, lease));
                (
                    format!("c/{key}"),
                    state.as_str().map(|value| (value, 0)).or(leased),
                )
            }))
        };
        let revisions = Vec::from_iter(case["history"].as_array().unwrap().iter().map(play));
        store.revoke(ended);

        let revision = |entry: &Value| revisions[entry.as_u64().unwrap() as usize].to_string();
        let flag = match case["revert"].as_array() {
            Some(entries) => format!(
                "--revisions={}",
                Vec::from_iter(entries.iter().map(revision)).join(",")
            ),
            None => format!("--to-revision={}", revision(&case["rewind"])),
        };
        let output = succeeds(ctl(&server, &format!("undo c/ --yes {flag}")));

        let after = case["after"].as_object().unwrap().iter();
        let after = after.map(|(key, value)| format!("c/{key}={}", value.as_str().unwrap()));
        assert_eq!(store.contents(), Vec::from_iter(after), "{}", case["name"]);
        let kept = output
            .lines()
            .filter_map(|line| line.strip_prefix("  keep    c/")?.split(':').next());
        assert_eq!(kept.collect::<Value>(), case["kept"], "{}", case["name"]);
    }
}

#[test]
fn a_rewind_begins_with_the_values_that_it_destroys() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let good = fill(&store, 300);
    make_mistake(&store);
    store.put("/registry/secrets/shop/token", "confidential");

    let output = fails(ctl(
        &server,
        &format!("undo app/ /registry/ --to-revision={good}"),
    ));
    let lines = Vec::from_iter(output.lines().skip(2));
    assert_contains(
        lines[0],
        &["delete  /registry/secrets/shop/token: now 12 bytes"],
    );
    assert_contains(
        lines[1],
        &[
            "delete  app/new: now \"theirs\", written in revision",
            " at 20",
        ],
    );
    assert_contains(lines[2], &["change  app/0002: now \"theirs\""]);
    assert_contains(&output, &["This destroys 3 values", "and 249 more"]);
    assert_contains(&succeeds(ctl(&server, "history app/new")), &[" at 20"]);
}

#[test]
fn writes_during_the_preview_survive_an_undo_and_the_undo_of_that() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    for is_rewind in [true, false] {
        let good = fill(&store, 3);
        store.delete_prefix("app/");
        let flag = match is_rewind {
            true => format!("--to-revision={good}"),
            false => format!("--revisions={}", good + 1),
        };
        let mut undo = ctl(&server, &format!("undo app/ {flag}"));
        let mut undo = undo
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdout = Log::read(undo.stdout.take().unwrap());
        assert!(stdout.wait(TIMEOUT, |lines| lines.concat().contains("3 to create")));

        store.put("app/0001", "theirs");
        store.put("app/0002", "short-lived");
        store.delete_prefix("app/0002");
        undo.stdin.take().unwrap().write_all(b"y\n").unwrap();
        assert!(!etcdctl::wait(&mut undo, TIMEOUT).unwrap().success());
        assert_eq!(store.contents().len(), if is_rewind { 3 } else { 2 });

        succeeds(printed_command(
            &server,
            &stdout.finished(),
            "To undo this undo: ",
        ));
        assert_eq!(store.contents(), ["app/0001=theirs"]);
    }
}

#[test]
fn a_key_that_is_created_and_deleted_during_a_revert_stays_deleted() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    // Each value has its own transaction, and the first one is held in the relay.
    let value = "x".repeat(300_000);
    for (short_lived, left, code) in [
        (&["app/0", "app/2"][..], &["app/1"][..], 1),
        (&["app/unrelated"], &["app/0", "app/1", "app/2"], 0),
    ] {
        store.write((0..3).map(|number| (format!("app/{number}"), Some((value.as_str(), 0)))));
        store.delete_prefix("app/");

        let relay = Relay::start(server.endpoint(), Direction::Requests);
        let mut undo = reevectl(
            [],
            &["undo", "app/", "--yes", "--endpoints", &relay.address],
        );
        undo.arg(format!("--revisions={}", store.revision()));
        let mut undo = Running::start(&mut undo);

        undo.next_stdout_line(|line| line.contains("resume it with"));
        reeve_testing::wait_until!(TIMEOUT, relay.has_paused(), "the first write");
        for key in short_lived {
            store.put(key, "theirs");
            store.delete_prefix(key);
        }
        relay.resume();

        let output = undo.finish(TIMEOUT);
        let keys = Vec::from_iter(store.range(0).kvs.into_iter().map(|kv| kv.key));
        assert_eq!(keys, left, "{output:?}");
        assert_eq!(output.code, Some(code), "{output:?}");
        assert_contains(&output.stdout, &[&format!("Restored {} key", left.len())]);
        succeeds(printed_command(
            &server,
            &output.stdout,
            "To undo this undo: ",
        ));
        assert_eq!(store.contents(), [""; 0]);
    }
}

#[test]
fn an_interrupted_revert_prints_its_revisions_and_is_resumed() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    // Each of Kubernetes' keys has its own transaction, which leaves time for the signal.
    for chunk in 0..16 {
        store.write((0..128).map(|key| {
            (
                format!("/registry/as/{chunk:02}-{key:03}"),
                Some(("old", 0)),
            )
        }));
    }
    store.delete_prefix("/registry/");
    let mistake = store.revision();

    let mut undo = ctl(
        &server,
        &format!("undo /registry/ --yes --revisions={mistake}"),
    );
    let mut undo = undo.stdout(Stdio::piped()).spawn().unwrap();
    let stdout = Log::read(undo.stdout.take().unwrap());
    reeve_testing::wait_until!(TIMEOUT, store.revision() > mistake + 1, "the first writes");
    process::signal(undo.id(), Signal::INT);
    etcdctl::wait(&mut undo, TIMEOUT).unwrap();
    let (output, last) = (stdout.finished(), store.revision());
    assert_contains(&output, &[&format!("--revisions={}-{last} ", mistake + 1)]);

    store.delete_prefix("/registry/as/00-000");
    succeeds(printed_command(&server, &output, "resume it with: "));
    assert_eq!(store.contents().len(), 2047);
    assert_eq!(store.revision(), mistake + 2049);
}

#[test]
fn a_line_has_one_user_whose_name_only_root_and_that_user_see() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let good = fill(&store, 4);
    for line in [
        "user add root:secret",
        "user grant-role root root",
        "role add app",
        "role grant-permission app readwrite app/ --prefix",
        "user add ann:secret",
        "user grant-role ann app",
        "auth enable",
    ] {
        succeeds(ctl(&server, line));
    }
    let as_user = |user: &str, line: &str| ctl(&server, &format!("--user={user}:secret {line}"));
    succeeds(as_user("ann", "del app/0000"));
    succeeds(as_user("root", "del app/0001"));

    let users = |user| {
        Value::from_iter(
            lines_of(as_user(user, "history app/"))
                .iter()
                .map(|line| line["user"].clone()),
        )
    };
    assert_eq!(users("root"), serde_json::json!(["root", "ann", null]));
    assert_eq!(users("ann"), serde_json::json!([null, "ann", null]));
    let output = succeeds(as_user(
        "ann",
        &format!("undo app/ --yes --revisions={}", good + 1),
    ));
    assert_contains(&output, &["written by ann", "Restored 1 key"]);
}

#[test]
fn a_revert_refuses_revisions_that_the_cluster_lacks() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let good = fill(&store, 3);
    let mistake = make_mistake(&store);
    let undo = |set: &str| ctl(&server, &format!("undo app/ --dry-run --revisions={set}"));
    assert_contains(&fails(undo("2-99")), &["revision 99 does not exist yet"]);
    assert_contains(&fails(undo("5-3")), &["neither a revision nor a range"]);

    store.compact(good);
    let folder = directory();
    let file = folder.path().join("revisions");
    std::fs::write(&file, format!("{mistake}\n")).unwrap();
    assert_contains(
        &succeeds(undo(&format!("@{}", file.display()))),
        &["2 to create"],
    );
    let oldest = lines_of(ctl(&server, "history app/")).pop().unwrap();
    assert_eq!(oldest["revisions"], mistake.to_string());

    store.compact(mistake);
    assert_contains(&fails(undo(&mistake.to_string())), &["compacted", "--from"]);
    assert_contains(
        &succeeds(ctl(&server, "history app/ --prefix")),
        &["have been compacted"],
    );
}

#[test]
fn snapshot_backups_from_before_and_after_a_mistake_revert_it() {
    if !has_programs() {
        return;
    }
    for has_mistake in [false, true] {
        let (server, place) = (launch().start(), directory());
        let (store, backups) = (Store::new(&server), Archive::at(place.path()));
        let back_up = || succeeds(reevectl([&server], &["backup", &backups.place]));
        fill(&store, 5);
        back_up();
        let mistake = make_mistake(&store);
        if has_mistake {
            back_up();
            let lines = lines_of(reevectl([], &["history", "app/", "--from", &backups.place]));
            assert_eq!(
                (&lines[1]["deleted"], &lines[1]["revisions"]),
                (&5.into(), &mistake.to_string().into())
            );
        }
        store.compact(store.revision());
        store.put("app/0004", "short-lived");
        store.delete_prefix("app/0004");

        let undo = format!(
            "undo app/ --yes --revisions={mistake} --from={}",
            backups.place
        );
        let output = succeeds(ctl(&server, &undo));
        assert_contains(
            &output,
            &["keep    app/0002", "keep    app/0004: deleted later"],
        );
        assert_eq!(output.contains("Gap: "), !has_mistake, "{output}");
        assert_eq!(store.contents(), reverted(4));
    }
}

#[test]
fn an_archive_that_ends_before_a_mistake_reverts_it() {
    if !has_programs() {
        return;
    }
    for is_compacted in [false, true] {
        let place = directory();
        let archive = Archive::at(place.path());
        let (server, store, archiver) = archived_server(&archive, &[]);
        archive.wait_for(fill(&store, 5));
        archiver.stop();
        store.put("app/0000", "unarchived");
        let mistake = make_mistake(&store);
        if is_compacted {
            store.compact(store.revision());
        }

        let undo = format!("undo app/ --revisions={mistake} --from={}", archive.place);
        let output = succeeds(ctl(&server, &format!("{undo} --yes")));
        assert_eq!(output.contains("Gap: "), is_compacted, "{output}");
        let mut expected = reverted(5);
        if !is_compacted {
            expected[0] = "app/0000=unarchived".to_owned();
        }
        assert_eq!(store.contents(), expected);
        succeeds(printed_command(&server, &output, "resume it with: "));

        // The archive's values must not come back while the destination has newer ones.
        succeeds(reevectl([&server], &["backup", &archive.place]));
        let refusal = fails(ctl(&server, &format!("{undo} --dry-run")));
        assert_contains(&refusal, &["is not in the archive"]);
    }
}

#[test]
fn history_finds_a_mistake_that_only_an_earlier_snapshot_backup_has() {
    if !has_programs() {
        return;
    }
    let (server, place) = (launch().start(), directory());
    let (store, backups) = (Store::new(&server), Archive::at(place.path()));
    let back_up = || succeeds(reevectl([&server], &["backup", &backups.place]));
    let list = || reevectl([], &["history", "app/", "--from", &backups.place]);
    fill(&store, 5);
    let mistake = make_mistake(&store);
    back_up();
    store.put("other", "");
    store.compact(mistake + 1);
    back_up();
    let lost = store.put("app/lost", "");
    store.compact(lost);
    let latest = store.put("app/latest", "");
    back_up();

    let lines = lines_of(list());
    let counts = |line: &Value| serde_json::json!([line["created"], line["deleted"]]);
    let expected = serde_json::json!([[1, 0], [2, 0], [0, 5], [5, 0]]);
    assert_eq!(Value::from_iter(lines.iter().map(counts)), expected);
    assert_eq!(lines[0]["revisions"], latest.to_string());
    assert_eq!(lines[2]["revisions"], mistake.to_string());
    let gap = format!("no backup has the changes of revisions {lost} to {lost}");
    assert_contains(&output_of(list().arg("--prefix")).stderr, &[&gap]);
}

#[test]
fn a_large_revert_reports_its_progress_without_a_terminal() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    for (keys, is_large) in [(300, false), (1280, true)] {
        let mistake = fill(&store, keys) + 1;
        store.delete_prefix("app/");
        let undo = format!("undo app/ --yes --revisions={mistake}");
        let output = succeeds(ctl(&server, &undo));
        assert_eq!(output.contains("Restoring: 256 of "), is_large, "{output}");
    }
}

#[test]
fn a_preview_takes_no_more_memory_than_its_bound_counts() {
    // What `undo` counts for a deleted key of 9 bytes with a value of 3.
    const COUNTED_BYTES: u64 = 890;
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let peak_bytes = |keys| {
        let mistake = fill(&store, keys) + 1;
        store.delete_prefix("app/");
        let mut undo = ctl(&server, &format!("undo app/ --revisions={mistake}"));
        let undo = undo.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut undo = undo.spawn().unwrap();
        let stdout = Log::read(undo.stdout.take().unwrap());
        assert!(stdout.wait(TIMEOUT, |lines| lines.concat().contains("0 unchanged")));

        let peak_bytes = process::peak_resident_bytes(undo.id());
        drop(undo.stdin.take());
        etcdctl::wait(&mut undo, TIMEOUT).unwrap();
        peak_bytes
    };

    let (small, large) = (peak_bytes(1000), peak_bytes(31_000));
    let bytes_per_key = (large - small) / 30_000;
    assert!(bytes_per_key <= COUNTED_BYTES, "{bytes_per_key}");
}

#[test]
fn a_rewind_reads_a_snapshot_backup_of_its_own_cluster() {
    if !has_programs() {
        return;
    }
    let (server, other, place) = (launch().start(), launch().start(), directory());
    let (store, backups) = (Store::new(&server), Archive::at(place.path()));
    let good = fill(&store, 3);
    let expected = store.contents();
    succeeds(reevectl([&server], &["backup", &backups.place]));
    let (folder, file) = (&backups.place, backups.files("db").remove(0));
    let file = file.display();

    for flags in [
        format!("--from={file}"),
        format!("--from={file} --to-revision={good}"),
        format!("--from={folder} --to-revision={good}"),
        format!("--from={folder} --to-time={}", now()),
    ] {
        store.compact(make_mistake(&store));
        succeeds(ctl(&server, &format!("undo app/ --yes {flags}")));
        assert_eq!(store.contents(), expected, "{flags}");

        let undo = format!("undo app/ --yes {flags}");
        let refusal = fails(ctl(&other, &undo));
        assert_contains(&refusal, &["of another cluster"]);
        let history = refusal.split_whitespace().last().unwrap();
        succeeds(ctl(&other, &format!("{undo} {history}")));
        assert_eq!(Store::new(&other).contents(), expected, "{flags}");
    }

    let later = format!("undo app/ --from={folder} --to-revision={}", good + 1);
    assert_contains(
        &fails(ctl(&server, &later)),
        &[&format!("pass --to-revision={good}")],
    );
}
