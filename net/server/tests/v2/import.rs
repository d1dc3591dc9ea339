//! Importing the v2 keys of an etcd 3.4 data directory.

use crate::client::{Client, eventually, index, json};
use crate::servers;
use reeve_testing::assert_success;
use reeve_testing::ports;
use reeve_testing::programs::built_program;
use reeve_testing::server::{Launch, Server};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::Command;

/// Changes whose replay depends on etcd's exact index: in-order keys, `prevIndex`, expiries and member changes.
fn write(client: &mut Client, directory: &str) {
    let key = |name: &str| format!("{directory}/{name}");
    client.ok("PUT", &key("gone/child"), "value=x");
    client.ok("PUT", &key("gone"), "dir=true&prevExist=true&ttl=0");
    eventually("the directory has expired", || {
        client.keys("GET", &key("gone"), "").status == 404
    });
    let peer = format!("http://127.0.0.1:{}", ports::free());
    let learner = json!({"peerURLs": [peer], "isLearner": true});
    let added = client.v3("cluster/member/add", learner.clone());
    // etcd 3.4 drops a member change until Raft has marked the previous one as applied. A write in between waits for that.
    client.ok("PUT", "/_hidden", "value=added");
    let duplicate = client.request("POST", "/v3/cluster/member/add", &learner.to_string());
    assert_ne!(duplicate.status, 200);
    client.ok("PUT", "/_hidden", "value=rejected");
    client.v3(
        "cluster/member/remove",
        json!({"ID": added["member"]["ID"]}),
    );

    let first = client.ok("POST", &key("queue"), "value=first")["node"].clone();
    client.ok("POST", &key("queue"), "value=second&ttl=5000");
    let first_key = first["key"].as_str().unwrap();
    let swap = format!("value=%C3%A9%0A&prevIndex={}", first["modifiedIndex"]);
    client.ok("PUT", first_key, &swap);
    assert_eq!(client.error("PUT", first_key, &swap), 101);
    client.ok("PUT", &key("empty"), "dir=true&ttl=5000");
    client.ok("PUT", &key("deleted"), "value=x");
    client.ok("DELETE", &key("deleted?prevValue=x"), "");
    client.ok("PUT", "/_hidden", "value=x");
}

/// All nodes, without their remaining TTLs.
fn contents(server: &Server) -> Value {
    fn remove_ttls(node: &mut Value) {
        node.as_object_mut().unwrap().remove("ttl");
        let children = node.get_mut("nodes").and_then(Value::as_array_mut);
        children.into_iter().flatten().for_each(remove_ttls);
    }
    let mut client = Client::new(server);
    let nodes = ["/?recursive=true&sorted=true", "/_hidden"].map(|key| {
        let mut node = client.ok("GET", key, "")["node"].take();
        remove_ttls(&mut node);
        node
    });
    json!(nodes)
}

fn check(reeve: &Server, expected: &Value, last_index: u64) {
    let mut client = Client::new(reeve);
    eventually("the imported TTL has ended", || {
        client.keys("GET", "/_short", "").status == 404
    });
    assert_eq!(contents(reeve), *expected);
    let old_wait = format!("/?wait=true&recursive=true&waitIndex={last_index}");
    assert_eq!(client.error("GET", &old_wait, ""), 401);
    let next = format!("recursive=true&waitIndex={}", last_index + 1);
    let mut waiter = Client::new(reeve).wait("/new/queue", &next);
    let created = client.keys("POST", "/new/queue", "value=third");
    assert!(index(&created) > last_index);
    assert_eq!(waiter.next(), Some(json(&created)));
    let compaction = json!({"revision": index(&created), "physical": true});
    client.v3("kv/compaction", compaction);
    let queue = client.ok("GET", "/new/queue", "");
    assert_eq!(queue["node"]["nodes"][2]["value"], "third");
}

/// Writes two sets of changes to etcd, with `filler` other writes in between, and checks that Reeve imports them.
fn import(etcd: Launch, filler: usize) {
    let mut etcd = etcd.argument("--strict-reconfig-check=false").start();
    let mut client = Client::new(&etcd);
    client.wait_for_cluster_version();
    write(&mut client, "/old");
    for _ in 0..filler {
        client.ok("PUT", "/filler", "value=x");
    }
    write(&mut client, "/new");
    let expected = contents(&etcd);
    // The TTL must outlast a stall, because an expiry before etcd stops would raise its index.
    let last_index = index(&client.keys("PUT", "/_short", "value=x&ttl=6"));
    etcd.terminate();
    let files = std::fs::read_dir(etcd.data_dir().join("member/snap")).unwrap();
    let mut names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    assert_eq!(names.any(|name| name.ends_with(".snap")), filler > 0);

    if let Some(reeveutl) = built_program("reeveutl") {
        let copy = servers::reeve();
        let mut command = Command::new(reeveutl);
        command.args(["migrate", "--from"]).arg(etcd.data_dir());
        command.arg("--data-dir").arg(copy.folder());
        let accept = "--accept-wider-access=v2-keys";
        let refusal = command.output().unwrap();
        assert!(
            String::from_utf8_lossy(&refusal.stderr).contains(accept),
            "{refusal:?}"
        );
        let output = command.arg(accept).output().unwrap();
        assert_success!(output.status.code(), "{output:?}");
        check(&copy.start(), &expected, last_index);
    }
    let in_place = etcd
        .launch()
        .with_program(&reeve_testing::programs::under_test());
    check(&in_place.start(), &expected, last_index);
}

