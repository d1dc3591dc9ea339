//! Tests with files of older etcd releases. etcd itself produced the samples: puts, deletes, a transaction, a compaction, a lease
//! and users, followed by a snapshot and a shutdown.

use crate::servers::{CommandOutput, Oracle, Program, Server, reeveutl};
use flate2::read::GzDecoder;
use std::io::Read as _;
use std::path::Path;

/// The output of etcdutl 3.7.3 for a snapshot, and the `HashKV` response of the server that produced it.
struct Sample {
    version: &'static str,
    status: &'static str,
    hash: &'static str,
}

const SAMPLES: [Sample; 2] = [
    Sample {
        version: "3.5.36",
        status: "ed8dffa5, 12, 5, 25 kB, \n",
        hash: "2951564107, 12, 8\n",
    },
    Sample {
        version: "3.6.17",
        status: "6aa07d84, 12, 5, 20 kB, 3.6.0\n",
        hash: "2796160747, 12, 8\n",
    },
];

/// Extracts one file of a sample to `path`.
fn unpack(sample: &Sample, part: &str, path: &Path) {
    let name = format!("etcd-{}-{part}.gz", sample.version);
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/tool/samples");
    let packed = std::fs::read(directory.join(name)).unwrap();
    let mut bytes = Vec::new();
    GzDecoder::new(&packed[..]).read_to_end(&mut bytes).unwrap();
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, bytes).unwrap();
}

fn succeeds(response: CommandOutput) -> String {
    assert_eq!(response.code, Some(0), "{}", response.stderr);
    response.stdout
}

#[test]
fn files_of_earlier_etcds_are_read() {
    let directory = tempfile::tempdir().unwrap();
    for sample in &SAMPLES {
        let path = |name: &str| directory.path().join(sample.version).join(name);
        let text = |name: &str| path(name).display().to_string();
        unpack(sample, "snapshot", &path("snapshot"));
        unpack(sample, "db", &path("etcd/member/snap/db"));
        unpack(sample, "wal", &path("etcd/member/wal/0-0.wal"));
        let status = reeveutl(&["snapshot", "status", &text("snapshot")]);
        assert_eq!(succeeds(status), sample.status);
        for file in ["snapshot", "etcd/member/snap/db"] {
            let hash = reeveutl(&["hashkv", &text(file)]);
            assert_eq!(succeeds(hash), sample.hash, "{file}");
        }
        let restored = format!("--data-dir={}", text("restored"));
        succeeds(reeveutl(&[
            "snapshot",
            "restore",
            &text("snapshot"),
            &restored,
            "--bump-revision=0",
        ]));
        let from = format!("--from={}", text("etcd"));
        let migrated = format!("--data-dir={}", text("migrated"));
        succeeds(reeveutl(&["migrate", &from, &migrated]));

        let Some(oracle) = Oracle::find() else {
            continue;
        };
        for name in ["restored", "migrated"] {
            let reeve = Server::start(&oracle, Program::Reeve, &path(name));
            let hash = reeve.ctl("endpoint hashkv -w json");
            let expected = sample.hash.split(',').next().unwrap();
            assert!(hash.contains(&format!("\"hash\":{expected},")), "{hash}");
            let users = reeve.ctl("user get app --detail");
            assert!(users.contains("many"), "{users}");
            let leases = reeve.ctl("lease list");
            assert!(leases.contains("found 1 leases"), "{leases}");
        }
    }
}
