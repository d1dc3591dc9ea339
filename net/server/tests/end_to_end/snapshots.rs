//! Snapshot downloads. etcd's own tools must verify and restore them, and etcd must serve their contents.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{
    PutRequest, RequestOp, TxnRequest, TxnResponse, kv_methods, request_op::Request,
};
use reeve_bbolt::{Database, FileError, schema};
use serde_json::Value;

use reeve_testing::etcdctl::{CommandOutput, Etcdctl};
use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::programs::Oracle;
use reeve_testing::server::{Launch, Membership, Server};
use reeve_testing::{ports, run, scheduler};

fn etcdctl(oracle: &Oracle, server: &Server) -> Etcdctl {
    Etcdctl {
        program: oracle.etcdctl(),
        endpoint: server.endpoint(),
    }
}

fn run_etcdctl(etcdctl: &Etcdctl, command: &str) -> String {
    let arguments: Vec<String> = command.split(' ').map(str::to_owned).collect();
    let CommandOutput {
        stdout,
        stderr,
        code,
    } = etcdctl.request(&arguments);
    let stderr = String::from_utf8_lossy(&stderr);
    assert_eq!(code, Some(0), "{command}: {stderr}");
    String::from_utf8(stdout).expect("invalid UTF-8")
}

/// Writes enough keys for a multi-level tree, a hundred per transaction.
async fn fill(server: &Server) {
    let mut client = Client::connect(&server.endpoint()).await;
    for transaction in 0..60 {
        let put = |number: usize| PutRequest {
            key: format!("many/{transaction:02}/{number:02}").into(),
            value: Bytes::from(vec![b'v'; 20 + number]),
            ..PutRequest::default()
        };
        let success = (0..100).map(|number| RequestOp {
            request: Some(Request::RequestPut(put(number))),
        });
        let request = TxnRequest {
            success: success.collect(),
            ..TxnRequest::default()
        };
        let response: TxnResponse = client
            .call(kv_methods::TXN, &request)
            .await
            .expect("write failed");
        assert!(response.succeeded);
    }
    client
        .put(b"large", &[b'x'; 1_000_000])
        .await
        .expect("put failed");
    client
        .put(&[b'k'; 3000], b"long key")
        .await
        .expect("put failed");
}

/// Puts something in every bbolt bucket, and enables auth.
fn populate(etcdctl: &Etcdctl) {
    for command in [
        "put a 1",
        "put a 2",
        "put b 1",
        "del b",
        "compaction 64",
        "put a 3",
        "del many/00/ --prefix",
        "put c 1",
        "user add root --new-user-password=root",
        "user grant-role root root",
        "role add reader",
        "role grant-permission reader read many/ --prefix",
        "role grant-permission reader readwrite a",
        "user add app --new-user-password=app",
        "user add certified --no-password",
        "user grant-role app reader",
    ] {
        run_etcdctl(etcdctl, command);
    }
    let granted = run_etcdctl(etcdctl, "lease grant 5000");
    let lease = granted.split(' ').nth(1).expect("missing ID").to_owned();
    run_etcdctl(etcdctl, &format!("put --lease={lease} leased 1"));
    run_etcdctl(etcdctl, "auth enable");
}

/// The server's data, without member-specific fields.
fn contents(etcdctl: &Etcdctl) -> Vec<String> {
    let mut found = Vec::new();
    let json = |command: &str| -> Value {
        let response = run_etcdctl(etcdctl, &format!("--user=root:root -w json {command}"));
        serde_json::from_str(&response).expect("invalid JSON")
    };
    let pairs = json("get a --from-key");
    let revision = pairs["header"]["revision"]
        .as_i64()
        .expect("not an integer");
    found.push(format!("{revision} {} {}", pairs["count"], pairs["kvs"]));
    found.push(json(&format!("get a --from-key --rev={}", revision - 2))["kvs"].to_string());
    let hash = &json(&format!("endpoint hashkv --rev={revision}"))[0]["HashKV"];
    found.push(format!("{} {}", hash["hash"], hash["compact_revision"]));
    let leases = json("lease list");
    for lease in leases["leases"].as_array().expect("not a JSON array") {
        let id = lease["id"].as_i64().expect("not an integer");
        let lease = json(&format!("lease timetolive {id:x} --keys"));
        found.push(format!("{id:x} {} {}", lease["granted-ttl"], lease["keys"]));
    }
    for command in [
        "user list",
        "user get app --detail",
        "user get certified",
        "role get reader",
        "role list",
        "auth status",
    ] {
        found.push(run_etcdctl(etcdctl, &format!("--user=root:root {command}")));
    }
    found.push(run_etcdctl(etcdctl, "--user=app:app get a"));
    found
}

fn etcdutl(oracle: &Oracle, arguments: &[String]) -> String {
    let output = Command::new(oracle.etcdutl()).args(arguments).output();
    let output = output.expect("failed to run etcdutl");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {text}");
    String::from_utf8(output.stdout).expect("invalid UTF-8")
}

/// Restores a snapshot and starts etcd on it.
fn restored(oracle: &Oracle, snapshot: &Path) -> Server {
    let peer_port = ports::free();
    let peer_url = format!("http://127.0.0.1:{peer_port}");
    let membership = Membership {
        name: "restored".to_owned(),
        initial_cluster: format!("restored={peer_url}"),
        peer_url: peer_url.clone(),
    };
    let launch = Launch::program(oracle.etcd())
        .peer_port(peer_port)
        .membership(membership);
    let data = snapshot.with_extension("restored");
    let arguments = [
        "snapshot".to_owned(),
        "restore".to_owned(),
        snapshot.display().to_string(),
        "--name=restored".to_owned(),
        format!("--data-dir={}", data.display()),
        format!("--initial-cluster=restored={peer_url}"),
        format!("--initial-advertise-peer-urls={peer_url}"),
    ];
    etcdutl(oracle, &arguments);
    launch.data_dir(data).start()
}

