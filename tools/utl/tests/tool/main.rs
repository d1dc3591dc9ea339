//! Compares `reeveutl` with etcdutl, and tests that Reeve and etcd can read each other's files.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::print_stdout,
    unreachable_pub
)]

mod cluster;
mod dump;
mod killed;
mod restored;
mod running;
mod servers;
mod versions;

use reeve_bbolt::{FileWriter, schema};
use servers::{Oracle, Program, Server, reeveutl};
use std::path::Path;

/// Creates every kind of state that is migrated. Authentication stays disabled.
fn populate(server: &Server) {
    for command in [
        "put a 1",
        "put a 2",
        "put b 1",
        "put c 1",
        "del b",
        "del c",
        "compaction 6",
        "put a 3",
        "put b 2",
        "user add root --new-user-password=root",
        "user grant-role root root",
        "role add reader",
        "role grant-permission reader read many --prefix",
        "user add app --new-user-password=app",
        "user grant-role app reader",
    ] {
        server.ctl(command);
    }
    let granted = server.ctl("lease grant 5000");
    let lease = granted.split(' ').nth(1).unwrap();
    server.ctl(&format!("put --lease={lease} leased 1"));
}

/// The migrated state, as etcdctl prints it.
fn contents(server: &Server) -> Vec<String> {
    let lease = server.ctl("lease list");
    let lease = lease.lines().nth(1).unwrap().to_owned();
    let granted = server.ctl(&format!("lease timetolive {lease} --keys"));
    let (granted, keys) = granted.split_once(", remaining").unwrap();
    let keys = keys.split_once("attached").unwrap().1;
    let mut found = vec![format!("{granted} {keys}")];
    for command in [
        "get a --from-key -w fields",
        "get a --rev=8 -w fields",
        "endpoint hashkv --rev=10 -w fields",
        "user get app --detail",
        "role get reader",
        "user list",
    ] {
        let response = server.ctl(command);
        // Filter out the lines that describe the member rather than the data.
        let is_own = |line: &&str| {
            let own = [
                "\"ClusterID\"",
                "\"MemberID\"",
                "\"RaftTerm\"",
                "\"Endpoint\"",
            ];
            !own.iter().any(|name| line.starts_with(name))
        };
        found.push(
            response
                .lines()
                .filter(is_own)
                .collect::<Vec<_>>()
                .join("\n"),
        );
    }
    found
}

/// Compares both tools' output for one file in every format.
fn compare_tools(oracle: &Oracle, file: &Path) {
    let file = file.to_str().unwrap();
    for command in [&["snapshot", "status", file][..], &["hashkv", file]] {
        for format in ["simple", "fields", "json", "table", "protobuf", "yaml"] {
            let mut arguments = command.to_vec();
            // The last occurrence of a flag wins.
            arguments.extend(["-w", "fields", "-w", format]);
            let (theirs, own) = (oracle.utl(&arguments), reeveutl(&arguments));
            assert_eq!(theirs.stdout, own.stdout, "{arguments:?}");
            if format != "yaml" {
                assert_eq!(theirs.code, own.code, "{arguments:?}: {}", own.stderr);
            }
        }
    }
    for arguments in [
        &["hashkv", "--rev=8", file][..],
        &["hashkv", "--rev=3", file],
        &["hashkv", "--rev=99", file],
        &["snapshot", "status", "missing"],
        &["snapshot", "restore", "missing"],
        &["snapshot", "restore", file, "--bump-revision=5"],
        &["snapshot", "status"],
        &["snapshot", "status", file, file],
        &["snapshot", "restore"],
        &["snapshot"],
    ] {
        let (theirs, own) = (oracle.utl(arguments), reeveutl(arguments));
        assert_eq!(
            theirs.code, own.code,
            "{arguments:?}: {} {}",
            theirs.stderr, own.stderr
        );
        if own.code == Some(0) && arguments.len() > 1 {
            assert_eq!(theirs.stdout, own.stdout, "{arguments:?}");
        }
    }
}

