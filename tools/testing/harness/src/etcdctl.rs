//! Runs etcdctl.

use std::path::PathBuf;
use std::process::{Child, ExitStatus};
use std::thread;
use std::time::{Duration, Instant};

use super::command::{Running, isolated};
use super::timeouts;

/// Time limit for one command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// The output and exit code of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandOutput {
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
    pub code: Option<i32>,
}

impl CommandOutput {
    /// Waits for a command to exit. On timeout, kills it, and the output has no exit code.
    pub(crate) fn of(mut command: Running, timeout: Duration) -> CommandOutput {
        command.process.wait(timeout);
        let output = command.output();
        CommandOutput {
            stdout: output.bytes,
            stderr: command.stderr.bytes_so_far(),
            code: output.code,
        }
    }
}

/// etcdctl, pointed at one server.
pub struct Etcdctl {
    pub program: PathBuf,
    pub endpoint: String,
}

impl Etcdctl {
    /// Runs a command to completion, with `input` on its standard input.
    pub fn run(&self, arguments: &[String], input: &str) -> CommandOutput {
        let mut command = self.start(arguments);
        command.feed_and_close(input.as_bytes());
        CommandOutput::of(command, COMMAND_TIMEOUT)
    }

    /// Runs a command that the server must respond to, with long timeouts. Panics if it times out.
    #[track_caller]
    pub fn request(&self, arguments: &[String]) -> CommandOutput {
        let mut all = timeouts::CLIENT_FLAGS.map(String::from).to_vec();
        all.extend_from_slice(arguments);
        let output = self.run(&all, "");
        timeouts::assert_no_timeout(output.code, &output.stderr);
        output
    }

    /// Starts a command in the background.
    pub fn start(&self, arguments: &[String]) -> Running {
        let endpoints = format!("--endpoints={}", self.endpoint);
        Running::with_stdin(isolated(&self.program).arg(endpoints).args(arguments))
    }
}

/// Waits for the process to exit. On timeout, kills it and returns `None`.
pub fn wait(child: &mut Child, timeout: Duration) -> Option<ExitStatus> {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(status) = child.try_wait().expect("wait failed") {
            return Some(status);
        }
        if Instant::now() >= deadline {
            let _ = child.kill();
            let _ = child.wait();
            return None;
        }
        thread::sleep(Duration::from_millis(5));
    }
}
