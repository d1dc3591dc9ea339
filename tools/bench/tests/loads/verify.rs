//! Runs `verify` against a correct server and against servers with known faults. It must detect each fault and report the violating
//! operation.

use reeve_testing::assert_success;
use reeve_testing::grpc::Client;
use std::process::{Command, Output};

use crate::etcd::Etcd;
use crate::fake::{Fake, Fault};

fn verify(fault: Fault) -> (Output, String) {
    let server = Fake::start(fault);
    verify_at(&server.endpoint(), fault)
}

/// Runs `verify`. If it finds no violation on a faulty server, retries with a longer run, because a busy machine completes few
/// operations in a second.
fn verify_at(endpoint: &str, fault: Fault) -> (Output, String) {
    // Use one key if the server crashes, because `verify` retries each key's final read for 5 s.
    let keys = if fault == Fault::Dies { "1" } else { "3" };
    let first = verify_for("1s", keys, endpoint);
    if fault == Fault::None || first.0.status.code() != Some(0) {
        return first;
    }
    verify_for("10s", keys, endpoint)
}

fn verify_for(duration: &str, keys: &str, endpoint: &str) -> (Output, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_reeve-bench"))
        .args([
            "verify",
            "--endpoints",
            endpoint,
            "--duration",
            duration,
            "--clients",
            "4",
        ])
        .args(["--keys", keys, "--timeout", "30s"])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    (output, text)
}

#[track_caller]
fn assert_violation(fault: Fault, rule: &str, operation: &str) {
    let (output, text) = verify(fault);
    // A stalled run may trigger the fault so rarely that it violates only other rules.
    if output.status.code() == Some(4) && !text.contains(&format!("VIOLATION of \"{rule}\"")) {
        let server = Fake::start(fault);
        assert_found(&verify_for("10s", "3", &server.endpoint()), rule, operation);
    } else {
        assert_found(&(output, text), rule, operation);
    }
}

#[track_caller]
fn assert_found((output, text): &(Output, String), rule: &str, operation: &str) {
    assert_eq!(output.status.code(), Some(4), "{text}");
    let found = text
        .split("VIOLATION of ")
        .find(|part| part.starts_with(&format!("\"{rule}\"")));
    let Some(violation) = found else {
        panic!("{rule:?} is not among:\n{text}")
    };
    assert!(
        violation.contains(operation),
        "{operation:?} is not named in:\n{violation}"
    );
    assert!(
        violation.contains('#') && violation.contains("client "),
        "{violation}"
    );
}

#[test]
fn a_correct_server_passes() {
    let (output, text) = verify(Fault::None);
    assert!(text.contains("linearizable, and consistent"), "{text}");
    assert!(text.contains(", 0 of unknown outcome"), "{text}");
    assert_eq!(output.status.code(), Some(0));
}

#[test]
fn a_stale_read_is_found_by_its_revision() {
    let rule = "a linearizable read is not older than any operation that completed before it";
    assert_violation(Fault::StaleRead, rule, "linearizable get");
}

#[test]
fn a_stale_read_with_a_current_header_is_found() {
    let rule = "a read shows every write up to its revision";
    assert_violation(Fault::StaleReadUnderFreshHeader, rule, "linearizable get");
}

#[test]
fn a_stale_read_is_found_without_revisions() {
    assert_violation(
        Fault::StaleReadUnderFreshHeader,
        "linearizability",
        "linearizable get",
    );
}

#[test]
fn a_dropped_write_is_found() {
    assert_violation(
        Fault::DroppedWrite,
        "an acknowledged write is not lost",
        "put verify/",
    );
}

#[test]
fn a_server_crash_makes_the_result_inconclusive() {
    let (output, text) = verify(Fault::Dies);
    assert_eq!(output.status.code(), Some(3), "{text}");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("the watcher did not catch up"), "{errors}");
}

const FRESH_READ_RULE: &str =
    "a linearizable read is not older than any operation that completed before it";
const UNIQUE_REVISION_RULE: &str = "each write has its own revision";

/// Checks that `verify` accepts a correct proxy, and rejects one that serves stale reads and one that drops acknowledged writes.
fn assert_faulty_proxies_are_detected(endpoint: &str) {
    let proxied = |fault| {
        let proxy = Fake::in_front_of(endpoint, fault);
        verify_at(&proxy.endpoint(), fault)
    };
    let (output, text) = proxied(Fault::None);
    assert_success!(output.status.code(), "{text}");
    assert!(text.contains("linearizable, and consistent"), "{text}");
    assert_found(
        &proxied(Fault::StaleRead),
        FRESH_READ_RULE,
        "linearizable get verify/",
    );
    // The proxy acknowledges a dropped put with the revision of another write. Whether a read also exposes the loss is a matter of chance.
    assert_found(
        &proxied(Fault::DroppedWrite),
        UNIQUE_REVISION_RULE,
        "put verify/",
    );
}

#[test]
fn faulty_proxies_are_detected() {
    let server = Fake::start(Fault::None);
    assert_faulty_proxies_are_detected(&server.endpoint());
}

#[test]
fn faulty_proxies_in_front_of_etcd_are_detected() {
    if let Some(etcd) = Etcd::start("faulty_proxies_in_front_of_etcd_are_detected") {
        assert_faulty_proxies_are_detected(&etcd.endpoint);
    }
}

#[test]
fn other_keys_under_the_prefix_are_kept() {
    let Some(etcd) = Etcd::start("other_keys_under_the_prefix_are_kept") else {
        return;
    };
    let endpoints = format!("--endpoints={}", etcd.endpoint);
    // The first key is left over from an earlier run.
    for key in ["verify/2", "verify/setting"] {
        etcd.control(&[&endpoints, "put", key, "1"]);
    }
    let (output, text) = verify_for("100ms", "3", &etcd.endpoint);
    assert_success!(output.status.code(), "{text}");
    let kept = reeve_testing::run(async {
        let mut client = Client::connect(&etcd.endpoint).await;
        client.count(b"verify/setting", b"").await.unwrap()
    });
    assert_eq!(kept, 1);
}
