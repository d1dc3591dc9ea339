//! Startup errors. Each must give the right exit code and message, and change nothing.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;

use reeve_testing::programs::{self, Oracle, only_for_reeve};
use reeve_testing::scheduler;
use reeve_testing::server::{Exit, Launch};

/// The contents of every file in a directory tree.
pub fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    let mut folders = vec![folder.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("failed to list the directory") {
            let path = entry.expect("readdir failed").path();
            if path.is_dir() {
                found.insert(path.clone(), Vec::new());
                folders.push(path);
            } else {
                found.insert(
                    path.clone(),
                    fs::read(&path).expect("failed to read the file"),
                );
            }
        }
    }
    found
}

/// Makes an executable copy of a file, in a child process. If this process wrote the copy, a concurrent fork could inherit the
/// descriptor, and running the copy would fail with `ETXTBSY`.
pub fn install_program(from: &Path, to: &Path) {
    let status = Command::new("install").arg(from).arg(to).status();
    assert!(status.expect("failed to run install").success());
}

fn assert_exit(exit: &Exit, code: i32, texts: &[&str]) {
    assert_eq!(exit.code, Some(code), "{}", exit.stderr);
    for text in texts {
        assert!(
            exit.stderr.contains(text),
            "the output lacks {text:?}:\n{}",
            exit.stderr
        );
    }
    assert!(!exit.stderr.contains("panicked"), "{}", exit.stderr);
}

#[test]
fn port_in_use() {
    let _permit = scheduler::shared();
    let first = Launch::under_test().start();
    let second = Launch::under_test().client_port(first.client_port());
    let address = format!("127.0.0.1:{}", first.client_port());
    assert_exit(
        &second.run_until_exit(),
        1,
        &["address already in use", &address],
    );
}

#[test]
fn data_directory_of_a_running_server() {
    let _permit = scheduler::shared();
    // etcd waits for the lock instead.
    if !only_for_reeve("data_directory_of_a_running_server") {
        return;
    }
    let mut first = Launch::under_test().start();
    let folder = first.data_dir().display().to_string();
    let second = Launch::under_test().data_dir(first.data_dir());
    assert_exit(&second.run_until_exit(), 1, &[&folder, "lock"]);
    assert!(first.is_running());
}

#[test]
fn data_directory_that_cannot_be_written() {
    let _permit = scheduler::shared();
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let file = folder.path().join("file");
    fs::write(&file, "not a folder").expect("failed to write the file");
    let below = file.join("data");
    let launch = || Launch::under_test().data_dir(&below);
    assert_exit(
        &launch().run_until_exit(),
        1,
        &[&below.display().to_string()],
    );
    if !rustix::process::geteuid().is_root() {
        reeve_testing::skip("data_directory_that_cannot_be_written as another user: needs root");
        return;
    }
    // Root can write anywhere, so run the server as an unprivileged user, from a directory that this user can access.
    let temp_dir = tempfile::tempdir().expect("failed to create a temp dir");
    let program = temp_dir.path().join("server");
    install_program(&programs::under_test(), &program);
    let world_readable = fs::Permissions::from_mode(0o755);
    fs::set_permissions(temp_dir.path(), world_readable).expect("chmod failed");
    let data = temp_dir.path().join("data");
    let launch = Launch::program(program).data_dir(&data).user(65534);
    let exit = launch.run_until_exit();
    assert_exit(&exit, 1, &[&data.display().to_string(), "ermission denied"]);
    assert!(!data.exists());
}

#[test]
fn data_directory_of_etcd_is_left_alone() {
    let _permit = scheduler::shared();
    let test = "data_directory_of_etcd_is_left_alone";
    if !only_for_reeve(test) {
        return;
    }
    let Some(oracle) = Oracle::find(test) else {
        return;
    };
    let mut etcd = Launch::program(oracle.etcd()).start();
    etcd.terminate();
    let before = contents(etcd.data_dir());
    let exit = Launch::under_test()
        .argument("--import-etcd=false")
        .data_dir(etcd.data_dir())
        .run_until_exit();
    let folder = etcd.data_dir().display().to_string();
    assert_exit(&exit, 1, &["etcd", "reeveutl migrate --from", &folder]);
    assert!(before == contents(etcd.data_dir()), "etcd's files changed");
    etcd.restart();
}

