//! Tests `deploy/seccomp.json`. Under this profile a member uses io_uring. If the io_uring system calls are removed, as in the
//! default profiles of container engines, the member falls back to the thread pool.

use rustix::io::Errno;
use serde_json::{Value, json};

use super::file;
use super::profile::run_confined;
use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

fn profile() -> Value {
    serde_json::from_str(&file("seccomp.json")).expect("invalid JSON")
}

/// The profile without the calls that Docker, containerd and Kubernetes forbid by default: io_uring and NUMA memory policies. Their
/// defaults allow all remaining calls, and many more.
pub(super) fn container_default_profile() -> Value {
    let mut profile = profile();
    let mut removed = 0;
    for entry in profile["syscalls"]
        .as_array_mut()
        .expect("not a JSON array")
    {
        let names = entry["names"].as_array_mut().expect("not a JSON array");
        let before = names.len();
        names.retain(|name| {
            let name = name.as_str().expect("not a string");
            !name.starts_with("io_uring_") && !name.ends_with("et_mempolicy")
        });
        removed += before - names.len();
    }
    assert_eq!(
        removed, 5,
        "the profile must list the io_uring and NUMA calls"
    );
    profile
}

#[test]
fn a_member_serves_under_the_profile() {
    let _permit = scheduler::shared();
    let mut server = run_confined(&profile(), || Launch::under_test().start());
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        client.put(b"key", b"value").await.expect("put failed");
        let response = client.get(b"key").await.expect("get failed");
        assert_eq!(response.kvs[0].value, b"value".as_slice());
    });
    server.terminate();
    server.assert_log_is_clean();
    // A start with existing data makes more system calls than a first start.
    let launch = server.launch();
    let server = run_confined(&profile(), || launch.start());
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let response = client.get(b"key").await.expect("get failed");
        assert_eq!(response.kvs[0].value, b"value".as_slice());
    });
}

#[test]
fn the_profile_is_enforced() {
    // Try a system call that no member needs.
    let output = run_confined(&profile(), || {
        std::process::Command::new("unshare")
            .arg("--user")
            .arg("true")
            .output()
    });
    let output = output.expect("failed to run unshare");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(text.contains("Operation not permitted"), "{text}");
}

#[test]
fn default_container_profiles_fall_back_to_the_thread_pool() {
    let _permit = scheduler::shared();
    if !only_for_reeve("default_container_profiles_fall_back_to_the_thread_pool") {
        return;
    }
    let mut server = run_confined(&container_default_profile(), || {
        Launch::under_test().io("auto").start()
    });
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        client.put(b"key", b"value").await.expect("put failed");
    });
    server.terminate();
    server.assert_log_is_clean();
    let log = server.stderr.finished();
    let warnings: Vec<&str> = log
        .lines()
        .filter(|line| line.contains("falling back to a thread pool"))
        .collect();
    assert_eq!(warnings.len(), 1, "{log}");
    assert!(warnings[0].contains("io_uring is forbidden") && warnings[0].contains("may be slower"));
    // Where io_uring is allowed, the server uses it with the same data.
    let server = server.launch().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let response = client.get(b"key").await.expect("get failed");
        assert_eq!(response.kvs[0].value, b"value".as_slice());
    });
    assert!(
        !server
            .stderr
            .lines_so_far()
            .concat()
            .contains("falling back to a thread pool")
    );
}

/// A sandbox with partial io_uring support rejects our setup flags as invalid.
#[test]
fn any_io_uring_setup_error_falls_back_to_the_thread_pool() {
    let _permit = scheduler::shared();
    if !only_for_reeve("any_io_uring_setup_error_falls_back_to_the_thread_pool") {
        return;
    }
    for errno in [Errno::NOSYS, Errno::INVAL, Errno::OPNOTSUPP].map(Errno::raw_os_error) {
        let mut sandbox = container_default_profile();
        let entries = sandbox["syscalls"]
            .as_array_mut()
            .expect("not a JSON array");
        entries.push(
            json!({ "names": ["io_uring_setup"], "action": "SCMP_ACT_ERRNO", "errnoRet": errno }),
        );
        let mut server = run_confined(&sandbox, || Launch::under_test().io("auto").start());
        run(async {
            let mut client = Client::connect(&server.endpoint()).await;
            client.put(b"key", b"value").await.expect("put failed");
        });
        server.terminate();
        let log = server.stderr.finished();
        assert!(
            log.contains("falling back to a thread pool"),
            "{errno}: {log}"
        );
    }
}

#[test]
fn requiring_io_uring_fails_at_startup_if_seccomp_forbids_it() {
    let _permit = scheduler::shared();
    if !only_for_reeve("requiring_io_uring_fails_at_startup_if_seccomp_forbids_it") {
        return;
    }
    let launch = Launch::under_test().io("uring");
    let folder = launch.folder().to_path_buf();
    let exit = run_confined(&container_default_profile(), || launch.run_until_exit());
    assert_eq!(exit.code, Some(1), "{}", exit.stderr);
    for text in ["io_uring is forbidden", "seccomp", "io_uring_setup"] {
        assert!(exit.stderr.contains(text), "{}", exit.stderr);
    }
    assert!(!folder.exists(), "the data directory was created");
}
