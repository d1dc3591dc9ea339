//! The one way for a test to skip a check that this host cannot run.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::sync::{Mutex, PoisonError};

/// Names a file that lists the skips that are allowed. If it is set, as in CI, any other skip fails its test.
const ALLOWED_SKIPS: &str = "REEVE_ALLOWED_SKIPS";

/// Reports a skip, bypassing libtest's output capture. `what` names the check and the cause, as in `"power cuts: needs root"`.
/// A test program reports each cause once.
///
/// # Panics
/// If `REEVE_ALLOWED_SKIPS` is set, and no line of that file occurs in `what`.
#[track_caller]
pub fn skip(what: &str) {
    if let Some(file) = std::env::var_os(ALLOWED_SKIPS) {
        let list = std::fs::read_to_string(&file).unwrap_or_default();
        assert!(
            is_allowed(&list, what),
            "cannot run {what}\n{} does not allow this skip",
            file.display()
        );
    }
    static REPORTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut reported = REPORTED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(line) = notice(&mut reported, what) {
        let _ = std::io::stderr().write_all(line.as_bytes());
    }
}

fn notice(reported: &mut BTreeSet<String>, what: &str) -> Option<String> {
    let cause = what.split_once(": ").map_or(what, |(_, cause)| cause);
    let is_new = reported.insert(cause.to_owned());
    is_new.then(|| format!("note: skipped {what} (later skips with this cause are not listed)\n"))
}

fn is_allowed(list: &str, what: &str) -> bool {
    let mut lines = list.lines().map(str::trim);
    lines.any(|line| !line.is_empty() && !line.starts_with('#') && what.contains(line))
}

#[test]
fn comments_and_empty_lines_allow_nothing() {
    let list = "# root\n\nno build of 694e89e\n";
    assert!(is_allowed(list, "upgrade: no build of 694e89e"));
    assert!(!is_allowed(list, "upgrade: no build of dc5831dd"));
    assert!(!is_allowed(list, "power cuts: # root"));
}

#[test]
fn each_cause_is_reported_once() {
    let mut reported = BTreeSet::new();
    assert!(notice(&mut reported, "watch::resume: no etcd").is_some());
    assert!(notice(&mut reported, "lease::expiry: no etcd").is_none());
    assert!(notice(&mut reported, "lease::expiry: needs root").is_some());
}
