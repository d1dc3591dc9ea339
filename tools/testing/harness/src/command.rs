//! Runs programs other than servers, such as tools, clients and proxies, and captures their output.

use std::cell::Cell;
use std::ffi::OsStr;
use std::io::Write as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ChildStdin, Command, ExitStatus, Stdio};
use std::thread;
use std::time::Duration;

pub use crate::launch::{Process, Signal};

use super::log::Log;

/// Time limit for an expected line. It only detects hangs.
const LINE_TIMEOUT: Duration = Duration::from_secs(120);

/// A program's output and exit code.
#[derive(Debug)]
pub struct Output {
    pub stdout: String,
    /// The raw bytes of stdout.
    pub bytes: Vec<u8>,
    pub stderr: String,
    /// `None` if a signal ended the program.
    pub code: Option<i32>,
}

impl From<std::process::Output> for Output {
    fn from(output: std::process::Output) -> Output {
        Output {
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            bytes: output.stdout,
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
            code: output.status.code(),
        }
    }
}

/// A command that the test's own `ETCD*` variables do not configure.
pub fn isolated(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars() {
        if name.starts_with("ETCD") {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a command to its end, with `input` on stdin. Panics on timeout.
#[track_caller]
pub fn run(command: &mut Command, input: &[u8], timeout: Duration) -> Output {
    let mut running = Running::with_stdin(command);
    running.feed_and_close(input);
    running.finish(timeout)
}

/// A running program. Dropping it kills the program.
pub struct Running {
    pub process: Process,
    pub stdout: Log,
    pub stderr: Log,
    stdin: Option<ChildStdin>,
    description: String,
    /// The number of lines that `next_stdout_line` and `next_stderr_line` have consumed.
    consumed: [Cell<usize>; 2],
}

impl Running {
    /// Starts a program with an empty stdin.
    pub fn start(command: &mut Command) -> Running {
        Running::spawn(command.stdin(Stdio::null()))
    }

    /// Starts a program with a pipe as its stdin.
    pub fn with_stdin(command: &mut Command) -> Running {
        Running::spawn(command.stdin(Stdio::piped()))
    }

    fn spawn(command: &mut Command) -> Running {
        let description = format!("{command:?}");
        let spawned = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        let mut child = spawned.unwrap_or_else(|error| panic!("{description}: {error}"));
        Running {
            stdout: Log::read(child.stdout.take().expect("missing pipe")),
            stderr: Log::read(child.stderr.take().expect("missing pipe")),
            stdin: child.stdin.take(),
            process: child.into(),
            description,
            consumed: Default::default(),
        }
    }

    /// Writes to stdin. The program may have exited without reading it.
    pub fn feed(&mut self, input: &[u8]) {
        let _ = self.stdin.as_ref().expect("no stdin").write_all(input);
    }

    /// Writes to stdin and closes it, on another thread, so that a program that does not read cannot block the test.
    pub fn feed_and_close(&mut self, input: &[u8]) {
        let (mut stdin, input) = (self.stdin.take().expect("no stdin"), input.to_owned());
        thread::spawn(move || stdin.write_all(&input));
    }

    /// Waits until any line of stderr contains `text`.
    #[track_caller]
    pub fn wait_for_log(&self, text: &str) {
        self.find_line(&self.stderr, &Cell::new(0), |line| line.contains(text));
    }

    /// Consumes stdout up to the next matching line, and returns that line without its terminator.
    #[track_caller]
    pub fn next_stdout_line(&self, is_match: impl Fn(&str) -> bool) -> String {
        self.find_line(&self.stdout, &self.consumed[0], is_match)
    }

    /// Like [`Running::next_stdout_line`], for stderr.
    #[track_caller]
    pub fn next_stderr_line(&self, is_match: impl Fn(&str) -> bool) -> String {
        self.find_line(&self.stderr, &self.consumed[1], is_match)
    }

    #[track_caller]
    fn find_line(&self, log: &Log, next: &Cell<usize>, is_match: impl Fn(&str) -> bool) -> String {
        let start = next.get();
        let find = |lines: &[String]| {
            let mut lines = lines[start..].iter();
            lines.position(|line| is_match(line.trim_end_matches('\n')))
        };
        log.wait(LINE_TIMEOUT, |lines| find(lines).is_some());
        let lines = log.lines_so_far();
        let Some(offset) = find(&lines) else {
            panic!(
                "exited or timed out before the expected line: {}",
                self.printed()
            );
        };
        next.set(start + offset + 1);
        lines[start + offset].trim_end_matches('\n').to_owned()
    }

    /// Waits for the program to exit. On timeout, kills it and panics.
    #[track_caller]
    pub fn finish(&mut self, timeout: Duration) -> Output {
        let status = self.process.wait(timeout);
        assert!(status.is_some(), "timed out: {}", self.printed());
        self.output()
    }

    /// All output. The program must have exited.
    pub fn output(&mut self) -> Output {
        Output {
            stdout: self.stdout.finished(),
            bytes: self.stdout.bytes_so_far(),
            stderr: self.stderr.finished(),
            code: self.process.exit_status().and_then(|status| status.code()),
        }
    }

    /// The command and its output so far, for assertion messages.
    pub fn printed(&self) -> String {
        let [stdout, stderr] = [&self.stdout, &self.stderr].map(|log| log.lines_so_far().concat());
        format!("{}\n{stdout}{stderr}", self.description)
    }
}

/// Whether a process ended neither successfully nor by a signal with which tests stop it.
pub(crate) fn has_failed(status: ExitStatus) -> bool {
    !status.success() && !matches!(status.signal(), Some(2 | 9 | 15))
}

impl Drop for Running {
    fn drop(&mut self) {
        // The clients of a crashed proxy only time out, which hides the cause.
        if thread::panicking() && self.process.exit_status().is_some_and(has_failed) {
            eprintln!("failed: {}", self.printed());
        }
    }
}
