//! Runs the server on various file systems, and tests writes that complete after their process has died.

mod fallbacks;
mod full;

use reeve_testing::random::Random;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::IFlags;
use tempfile::{NamedTempFile, TempDir};

use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::{Launch, Server};
use reeve_testing::slow_disk::SlowDisk;
use reeve_testing::{notice, run, scheduler};

/// A file system that is mounted on a temporary directory until it is dropped.
struct MountedFileSystem(TempDir);

impl MountedFileSystem {
    /// Mounts a file system. Prints a skip notice and returns `None` if that is not permitted.
    fn mount(test: &str, arguments: &[&str]) -> Option<MountedFileSystem> {
        let folder =
            tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
        let output = Command::new("mount")
            .args(arguments)
            .arg(folder.path())
            .output();
        match output {
            Ok(output) if output.status.success() => Some(MountedFileSystem(folder)),
            refused => {
                let reason =
                    refused.map(|output| String::from_utf8_lossy(&output.stderr).into_owned());
                reeve_testing::skip(&format!("{test}: mount failed: {reason:?}"));
                None
            }
        }
    }
}

impl Drop for MountedFileSystem {
    fn drop(&mut self) {
        let _ = Command::new("umount")
            .arg("--lazy")
            .arg(self.0.path())
            .output();
    }
}

const KEYS: u64 = 300;

fn value(number: u64) -> Vec<u8> {
    Random::new(number).bytes(700 * number.to_string().len())
}

async fn write(server: &Server, from: u64) {
    let mut client = Client::connect(&server.endpoint()).await;
    for number in from..from + KEYS {
        let key = number.to_string();
        let written = client.put(key.as_bytes(), &value(number)).await;
        written.expect("put failed");
    }
}

async fn check(server: &Server, up_to: u64) {
    let mut client = Client::connect(&server.endpoint()).await;
    for number in 0..up_to {
        let response = client.get(number.to_string().as_bytes()).await;
        let response = response.expect("get failed");
        let found = response.kvs.first().map(|pair| &pair.value[..]);
        assert!(found == Some(&value(number)[..]), "key {number}");
    }
}

/// Writes keys to a server in this directory, and reads them back after a kill and after a clean shutdown.
fn serves_in(folder: &Path) {
    let launch = Launch::under_test().data_dir(folder.join("data"));
    let mut server = launch.small_checkpoints().start();
    run(write(&server, 0));
    server.kill();
    server.restart();
    run(check(&server, KEYS));
    run(write(&server, KEYS));
    server.terminate();
    server.restart();
    run(check(&server, 2 * KEYS));
    server.assert_log_is_clean();
    server.terminate();
}

/// Examples are NFS before 4.2, 9p and some FUSE file systems.
#[test]
fn a_file_system_without_fallocate() {
    let test = "a_file_system_without_fallocate";
    let _permit = scheduler::shared();
    if let Some(disk) = MountedFileSystem::mount(test, &["-t", "ramfs", "ramfs"]) {
        serves_in(disk.0.path());
    }
}

/// Formats an image file with this file system type and mounts it.
fn formatted(test: &str, kind: &str) -> Option<(NamedTempFile, MountedFileSystem)> {
    let image =
        NamedTempFile::new_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create the file");
    image.as_file().set_len(1 << 30).expect("ftruncate failed");
    let program = format!("mkfs.{kind}");
    let mkfs = Command::new(&program).arg(image.path()).output();
    if !mkfs.is_ok_and(|output| output.status.success()) {
        reeve_testing::skip(&format!("{test}: no {program}"));
        return None;
    }
    let device = image.path().to_string_lossy();
    let mounted = MountedFileSystem::mount(test, &["-o", "loop", &device])?;
    Some((image, mounted))
}

#[test]
fn xfs() {
    let _permit = scheduler::shared();
    if let Some((_image, disk)) = formatted("xfs", "xfs") {
        serves_in(disk.0.path());
    }
}

/// The server must disable copy-on-write. Otherwise every write would need new space, and a full disk would reject even the writes
/// that free space.
#[test]
fn btrfs_overwrites_in_place() {
    let test = "btrfs_overwrites_in_place";
    let _permit = scheduler::shared();
    if !only_for_reeve(test) {
        return;
    }
    let Some((_image, disk)) = formatted(test, "btrfs") else {
        return;
    };
    serves_in(disk.0.path());
    let member = disk.0.path().join("data/member");
    let log = fs::read_dir(member.join("wal")).expect("failed to list the directory");
    let segments = log.map(|entry| entry.expect("readdir failed").path());
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|suffix| suffix == "wal");
    let files: Vec<PathBuf> = segments
        .filter(is_segment)
        .chain([member.join("snap/db")])
        .collect();
    assert!(files.len() > 1);
    for path in files {
        let file = File::open(&path).expect("failed to open the file");
        let flags = rustix::fs::ioctl_getflags(&file).expect("failed to get the inode flags");
        assert!(flags.contains(IFlags::NOCOW), "{}", path.display());
    }
}

