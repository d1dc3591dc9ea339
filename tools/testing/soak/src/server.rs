//! Runs the server under test as an ordinary process with a low memory limit.

use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use reeve_testing::launch::{Member, Process, Signal, free_port};

use super::SoakResult;
use reeve_bench::client::Client;
use reeve_bench::clock::{nanos, now};
use reeve_bench::error::BenchError;
use reeve_bench::target::{Target, TlsFiles};

/// Time allowed for the server to start or stop.
const START_STOP_TIMEOUT: Duration = Duration::from_secs(60);
const MEMBER: &str = "soak";

/// A running server; killed when dropped.
pub(super) struct Server {
    process: Process,
    log: PathBuf,
    /// The server's endpoint.
    pub(super) target: Target,
}

impl Server {
    /// Starts `program` with its data in `folder` and waits until it is ready. The memory limit is passed as `RLIMIT_RSS`, because
    /// the server reads that limit and setting it requires no privileges.
    pub(super) fn start(
        program: &Path,
        folder: &Path,
        memory_bytes: u64,
        quota_bytes: u64,
    ) -> SoakResult<Self> {
        let local = BenchError::local;
        let hard = getrlimit(Resource::RLIMIT_RSS).map_or(memory_bytes, |(_, hard)| hard);
        setrlimit(Resource::RLIMIT_RSS, memory_bytes.min(hard), hard)
            .map_err(|error| local("limit on resident memory")(error.into()))?;
        let url = || {
            free_port()
                .map(|port| format!("http://127.0.0.1:{port}"))
                .map_err(local("a free port"))
        };
        let member = Member::alone(MEMBER, folder.join("data"), &url()?, &url()?);
        let log = folder.join("log");
        let lines = File::options().create(true).append(true).open(&log);
        let lines = lines.map_err(BenchError::local(log.display().to_string()))?;
        let mut command = Command::new(program);
        command
            .args(member.flags())
            .arg(format!("--quota-backend-bytes={quota_bytes}"));
        let process = Process::logging_to(&mut command, lines)
            .map_err(BenchError::local(program.display().to_string()))?;
        let target = Target::new(
            &[member.client_urls],
            &TlsFiles::default(),
            START_STOP_TIMEOUT,
        )?;
        let mut server = Self {
            process,
            log,
            target,
        };
        server.wait_until_ready()?;
        Ok(server)
    }

    fn wait_until_ready(&mut self) -> SoakResult {
        let deadline = now() + nanos(START_STOP_TIMEOUT);
        loop {
            let client =
                Client::connect(&self.target, &self.target.endpoints[0], START_STOP_TIMEOUT);
            let error = match client.and_then(|mut client| client.count(b"x", b"")) {
                Ok(_) => return Ok(()),
                Err(error) => error,
            };
            let ended = self.process.exit_status();
            if ended.is_some() || now() > deadline {
                let log = self.log.display();
                return Err(BenchError::Unreachable(format!(
                    "the server failed to start: {error}; see {log}"
                )));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// The server's process ID.
    pub(super) fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Stops the server gracefully.
    pub(super) fn stop(mut self) -> SoakResult {
        self.process.signal(Signal::TERM);
        let status = self.process.wait(START_STOP_TIMEOUT);
        // Like etcd, the server re-raises the signal after a clean shutdown.
        let is_clean_exit = |status: &ExitStatus| status.signal() == Some(Signal::TERM.as_raw());
        if status.as_ref().is_some_and(is_clean_exit) {
            return Ok(());
        }
        let exit_status = status.map_or("still running".into(), |status| status.to_string());
        Err(BenchError::Unreachable(format!(
            "the server did not stop cleanly on SIGTERM: {exit_status}; see {}",
            self.log.display()
        )))
    }

    /// The distinct messages above info level in the server's log, with their counts.
    pub(super) fn warnings(folder: &Path) -> Vec<(String, usize)> {
        let mut warnings: Vec<(String, usize)> = Vec::new();
        let log = fs::read_to_string(folder.join("log")).unwrap_or_default();
        for line in log.lines() {
            let text = match serde_json::from_str::<serde_json::Value>(line) {
                Ok(entry) if entry["level"] == "info" => continue,
                Ok(entry) => entry["msg"].as_str().unwrap_or(line).to_owned(),
                Err(_) => line.to_owned(),
            };
            match warnings.iter_mut().find(|(known, _)| *known == text) {
                Some((_, count)) => *count += 1,
                None => warnings.push((text, 1)),
            }
        }
        warnings
    }
}
