//! A byte of the page file changes under a running server, as when the disk corrupts a page that the kernel has evicted. No client
//! may get a wrong response, and the server must exit and name the page.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use reeve_api::etcdserverpb::{RangeRequest, RangeResponse, kv_methods};
use rustix::fs::OFlags;

use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::{EXIT_CORRUPT, Launch, Server};
use reeve_testing::{run, scheduler};

const KEYS: u32 = 600;
const PAGE_BYTES: u64 = 8192;
/// Longer than the time for which a page's checksum verification stays valid.
const VERIFICATION_EXPIRY: Duration = Duration::from_secs(4);
/// Time limit for the server to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

fn value(number: u32) -> String {
    format!("value of key {number:05} ").repeat(10)
}

/// Starts a server whose pages are all checkpointed, cached and recently read.
fn checkpointed_server() -> Server {
    let mut server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for number in 0..KEYS {
            let key = format!("key {number:05}");
            let value = value(number);
            let put = client.put(key.as_bytes(), value.as_bytes()).await;
            put.expect("put failed");
        }
    });
    server.terminate();
    let server = server.launch().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for number in 0..KEYS {
            let key = format!("key {number:05}");
            let response = client.get(key.as_bytes()).await.expect("get failed");
            assert_eq!(response.kvs[0].value, value(number).as_bytes());
        }
    });
    server
}

/// How a byte changes.
#[derive(Clone, Copy, Debug)]
enum Change {
    /// On disk, bypassing the page cache. The kernel drops its cached copy and reads the page again.
    OnDisk,
    /// In the page cache, by an ordinary buffered write from another program.
    InMemory,
}

impl Change {
    fn write(self, path: &Path, offset: u64) {
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        match self {
            Change::OnDisk => {
                let direct = OFlags::DIRECT.bits().cast_signed();
                let file = options.custom_flags(direct).open(path);
                write_block(&file.expect("failed to open the file"), offset);
            }
            Change::InMemory => {
                let file = options.open(path).expect("failed to open the file");
                file.write_all_at(b"#", offset)
                    .expect("failed to write the file");
            }
        }
    }
}

/// Changes the byte at `offset` with `O_DIRECT`, which requires a whole, aligned block.
fn write_block(file: &File, offset: u64) {
    const BLOCK: usize = 4096;
    let mut memory = vec![0; 2 * BLOCK];
    let start = memory.as_ptr().align_offset(BLOCK);
    let block = &mut memory[start..start + BLOCK];
    let block_offset = offset - offset % BLOCK as u64;
    file.read_exact_at(block, block_offset)
        .expect("failed to read the file");
    block[(offset - block_offset) as usize] = b'#';
    file.write_all_at(block, block_offset)
        .expect("failed to write the file");
}

/// Changes one byte in every copy of the value in the page file, and returns the page numbers. Some of those pages may belong only
/// to an older checkpoint.
fn corrupt(server: &Server, number: u32, change: Change) -> Vec<u64> {
    let path = server.data_dir().join("member/snap/db");
    let (bytes, value) = (
        fs::read(&path).expect("failed to read the file"),
        value(number),
    );
    let mut pages = Vec::new();
    for (offset, window) in bytes.windows(value.len()).enumerate() {
        if window == value.as_bytes() {
            let offset = offset as u64 + 40;
            change.write(&path, offset);
            pages.push(offset / PAGE_BYTES);
        }
    }
    assert!(!pages.is_empty(), "the value is not in the file");
    pages
}

fn assert_exits_and_names_page(mut server: Server, pages: &[u64]) {
    let exit = server.wait_for_exit();
    assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
    let is_named = |page: &u64| {
        let name = format!("page {page} at offset {} ", page * PAGE_BYTES);
        exit.stderr.contains(&name)
    };
    assert!(pages.iter().any(is_named), "{pages:?}:\n{}", exit.stderr);
    assert!(exit.stderr.contains("snap/db"), "{}", exit.stderr);
}

#[test]
fn a_corrupt_page_is_never_served() {
    reeve_testing::tier::require!(Ci);
    let _permit = scheduler::shared();
    if !only_for_reeve("a_corrupt_page_is_never_served") {
        return;
    }
    // Read the key itself, and a range that contains it.
    for (change, range_end) in [(Change::OnDisk, &b""[..]), (Change::InMemory, b"key 1")] {
        let server = checkpointed_server();
        std::thread::sleep(VERIFICATION_EXPIRY);
        let request = RangeRequest {
            key: Bytes::from_static(b"key 00234"),
            range_end: Bytes::from_static(range_end),
            ..RangeRequest::default()
        };
        let pages = run(async {
            let mut client = Client::connect(&server.endpoint()).await;
            // The scrubber may detect the corruption first and stop the server.
            let pages = corrupt(&server, 234, change);
            let response = client.call::<RangeResponse>(kv_methods::RANGE, &request);
            if let Ok(response) = response.await {
                panic!("{change:?}: served a corrupt page: {response:?}");
            }
            pages
        });
        assert_exits_and_names_page(server, &pages);
    }
}

#[test]
fn the_scrubber_finds_an_unread_corrupt_page() {
    let _permit = scheduler::shared();
    if !only_for_reeve("the_scrubber_finds_an_unread_corrupt_page") {
        return;
    }
    let server = checkpointed_server();
    // The scrubber checks only cached pages. An evicted page is verified when it is next read.
    let pages = corrupt(&server, 234, Change::InMemory);
    let begin = Instant::now();
    assert_exits_and_names_page(server, &pages);
    assert!(begin.elapsed() < EXIT_TIMEOUT, "timed out");
}
