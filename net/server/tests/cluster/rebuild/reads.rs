//! Corruption that is detected only when a read reaches it.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use reeve_api::etcdserverpb::{RangeRequest, RangeResponse, kv_methods};

use super::{await_three_voters, id_of, rebuild};
use crate::members::Plan;
use reeve_testing::grpc::Client;
use reeve_testing::server::EXIT_CORRUPT;
use reeve_testing::{programs, run, scheduler};

/// The number of values. Their total size exceeds 64 MiB, up to which startup verifies every page.
const VALUES: usize = 76;
const VALUE_BYTES: usize = 1 << 20;

/// The values to corrupt. They are written early, so that WAL replay at startup does not touch their pages.
const CORRUPTED: [usize; 2] = [3, 5];

fn key(number: usize) -> String {
    format!("key {number:04}")
}

fn text(number: usize) -> Vec<u8> {
    format!("<value {number:04}>").into_bytes()
}

fn value(number: usize) -> Vec<u8> {
    text(number).into_iter().cycle().take(VALUE_BYTES).collect()
}

/// Flips a byte in the middle of a value, which must be in the file.
fn corrupt(file: &Path, number: usize) {
    let bytes = fs::read(file).expect("failed to read the file");
    let pattern = text(number);
    let middles = bytes.chunks_exact(4096).map(|block| &block[2048..2100]);
    let matches_pattern = |middle: &[u8]| {
        middle
            .windows(pattern.len())
            .any(|window| window == pattern)
    };
    let block_numbers: Vec<usize> = middles
        .enumerate()
        .filter(|(_, middle)| matches_pattern(middle))
        .map(|(number, _)| number)
        .collect();
    assert!(
        block_numbers.len() > 100,
        "{} blocks hold the value",
        block_numbers.len()
    );
    let offset = block_numbers[block_numbers.len() / 2] * 4096 + 2060;
    let file = OpenOptions::new().write(true).open(file);
    let file = file.expect("failed to open the file");
    let flipped = [bytes[offset] ^ 1];
    file.write_all_at(&flipped, offset as u64)
        .expect("failed to write the file");
}

/// A serializable read of one key from this member.
async fn read(endpoint: &str, number: usize) -> Option<Vec<u8>> {
    let mut client = Client::connect(endpoint).await;
    let request = RangeRequest {
        key: key(number).into(),
        serializable: true,
        ..RangeRequest::default()
    };
    let response: Result<RangeResponse, _> = client.call(kv_methods::RANGE, &request).await;
    response.ok().map(|response| response.kvs[0].value.to_vec())
}

#[test]
fn a_member_that_reads_a_corrupt_page_stops_and_is_rebuilt() {
    let test = "a_member_that_reads_a_corrupt_page_stops_and_is_rebuilt";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3)
        .without_proxies()
        // The test looks for the values in the page file.
        .start_with(|_, launch| {
            launch
                .small_checkpoints()
                .argument("--compress-values=false")
        });
    cluster.make_leader(0);
    let endpoints = cluster.endpoints();
    run(async {
        let mut client = Client::connect(&endpoints[0]).await;
        for number in 0..VALUES {
            let put = client.put(key(number).as_bytes(), &value(number)).await;
            put.expect("put failed");
        }
    });
    cluster.await_caught_up();
    let file = cluster.members[1].data_dir().join("member/snap/db");
    // The first value is corrupted while the member is stopped, and the second while it runs.
    for (number, runs) in CORRUPTED.into_iter().zip([false, true]) {
        let old = id_of(&cluster, 0, 1);
        cluster.members[1].terminate();
        if !runs {
            corrupt(&file, number);
        }
        cluster.restart(1);
        if runs {
            corrupt(&file, number);
        }
        // The member serves intact values. A read of the corrupt one fails and stops the member.
        assert_eq!(run(read(&endpoints[1], 0)), Some(value(0)));
        assert_eq!(run(read(&endpoints[1], number)), None);
        let exit = cluster.members[1].wait_for_exit();
        assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
        let exit_line = exit
            .stderr
            .lines()
            .find(|line| line.contains("has failed and is shutting down"));
        let exit_line = exit_line.unwrap_or_else(|| panic!("{}", exit.stderr));
        // Bitnami's start script deletes the data directory after a line of level fatal.
        assert!(exit_line.contains(r#""level":"error""#), "{exit_line}");
        for fragment in ["snap/db", "page ", "is corrupt", "reeve rebuild"] {
            assert!(exit_line.contains(fragment), "{exit_line}");
        }
        rebuild(&cluster, 1);
        cluster.restart(1);
        await_three_voters(&mut cluster, 0, old);
        assert_eq!(run(read(&endpoints[1], number)), Some(value(number)));
    }
}
