//! The one place that writes to standard output and standard error.

use std::fmt::Display;
use std::io::{self, Write};

#[allow(deprecated)]
pub use crate::deprecated::complain;

/// Writes a line to standard output. Errors are ignored, so that a closed pipe does not prevent the result files from being
/// written.
pub fn line(text: impl Display) {
    let mut out = io::stdout().lock();
    let _ = writeln!(out, "{text}");
    let _ = out.flush();
}

/// Writes a line to standard error.
pub fn error_line(text: impl Display) {
    let _ = writeln!(io::stderr().lock(), "{text}");
}
