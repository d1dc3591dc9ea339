//! A byte of the page file that changes under a running server, as when the disk loses a bit of a page that the operating
//! system has dropped from memory: nobody gets a wrong answer, and the server ends and names the page.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use reeve_api::etcdserverpb::{RangeRequest, RangeResponse, kv_methods};
use rustix::fs::OFlags;

use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::{DATA_DAMAGED, Launch, Server};
use reeve_testing::{run, scheduler};

const KEYS: u32 = 600;
const PAGE_BYTES: u64 = 8192;
/// Longer than a comparison with the checksum counts.
const WHILE: Duration = Duration::from_secs(4);
/// How long the server may take to end.
const PATIENCE: Duration = Duration::from_secs(30);

fn value(number: u32) -> String {
    format!("value of key {number:05} ").repeat(10)
}

/// A server whose pages are all in its file and in memory, each read lately.
fn at_rest() -> Server {
    let mut server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for number in 0..KEYS {
            let key = format!("key {number:05}");
            let value = value(number);
            let put = client.put(key.as_bytes(), value.as_bytes()).await;
            put.expect("a put");
        }
    });
    server.terminate();
    let server = server.launch().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for number in 0..KEYS {
            let key = format!("key {number:05}");
            let answer = client.get(key.as_bytes()).await.expect("a get");
            assert_eq!(answer.kvs[0].value, value(number).as_bytes());
        }
    });
    server
}

/// How a byte changes.
#[derive(Clone, Copy, Debug)]
enum Change {
    /// On the disk, below what the operating system has in memory: it drops that, and reads the page again.
    OnDisk,
    /// As by any other program that writes to the file.
    InMemory,
}

impl Change {
    fn write(self, path: &Path, place: u64) {
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        match self {
            Change::OnDisk => {
                let direct = OFlags::DIRECT.bits().cast_signed();
                let file = options.custom_flags(direct).open(path);
                write_block(&file.expect("the page file can be written"), place);
            }
            Change::InMemory => {
                let file = options.open(path).expect("the page file can be written");
                file.write_all_at(b"#", place).expect("a byte is written");
            }
        }
    }
}

/// Changes the byte at `place` by a direct write, which has to be of a whole block at a whole address.
fn write_block(file: &File, place: u64) {
    const BLOCK: usize = 4096;
    let mut memory = vec![0; 2 * BLOCK];
    let start = memory.as_ptr().align_offset(BLOCK);
    let block = &mut memory[start..start + BLOCK];
    let offset = place - place % BLOCK as u64;
    file.read_exact_at(block, offset).expect("a block is read");
    block[(place - offset) as usize] = b'#';
    file.write_all_at(block, offset)
        .expect("a block is written");
}

/// Changes one byte of the value wherever it lies in the page file; answers the numbers of these pages. Pages that only an
/// older checkpoint needs may be among them.
fn damage(server: &Server, number: u32, change: Change) -> Vec<u64> {
    let path = server.data_dir().join("member/reeve.pages");
    let (bytes, value) = (fs::read(&path).expect("the page file"), value(number));
    let mut pages = Vec::new();
    for (place, window) in bytes.windows(value.len()).enumerate() {
        if window == value.as_bytes() {
            let place = place as u64 + 40;
            change.write(&path, place);
            pages.push(place / PAGE_BYTES);
        }
    }
    assert!(!pages.is_empty(), "the value lies in the file");
    pages
}

fn ends_and_names(mut server: Server, pages: &[u64]) {
    let refusal = server.refusal();
    assert_eq!(refusal.code, DATA_DAMAGED, "{}", refusal.stderr);
    let is_named = |page: &u64| {
        let name = format!("page {page} at offset {} ", page * PAGE_BYTES);
        refusal.stderr.contains(&name)
    };
    assert!(pages.iter().any(is_named), "{pages:?}:\n{}", refusal.stderr);
    assert!(refusal.stderr.contains("reeve.pages"), "{}", refusal.stderr);
}

#[test]
fn a_changed_page_is_not_answered_from() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_changed_page_is_not_answered_from") {
        return;
    }
    // The pair itself, and a list that it is part of.
    for (change, range_end) in [(Change::OnDisk, &b""[..]), (Change::InMemory, b"key 1")] {
        let server = at_rest();
        std::thread::sleep(WHILE);
        let request = RangeRequest {
            key: Bytes::from_static(b"key 00234"),
            range_end: Bytes::from_static(range_end),
            ..RangeRequest::default()
        };
        let pages = run(async {
            let mut client = Client::connect(&server.endpoint()).await;
            // The server may find it first, and end.
            let pages = damage(&server, 234, change);
            let answer = client.call::<RangeResponse>(kv_methods::RANGE, &request);
            if let Ok(answer) = answer.await {
                panic!("{change:?}: answered from a damaged page: {answer:?}");
            }
            pages
        });
        ends_and_names(server, &pages);
    }
}

#[test]
fn a_changed_page_that_nobody_reads_is_found() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_changed_page_that_nobody_reads_is_found") {
        return;
    }
    let server = at_rest();
    // What the operating system has dropped is compared when somebody comes to it.
    let pages = damage(&server, 234, Change::InMemory);
    let begin = Instant::now();
    ends_and_names(server, &pages);
    assert!(begin.elapsed() < PATIENCE);
}