fn saved(etcdctl: &Etcdctl, directory: &Path) -> PathBuf {
    let path = directory.join("snapshot.db");
    let printed = run_etcdctl(
        etcdctl,
        &format!("--user=root:root snapshot save {}", path.display()),
    );
    assert!(printed.ends_with("Server version 3.7.0\n"), "{printed}");
    path
}

/// The number of records in each bucket.
fn records_per_bucket(path: &Path) -> Result<Vec<(String, usize)>, FileError> {
    let database = Database::open(std::fs::read(path)?)?;
    let mut buckets = database.buckets();
    let mut records_per_bucket = Vec::new();
    while let Some(record) = buckets.next()? {
        let name = String::from_utf8_lossy(record.key).into_owned();
        let mut records = database.records(record.bucket().expect("not a bucket"));
        let mut count = 0;
        while records.next()?.is_some() {
            count += 1;
        }
        records_per_bucket.push((name, count));
    }
    Ok(records_per_bucket)
}

#[test]
fn etcd_restores_a_reeve_snapshot() {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("etcd_restores_a_reeve_snapshot") else {
        return;
    };
    let directory =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let server = Launch::under_test().argument("--bcrypt-cost=4").start();
    run(fill(&server));
    let reeve_client = etcdctl(&oracle, &server);
    populate(&reeve_client);
    let snapshot = saved(&reeve_client, directory.path());
    // `snapshot status` verifies every page.
    let arguments = ["snapshot", "status", "-w", "json"].map(str::to_owned);
    let path = snapshot.display().to_string();
    let status = etcdutl(&oracle, &[&arguments[..], &[path]].concat());
    let status: Value = serde_json::from_str(&status).expect("invalid JSON");
    let expected = contents(&reeve_client);
    let revision = expected[0].split(' ').next().expect("missing revision");
    assert_eq!(status["revision"].to_string(), revision);
    assert_eq!(status["version"], "3.7.0");
    let restored_etcd = restored(&oracle, &snapshot);
    let found = contents(&etcdctl(&oracle, &restored_etcd));
    for (expected, found) in expected.iter().zip(&found) {
        assert_eq!(expected, found);
    }
    // Reeve's bbolt reader also accepts the database file of a running etcd.
    let written = records_per_bucket(&restored_etcd.data_dir().join("member/snap/db"))
        .expect("invalid etcd database");
    let key = |records_per_bucket: &[(String, usize)]| {
        let found = records_per_bucket
            .iter()
            .find(|(name, _)| name == schema::KEY);
        found.map(|(_, count)| *count)
    };
    let reeve_counts = records_per_bucket(&snapshot).expect("invalid snapshot");
    assert_eq!(key(&written), key(&reeve_counts));
    assert_eq!(reeve_counts.len(), 10, "{reeve_counts:?}");
    restored_etcd.assert_log_is_clean();
}

/// The gateway sends each message as one line.
#[test]
fn a_snapshot_can_be_downloaded_through_the_gateway() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        client.put(b"k", &[b'v'; 70_000]).await.expect("put failed");
    });
    let mut http = Http::connect(&server.endpoint());
    let response = http.request("POST", "/v3/maintenance/snapshot", &[], "{}");
    let lines = response.body.lines().map(|line| {
        let line: Value = serde_json::from_str(line).expect("invalid JSON");
        let remaining = line["result"]["remaining_bytes"].as_str().unwrap_or("0");
        remaining.parse::<u64>().expect("not a number")
    });
    let remaining: Vec<u64> = lines.collect();
    assert!(
        remaining.len() > 3 && remaining.ends_with(&[0, 0]),
        "unexpected remaining_bytes: {remaining:?}"
    );
    assert!(
        remaining.is_sorted_by(|a, b| a >= b),
        "remaining_bytes must not grow: {remaining:?}"
    );
}

/// One client disconnects halfway, and another reads slowly while writes continue.
#[test]
fn a_snapshot_is_consistent_under_concurrent_writes() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        fill(&server).await;
        let mut client = Client::connect(&server.endpoint()).await;
        let path = reeve_api::etcdserverpb::maintenance_methods::SNAPSHOT;
        let fetch = || tokio_stream::once(Bytes::new());
        let mut abandoned_stream = client
            .stream_raw(path, fetch())
            .await
            .expect("failed to open the stream");
        assert!(
            abandoned_stream
                .message()
                .await
                .expect("no message")
                .is_some()
        );
        drop(abandoned_stream);
        let mut slow = client
            .stream_raw(path, fetch())
            .await
            .expect("failed to open the stream");
        let mut bytes = Vec::new();
        while let Some(message) = slow.message().await.expect("the stream must be open") {
            let piece =
                reeve_api::etcdserverpb::SnapshotResponse::decode(message).expect("invalid chunk");
            if bytes.len() < 1 << 20 {
                client.put(b"later", b"1").await.expect("put failed");
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            bytes.extend_from_slice(&piece.blob);
        }
        let database = Database::open(bytes).expect("failed to open the file");
        assert!(database.has_hash());
        let bucket = database
            .bucket(b"key")
            .expect("failed to read the file")
            .expect("no key bucket");
        let mut records = database.records(bucket);
        let mut last = None;
        while let Some(record) = records.next().expect("invalid record") {
            last = schema::RevisionKey::decode(record.key);
        }
        // The empty store has revision 1; 60 transactions and two puts follow.
        assert_eq!(last.map(|last| last.main), Some(63));
    });
}
