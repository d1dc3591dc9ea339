//! Tests of stores restored with `--bump-revision`, and of snapshots taken during a downgrade.

use crate::populate;
use crate::servers::{Oracle, Program, Server, reeveutl};

fn hash(server: &Server) -> String {
    let fields = server.ctl("endpoint hashkv -w fields");
    let line = fields.lines().find(|line| line.starts_with("\"Hash\""));
    line.unwrap().to_owned()
}

#[test]
fn a_restore_with_a_bumped_revision_has_the_same_hash_as_etcd() {
    let Some(oracle) = Oracle::find() else { return };
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let text = |name: &str| path(name).display().to_string();
    let data = |name: &str| format!("--data-dir={}", text(name));
    let first = Server::start(&oracle, Program::Etcd, &path("first"));
    populate(&first);
    first.ctl(&format!("snapshot save {}", text("snapshot")));
    drop(first);
    let snapshot = text("snapshot");
    let restore = ["snapshot", "restore", &snapshot, "--mark-compacted"];
    let theirs = ["--bump-revision=1000", &data("etcd")];
    assert_eq!(oracle.utl(&[&restore[..], &theirs].concat()).code, Some(0));
    let own = ["--bump-revision-exactly=1000", &data("own")];
    assert_eq!(reeveutl(&[&restore[..], &own].concat()).code, Some(0));
    let etcd = Server::start(&oracle, Program::Etcd, &path("etcd"));
    let own = Server::start(&oracle, Program::Reeve, &path("own"));
    for command in ["put later 1", "put later 2"] {
        etcd.ctl(command);
        own.ctl(command);
    }
    assert_eq!(hash(&own), hash(&etcd));

    let from = format!("--from={}", etcd.url());
    let ended = reeveutl(&["migrate", &from, &data("reeve"), "--cut-over"]);
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    let reeve = Server::start(&oracle, Program::Reeve, &path("reeve"));
    for command in ["compaction 1012", "put later 3"] {
        etcd.ctl(command);
        reeve.ctl(command);
    }
    assert_eq!(hash(&reeve), hash(&etcd));
    // A Reeve snapshot of the bumped store must also have the same hash as etcd's.
    reeve.ctl(&format!("snapshot save {}", text("back")));
    let etcdutl_output = oracle
        .utl(&["hashkv", &text("back"), "-w", "fields"])
        .stdout;
    let number = |line: &str| line.rsplit(' ').next().unwrap().to_owned();
    assert!(
        etcdutl_output.contains(&number(&hash(&etcd))),
        "{etcdutl_output}"
    );
}

#[test]
fn a_snapshot_has_the_storage_version_of_the_downgrade() {
    let Some(oracle) = Oracle::find() else { return };
    let directory = tempfile::tempdir().unwrap();
    let reeve = Server::start(&oracle, Program::Reeve, &directory.path().join("data"));
    let file = directory.path().join("snapshot").display().to_string();
    for (command, version) in [
        ("downgrade enable 3.6", "3.6.0"),
        ("downgrade cancel", "3.7.0"),
    ] {
        reeve.ctl(command);
        let saved = reeve.ctl(&format!("snapshot save {file}"));
        assert!(
            saved.ends_with(&format!("Server version {version}\n")),
            "{saved}"
        );
        let status = oracle.utl(&["snapshot", "status", &file]).stdout;
        assert!(status.ends_with(&format!(", {version}\n")), "{status}");
    }
}
