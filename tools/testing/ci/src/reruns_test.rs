//! Tests the classifier on real libtest output and on the kinds of failure that this workspace's tests produce.

use super::{Refusal, reruns};
use crate::timeout::is_timeout;
use std::hint::black_box;
use std::io::{Error, ErrorKind};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

const SAMPLE: &str = "reruns_test::sample";
const REQUEST_TIMEOUT: &str = "etcdserver: request timed out";

/// Run by [`log`]. Fails in the way that `REEVE_SAMPLE_FAILURE` selects.
#[test]
fn sample() {
    let failed = |error| black_box(Err::<(), _>(error));
    match std::env::var("REEVE_SAMPLE_FAILURE").as_deref() {
        Ok("marked") => panic!("timed out: no leader"),
        Ok("expect") => failed(REQUEST_TIMEOUT).expect("a put"),
        Ok("socket") => black_box(Err(Error::from_raw_os_error(11))).unwrap(),
        Ok("thread") => {
            let (_sender, receiver) = mpsc::channel::<()>();
            let waiting =
                std::thread::spawn(move || receiver.recv_timeout(Duration::ZERO).unwrap());
            waiting.join().unwrap();
        }
        Ok("unmarked") => panic!("no leader"),
        Ok("quoted") => panic!("not linearizable after: {REQUEST_TIMEOUT:?}"),
        Ok("compared") => assert_eq!(REQUEST_TIMEOUT, "OK", "timed out"),
        Ok("other error") => black_box(Err(Error::from(ErrorKind::NotFound))).unwrap(),
        Ok("later line") => failed(REQUEST_TIMEOUT).expect("wrong value\nlog"),
        Ok("expect_err") => black_box(Ok(REQUEST_TIMEOUT)).expect_err("a refusal"),
        Ok("exit") => std::process::exit(3),
        _ => {}
    }
}

/// What `cargo test` prints in CI for this failure of [`sample`].
fn log(failure: &str) -> String {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", SAMPLE])
        .env_remove("RUST_TEST_NOCAPTURE")
        .envs([("RUST_BACKTRACE", "1"), ("REEVE_SAMPLE_FAILURE", failure)])
        .output()
        .unwrap();
    let cargo = if output.status.success() {
        ""
    } else {
        "error: 1 target failed:\n"
    };
    String::from_utf8(output.stdout).unwrap() + cargo
}

#[test]
fn timeouts_are_rerun() {
    let logs = ["marked", "expect", "socket", "thread"].map(log);
    assert_eq!(reruns(&logs), Ok(vec![SAMPLE.to_owned()]), "{logs:#?}");
}

#[test]
fn any_other_failure_prevents_all_reruns() {
    let timeout = log("marked");
    let decide = |failure| reruns(&[timeout.clone(), log(failure)]);
    for failure in [
        "unmarked",
        "quoted",
        "compared",
        "other error",
        "later line",
        "expect_err",
    ] {
        let refusal = Refusal::NotTimeouts(vec![SAMPLE.to_owned()]);
        assert_eq!(decide(failure), Err(refusal), "{failure}");
    }
    assert_eq!(decide("exit"), Err(Refusal::Incomplete));
    assert_eq!(reruns(&[log("none")]), Err(Refusal::NoFailure));
}

#[test]
fn a_crash_after_a_timeout_is_not_a_timeout() {
    let timeout = "thread 't' panicked at t.rs:1:1:\ntimed out: no leader\n";
    assert!(is_timeout(timeout));
    for crash in [
        "server failed: signal: 6 (SIGABRT)",
        "thread 'reactor' panicked at a.rs:1:1:\nindex out of bounds",
    ] {
        assert!(!is_timeout(&format!("{timeout}{crash}\n")));
    }
    assert!(!is_timeout("note: test did not panic as expected\n"));
}
