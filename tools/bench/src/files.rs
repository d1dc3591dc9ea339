//! Writes result files.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;

use serde::Serialize;

use super::error::{BenchError, BenchResult};
use super::report::document::Document;
use super::report::printer;
use super::trace::is_trace;

pub(crate) fn is_stdout(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Checks before a run that its results can be written to `path`. The path `-` reserves standard output for them, and moves all other
/// output to standard error.
///
/// # Errors
/// [`BenchError::Local`] if the file cannot be opened for writing, or is a recorded trace.
pub(crate) fn check_writable(path: &Path) -> BenchResult<()> {
    if is_stdout(path) {
        printer::reserve_stdout();
        return Ok(());
    }
    if is_trace(path) {
        let error = io::Error::other("the results would overwrite this trace; choose another file");
        return Err(BenchError::local(path.display().to_string())(error));
    }
    let existed = path.symlink_metadata().is_ok();
    let opened = OpenOptions::new().append(true).create(true).open(path);
    opened.map_err(BenchError::local(path.display().to_string()))?;
    if !existed {
        fs::remove_file(path).map_err(BenchError::local(path.display().to_string()))?;
    }
    Ok(())
}

/// Writes `text` to `path`, or to standard output for `-`.
///
/// # Errors
/// [`BenchError::Local`].
pub fn write(path: &Path, text: &str) -> BenchResult<()> {
    if is_stdout(path) {
        return writeln!(io::stdout(), "{}", text.trim_end())
            .map_err(BenchError::local("standard output"));
    }
    fs::write(path, text).map_err(BenchError::local(path.display().to_string()))
}

/// Prints the report, and writes it to `page`.
pub(crate) fn publish_document(document: &Document, page: Option<&Path>) -> BenchResult<()> {
    document.print();
    if let Some(path) = page {
        write(path, &document.page())?;
        printer::line(format!("report: {}", path.display()));
    }
    Ok(())
}

/// Serializes a result as JSON.
///
/// # Errors
/// [`BenchError::Local`] if serialization fails.
pub fn to_json(result: &impl Serialize) -> BenchResult<String> {
    serde_json::to_string_pretty(result)
        .map_err(|error| BenchError::local("results as JSON")(io::Error::from(error)))
}
