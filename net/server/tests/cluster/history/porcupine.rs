//! Checks linearizability with Porcupine (Athalye 2017; the algorithm is from Horn and Kroening, "Faster linearizability checking
//! via P-compositionality", 2015). `checker/main.go` holds the model of a key.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Operation;
use reeve_testing::notice;

/// The program that `checker/build` builds. If it is missing, skips the check.
fn program(test: &str) -> Option<PathBuf> {
    let program = match std::env::var("REEVE_PORCUPINE") {
        Ok(path) => PathBuf::from(path),
        Err(_) => Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("porcupine/porcupine"),
    };
    if program.is_file() {
        return Some(program);
    }
    let text = format!(
        "the linearizability check of {test}: net/server/tests/cluster/checker/build builds the checker (needs Go)"
    );
    reeve_testing::skip(&text);
    None
}

/// Checks a history. Returns `None` if the checker is not built. An error names the offending operations.
pub fn check(test: &str, history: &[Operation]) -> Option<Result<(), String>> {
    let program = program(test)?;
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let path = folder.path().join("history.json");
    let mut file = BufWriter::new(File::create(&path).expect("failed to create the file"));
    for operation in history {
        writeln!(file, "{}", operation.to_json()).expect("failed to write the file");
    }
    file.flush().expect("flush failed");
    let output = Command::new(program)
        .arg(&path)
        .output()
        .expect("failed to run the checker");
    let report = String::from_utf8_lossy(&output.stdout);
    if output.status.success() {
        notice(&format!("{test}: {}", report.trim_end()));
        return Some(Ok(()));
    }
    // Keep the history for debugging.
    let saved_history = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{test}.history.json"));
    let _ = std::fs::copy(&path, &saved_history);
    let errors = String::from_utf8_lossy(&output.stderr);
    Some(Err(format!(
        "{report}{errors}the history is in {}",
        saved_history.display()
    )))
}
