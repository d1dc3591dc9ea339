//! `reeve-reruns LOG...` reads the output of failed `cargo test --no-fail-fast` runs.
//!
//! If every failure is a timeout, it prints the names of the failed tests, which CI may then run once more. Otherwise it exits
//! with 1: a wrong result or a crash must fail CI even if it would not happen again.

mod report;
mod timeout;

use std::io::Write as _;
use std::process::ExitCode;

/// The maximum number of tests to rerun. A busy machine does not explain more timeouts than this.
const MAX_RERUNS: usize = 10;

/// The reason why no test may be rerun.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Refusal {
    #[error("cannot read {0}: {1}")]
    Unreadable(String, String),
    #[error("a test binary crashed, or its failures are not all listed")]
    Incomplete,
    #[error("cargo test failed, but no test did")]
    NoFailure,
    #[error("these tests failed for another reason than a timeout: {}", .0.join(" "))]
    NotTimeouts(Vec<String>),
    #[error("more than {MAX_RERUNS} tests timed out: {}", .0.join(" "))]
    TooMany(Vec<String>),
}

/// The tests to run again.
fn reruns(logs: &[String]) -> Result<Vec<String>, Refusal> {
    let (mut timeouts, mut others) = (Vec::new(), Vec::new());
    for log in logs {
        for failure in report::failures(log).ok_or(Refusal::Incomplete)? {
            if timeout::is_timeout(&failure.output) {
                timeouts.push(failure.test);
            } else {
                others.push(failure.test);
            }
        }
    }
    timeouts.sort();
    timeouts.dedup();
    match timeouts.len() {
        _ if !others.is_empty() => Err(Refusal::NotTimeouts(others)),
        0 => Err(Refusal::NoFailure),
        1..=MAX_RERUNS => Ok(timeouts),
        _ => Err(Refusal::TooMany(timeouts)),
    }
}

fn main() -> ExitCode {
    let read = |path: String| match std::fs::read(&path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) => Err(Refusal::Unreadable(path, error.to_string())),
    };
    let logs: Result<Vec<String>, Refusal> = std::env::args().skip(1).map(read).collect();
    match logs.and_then(|logs| reruns(&logs)) {
        Ok(tests) if writeln!(std::io::stdout(), "{}", tests.join("\n")).is_ok() => {
            ExitCode::SUCCESS
        }
        Ok(_) => ExitCode::FAILURE,
        Err(refusal) => {
            let _ = writeln!(std::io::stderr(), "reeve-reruns: {refusal}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod reruns_test;
