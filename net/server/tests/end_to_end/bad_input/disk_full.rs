//! The disk fills up. Writes fail with etcd's error, reads continue, and no acknowledged write is lost, even after a kill.

use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::random::Random;
use reeve_testing::server::{Launch, Server};
use reeve_testing::small_disk::SmallDisk;
use reeve_testing::{notice, run, scheduler, timeouts};
use std::collections::BTreeMap;
use tokio::task::JoinSet;

const MEGABYTES: u64 = 600;
/// Free megabytes after the server has started.
const FREE_MEGABYTES: u64 = 160;
const VALUE_BYTES: usize = 1 << 20;
/// The number of concurrent puts. Their total size exceeds the free space that remains when the first put fails.
const CONCURRENT_PUTS: u64 = 60;

fn key(number: u64) -> Vec<u8> {
    format!("full {number}").into_bytes()
}

fn value(number: u64) -> Vec<u8> {
    Random::new(number).bytes(VALUE_BYTES)
}

/// Writes until all puts fail, and returns the acknowledged revisions by key number. Some puts may succeed after the first failure,
/// because the WAL and the page file can request the last free space at once and both be denied.
async fn fill(endpoint: &str) -> BTreeMap<u64, i64> {
    let mut revisions = BTreeMap::new();
    for first in (0..3 * FREE_MEGABYTES).step_by(CONCURRENT_PUTS as usize) {
        let mut writers = JoinSet::new();
        for number in first..first + CONCURRENT_PUTS {
            let endpoint = endpoint.to_owned();
            writers.spawn(async move {
                let mut client = Client::connect(&endpoint).await;
                let outcome = client.put(&key(number), &value(number)).await;
                (number, outcome)
            });
        }
        let before = revisions.len();
        for (number, outcome) in writers.join_all().await {
            match outcome {
                Ok(revision) => {
                    revisions.insert(number, revision);
                }
                Err(status) if timeouts::is_timeout_error(status.message()) => {
                    panic!("timed out: {status:?}")
                }
                Err(status) => {
                    assert_eq!(status.code(), tonic::Code::ResourceExhausted, "{status:?}");
                    let text = "etcdserver: mvcc: database space exceeded";
                    assert_eq!(status.message(), text);
                }
            }
        }
        if revisions.len() == before {
            // A put without competing writes must fail too. It may succeed if the server, which retries a denied allocation after
            // 1 s, has just obtained the last free space. The next batch then uses up that space.
            let mut client = Client::connect(endpoint).await;
            let Ok(revision) = client.put(&key(first), &value(first)).await else {
                return revisions;
            };
            revisions.insert(first, revision);
        }
    }
    panic!(
        "puts still succeed after {} MiB were written with {FREE_MEGABYTES} MiB free",
        revisions.len()
    );
}

async fn check(server: &Server, revisions: &BTreeMap<u64, i64>) {
    let mut client = Client::connect(&server.endpoint()).await;
    for (number, revision) in revisions {
        let response = client
            .get(&key(*number))
            .await
            .expect("reads must still work");
        let [pair] = response.kvs.as_slice() else {
            panic!("value {number} is missing");
        };
        assert_eq!(pair.mod_revision, *revision);
        assert!(
            pair.value == value(*number),
            "key {number} has the wrong value"
        );
    }
}

#[test]
fn disk_full() {
    let _permit = scheduler::shared();
    // etcd exits when its disk is full.
    if !only_for_reeve("disk_full") {
        return;
    }
    let Some(disk) = SmallDisk::mount("disk_full", MEGABYTES) else {
        return;
    };
    let mut server = Launch::under_test()
        .data_dir(disk.path().join("data"))
        .start();
    disk.fill_until_free(FREE_MEGABYTES);
    let revisions = run(fill(&server.endpoint()));
    assert!(!revisions.is_empty());
    run(check(&server, &revisions));
    server.kill();
    disk.grow();
    server.restart();
    run(check(&server, &revisions));
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        client
            .put(b"one more", b"fits again")
            .await
            .expect("put failed");
    });
    notice(&format!(
        "disk_full: refused after {} values",
        revisions.len()
    ));
}