/// This is the case when the data directory is part of a container image.
#[test]
fn data_in_the_lower_layer_of_an_overlay() {
    let test = "data_in_the_lower_layer_of_an_overlay";
    let _permit = scheduler::shared();
    let layers =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let layer = |name: &str| {
        let path = layers.path().join(name);
        fs::create_dir(&path).expect("mkdir failed");
        path
    };
    let [lower, upper, work] = ["lower", "upper", "work"].map(layer);
    let launch = Launch::under_test().data_dir(lower.join("data"));
    let mut server = launch.small_checkpoints().start();
    run(write(&server, 0));
    server.terminate();
    let options = format!(
        "lowerdir={},upperdir={},workdir={}",
        lower.display(),
        upper.display(),
        work.display()
    );
    let Some(merged) =
        MountedFileSystem::mount(test, &["-t", "overlay", "overlay", "-o", &options])
    else {
        return;
    };
    let launch = server.launch().data_dir(merged.0.path().join("data"));
    let mut server = launch.start();
    run(check(&server, KEYS));
    run(write(&server, KEYS));
    // The data exceeds the cache, so some of it is read back from the file.
    run(check(&server, 2 * KEYS));
    server.terminate();
    server.restart();
    run(check(&server, 2 * KEYS));
    server.terminate();
}

#[test]
fn two_servers_cannot_share_a_wal() {
    let _permit = scheduler::shared();
    if !only_for_reeve("two_servers_cannot_share_a_wal") {
        return;
    }
    let log =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let flag = format!("--wal-dir={}", log.path().display());
    let server = Launch::under_test().argument(&flag).start();
    run(write(&server, 0));
    let exit = Launch::under_test().argument(&flag).run_until_exit();
    assert_eq!(exit.code, Some(1), "{}", exit.stderr);
    let has_advice = exit.stderr.contains("use a different --wal-dir");
    assert!(has_advice, "{}", exit.stderr);
    run(write(&server, KEYS));
    let mut server = server;
    server.kill();
    server.restart();
    run(check(&server, 2 * KEYS));
}

/// A write that was in flight when its process was killed must complete before the next process may write.
#[test]
fn a_killed_server_holds_its_lock_until_its_last_write_completes() {
    let test = "a_killed_server_holds_its_lock_until_its_last_write_completes";
    let _permit = scheduler::exclusive();
    if !only_for_reeve(test) {
        return;
    }
    let mut server = Launch::under_test().start();
    run(write(&server, 0));
    let Some(disk) = SlowDisk::of(test, server.pid(), server.data_dir()) else {
        return;
    };
    let throttled_at = Instant::now();
    disk.limit(1);
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let mut write = std::pin::pin!(client.put(b"in flight", b""));
        // Wait in steps, so that one stall cannot use up the server's time to submit the write.
        let step = Duration::from_millis(20);
        for _ in 0..10 {
            if tokio::time::timeout(step, &mut write).await.is_ok() {
                break;
            }
        }
    });
    let lock = File::options()
        .write(true)
        .open(server.data_dir().join("member/reeve.lock"))
        .expect("failed to open the lock file");
    server.kill();
    let started_at = Instant::now();
    let first_attempt = lock.try_lock();
    if server.launch().has_disk_threads() {
        // Without io_uring, a thread performs the write, and the process exits only after all its threads have exited.
        assert!(first_attempt.is_ok(), "{first_attempt:?}");
    } else if first_attempt.is_ok() && throttled_at.elapsed() > Duration::from_millis(900) {
        // The throttle delays the write by about 1 s. After that, a free lock proves nothing.
        reeve_testing::skip("the lock during a write: the test was stalled");
    } else {
        assert!(
            matches!(first_attempt, Err(TryLockError::WouldBlock)),
            "the lock was released with a write in flight"
        );
    }
    while lock.try_lock().is_err() {
        assert!(started_at.elapsed() < Duration::from_secs(60), "timed out");
        thread::sleep(Duration::from_millis(5));
    }
    drop(lock);
    notice(&format!(
        "{test}: the last write took {} ms after the kill",
        started_at.elapsed().as_millis()
    ));
    drop(disk);
    server.restart();
    run(check(&server, KEYS));
}
