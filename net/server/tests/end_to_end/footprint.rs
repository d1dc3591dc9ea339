//! A member with little data and little load keeps its page file recent, and its files and memory small.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::random::Random;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{run, scheduler};

const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(20);

/// Starts a server and writes a few keys. Returns the last value, which is stored uncompressed.
fn server_with_data() -> (Server, Vec<u8>) {
    let server = Launch::under_test().argument("--reactors=2").start();
    let value = |number| Random::new(number).bytes(32);
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for number in 1..=20 {
            let key = format!("key {number}");
            let put = client.put(key.as_bytes(), &value(number)).await;
            put.expect("put failed");
        }
    });
    (server, value(20))
}

fn allocated_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) if !path.is_symlink() => {
            let paths = entries.flatten().map(|entry| entry.path());
            paths.map(|path| allocated_bytes(&path)).sum()
        }
        _ => fs::symlink_metadata(path).map_or(0, |file| file.blocks() * 512),
    }
}

#[test]
fn the_page_file_of_a_quiet_member_holds_its_data() {
    let _permit = scheduler::shared();
    if !only_for_reeve("the_page_file_of_a_quiet_member_holds_its_data") {
        return;
    }
    let (server, value) = server_with_data();
    let deadline = Instant::now() + CHECKPOINT_TIMEOUT;
    loop {
        let file = fs::read(server.data_dir().join("member/snap/db"));
        let file = file.expect("failed to read the page file");
        let mut used_pages = file.chunks(8192).filter(|page| **page != [0; 8192]);
        if used_pages.any(|page| page.windows(value.len()).any(|bytes| bytes == value)) {
            return;
        }
        assert!(Instant::now() < deadline, "timed out: no checkpoint");
        std::thread::sleep(Duration::from_millis(200));
    }
}

#[test]
fn a_small_member_has_small_files_and_no_huge_pages() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_small_member_has_small_files_and_no_huge_pages") {
        return;
    }
    let (server, _) = server_with_data();
    let bytes = allocated_bytes(server.data_dir());
    assert!(bytes < 20 << 20, "the data directory has {bytes} bytes");
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid()));
    let status = status.expect("failed to read the process status");
    assert!(!status.contains("THP_enabled:\t1"), "{status}");
}
