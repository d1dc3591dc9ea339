//! The server under test: started as a user would, with little memory.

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

use super::Checked;
use reeve_bench::client::Client;
use reeve_bench::clock::{nanos, now};
use reeve_bench::error::BenchError;
use reeve_bench::target::{Target, TlsFiles};

/// How long a start and a stop may take.
const PATIENCE: Duration = Duration::from_secs(60);
const MEMBER: &str = "soak";

/// A running server; killed when dropped.
pub(super) struct Server {
    process: Child,
    log: PathBuf,
    /// How to reach it.
    pub(super) target: Target,
}

impl Server {
    /// Starts `program` on `folder`, and waits until it answers. It may use so many bytes of memory: the limit on resident
    /// memory tells it, and needs no rights.
    pub(super) fn start(
        program: &Path,
        folder: &Path,
        memory_bytes: u64,
        quota_bytes: u64,
    ) -> Checked<Self> {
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
        let target = Target::new(&[client], &TlsFiles::default(), PATIENCE)?;
        let mut server = Self {
            process,
            log,
            target,
        };
        server.wait_until_it_answers()?;
        Ok(server)
    }

    fn wait_until_it_answers(&mut self) -> Checked {
        let deadline = now() + nanos(PATIENCE);
        loop {
            let client = Client::connect(&self.target, &self.target.endpoints[0], PATIENCE);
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

    /// Its number.
    pub(super) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Stops it in good order.
    pub(super) fn stop(mut self) -> Checked {
        let pid = Pid::from_raw(self.process.id().cast_signed());
        kill(pid, Signal::SIGTERM)
            .map_err(|error| BenchError::local("stopping the server")(error.into()))?;
        let deadline = now() + nanos(PATIENCE);
        let status = loop {
            match self.process.try_wait() {
                Ok(None) if now() < deadline => std::thread::sleep(Duration::from_millis(20)),
                other => break other.map_err(BenchError::local("the server"))?,
            }
        };
        // As etcd, it ends itself by the signal when all has been put in order.
        let is_orderly = |status: &ExitStatus| status.signal() == Some(Signal::SIGTERM as i32);
        if status.as_ref().is_some_and(is_orderly) {
            return Ok(());
        }
        let how = status.map_or("still running".into(), |status| status.to_string());
        Err(BenchError::Unreachable(format!(
            "the server did not stop cleanly on SIGTERM: {how}; see {}",
            self.log.display()
        )))
    }

    /// What it has warned of: texts of its log, each once, with how often it came.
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

/// Two that are free at this moment: both are held until both are known.
fn free_addresses() -> io::Result<[SocketAddr; 2]> {
    let held = [
        TcpListener::bind("127.0.0.1:0")?,
        TcpListener::bind("127.0.0.1:0")?,
    ];
    Ok([held[0].local_addr()?, held[1].local_addr()?])
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
