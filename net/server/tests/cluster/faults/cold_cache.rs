//! Read requests at the block device after a reboot.
//!
//! The deterministic budget tests count what the engine asks for. These tests confirm that the kernel does not split those requests.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, PutRequest, RangeRequest, RangeResponse, RequestOp,
    TxnRequest, TxnResponse, kv_methods, maintenance_methods,
};
use reeve_testing::grpc::Client;
use reeve_testing::random::incompressible;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{programs, run, scheduler, wait_until};
use rustix::fs::{Advice, fadvise, major, minor, stat};

use super::volume::Volume;

/// Each value has an overflow page, which a later value reuses after a compaction.
const VALUE_BYTES: usize = 8300;

/// A scan may take one request for this many bytes, which is eight pages.
const SCAN_BYTES_PER_REQUEST: usize = 64 << 10;

const QUIET_PERIOD: Duration = Duration::from_secs(1);
const QUIET_TIMEOUT: Duration = Duration::from_secs(120);

fn key(number: usize) -> String {
    format!("key/{number:05}")
}

async fn put_all(endpoint: String, keys: Vec<String>, value_bytes: usize) -> i64 {
    let mut client = Client::connect(&endpoint).await;
    let value = Bytes::from(incompressible(value_bytes));
    let put = |key: &String| RequestOp {
        request: Some(Request::RequestPut(PutRequest {
            key: key.clone().into(),
            value: value.clone(),
            ..PutRequest::default()
        })),
    };

    let mut revision = 0;
    for batch in keys.chunks((1_000_000 / value_bytes).min(100)) {
        let request = TxnRequest {
            success: batch.iter().map(put).collect(),
            ..TxnRequest::default()
        };
        let response: TxnResponse = client.call(kv_methods::TXN, &request).await.unwrap();
        revision = response.header.unwrap().revision;
    }
    revision
}

/// Puts keys in a scattered order, then overwrites a quarter of them and compacts, three times.
async fn fill_and_age(endpoint: String, keys: usize) {
    let mut client = Client::connect(&endpoint).await;
    for (count, prime) in [
        (keys, 7919),
        (keys / 4, 4999),
        (keys / 4, 3571),
        (keys / 4, 1237),
    ] {
        let scattered = (0..count).map(|index| key(index * prime % keys));
        let revision = put_all(endpoint.clone(), scattered.collect(), VALUE_BYTES).await;
        let request = CompactionRequest {
            revision,
            physical: true,
        };
        let _: CompactionResponse = client.call(kv_methods::COMPACT, &request).await.unwrap();
    }
}

/// Removes the files from the page cache, and returns their size.
fn evict(directory: &Path) -> usize {
    let mut bytes = 0;
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            bytes += evict(&path);
        } else if path.is_file() {
            let file = File::open(path).unwrap();
            file.sync_all().unwrap();
            fadvise(&file, 0, None, Advice::DontNeed).unwrap();
            bytes += file.metadata().unwrap().len() as usize;
        }
    }
    bytes
}

/// Also waits for the reads of the background work that the member resumes.
fn reboot(volume: &Volume, server: &mut Server) {
    server.terminate();
    evict(server.data_dir());
    server.restart();

    let pause = || std::thread::sleep(QUIET_PERIOD);
    wait_until!(
        QUIET_TIMEOUT,
        requests_of(volume, pause) == 0,
        "the member keeps reading"
    );
}

/// The read requests that the volume completes during `action`.
fn requests_of(volume: &Volume, action: impl FnOnce()) -> usize {
    let device = stat(volume.path()).unwrap().st_dev;
    let path = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
    let completed = || -> usize {
        let statistics = fs::read_to_string(&path).unwrap();
        statistics
            .split_whitespace()
            .next()
            .unwrap()
            .parse()
            .unwrap()
    };

    let before = completed();
    action();
    completed() - before
}

/// Takes each operation's name, requests and budget. Without any request, the data was not cold.
#[track_caller]
fn assert_budgets(counts: &[(&str, usize, usize)]) {
    println!("(operation, requests, budget): {counts:?}");
    for (operation, requests, budget) in counts {
        assert!(
            (1..=*budget).contains(requests),
            "{operation}: {requests} requests for a budget of {budget}"
        );
    }
}

