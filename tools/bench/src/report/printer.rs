//! Writes messages to standard output and standard error.

use std::fmt::Display;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::verdict::Verdict;

static IS_STDOUT_RESERVED: AtomicBool = AtomicBool::new(false);

/// Sends all further lines to standard error, because standard output carries a result file.
pub(crate) fn reserve_stdout() {
    IS_STDOUT_RESERVED.store(true, Ordering::Relaxed);
}

/// Writes a line to standard output. Errors are ignored, so that a closed pipe does not prevent the result files from being
/// written.
pub fn line(text: impl Display) {
    if IS_STDOUT_RESERVED.load(Ordering::Relaxed) {
        return error_line(text);
    }
    let mut out = io::stdout().lock();
    let _ = writeln!(out, "{text}");
    let _ = out.flush();
}

/// Writes a line to standard error.
pub fn error_line(text: impl Display) {
    let _ = writeln!(io::stderr().lock(), "{text}");
}

/// Prints the verdict as a paragraph.
pub(crate) fn verdict(verdict: &Verdict) {
    verdict.lines().for_each(line);
}
