//! The commands that etcdctl 3.4 and 3.5 run on files: `snapshot status`, `snapshot restore` and `defrag --data-dir`. They need the
//! storage engine, so `reeveutl` runs them.

use crate::failure::Failure;
use crate::options::{Globals, Restore};
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

const PROGRAM: &str = "reeveutl";

pub(super) fn status(globals: &Globals, files: &[OsString]) -> Failure {
    if let Err(failure) = globals.format() {
        return failure;
    }
    let mut command = reeveutl();
    command.args(["snapshot", "status", "--as-etcdctl", "--write-out"]);
    run(command.arg(&globals.write_out).arg("--").args(files))
}

pub(super) fn restore(options: &Restore) -> Failure {
    let mut command = reeveutl();
    command.args(["snapshot", "restore"]);
    for (flag, value) in [
        ("data-dir", &options.data_dir),
        ("wal-dir", &options.wal_dir),
        ("name", &options.name),
        ("initial-cluster", &options.initial_cluster),
        ("initial-cluster-token", &options.initial_cluster_token),
        (
            "initial-advertise-peer-urls",
            &options.initial_advertise_peer_urls,
        ),
    ] {
        // Scripts pass unset variables, as in `--wal-dir=$WAL_DIR`.
        let value = value.iter().filter(|value| !value.is_empty());
        command.args(value.map(|value| format!("--{flag}={value}")));
    }
    command.args([
        format!("--skip-hash-check={}", options.skip_hash_check),
        format!("--mark-compacted={}", options.mark_compacted),
    ]);
    let amount = options.bump_revision;
    command.args(amount.map(|amount| format!("--bump-revision={amount}")));
    let amount = options.bump_revision_exactly;
    command.args(amount.map(|amount| format!("--bump-revision-exactly={amount}")));
    command.args(options.drill.then_some("--drill"));
    command.args(options.drop_settings.then_some("--drop-settings"));
    run_quietly(command.arg("--").args(&options.files))
}

pub(super) fn defragment(data_dir: &str) -> Failure {
    run_quietly(reeveutl().args(["defrag", &format!("--data-dir={data_dir}")]))
}

/// Prefers the program next to this one, which is of the same release.
fn reeveutl() -> Command {
    let sibling = std::env::current_exe().map(|own| own.with_file_name(PROGRAM));
    let sibling = sibling.ok().filter(|path| path.is_file());
    Command::new(sibling.unwrap_or(PROGRAM.into()))
}

/// For these commands, etcdctl writes only to stderr.
fn run_quietly(command: &mut Command) -> Failure {
    run(command.stdout(std::io::stderr()))
}

/// Replaces this process, so that signals and the exit code need no forwarding. Returns only on failure.
fn run(command: &mut Command) -> Failure {
    let error = command.exec();
    Failure::error(format!(
        "this command needs {PROGRAM}, in the same directory as this program or on PATH: {error}"
    ))
}