#[test]
fn v2_keys_are_imported_from_the_wal() {
    if let Some(etcd) = servers::etcd() {
        import(etcd, 0);
    }
}

#[test]
fn v2_keys_are_imported_from_a_snapshot_and_the_wal() {
    // The first set of changes is in the snapshot, and the second in the WAL after it.
    if let Some(etcd) = servers::etcd() {
        import(etcd.argument("--snapshot-count=100"), 100);
    }
}

/// Applies `change` to every `.snap` file of a stopped etcd, and asserts that a copy fails with the error `expected`.
fn assert_snapshot_refused(change: fn(PathBuf) -> std::io::Result<()>, expected: &str) {
    let (Some(etcd), Some(reeveutl)) = (servers::etcd(), built_program("reeveutl")) else {
        return;
    };
    let mut etcd = etcd.argument("--snapshot-count=10").start();
    let mut client = Client::new(&etcd);
    for number in 0..30 {
        client.ok("PUT", &format!("/key{number}"), "value=x");
    }
    etcd.terminate();
    for file in std::fs::read_dir(etcd.data_dir().join("member/snap")).unwrap() {
        let path = file.unwrap().path();
        if path.extension() == Some("snap".as_ref()) {
            change(path).unwrap();
        }
    }
    let copy = servers::reeve();
    let mut command = Command::new(reeveutl);
    command.args(["migrate", "--from"]).arg(etcd.data_dir());
    command.arg("--data-dir").arg(copy.folder());
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains(expected), "{output:?}");
}

#[test]
fn a_missing_snapshot_file_is_refused() {
    assert_snapshot_refused(std::fs::remove_file, "snapshot file is missing");
}

#[test]
fn a_corrupt_snapshot_file_is_refused_with_a_remedy() {
    let expected = "snapshot file is corrupt. Start etcd with --snapshot-count=1";
    assert_snapshot_refused(|path| std::fs::write(path, ""), expected);
}

#[test]
fn a_live_migration_omits_v2_keys_only_if_told_to() {
    let (Some(etcd), Some(reeveutl)) = (servers::etcd(), built_program("reeveutl")) else {
        return;
    };
    let etcd = etcd.start();
    Client::new(&etcd).wait_for_cluster_version();
    let from = format!("--from=http://127.0.0.1:{}", etcd.client_port());
    let migrate = |flags: &[&str]| {
        let copy = servers::reeve();
        let mut command = Command::new(&reeveutl);
        command.args(["migrate", &from, "--cut-over"]).args(flags);
        command
            .arg("--data-dir")
            .arg(copy.folder())
            .output()
            .unwrap()
    };
    let output = migrate(&[]);
    assert_success!(output.status.code(), "{output:?}");

    Client::new(&etcd).ok("PUT", "/a", "value=1");
    let output = migrate(&[]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains("etcd has v2 keys"),
        "{output:?}"
    );

    let output = migrate(&["--without-v2-keys"]);
    assert_success!(output.status.code(), "{output:?}");
}

/// The v2 store then starts from the snapshot file that the rollback wrote.
#[test]
fn v2_keys_that_were_written_after_a_rollback_are_imported() {
    let (Some(etcd), Some(reeveutl)) = (servers::etcd(), built_program("reeveutl")) else {
        return;
    };
    let reeve = etcd
        .clone()
        .with_program(&reeve_testing::programs::under_test());
    etcd.clone().start().terminate();
    reeve.clone().start().terminate();
    let mut command = Command::new(reeveutl);
    command.args(["rollback", "--data-dir"]).arg(etcd.folder());
    assert_success!(command.output().unwrap().status.code(), "the rollback");
    let mut etcd = etcd.start();
    Client::new(&etcd).ok("PUT", "/key", "value=x");
    etcd.terminate();
    let node = Client::new(&reeve.start()).ok("GET", "/key", "")["node"].take();
    assert_eq!(node["value"], "x");
}
