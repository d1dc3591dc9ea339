//! Startup with a corrupt data file. The server must either start with every acknowledged write, or name the file and offset, exit
//! and change no data. WAL recovery may run before the server finds corruption in the page file, but must lose nothing.
//!
//! The parsers have their own exhaustive tests on small files. This test covers the behavior of the process.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::startup::contents;
use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::random::Random;
use reeve_testing::server::{EXIT_CORRUPT, Launch, Server};
use reeve_testing::{notice, run, scheduler, tier};

const KEYS: u64 = 1000;

const WAL: &str = "member/wal";

/// The WAL segment that is being prepared. It holds no records.
const SPARE: &str = "next.spare";

fn value(number: u64) -> Vec<u8> {
    format!("value {number} ").repeat(20).into_bytes()
}

async fn write(server: &Server) {
    let mut client = Client::connect(&server.endpoint()).await;
    for number in 0..KEYS {
        let key = format!("key {}", number % (KEYS / 2));
        client
            .put(key.as_bytes(), &value(number))
            .await
            .expect("put failed");
    }
}

/// Whether every key has the value that was written.
async fn has_all_keys(server: &Server) -> bool {
    let mut client = Client::connect(&server.endpoint()).await;
    for number in KEYS / 2..KEYS {
        let key = format!("key {}", number % (KEYS / 2));
        let response = client.get(key.as_bytes()).await.expect("get failed");
        let is_intact = response.kvs.first().is_some_and(|pair| {
            pair.value == value(number) && pair.mod_revision == number as i64 + 2
        });
        if !is_intact {
            return false;
        }
    }
    true
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let found = contents(folder).into_iter();
    found
        .filter(|(_, bytes)| !bytes.is_empty())
        // This file holds no data. It only keeps earlier releases from starting.
        .filter(|(path, _)| !path.ends_with("member/reeve-wal"))
        .map(|(path, _)| path)
        .collect()
}

/// Copies a directory, keeping the unused parts of the WAL sparse.
fn copy(from: &Path, to: &Path) {
    let mut command = Command::new("cp");
    command.args(["-r", "--sparse=always"]).arg(from).arg(to);
    assert!(command.status().is_ok_and(|status| status.success()));
}

/// Chooses offsets to corrupt. Every used 4 KiB block is equally likely.
fn offsets_to_corrupt(bytes: &[u8], count: u64, random: &mut Random) -> Vec<usize> {
    let used_blocks: Vec<usize> = (0..bytes.len())
        .step_by(512)
        .filter(|start| {
            // Compare whole slices, because a byte-by-byte scan of the empty part of a WAL takes seconds in a debug build.
            ![0; 512].starts_with(&bytes[*start..bytes.len().min(start + 512)])
        })
        .collect();
    // A newly created WAL segment has no used blocks.
    if used_blocks.is_empty() {
        return vec![0];
    }
    let random_offset = |random: &mut Random| {
        let start = *random.pick(&used_blocks);
        let length = bytes.len().min(start + 512) - start;
        start + random.below(length as u64) as usize
    };
    let mut offsets_to_corrupt = vec![0];
    offsets_to_corrupt.extend((0..count).map(|_| random_offset(random)));
    offsets_to_corrupt
}

fn write_byte(path: &Path, offset: usize, byte: u8) {
    let file = File::options().write(true).open(path);
    let written = file.and_then(|file| file.write_all_at(&[byte], offset as u64));
    written.expect("failed to write the file");
}

/// The files that were created, modified or removed.
fn changed_files(
    before: &BTreeMap<PathBuf, Vec<u8>>,
    after: &BTreeMap<PathBuf, Vec<u8>>,
) -> BTreeSet<PathBuf> {
    let paths = before.keys().chain(after.keys());
    let changed = paths.filter(|path| before.get(*path) != after.get(*path));
    changed.cloned().collect()
}

fn start_with_corruption(clean: bool) {
    let mut random = Random::with_logged_seed("bad_input::corruption");
    let mut server = Launch::under_test().start();
    run(write(&server));
    if clean {
        server.terminate();
    } else {
        server.kill();
        // The kernel may still be completing the server's I/O, and releases the lock only afterwards.
        let lock = File::open(server.data_dir().join("member/reeve.lock"));
        lock.and_then(|file| file.lock())
            .expect("failed to lock the data directory");
    }
    // Either kind of stop sometimes interrupts the preparation of a WAL segment. Make every run cover that case.
    fs::write(server.data_dir().join(WAL).join(SPARE), []).expect("failed to write the file");
    let original = server.data_dir().to_path_buf();
    let (mut refused, mut survived) = (0, 0);
    let per_file = tier::size(2, 2, 4);
    for file in files(&original) {
        let bytes = fs::read(&file).expect("failed to read the file");
        for offset in offsets_to_corrupt(&bytes, per_file, &mut random) {
            let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))
                .expect("failed to create a temp dir");
            let data = folder.path().join("data");
            copy(&original, &data);
            let target = data.join(file.strip_prefix(&original).expect("not a subpath"));
            write_byte(&target, offset, bytes[offset] ^ 1 << random.below(8));
            let (before, launch) = (contents(&data), || server.launch().data_dir(&data));
            if starts_complete_or_refuses(launch(), &target, offset) {
                survived += 1;
                continue;
            }
            refused += 1;
            let changed = changed_files(&before, &contents(&data));
            if !changed.is_empty() {
                let wal = data.join(WAL);
                let may_change = if clean { wal.join(SPARE) } else { wal.clone() };
                let is_wal_recovery = !target.starts_with(&wal)
                    && changed.iter().all(|path| path.starts_with(&may_change));
                assert!(
                    is_wal_recovery,
                    "{target:?}: byte {offset}: {changed:?} changed"
                );
                write_byte(&target, offset, bytes[offset]);
                assert!(
                    run(has_all_keys(&launch().start())),
                    "WAL recovery lost data"
                );
            }
        }
    }
    assert!(refused > 0, "no corruption was detected");
    notice(&format!(
        "corruption: clean stop {clean}: {refused} starts failed and named the file, {survived} succeeded with all data"
    ));
}

/// Returns whether the server started with all data. If it refuses, it must name the file and offset.
fn starts_complete_or_refuses(launch: Launch, file: &Path, offset: usize) -> bool {
    let mut server = launch.spawn();
    if server.wait_until_ready() {
        assert!(
            run(has_all_keys(&server)),
            "{}: byte {offset} was changed, and data is lost",
            file.display()
        );
        return true;
    }
    let exit = server.wait_for_exit();
    // The server does not report corruption for a file that appears to be from another release or another program.
    let is_refusal = [EXIT_CORRUPT, Some(1)].contains(&exit.code);
    assert!(is_refusal, "{exit:?}");
    let name = file.file_name().expect("no file name").to_string_lossy();
    let pattern = format!("{}.*(byte|page) [0-9]+", regex::escape(&name));
    assert!(
        regex::Regex::new(&pattern)
            .expect("invalid regex")
            .is_match(&exit.stderr),
        "{}: byte {offset}: does not name the file and the offset:\n{}",
        file.display(),
        exit.stderr
    );
    false
}

#[test]
fn corruption_after_a_clean_shutdown() {
    tier::require!(Ci);
    let _permit = scheduler::shared();
    if only_for_reeve("corruption_after_a_clean_shutdown") {
        start_with_corruption(true);
    }
}

#[test]
fn corruption_after_a_kill() {
    tier::require!(Ci);
    let _permit = scheduler::shared();
    if only_for_reeve("corruption_after_a_kill") {
        start_with_corruption(false);
    }
}
