//! Distinguishes timeouts from all other test failures. Any unrecognized failure counts as a wrong result.
//!
//! A panic is a timeout if its message starts with `timed out`, or if it unwrapped a timeout error.

/// How a test declares a timeout.
const MARKER: &str = "timed out";

/// Timeout errors of tokio, sockets, gRPC, and etcd's clients and servers.
const TIMEOUT_ERRORS: [&str; 6] = [
    "Elapsed(())",
    "kind: WouldBlock",
    "kind: TimedOut",
    "DeadlineExceeded",
    "context deadline exceeded",
    "etcdserver: request timed out",
];

/// Messages of panics that only propagate the panic of another thread or task.
const PROPAGATED_PANICS: [&str; 3] = [
    ": Any { .. }",
    "a scoped thread panicked",
    "JoinError::Panic(",
];

/// The harness prints this for a server that crashed. A test that waited for that server then does not count as a timeout.
const SERVER_FAILED: &str = "server failed:";

/// Whether every failure in a test's captured output is a timeout.
pub(crate) fn is_timeout(output: &str) -> bool {
    if output.lines().any(|line| line.starts_with(SERVER_FAILED)) {
        return false;
    }
    let mut has_timed_out = false;
    for panic in output.split(" panicked at ").skip(1) {
        // Use only the first line of the message, which follows the location. The other lines hold compared values and server
        // logs, which may mention any error.
        let message = panic.lines().nth(1).unwrap_or_default();
        if PROPAGATED_PANICS.iter().any(|text| message.contains(text)) {
            continue;
        }
        let has_timeout_error = message.ends_with(": Timeout")
            || TIMEOUT_ERRORS.iter().any(|text| message.contains(text));
        if !(message.starts_with(MARKER) || has_timeout_error && has_unwrapped_error(panic)) {
            return false;
        }
        has_timed_out = true;
    }
    has_timed_out
}

/// Whether the panic came from `Result::unwrap` or `Result::expect`. Any other panic may quote a timeout error as part of a wrong
/// result. The message does not show the difference, so this needs `RUST_BACKTRACE=1`, which CI sets.
fn has_unwrapped_error(panic: &str) -> bool {
    let mut lines = panic.lines();
    let has_unwrapped = lines.any(|line| line.ends_with(": core::result::unwrap_failed"));
    let caller = lines.find(|line| !line.trim_start().starts_with("at "));
    let expects_error = |name: &str| name.contains("expect_err") || name.contains("unwrap_err");
    has_unwrapped && !caller.is_some_and(expects_error)
}
