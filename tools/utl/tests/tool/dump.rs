//! Tests of `reeveutl dump`, including on corrupt files.

use crate::servers::{CommandOutput, Oracle, Program, Server, reeveutl};
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

fn dump(data: &Path, what: &[&str]) -> CommandOutput {
    let data = format!("--data-dir={}", data.display());
    let arguments: Vec<&str> = ["dump"].iter().chain(what).copied().collect();
    let response = reeveutl(&[&arguments[..], &[&data]].concat());
    assert_eq!(response.code, Some(0), "{}", response.stderr);
    response
}

fn segment(data: &Path) -> PathBuf {
    let entries = std::fs::read_dir(data.join("member/wal")).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
    paths.sort();
    paths.remove(0)
}

#[test]
#[allow(clippy::too_many_lines, reason = "a single scenario")]
fn dump_reports_and_skips_corruption() {
    let Some(oracle) = Oracle::find() else { return };
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let mut server = Server::start(&oracle, Program::Reeve, &data);
    for command in [
        "put a secret",
        "put b 2",
        "del a",
        "user add u --new-user-password=secret",
    ] {
        server.ctl(command);
    }
    server.process.terminate();

    let log = dump(&data, &["log"]).stdout;
    for text in [
        "command=put key=\"a\" value_bytes=6",
        "command=delete key=\"a\"",
        "command=auth change=\"add user u\"",
        "seal offset=",
    ] {
        assert!(log.contains(text), "{text}: {log}");
    }
    let revisions = dump(&data, &["tree", "revisions"]).stdout;
    assert!(
        revisions.contains("revision=4.0 change=delete key=\"a\""),
        "{revisions}"
    );
    let keys = dump(&data, &["tree", "keys", "--json"]).stdout;
    let keys: Vec<serde_json::Value> = keys
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert!(
        keys.iter()
            .any(|key| key["key"] == "b" && key["value_bytes"] == 1)
    );
    let auth = dump(&data, &["tree", "auth"]).stdout;
    assert!(auth.contains("user/u"), "{auth}");
    let pages = dump(&data, &["pages"]).stdout;
    assert!(!(log + &revisions + &auth).contains("secret"));

    // Corrupt the WAL group that contains the first put, and a leaf of the `revisions` tree.
    let corrupt = |path: &Path, offset: u64| {
        let file = OpenOptions::new().write(true).open(path).unwrap();
        file.write_all_at(&[0x55; 100], offset).unwrap();
    };
    let number = |text: &str, name: &str| -> u64 {
        let rest = text.split(&format!(" {name}=")).nth(1).unwrap();
        rest.split([' ', '\n']).next().unwrap().parse().unwrap()
    };
    let log = dump(&data, &["log"]).stdout;
    let put = log.lines().find(|line| line.contains("key=\"a\"")).unwrap();
    corrupt(&segment(&data), number(put, "offset") + 500);
    let log = dump(&data, &["log"]).stdout;
    assert!(log.contains("damage offset="), "{log}");
    assert!(
        !log.contains("value_bytes=6") && log.contains("command=delete"),
        "{log}"
    );

    let leaf = pages
        .lines()
        .find(|line| line.contains("tree=\"revisions\""))
        .unwrap();
    let bytes = reeve_engine::pages::PAGE_BYTES as u64;
    corrupt(
        &data.join("member/snap/db"),
        number(leaf, "page") * bytes + 500,
    );
    let revisions = dump(&data, &["tree", "revisions"]).stdout;
    assert!(
        revisions.contains("damage what=") && !revisions.contains("change="),
        "{revisions}"
    );
    // The other trees remain readable.
    assert!(dump(&data, &["tree", "keys"]).stdout.contains("key=\"b\""));
}