#[test]
fn restore_and_migrate_preserve_etcds_state() {
    let Some(oracle) = Oracle::find() else { return };
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let text = |name: &str| path(name).display().to_string();
    let mut etcd = Server::start(&oracle, Program::Etcd, &path("etcd"));
    populate(&etcd);
    let expected = contents(&etcd);
    etcd.ctl(&format!("snapshot save {}", text("snapshot")));
    // etcdutl modifies the file that it hashes.
    std::fs::copy(path("snapshot"), path("copy")).unwrap();
    compare_tools(&oracle, &path("copy"));

    // Restore from the snapshot.
    let peer = servers::free_url();
    let restore = |name: &str, more: &[&str]| {
        let flags = [
            format!("--data-dir={}", text(name)),
            format!("--initial-cluster=default={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
        ];
        let mut arguments = vec!["snapshot", "restore"];
        let snapshot = text("snapshot");
        arguments.push(&snapshot);
        arguments.extend(flags.iter().map(String::as_str));
        arguments.extend(more);
        reeveutl(&arguments)
    };
    let restored = restore("restored", &["--bump-revision=0"]);
    assert_eq!(restored.code, Some(0), "{}", restored.stderr);
    let rerun = restore("restored", &[]);
    assert!(rerun.stderr.contains("not empty"), "{}", rerun.stderr);
    let mut reeve = Server::start(&oracle, Program::Reeve, &path("restored"));
    assert_eq!(contents(&reeve), expected);
    reeve.ctl("put after 1");
    let later = contents(&reeve);
    let locked = reeveutl(&["verify", &format!("--data-dir={}", text("restored"))]);
    assert!(locked.stderr.contains("running"), "{}", locked.stderr);
    reeve.process.terminate();

    // Verify and defragment the stopped member's files.
    let data = format!("--data-dir={}", text("restored"));
    for command in ["verify", "defrag", "verify"] {
        let response = reeveutl(&[command, &data]);
        assert_eq!(response.code, Some(0), "{command}: {}", response.stderr);
    }
    let mut reeve = Server::start(&oracle, Program::Reeve, &path("restored"));
    assert_eq!(reeve.ctl("get after --print-value-only"), "1\n");
    assert_eq!(contents(&reeve), later);
    reeve.process.terminate();

    // Restore with a revision higher than any that clients have seen.
    let bumped = restore("bumped", &["--bump-revision-exactly=1000"]);
    assert_eq!(bumped.code, Some(0), "{}", bumped.stderr);
    let reeve = Server::start(&oracle, Program::Reeve, &path("bumped"));
    let response = reeve.ctl("get a -w fields");
    assert!(response.contains("\"Revision\" : 1010"), "{response}");
    assert!(reeve.fails("get a --rev=9").contains("has been compacted"));
    drop(reeve);

    // Migrate from the stopped etcd's directory, which is left unchanged.
    let flags = [
        format!("--from={}", text("etcd")),
        format!("--data-dir={}", text("migrated")),
    ];
    let arguments = ["migrate", &flags[0], &flags[1]];
    let running = reeveutl(&arguments);
    assert!(
        running.stderr.contains("etcd is running"),
        "{}",
        running.stderr
    );
    etcd.process.terminate();
    let migrated = reeveutl(&arguments);
    assert_eq!(migrated.code, Some(0), "{}", migrated.stderr);
    let reeve = Server::start(&oracle, Program::Reeve, &path("migrated"));
    assert_eq!(contents(&reeve), expected);
}

/// The smallest valid etcd snapshot.
fn empty_snapshot() -> Vec<u8> {
    let mut measuring = FileWriter::measuring();
    measuring.bucket(schema::KEY).unwrap();
    let mut writer = FileWriter::writing(measuring.finish().unwrap());
    writer.bucket(schema::KEY).unwrap();
    writer.finish().unwrap();
    writer.take()
}

#[test]
fn the_wal_directory_can_be_anywhere() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("db");
    std::fs::write(&file, empty_snapshot()).unwrap();
    // The first path is etcd's default WAL location.
    for (data, log) in [
        ("a", "a/member/wal"),
        ("b", "b/member"),
        ("c", "c/wal"),
        ("d", "log"),
    ] {
        let path = |name: &str| directory.path().join(name).display().to_string();
        let directory_flags = [
            format!("--data-dir={}", path(data)),
            format!("--wal-dir={}", path(log)),
        ];
        let snapshot = file.to_str().unwrap();
        let restore = ["snapshot", "restore", snapshot, "--skip-hash-check"];
        for command in [&restore[..], &["verify"]] {
            let arguments = command.iter().copied();
            let arguments: Vec<&str> = arguments
                .chain(directory_flags.iter().map(String::as_str))
                .collect();
            let response = reeveutl(&arguments);
            assert_eq!(response.code, Some(0), "{arguments:?}: {}", response.stderr);
        }
    }
}

