//! In-place migration: replacing the etcd binary with Reeve while keeping the flags and the data directory, and rolling back to
//! etcd.

mod access;
mod bad_input;
mod check;
mod clients;
mod combinations;
mod diverged;
mod going_back;
mod importing;
mod installers;
mod old_etcd;
mod pause;
mod permissions;
mod refusals;
mod rehearsal;
mod rolling;
mod secured;
mod shared_port;
mod single;
mod split_brain;
mod steps;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use reeve_testing::assert_success;
use reeve_testing::etcdctl::{CommandOutput, Etcdctl};
use reeve_testing::http1::Http;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::server::{Launch, Server};

const TIMEOUT: Duration = Duration::from_secs(120);

/// The log line of a member that serves. The quotes exclude the warning that a member is "not ready to serve client requests yet".
const READY: &str = r#""ready to serve client requests""#;

/// With these flags, etcd does not commit to its database during a test, so recent writes are only in its WAL.
const NO_COMMIT_FLAGS: [&str; 2] = [
    "--backend-batch-interval=1h",
    "--backend-batch-limit=1000000000",
];

/// etcd's binaries, or `None` if the test is skipped.
fn oracle(test: &str) -> Option<Oracle> {
    Oracle::find(test).filter(|_| programs::only_for_reeve(test))
}

fn try_ctl(oracle: &Oracle, server: &Server, command: &str) -> CommandOutput {
    let etcdctl = Etcdctl {
        program: oracle.etcdctl(),
        endpoint: server.endpoint(),
    };
    let words = command
        .split(' ')
        .chain(["--command-timeout=30s", "--dial-timeout=30s"]);
    etcdctl.run(&words.map(str::to_owned).collect::<Vec<_>>(), "")
}

fn ctl(oracle: &Oracle, server: &Server, command: &str) -> String {
    let response = try_ctl(oracle, server, command);
    let stderr = String::from_utf8_lossy(&response.stderr);
    assert_success!(response.code, "{command}: {stderr}");
    String::from_utf8(response.stdout).expect("text")
}

/// Runs a tool. Returns whether it succeeded, and all that it printed.
fn tool(program: &Path, arguments: &[&str]) -> (bool, String) {
    let output = Command::new(program)
        .args(arguments)
        .output()
        .expect("the tool runs");
    let printed = [output.stdout, output.stderr].concat();
    (
        output.status.success(),
        String::from_utf8_lossy(&printed).into_owned(),
    )
}

fn data_flag(data: &Path) -> String {
    format!("--data-dir={}", data.display())
}

/// The launch settings that run Reeve with this server's flags, ports and data directory.
fn as_reeve(server: &Server) -> Launch {
    server.launch().with_program(&programs::under_test())
}

fn await_log(server: &Server, text: &str) {
    let found = |lines: &[String]| lines.iter().any(|line| line.contains(text));
    let log = || server.stderr.lines_so_far().concat();
    assert!(
        server.stderr.wait(TIMEOUT, found),
        "timed out: no {text:?} in:\n{}",
        log()
    );
}

fn has_logged(server: &Server, text: &str) -> bool {
    server.stderr.lines_so_far().concat().contains(text)
}

fn await_true(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn status_of(endpoint: &str, path: &str) -> u16 {
    Http::connect(endpoint).request("GET", path, &[], "").status
}

fn assert_etcd_refuses(oracle: &Oracle, launch: Launch) {
    let refusal = launch.with_program(&oracle.etcd()).run_until_exit();
    assert_ne!(refusal.code, Some(0));
    assert!(
        refusal.stderr.contains("failed to open database"),
        "{}",
        refusal.stderr
    );
}

/// Starts a server, and checks that it logs `reason` and exits.
fn assert_exits(launch: Launch, reason: &str) {
    let exit = launch.run_until_exit();
    assert!(
        exit.stderr.contains(reason),
        "no {reason:?} in:\n{}",
        exit.stderr
    );
}
