//! A member serves without io_uring, direct I/O or preallocation, and warns once.

use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{run, scheduler};
use rustix::io::Errno;
use serde_json::{Value, json};

use super::MountedFileSystem;

const NO_IO_URING: &str = "falling back to a thread pool";
const NO_FALLOCATE: &str = "fallocate cannot be used";
const NO_DIRECT_IO: &str = "does not support direct I/O";

/// Makes the system calls that match a seccompiler rule fail, in this test's thread and in the servers that it starts.
fn fail_calls(rule: &Value, errno: Errno) {
    let action = json!({ "errno": errno.raw_os_error() });
    let filters =
        json!({ "all": { "mismatch_action": "allow", "match_action": action, "filter": [rule] } });
    let architecture = std::env::consts::ARCH.try_into().unwrap();
    let filters = seccompiler::compile_from_json(filters.to_string().as_bytes(), architecture);
    seccompiler::apply_filter(&filters.unwrap()["all"]).unwrap();
}

/// Runs `test` on its own thread, because a seccomp filter cannot be removed.
fn isolated(test: fn()) {
    let _permit = scheduler::shared();
    if only_for_reeve("fallbacks") {
        std::thread::spawn(test).join().unwrap();
    }
}

fn assert_serves_with_warnings(mut server: Server, expected: &[&str]) {
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        client.put(b"key", b"value").await.expect("put failed");
    });
    server.kill();
    let log = server.stderr.finished();
    for warning in [NO_IO_URING, NO_FALLOCATE, NO_DIRECT_IO] {
        let count = usize::from(expected.contains(&warning));
        assert_eq!(log.matches(warning).count(), count, "{warning}: {log}");
    }
    server.restart();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        assert_eq!(client.get(b"key").await.expect("get failed").count, 1);
    });
}

#[test]
fn io_uring_is_out_of_locked_memory() {
    isolated(|| {
        fail_calls(&json!({ "syscall": "io_uring_setup" }), Errno::NOMEM);
        assert_serves_with_warnings(Launch::under_test().io("auto").start(), &[NO_IO_URING]);
    });
}

#[test]
fn io_uring_fails_after_the_first_ring_has_worked() {
    isolated(|| {
        let register_files = json!({ "index": 1, "type": "dword", "op": "eq", "val": 2 });
        let rule = json!({ "syscall": "io_uring_register", "args": [register_files] });
        fail_calls(&rule, Errno::NOMEM);
        assert_serves_with_warnings(Launch::under_test().io("auto").start(), &[NO_IO_URING]);
        let exit = Launch::under_test().io("uring").run_until_exit();
        assert_eq!(exit.code, Some(1), "{}", exit.stderr);
    });
}

#[test]
fn a_sandbox_forbids_fallocate() {
    isolated(|| {
        assert_serves_with_warnings(Launch::under_test().io("threads").start(), &[]);
        fail_calls(&json!({ "syscall": "fallocate" }), Errno::PERM);
        assert_serves_with_warnings(Launch::under_test().io("threads").start(), &[NO_FALLOCATE]);
    });
}

#[test]
fn a_file_system_has_neither_direct_io_nor_fallocate() {
    isolated(|| {
        if let Some(disk) = MountedFileSystem::mount("fallbacks", &["-t", "ramfs", "ramfs"]) {
            let launch = Launch::under_test().data_dir(disk.0.path().join("data"));
            assert_serves_with_warnings(
                launch.io("threads").start(),
                &[NO_FALLOCATE, NO_DIRECT_IO],
            );
        }
    });
}

#[test]
fn sectors_are_larger_than_the_blocks_of_the_wal() {
    isolated(|| {
        let image = tempfile::NamedTempFile::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        image.as_file().set_len(1 << 30).unwrap();
        let disk = MountedFileSystem(tempfile::tempdir().unwrap());
        // A detached loop device stays until it is unmounted.
        let script = r#"device=$(losetup --find --show --sector-size 16384 "$0")
            trap 'losetup --detach "$device"' EXIT
            mkfs.xfs -b size=16384 -s size=16384 "$device"
            mount "$device" "$1""#;
        let mut mount = std::process::Command::new("sh");
        mount
            .args(["-ec", script])
            .args([image.path(), disk.0.path()]);
        if !mount.output().unwrap().status.success() {
            return reeve_testing::skip("sectors of 16 KiB need root, XFS and Linux 6.15");
        }
        for io in ["auto", "threads"] {
            let launch = Launch::under_test().data_dir(disk.0.path().join(io));
            assert_serves_with_warnings(launch.io(io).start(), &[NO_DIRECT_IO]);
        }
    });
}
