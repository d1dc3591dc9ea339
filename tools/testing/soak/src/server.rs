//! Runs the server under test as an ordinary process with a low memory limit.

use std::fs::{self, File};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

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
    process: Child,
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
        let [client, peer] = free_addresses().map_err(local("a free port"))?;
        let [client, peer] = [client, peer].map(|address| format!("http://{address}"));
        let log = folder.join("log");
        let lines = File::options().create(true).append(true).open(&log);
        let lines = lines.map_err(BenchError::local(log.display().to_string()))?;
        let process = Command::new(program)
            .args(["--name", MEMBER, "--data-dir"])
            .arg(folder.join("data"))
            .args(["--quota-backend-bytes", &quota_bytes.to_string()])
            .args(["--listen-client-urls", &client])
            .args(["--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer])
            .args(["--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &format!("{MEMBER}={peer}")])
            .stderr(lines)
            .spawn()
            .map_err(BenchError::local(program.display().to_string()))?;
        let target = Target::new(&[client], &TlsFiles::default(), START_STOP_TIMEOUT)?;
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
            let ended = self.process.try_wait().ok().flatten();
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
        self.process.id()
    }

    /// Stops the server gracefully.
    pub(super) fn stop(mut self) -> SoakResult {
        let pid = Pid::from_raw(self.process.id().cast_signed());
        kill(pid, Signal::SIGTERM)
            .map_err(|error| BenchError::local("stopping the server")(error.into()))?;
        let deadline = now() + nanos(START_STOP_TIMEOUT);
        let status = loop {
            match self.process.try_wait() {
                Ok(None) if now() < deadline => std::thread::sleep(Duration::from_millis(20)),
                other => break other.map_err(BenchError::local("the server"))?,
            }
        };
        // Like etcd, the server re-raises the signal after a clean shutdown.
        let is_clean_exit = |status: &ExitStatus| status.signal() == Some(Signal::SIGTERM as i32);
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

/// Two free addresses. Both sockets stay bound until both ports are known, so that the ports differ.
fn free_addresses() -> io::Result<[SocketAddr; 2]> {
    let listeners = [
        TcpListener::bind("127.0.0.1:0")?,
        TcpListener::bind("127.0.0.1:0")?,
    ];
    Ok([listeners[0].local_addr()?, listeners[1].local_addr()?])
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
