//! A damaged file of the store: the server starts only if it has everything that was acknowledged; else it names the file
//! and the place, ends by itself, and changes nothing.
//!
//! The parsers have their own tests with every byte of small files; this test is about what the process does.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::refusals::contents;
use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::random::Random;
use reeve_testing::server::{DATA_DAMAGED, Launch, Server};
use reeve_testing::{notice, rounds, run, scheduler};

const KEYS: u64 = 1000;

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
            .expect("a put");
    }
}

/// Whether everything is there as it was written.
async fn complete(server: &Server) -> bool {
    let mut client = Client::connect(&server.endpoint()).await;
    for number in KEYS / 2..KEYS {
        let key = format!("key {}", number % (KEYS / 2));
        let answer = client.get(key.as_bytes()).await.expect("a get");
        let right = answer.kvs.first().is_some_and(|pair| {
            pair.value == value(number) && pair.mod_revision == number as i64 + 2
        });
        if !right {
            return false;
        }
    }
    true
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let found = contents(folder).into_iter();
    found
        .filter(|(_, bytes)| !bytes.is_empty())
        // These only mark the directory for etcd's scripts, and hold no data.
        .filter(|(path, _)| !path.ancestors().any(|above| above.ends_with("member/wal")))
        .filter(|(path, _)| !path.ends_with("member/snap/db"))
        .map(|(path, _)| path)
        .collect()
}

/// Copies a folder, without the stretches of the log that hold nothing yet.
fn copy(from: &Path, to: &Path) {
    let mut command = Command::new("cp");
    command.args(["-r", "--sparse=always"]).arg(from).arg(to);
    assert!(command.status().is_ok_and(|status| status.success()));
}

/// Places worth damaging: every used stretch of 4 KiB has the same chance.
fn places(bytes: &[u8], count: u64, random: &mut Random) -> Vec<usize> {
    let used: Vec<usize> = (0..bytes.len())
        .step_by(512)
        .filter(|start| {
            // At one go: byte by byte, a build without optimisation takes seconds for the empty part of a log.
            ![0; 512].starts_with(&bytes[*start..bytes.len().min(start + 512)])
        })
        .collect();
    // A file that the log had just begun to make.
    if used.is_empty() {
        return vec![0];
    }
    let place = |random: &mut Random| {
        let start = *random.pick(&used);
        let length = bytes.len().min(start + 512) - start;
        start + random.below(length as u64) as usize
    };
    let mut places = vec![0];
    places.extend((0..count).map(|_| place(random)));
    places
}

fn damaged_starts(clean: bool) {
    let mut random = Random::announced("damage");
    let mut server = Launch::under_test().start();
    run(write(&server));
    if clean {
        server.terminate();
    } else {
        server.kill();
    }
    let original = server.data_dir().to_path_buf();
    let (mut refused, mut survived) = (0, 0);
    let per_file = rounds("REEVE_DAMAGE_PER_FILE", 2, 4);
    for file in files(&original) {
        let bytes = fs::read(&file).expect("the file is readable");
        for place in places(&bytes, per_file, &mut random) {
            let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
            let data = folder.path().join("data");
            copy(&original, &data);
            let target = data.join(file.strip_prefix(&original).expect("below the folder"));
            let changed = [bytes[place] ^ 1 << random.below(8)];
            let file = File::options().write(true).open(&target);
            let written = file.and_then(|file| file.write_all_at(&changed, place as u64));
            written.expect("the file is writable");
            if starts_complete_or_refuses(server.launch().data_dir(&data), &target, place) {
                survived += 1;
            } else {
                refused += 1;
            }
        }
    }
    assert!(refused > 0, "no damage was noticed");
    notice(&format!(
        "damage: clean stop {clean}: {refused} starts refused by name, {survived} with everything in place"
    ));
}

/// Whether the server started and had everything; a refusal must name the file and the place and change nothing.
fn starts_complete_or_refuses(launch: Launch, file: &Path, place: usize) -> bool {
    let data = launch.folder().to_path_buf();
    let before = contents(&data);
    let mut server = launch.spawn();
    if server.becomes_ready() {
        assert!(
            run(complete(&server)),
            "{}: byte {place} was changed, and data is lost",
            file.display()
        );
        return true;
    }
    let refusal = server.refusal();
    // What looks like another release's, or like no file of the server's at all, is not damage to it.
    let is_refusal = [DATA_DAMAGED, Some(1)].contains(&refusal.code);
    assert!(is_refusal, "{refusal:?}");
    let name = file.file_name().expect("a name").to_string_lossy();
    let wanted = format!("{}.*(byte|page) [0-9]+", regex::escape(&name));
    assert!(
        regex::Regex::new(&wanted)
            .expect("a pattern")
            .is_match(&refusal.stderr),
        "{}: byte {place}: does not name the file and the place:\n{}",
        file.display(),
        refusal.stderr
    );
    let after = contents(&data);
    assert!(
        before == after,
        "{}: byte {place}: files changed",
        file.display()
    );
    false
}

#[test]
fn damage_after_a_clean_stop() {
    let _permit = scheduler::shared();
    if only_for_reeve("damage_after_a_clean_stop") {
        damaged_starts(true);
    }
}

#[test]
fn damage_after_a_kill() {
    let _permit = scheduler::shared();
    if only_for_reeve("damage_after_a_kill") {
        damaged_starts(false);
    }
}
