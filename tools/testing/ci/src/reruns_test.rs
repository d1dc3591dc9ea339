//! Tests the classifier on real libtest output and on the kinds of failure that this workspace's tests produce.

use super::{Refusal, reruns};
use crate::timeout::is_timeout;
use std::process::Command;
use std::sync::mpsc;
use std::time::{Duration, Instant};

fn classify(code: &str, message: &str) -> bool {
    let output = format!("\nthread 't' (7) panicked at t.rs:2:5:\n{message}\n");
    is_timeout(&output, &|_| Some(format!("\n    {code};\n")))
}

#[test]
fn timeouts_are_recognised() {
    for (code, message) in [
        (
            "assert!(\n Instant::now() < end,\n \"no leader\")",
            "no leader",
        ),
        (
            "assert!(std::time::Instant::now() < end, \"{status}\")",
            "unavailable",
        ),
        (
            "assert!(begun.elapsed() < Duration::from_secs(60))",
            "assertion failed",
        ),
        (
            "assert!(workload.await_writes(20, WRITE_TIMEOUT))",
            "assertion failed",
        ),
        (
            "assert!(members[2].wait_until_ready(), \"{}\", log)",
            "-- m1",
        ),
        (
            "assert!(log.wait(LIMIT, |lines| a(lines) && b(lines)))",
            "assertion failed",
        ),
        ("panic!(\"timed out: no writes\")", "timed out: no writes"),
        ("expect(\"in time\")", "in time: Elapsed(())"),
        (
            "expect(\"a put\")",
            "a put: Status { code: Unavailable, message: \"etcdserver: request timed out\" }",
        ),
        (
            "unwrap()",
            "called `Result::unwrap()` on an `Err` value: Os { code: 11, kind: WouldBlock }",
        ),
        (
            "assert_eq!(answer.code, Some(0), \"{answer:?}\")",
            "failed: Error: context deadline exceeded",
        ),
        (
            "assert!(output.status.success(), \"{errors}\")",
            "Error: context deadline exceeded",
        ),
    ] {
        assert!(classify(code, message), "{code}");
    }
}

#[test]
fn wrong_results_that_mention_timeouts_are_not_timeouts() {
    for (code, message) in [
        (
            "panic!(\"value {number} is missing\")",
            "value 7 is missing",
        ),
        (
            "panic!(\"{test}: {reason}\")",
            "kills: not linearizable after etcdserver: request timed out",
        ),
        (
            "assert_eq!(ours, theirs, \"{ours:?}\")",
            "failed: DeadlineExceeded",
        ),
        (
            "assert_eq!(answer.code, Some(0), \"{answer:?}\")",
            "failed: Error: key not found",
        ),
        (
            "assert!(is_early && Instant::now() < end)",
            "assertion failed",
        ),
        ("assert!(!server.wait_until_ready())", "assertion failed"),
        (
            "assert!(child.wait().unwrap().success())",
            "assertion failed",
        ),
        ("assert!(found, \"{:?}\", start.elapsed() < limit)", "true"),
        ("assert!(start.elapsed() > ttl)", "the lease expired early"),
        (
            "expect(\"a put\")",
            "a put: Status { code: Internal }\nDeadlineExceeded",
        ),
        ("expect_err(\"a refusal\")", "a refusal: DeadlineExceeded"),
    ] {
        assert!(!classify(code, message), "{code}");
    }
}

#[test]
fn a_crash_after_a_timeout_is_not_a_timeout() {
    let timeout = "thread 't' panicked at t.rs:1:1:\ntimed out: no leader\n";
    let source = |_: &str| Some("panic!()".to_owned());
    assert!(is_timeout(timeout, &source));
    for crash in [
        "server failed: signal: 6 (SIGABRT)",
        "thread 'reactor' panicked at a.rs:1:1:\nindex out of bounds",
    ] {
        assert!(!is_timeout(&format!("{timeout}{crash}\n"), &source));
    }
    assert!(!is_timeout(
        "note: test did not panic as expected\n",
        &source
    ));
    assert!(!is_timeout(timeout, &|_| None));
}

/// Run by `real_output_is_classified`. Fails in the way that `REEVE_SAMPLE_FAILURE` selects.
#[test]
fn sample() {
    let end = Instant::now();
    match std::env::var("REEVE_SAMPLE_FAILURE").as_deref() {
        Ok("deadline") => assert!(Instant::now() < end, "no leader"),
        Ok("thread") => {
            let (_sender, receiver) = mpsc::channel::<()>();
            let waiting =
                std::thread::spawn(move || receiver.recv_timeout(Duration::ZERO).unwrap());
            waiting.join().unwrap();
        }
        Ok("wrong") => assert_eq!("request timed out", "OK"),
        Ok("exit") => std::process::exit(3),
        _ => {}
    }
}

#[test]
fn real_output_is_classified() {
    const SAMPLE: &str = "reruns_test::sample";
    let log = |failure: &str| {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["--exact", SAMPLE])
            .env_remove("RUST_TEST_NOCAPTURE");
        let output = command
            .env("REEVE_SAMPLE_FAILURE", failure)
            .output()
            .unwrap();
        let cargo = if output.status.success() {
            ""
        } else {
            "error: 1 target failed:\n"
        };
        String::from_utf8(output.stdout).unwrap() + cargo
    };
    let source = |path: &str| {
        std::fs::read_to_string(format!("{}/../../../{path}", env!("CARGO_MANIFEST_DIR"))).ok()
    };
    let decide = |failures: [&str; 2]| reruns(&failures.map(log), &source);
    let sample = vec![SAMPLE.to_owned()];
    assert_eq!(decide(["deadline", "thread"]), Ok(sample.clone()));
    assert_eq!(
        decide(["deadline", "wrong"]),
        Err(Refusal::NotTimeouts(sample))
    );
    assert_eq!(decide(["deadline", "exit"]), Err(Refusal::Incomplete));
    assert_eq!(decide(["none", "none"]), Err(Refusal::NoFailure));
}
