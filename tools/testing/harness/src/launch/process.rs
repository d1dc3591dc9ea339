//! A child process that does not outlive its owner.

use std::fs::File;
use std::io;
use std::process::{Child, ChildStderr, ChildStdout, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A running program. Dropping it kills the program.
#[derive(Debug)]
pub struct Process(Child);

impl Process {
    /// Starts `command` with its stdout and stderr in `log`.
    ///
    /// # Errors
    /// If the program cannot be started.
    pub fn logging_to(command: &mut Command, log: File) -> io::Result<Self> {
        command.stdout(log.try_clone()?).stderr(log);
        command.stdin(Stdio::null()).spawn().map(Self)
    }

    /// Starts `command`, and returns the pipes of its stdout and stderr.
    ///
    /// # Errors
    /// If the program cannot be started.
    pub fn piped(command: &mut Command) -> io::Result<(Self, ChildStdout, ChildStderr)> {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Self(command.stdin(Stdio::null()).spawn()?);
        let pipes = process.0.stdout.take().zip(process.0.stderr.take());
        let (stdout, stderr) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        Ok((process, stdout, stderr))
    }

    /// The process ID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.0.id()
    }

    /// The exit status, or `None` while the process runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok().flatten()
    }

    /// Sends a signal, unless the process has exited.
    pub fn signal(&mut self, signal: Signal) {
        // The ID of a process that has been waited for may belong to another one by now.
        if self.exit_status().is_none() {
            let _ = kill_process(Pid::from_child(&self.0), signal);
        }
    }

    /// Waits for the process to exit. After `timeout`, kills it and returns `None`.
    pub fn wait(&mut self, timeout: Duration) -> Option<ExitStatus> {
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline {
            if let Some(status) = self.exit_status() {
                return Some(status);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        self.kill();
        None
    }

    /// Kills the process with SIGKILL, and waits for it.
    pub fn kill(&mut self) {
        // Both fail only if the process has already been waited for.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl From<Child> for Process {
    fn from(child: Child) -> Self {
        Self(child)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt as _;

    #[test]
    fn a_process_is_killed_when_a_wait_times_out() {
        let (mut process, ..) = Process::piped(Command::new("sleep").arg("600")).unwrap();
        assert_eq!(process.wait(Duration::from_millis(10)), None);
        let signal = process.exit_status().and_then(|status| status.signal());
        assert_eq!(signal, Some(Signal::KILL.as_raw()));
    }
}
