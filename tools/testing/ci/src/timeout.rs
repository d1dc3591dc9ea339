//! Distinguishes timeouts from all other test failures. Any unrecognized failure counts as a wrong result.
//!
//! A panic is a timeout if
//! - its message starts with `timed out`; or
//! - it comes from an `assert!` whose only condition is a deadline (`Instant::now() < end`, `start.elapsed() < limit`) or one of
//!   the harness's waiting functions; or
//! - an operation that was expected to succeed returned a timeout error.

/// How a test declares a timeout explicitly.
const MARKER: &str = "timed out";

/// Functions of the test harness that return `false` on timeout.
const WAIT_FUNCTIONS: [&str; 4] = [
    ".wait_until_ready()",
    ".await_writes(",
    ".await_lines(",
    ".wait(",
];

/// Timeout errors of tokio, sockets, gRPC, and etcd's clients and servers.
const TIMEOUT_ERRORS: [&str; 6] = [
    "Elapsed(())",
    "kind: WouldBlock",
    "kind: TimedOut",
    "DeadlineExceeded",
    "context deadline exceeded",
    "etcdserver: request timed out",
];

/// Assertions that only check that an operation succeeded.
const SUCCESS_CHECKS: [&str; 4] = [".success()", ".is_ok()", ".code,Some(0)", ".code(),Some(0)"];

/// Messages of panics that only propagate the panic of another thread or task.
const PROPAGATED_PANICS: [&str; 3] = [
    ": Any { .. }",
    "a scoped thread panicked",
    "JoinError::Panic(",
];

/// The harness prints this for a server that crashed. A test that waited for that server then does not count as a timeout.
const SERVER_FAILED: &str = "server failed:";

/// Whether every failure in a test's captured output is a timeout.
pub(crate) fn is_timeout(output: &str, source: &dyn Fn(&str) -> Option<String>) -> bool {
    let mut has_timed_out = false;
    let mut lines = output.lines();
    while let Some(line) = lines.next() {
        if line.starts_with(SERVER_FAILED) {
            return false;
        }
        let Some((_, location)) = line.split_once(" panicked at ") else {
            continue;
        };
        // Use only the first line of the message. The other lines hold compared values and server logs, which may mention any
        // error.
        let message = lines.next().unwrap_or_default();
        if PROPAGATED_PANICS.iter().any(|text| message.contains(text)) {
            continue;
        }
        if !code_at(location, source).is_some_and(|code| is_timeout_panic(&code, message)) {
            return false;
        }
        has_timed_out = true;
    }
    has_timed_out
}

fn is_timeout_panic(code: &str, message: &str) -> bool {
    if message.starts_with(MARKER) {
        return true;
    }
    let has_timeout_error = TIMEOUT_ERRORS.iter().any(|text| message.contains(text));
    let checks_success = |condition: &str| {
        SUCCESS_CHECKS
            .iter()
            .any(|check| condition.ends_with(check))
    };
    if let Some(rest) = code.strip_prefix("assert!(") {
        let condition = arguments(rest, 1);
        let is_single = !condition.starts_with('!') && !outside_brackets(condition).contains("&&");
        is_single && (is_wait(condition) || has_timeout_error && checks_success(condition))
    } else if let Some(rest) = code.strip_prefix("assert_eq!(") {
        has_timeout_error && checks_success(arguments(rest, 2))
    } else {
        // For `unwrap` and `expect`, the panic location points at the method name. A `panic!` never counts, because it may quote a
        // timeout error as part of a wrong result.
        let is_unwrap = code.starts_with("unwrap()") || code.starts_with("expect(");
        is_unwrap && (has_timeout_error || message.ends_with(": Timeout"))
    }
}

fn is_wait(condition: &str) -> bool {
    let top_level_code = outside_brackets(condition);
    let is_deadline =
        top_level_code.contains("Instant::now()<") || top_level_code.contains(".elapsed()<");
    // `Child::wait` takes no argument and has no deadline.
    let calls = |name: &&str| condition.contains(*name) && !condition.contains(".wait()");
    is_deadline || WAIT_FUNCTIONS.iter().any(calls)
}

/// The source from `FILE:LINE:COLUMN:` on, without whitespace.
fn code_at(location: &str, source: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let mut parts = location.trim_end_matches(':').rsplitn(3, ':');
    let mut index = || parts.next()?.parse::<usize>().ok()?.checked_sub(1);
    let (column, line) = (index()?, index()?);
    let text = source(parts.next()?)?;
    let characters = text
        .lines()
        .skip(line)
        .take(12)
        .flat_map(str::chars)
        .skip(column);
    Some(
        characters
            .filter(|character| !character.is_whitespace())
            .collect(),
    )
}

/// The characters of `code`, each with its offset and its bracket nesting depth.
fn depths(code: &str) -> impl Iterator<Item = (usize, char, i32)> {
    code.char_indices().scan(0, |depth, (offset, character)| {
        *depth -= i32::from(")]}".contains(character));
        let depth_before = *depth;
        *depth += i32::from("([{".contains(character));
        Some((offset, character, depth_before))
    })
}

/// The first `count` arguments of a call, given the code after its opening parenthesis.
fn arguments(code: &str, count: usize) -> &str {
    let mut commas = 0;
    let end = depths(code).find(|(_, character, depth)| {
        commas += usize::from(*character == ',' && *depth == 0);
        *depth < 0 || commas == count
    });
    &code[..end.map_or(code.len(), |(offset, ..)| offset)]
}

fn outside_brackets(code: &str) -> String {
    depths(code)
        .filter(|(.., depth)| *depth == 0)
        .map(|(_, character, _)| character)
        .collect()
}