/// Invalid arguments and the expected message. The exit code must match etcd's.
const WRONG_ARGUMENTS: &[(&[&str], &str)] = &[
    (&["--no-such-flag"], "no-such-flag"),
    (&["-no-such-flag=1"], "no-such-flag"),
    (&["--max-txn-ops=many"], "max-txn-ops"),
    (&["--max-txn-ops=-1"], "max-txn-ops"),
    (&["--max-request-bytes=1.5"], "max-request-bytes"),
    (&["--snapshot-count=x"], "snapshot-count"),
    (&["--listen-client-urls=nonsense"], "listen-client-urls"),
    (
        &["--listen-client-urls=http://127.0.0.1"],
        "listen-client-urls",
    ),
    (
        &["--listen-client-urls=http://127.0.0.1:1/path"],
        "listen-client-urls",
    ),
    (
        &["--listen-client-urls=ftp://127.0.0.1:1"],
        "listen-client-urls",
    ),
    (
        &["--listen-client-urls=http://example.com:1"],
        "expected IP in URL for binding",
    ),
    (
        &["--listen-peer-urls=http://example.com:1"],
        "expected IP in URL for binding",
    ),
    (&["--listen-client-urls=http://127.0.0.1:99999"], "99999"),
    (
        &["--initial-cluster=other=http://127.0.0.1:1"],
        "couldn't find local name",
    ),
    (&["--name=other"], "couldn't find local name"),
    (&["--initial-cluster=nonsense"], "nonsense"),
    (&["--log-level=loud"], "loud"),
    (&["--initial-cluster-state=old"], "initial-cluster-state"),
    (&["--unexpected=value", "--name"], "unexpected"),
    (&["argument"], "argument"),
    (&["--name"], "name"),
];

#[test]
fn invalid_arguments_exit_with_etcds_code() {
    let _permit = scheduler::shared();
    let oracle = Oracle::find("invalid_arguments_exit_with_etcds_code");
    let mut failures = Vec::new();
    for (arguments, text) in WRONG_ARGUMENTS {
        let refused = |program: PathBuf| {
            let launch = Launch::program(program);
            arguments
                .iter()
                .fold(launch, |launch, argument| launch.argument(*argument))
                .run_until_exit()
        };
        let exit = refused(programs::under_test());
        let expected = oracle.as_ref().map(|oracle| refused(oracle.etcd()));
        let code = expected.map_or(exit.code, |exit| exit.code);
        if exit.code != code || !matches!(exit.code, Some(1 | 2)) {
            failures.push(format!(
                "{arguments:?} exited with {:?}, not {code:?}: {}",
                exit.code, exit.stderr
            ));
        }
        if !exit.stderr.contains(text) {
            failures.push(format!(
                "{arguments:?} did not print {text:?}: {}",
                exit.stderr
            ));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn joining_an_unreachable_cluster_fails() {
    let _permit = scheduler::shared();
    if !only_for_reeve("joining_an_unreachable_cluster_fails") {
        return;
    }
    let launch = Launch::under_test().argument("--initial-cluster-state=existing");
    let folder = launch.folder().to_path_buf();
    let text = "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs";
    assert_exit(&launch.run_until_exit(), 1, &[text]);
    assert!(!folder.exists(), "files were created");
}

#[test]
fn the_initial_flags_are_ignored_after_the_first_start() {
    let _permit = scheduler::shared();
    let mut first = Launch::under_test().start();
    first.terminate();
    let mut again = first
        .launch()
        .argument("--initial-cluster-state=existing")
        .argument("--initial-cluster=another=http://127.0.0.1:1,other=http://127.0.0.1:2")
        .start();
    assert!(again.is_running());
}

#[test]
fn an_unknown_flag_exits_with_2() {
    let _permit = scheduler::shared();
    let exit = Launch::under_test()
        .argument("--no-such-flag")
        .run_until_exit();
    assert_exit(&exit, 2, &["flag provided but not defined: -no-such-flag"]);
}

#[test]
fn listen_client_urls_requires_advertise_client_urls() {
    let _permit = scheduler::shared();
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let output = Command::new(programs::under_test())
        .arg("--listen-client-urls=http://127.0.0.1:1")
        .current_dir(folder.path())
        .output()
        .expect("failed to run the server");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    let text = "--advertise-client-urls is required when --listen-client-urls is set explicitly";
    assert!(stderr.contains(text), "{stderr}");
    assert!(contents(folder.path()).is_empty(), "files were created");
}

#[test]
fn version_and_help_exit_with_0() {
    let _permit = scheduler::shared();
    let oracle = Oracle::find("version_and_help_exit_with_0");
    let run = |program: PathBuf, argument: &str| {
        Command::new(program)
            .arg(argument)
            .output()
            .expect("failed to run the server")
    };
    let first_line = |output: &[u8]| {
        String::from_utf8_lossy(output)
            .lines()
            .next()
            .map(String::from)
    };
    let version = run(programs::under_test(), "--version");
    assert!(version.status.success());
    assert_eq!(
        first_line(&version.stdout).as_deref(),
        Some("etcd Version: 3.7.5")
    );
    let help = run(programs::under_test(), "--help");
    assert!(help.status.success());
    if let Some(oracle) = oracle {
        let expected = run(oracle.etcd(), "--version");
        assert_eq!(first_line(&version.stdout), first_line(&expected.stdout));
        let expected = run(oracle.etcd(), "--help");
        assert_eq!(help.stdout.is_empty(), expected.stdout.is_empty());
    }
}

#[test]
fn termination_by_signals() {
    let _permit = scheduler::shared();
    for (signal, number) in [(Signal::TERM, 15), (Signal::INT, 2)] {
        let mut server = Launch::under_test().start();
        let status = server.stop_with_signal(signal);
        assert!(
            status.signal() == Some(number) || status.code() == Some(128 + number),
            "{status:?}\n{}",
            server.printed()
        );
        server.assert_log_is_clean();
    }
}
