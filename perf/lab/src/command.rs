//! Runs other programs.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use reeve_testing::launch::Process;

use crate::error::{LabError, LabResult};

/// Prefixes of the variables that programs do not inherit. The first two would change a server's settings. `cargo run` sets the
/// others, which would make Cargo rebuild some dependencies.
const REMOVED_VARIABLES: [&str; 4] = ["ETCD_", "REEVE_", "CARGO_PKG_", "CARGO_MANIFEST_"];

/// Frequent polls would disturb the measurement.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A command with space-separated arguments.
pub(crate) fn new(program: impl AsRef<OsStr>, arguments: &str) -> Command {
    let mut command = Command::new(program);
    command.args(arguments.split_whitespace());
    for (name, _) in std::env::vars_os() {
        let has_prefix = |prefix| name.to_string_lossy().starts_with(prefix);
        if REMOVED_VARIABLES.into_iter().any(has_prefix) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a command to completion and returns its stdout.
pub(crate) fn run(command: &mut Command) -> LabResult<String> {
    let program = command.get_program().to_owned();
    let output = command.output().map_err(LabError::file(&program))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(failure(&program, output.status, &errors))
}

/// An error with the last lines of a program's output.
fn failure(program: &OsStr, status: impl std::fmt::Display, output: &str) -> LabError {
    let lines: Vec<&str> = output.lines().collect();
    let tail = lines[lines.len().saturating_sub(12)..].join("\n");
    LabError::Command(format!("{} ended ({status}):\n{tail}", program.display()))
}

/// A program that runs in the background. Dropping it kills the program.
pub(crate) struct Job {
    pub(crate) process: Process,
    program: PathBuf,
    log: PathBuf,
}

impl Job {
    /// Starts `command` with its output in the file `log`.
    pub(crate) fn start(command: &mut Command, log: &Path) -> LabResult<Self> {
        let program = PathBuf::from(command.get_program());
        let file = File::create(log).map_err(LabError::file(log))?;
        Ok(Self {
            process: Process::logging_to(command, file).map_err(LabError::file(&program))?,
            program,
            log: log.to_owned(),
        })
    }

    fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Fails if the program has exited.
    pub(crate) fn check_running(&mut self) -> LabResult<()> {
        match self.process.exit_status() {
            Some(status) => Err(failure(self.program.as_ref(), status, &self.output())),
            None => Ok(()),
        }
    }

    /// Waits for the program to succeed, and returns its output.
    pub(crate) fn finish(mut self, timeout: Duration) -> LabResult<String> {
        let start = Instant::now();
        while start.elapsed() < timeout {
            match self.process.exit_status() {
                Some(status) if status.success() => return Ok(self.output()),
                Some(status) => return Err(failure(self.program.as_ref(), status, &self.output())),
                None => std::thread::sleep(POLL_INTERVAL),
            }
        }
        let status = format!("killed after {timeout:?}");
        Err(failure(self.program.as_ref(), status, &self.output()))
    }
}
