//! Runs scripted etcdctl sessions against etcd and the server under test. Each command's output and exit code must be equal. Only
//! IDs, sizes, times and ports are masked.
//!
//! The scripts are the `.session` files in this directory, and [`reeve_testing::session`] describes their format. [`clients`] uses
//! the same scripts to compare `reevectl` with etcdctl.

mod clients;

use std::path::{Path, PathBuf};

use reeve_testing::programs::Oracle;
use reeve_testing::scheduler;
use reeve_testing::server::Launch;
use reeve_testing::session::run::{self, Transcript};
use reeve_testing::session::script::Script;

fn path_of(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/end_to_end/session")
        .join(format!("{name}.session"))
}

/// Runs one script against both servers and reports all differences.
fn compare(name: &str, arguments: &[&str]) {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find(&format!("session::{name}")) else {
        return;
    };
    let path = path_of(name);
    let script = Script::read(&path);
    let run = |launch: Launch| -> Transcript {
        let launch = launch.argument("--bcrypt-cost=4").arguments(arguments);
        run::run(&script, launch.start(), oracle.etcdctl())
    };
    let (expected, actual) = std::thread::scope(|scope| {
        let etcd = scope.spawn(|| run(Launch::program(oracle.etcd())));
        let reeve_run = scope.spawn(|| run(Launch::under_test()));
        (etcd.join(), reeve_run.join())
    });
    let expected = expected.expect("the session against etcd panicked");
    let actual = actual.expect("the session against the server under test panicked");
    assert!(
        expected.script_errors.is_empty(),
        "{} is an invalid script; its run against etcd shows:\n{}",
        path.display(),
        expected.script_errors.join("\n")
    );
    let differences = expected.differences(&actual);
    assert!(
        differences.is_empty(),
        "{} of {} steps of {} differ (- etcd, + under test):\n\n{}",
        differences.len(),
        script.steps.len(),
        path.display(),
        differences.join("\n")
    );
}

#[test]
fn put_and_get() {
    compare("put_and_get", &[]);
}

#[test]
fn delete() {
    compare("delete", &[]);
}

#[test]
fn transactions() {
    compare("transactions", &[]);
}

#[test]
fn watch() {
    compare("watch", &[]);
}

#[test]
fn leases() {
    compare("leases", &[]);
}

#[test]
fn compaction() {
    compare("compaction", &[]);
}

#[test]
fn defragmentation() {
    compare("defragmentation", &[]);
}

#[test]
fn downgrade() {
    compare("downgrade", &[]);
}

#[test]
fn endpoint_and_members() {
    compare("endpoint_and_members", &[]);
}

#[test]
fn members() {
    compare("members", &[]);
}

#[test]
fn users_and_roles() {
    compare("users_and_roles", &[]);
}

#[test]
fn authorization() {
    compare("authorization", &[]);
}

#[test]
fn turns() {
    compare("turns", &[]);
}

#[test]
fn limits() {
    compare("limits", &["--max-txn-ops=4", "--max-request-bytes=4096"]);
}
