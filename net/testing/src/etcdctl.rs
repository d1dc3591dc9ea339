//! Runs etcdctl.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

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

/// etcdctl, pointed at one server.
pub struct Etcdctl {
    pub program: PathBuf,
    pub endpoint: String,
}

impl Etcdctl {
    fn command(&self, arguments: &[String]) -> Command {
        let mut command = Command::new(&self.program);
        command
            .arg(format!("--endpoints={}", self.endpoint))
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        for (name, _) in std::env::vars() {
            if name.starts_with("ETCD") {
                command.env_remove(name);
            }
        }
        command
    }

    /// Runs a command to completion, with `input` on its standard input.
    pub fn run(&self, arguments: &[String], input: &str) -> CommandOutput {
        let mut child = self
            .command(arguments)
            .spawn()
            .expect("failed to start etcdctl");
        feed(&mut child, input);
        let stdout = reader(child.stdout.take());
        let stderr = reader(child.stderr.take());
        let status = wait(&mut child, COMMAND_TIMEOUT);
        CommandOutput {
            stdout: stdout.join().expect("the thread panicked"),
            stderr: stderr.join().expect("the thread panicked"),
            code: status.and_then(|status| status.code()),
        }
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
    pub fn start(&self, arguments: &[String]) -> Background {
        let mut child = self
            .command(arguments)
            .spawn()
            .expect("failed to start etcdctl");
        let stdout = super::server::Log::read(child.stdout.take().expect("missing pipe"));
        let stderr = super::server::Log::read(child.stderr.take().expect("missing pipe"));
        Background {
            child,
            stdout,
            stderr,
        }
    }
}

/// A command that runs in the background.
pub struct Background {
    child: Child,
    stdout: super::server::Log,
    stderr: super::server::Log,
}

impl Background {
    /// Writes to the command's standard input.
    pub fn feed(&mut self, input: &str) {
        let stdin = self.child.stdin.as_mut().expect("missing pipe");
        let _ = stdin.write_all(input.as_bytes());
        let _ = stdin.flush();
    }

    /// Waits until the command has printed `lines` lines. Returns `false` on timeout.
    pub fn await_lines(&self, lines: usize, timeout: Duration) -> bool {
        self.stdout.wait(timeout, |have| have.len() >= lines)
    }

    /// Waits for the command to exit, kills it on timeout, and returns its output.
    pub fn finish(mut self, timeout: Duration) -> CommandOutput {
        drop(self.child.stdin.take());
        let status = wait(&mut self.child, timeout);
        self.output(status)
    }

    /// Kills the command and returns its output, without an exit code.
    pub fn stop(mut self) -> CommandOutput {
        let _ = self.child.kill();
        let _ = self.child.wait();
        self.output(None)
    }

    fn output(self, status: Option<ExitStatus>) -> CommandOutput {
        CommandOutput {
            stdout: self.stdout.finished().into_bytes(),
            stderr: self.stderr.finished().into_bytes(),
            code: status.and_then(|status| status.code()),
        }
    }
}

fn feed(child: &mut Child, input: &str) {
    let mut stdin = child.stdin.take().expect("missing pipe");
    // The command may exit without reading its input.
    let _ = stdin.write_all(input.as_bytes());
}

fn reader(from: Option<impl std::io::Read + Send + 'static>) -> thread::JoinHandle<Vec<u8>> {
    let mut from = from.expect("missing pipe");
    thread::spawn(move || {
        let mut bytes = Vec::new();
        let _ = from.read_to_end(&mut bytes);
        bytes
    })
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