async fn list(endpoint: String, keys: usize) {
    let mut client = Client::connect(&endpoint).await;
    let request = RangeRequest {
        key: key(0).into(),
        range_end: key(keys).into(),
        ..RangeRequest::default()
    };
    let response: RangeResponse = client.call(kv_methods::RANGE, &request).await.unwrap();
    assert_eq!(response.kvs.len(), keys);
}

/// Sends an empty request, and reads all responses.
async fn drain(endpoint: String, method: &str) {
    let mut client = Client::connect(&endpoint).await;
    let request = futures_lite::stream::once(Bytes::new());
    let mut responses = client.stream_raw(method, request).await.unwrap();
    while responses.message().await.unwrap().is_some() {}
}

/// The median hides the gets that also load an index page, and values that cross a page boundary.
fn median_of_gets(volume: &Volume, server: &Server, keys: impl Iterator<Item = String>) -> usize {
    let get = async |key: String| {
        let mut client = Client::connect(&server.endpoint()).await;
        assert_eq!(client.get(key.as_bytes()).await.unwrap().count, 1);
    };

    let mut counts = Vec::from_iter(keys.map(|key| requests_of(volume, || run(get(key)))));
    counts.sort_unstable();
    counts[counts.len() / 2]
}

/// Reboots with enough memory for the store. The budget covers the WAL too, because a start reads it.
fn start_and_list(
    volume: &Volume,
    mut server: Server,
    keys: usize,
) -> (&'static str, usize, usize) {
    server.terminate();
    let bytes = evict(server.data_dir());

    let requests = requests_of(volume, || {
        let restarted = server.launch().memory(1024).start();
        run(list(restarted.endpoint(), keys));
        wait_until!(
            QUIET_TIMEOUT,
            restarted.metric("reeve_warm_up_remaining_bytes") == 0,
            "the warm-up does not end"
        );
    });
    ("start and list", requests, bytes / SCAN_BYTES_PER_REQUEST)
}

fn volume_for(test: &str) -> Option<Volume> {
    programs::only_for_reeve(test).then(|| Volume::mount(test))?
}

#[test]
fn a_small_store_is_read_in_large_requests_at_the_start() {
    const KEYS: usize = 2000;
    let _permit = scheduler::shared();
    let Some(volume) = volume_for("cold_cache::small") else {
        return;
    };
    let server = Launch::under_test()
        .data_dir(volume.path().join("data"))
        .start();
    run(fill_and_age(server.endpoint(), KEYS));

    assert_budgets(&[start_and_list(&volume, server, KEYS)]);
}

#[test]
fn a_large_store_is_read_by_extents_whether_or_not_it_fits_in_memory() {
    // More than the 64 MiB that a member verifies before it serves.
    const KEYS: usize = 9000;
    let _permit = scheduler::shared();
    let Some(volume) = volume_for("cold_cache::large") else {
        return;
    };
    let mut server = Launch::under_test()
        .data_dir(volume.path().join("data"))
        .memory(64)
        .start();

    let small = (0..300).map(|number| format!("small/{number:03}"));
    let large = (0..35).map(|number| format!("large/{number:02}"));
    // The large values are contiguous in a new file. The first 20 keep all others out of the read-ahead of its meta pages.
    run(put_all(server.endpoint(), large.clone().collect(), 200_000));
    run(put_all(server.endpoint(), small.clone().collect(), 700));
    run(fill_and_age(server.endpoint(), KEYS));

    reboot(&volume, &mut server);
    let misses = server.metric("reeve_page_misses_total");
    let mut counts = vec![
        (
            "one page",
            median_of_gets(&volume, &server, small.step_by(20)),
            1,
        ),
        (
            "200 KB",
            median_of_gets(&volume, &server, large.skip(20).rev()),
            4,
        ),
    ];
    assert!(server.metric("reeve_page_misses_total") > misses);

    let mut scan = |name, action: &dyn Fn(String)| {
        reboot(&volume, &mut server);
        let requests = requests_of(&volume, || action(server.endpoint()));
        counts.push((name, requests, KEYS * VALUE_BYTES / SCAN_BYTES_PER_REQUEST));
    };
    scan("hash", &|endpoint| {
        run(drain(endpoint, maintenance_methods::HASH_KV))
    });
    scan("backup", &|endpoint| {
        run(drain(endpoint, maintenance_methods::SNAPSHOT))
    });

    counts.push(start_and_list(&volume, server, KEYS));
    assert_budgets(&counts);
}
