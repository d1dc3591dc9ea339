//! The failures in the output of `cargo test --no-fail-fast`.

/// A failed test with its captured output.
pub(crate) struct Failure {
    pub(crate) test: String,
    pub(crate) output: String,
}

/// Parses all failures. Returns `None` if their number differs from the totals that libtest and Cargo print, as after a crash of a
/// test binary.
pub(crate) fn failures(log: &str) -> Option<Vec<Failure>> {
    let mut failures: Vec<Failure> = Vec::new();
    let (mut failed_tests, mut failed_binaries, mut failed_targets) = (0, 0, 0);
    let mut is_in_output = false;
    for line in log.lines() {
        if let Some(test) = line
            .strip_prefix("---- ")
            .and_then(|rest| rest.strip_suffix(" stdout ----"))
        {
            failures.push(Failure {
                test: test.to_owned(),
                output: String::new(),
            });
            is_in_output = true;
        } else if let Some(totals) = line.strip_prefix("test result: FAILED. ") {
            let failed = totals
                .split("; ")
                .find_map(|total| total.strip_suffix(" failed"))?;
            failed_tests += failed.parse::<usize>().ok()?;
            failed_binaries += 1;
            is_in_output = false;
        } else if let Some(failure) = failures.last_mut().filter(|_| is_in_output) {
            failure.output.push_str(line);
            failure.output.push('\n');
        } else if let Some(count) = target_count(line) {
            failed_targets += count;
        } else if line.starts_with("error: could not compile") {
            return None;
        }
    }
    (failures.len() == failed_tests && failed_binaries == failed_targets).then_some(failures)
}

/// The number in Cargo's closing line, `error: 2 targets failed:`.
fn target_count(line: &str) -> Option<usize> {
    let (count, _) = line
        .strip_prefix("error: ")?
        .strip_suffix(" failed:")?
        .split_once(" target")?;
    count.parse().ok()
}
