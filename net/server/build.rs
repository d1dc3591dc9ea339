//! Records the commit of the source in `REEVE_COMMIT`, for `--version`, the log and the metrics.

use std::process::Command;

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

/// The commit that `cargo package` has recorded.
fn packaged_commit() -> Option<String> {
    let text = std::fs::read_to_string(".cargo_vcs_info.json").ok()?;
    Some(text.split_once("\"sha1\"")?.1.split('"').nth(1)?.to_owned())
}

#[allow(clippy::print_stdout, reason = "Cargo reads a build script's output")]
fn checked_out_commit() -> Option<String> {
    // In a debug build, the commit is not worth a rebuild of the server after each one.
    if std::env::var("PROFILE").ok()? != "release" {
        return None;
    }
    // A source archive may have been unpacked inside another project's repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    for name in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        if std::path::Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

#[allow(clippy::print_stdout, reason = "Cargo reads a build script's output")]
fn main() {
    println!("cargo::rerun-if-env-changed=REEVE_COMMIT");
    let commit = std::env::var("REEVE_COMMIT").ok();
    let commit = commit.or_else(packaged_commit).or_else(checked_out_commit);
    let commit = commit
        .as_deref()
        .map_or("unknown", |commit| commit.get(..12).unwrap_or(commit));
    println!("cargo::rustc-env=REEVE_COMMIT={commit}");
}