#[test]
fn verify_reports_a_meta_page_that_it_replaces() {
    let directory = tempfile::tempdir().unwrap();
    let (file, data) = (directory.path().join("db"), directory.path().join("data"));
    std::fs::write(&file, empty_snapshot()).unwrap();
    let (file, flag) = (
        file.to_str().unwrap(),
        format!("--data-dir={}", data.display()),
    );
    let restored = reeveutl(&["snapshot", "restore", file, "--skip-hash-check", &flag]);
    assert_eq!(restored.code, Some(0), "{}", restored.stderr);
    let warns = || {
        let response = reeveutl(&["verify", &flag]);
        assert_eq!(response.code, Some(0), "{}", response.stderr);
        response.stdout.contains("unreadable meta page")
    };
    assert!(!warns());

    let pages = data.join("member/snap/db");
    let mut bytes = std::fs::read(&pages).unwrap();
    bytes[reeve_engine::pages::PAGE_BYTES + 100] ^= 1;
    std::fs::write(&pages, bytes).unwrap();
    assert!(warns());
    assert!(!warns());
}

/// etcd's end-to-end tests, and scripts, search the output for these phrases.
#[test]
fn messages_contain_etcdutls_phrases() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("snapshot");
    std::fs::write(&file, [empty_snapshot(), vec![0; 32]].concat()).unwrap();
    let file = file.to_str().unwrap();
    let data = format!("--data-dir={}", directory.path().join("data").display());
    for (command, code, phrase) in [
        (
            &["snapshot", "restore", file][..],
            1,
            "Error: expected sha256 0000",
        ),
        (
            &["snapshot", "restore", file, "--skip-hash-check"],
            0,
            "added member 8e9e05c52164694d",
        ),
        (&["defrag"], 0, "finished defragmenting directory"),
        (
            &["migrate", "--target-version=abc"],
            128,
            "Error: wrong target version format",
        ),
        (
            &["migrate", "--target-version=3.6.0"],
            128,
            "Error: wrong target version format",
        ),
        (&["migrate", "--target-version=3.6"], 0, "Nothing to do"),
    ] {
        let response = reeveutl(&[command, &[&data]].concat());
        let output = response.stdout + &response.stderr;
        assert_eq!(response.code, Some(code), "{command:?}: {output}");
        assert!(output.contains(phrase), "{command:?}: {output}");
    }
}

/// The import runs while the hash is verified. It succeeds for the first file, and fails for the second.
#[test]
fn a_wrong_hash_is_reported_and_leaves_nothing() {
    let mut writer = FileWriter::measuring();
    writer.bucket(schema::META).unwrap();
    let mut writer = FileWriter::writing(writer.finish().unwrap());
    writer.bucket(schema::META).unwrap();
    writer.finish().unwrap();
    for database in [empty_snapshot(), writer.take()] {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name).display().to_string();
        let (file, data) = (path("snapshot"), path("data"));
        std::fs::write(&file, [database, vec![0; 32]].concat()).unwrap();
        let refused = reeveutl(&["snapshot", "restore", &file, "--data-dir", &data]);
        assert_eq!(refused.code, Some(1));
        let error = refused.stderr;
        assert!(error.starts_with("Error: expected sha256 0000"), "{error}");
        let entries = std::fs::read_dir(directory.path()).unwrap();
        let names = Vec::from_iter(entries.map(|entry| entry.unwrap().file_name()));
        assert_eq!(names, ["snapshot"]);
    }
}

#[test]
fn corrupt_snapshots_are_rejected_and_leave_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("snapshot");
    let data = directory.path().join("data");
    std::fs::write(&file, vec![7; 10_000]).unwrap();
    let restore = |more: &[&str]| {
        let data = format!("--data-dir={}", data.display());
        let mut arguments = vec!["snapshot", "restore", file.to_str().unwrap(), &data];
        arguments.extend(more);
        reeveutl(&arguments)
    };
    for more in [&[][..], &["--skip-hash-check"]] {
        let refused = restore(more);
        assert_eq!(refused.code, Some(1));
        assert!(
            refused.stderr.contains("not a bbolt file"),
            "{}",
            refused.stderr
        );
        assert!(!data.exists());
    }
    let refused = restore(&["--name=other"]);
    assert_eq!(refused.code, Some(1));
    let version = reeveutl(&["version"]);
    assert!(
        version
            .stdout
            .starts_with("etcdutl version: 3.7.5\nAPI version: 3.7\n")
    );
}
