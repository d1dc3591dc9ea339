//! Starts, stops, kills and restarts the servers under test.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use reeve_bench::client::Client;
use reeve_bench::messages::requests;
use reeve_bench::method::Method;
use reeve_bench::metrics::scrape;
use reeve_bench::process::ProcessSample;
use reeve_bench::target::{Target, TlsFiles};
use reeve_launch::{Process, Signal};
use serde::{Deserialize, Serialize};

use crate::build::{pinned, run};
use crate::cgroup::Cgroup;
use crate::error::{LabError, LabResult};

/// The server implementation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// etcd.
    Etcd,
    /// Reeve.
    Reeve,
}

impl Kind {
    /// The lower-case name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Reeve => "reeve",
        }
    }
}

/// The command line that a server binary accepts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Syntax {
    /// etcd's flags, which Reeve also accepts.
    #[default]
    Etcd,
    /// kine on SQLite.
    Kine,
    /// Valkey, which does not serve the etcd API.
    Valkey,
}

/// Settings that differ from the defaults.
#[derive(Debug, Clone, Default)]
pub(crate) struct Setup {
    /// Number of members; 0 means 1.
    pub(crate) members: usize,
    /// The CPU to pin the server to.
    pub(crate) processor: Option<usize>,
    /// Storage quota in bytes; defaults to [`QUOTA`].
    pub(crate) quota: Option<u64>,
    /// The kind of command line.
    pub(crate) syntax: Syntax,
    /// Whether clients connect over TLS. The certificate is self-signed.
    pub(crate) tls: bool,
    /// Additional flags.
    pub(crate) flags: Vec<String>,
}

/// Default storage quota in bytes.
const QUOTA: u64 = 8 << 30;
/// kine's default settings for SQLite, except that each transaction is fsynced.
const SQLITE_OPTIONS: &str = "_journal_mode=WAL&_busy_timeout=30000&_synchronous=FULL&_txlock=immediate&_stmt_cache_size=20&cache=shared";
/// Time allowed for a server to serve its first read.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Time allowed for a maintenance request, such as the compaction of a store that is larger than memory.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1800);
/// Time allowed for a server to exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// One member's process.
struct Member {
    process: Process,
    client_port: u16,
    peer_port: u16,
}

/// A cluster of one or more members. Dropping it kills them and deletes their data.
pub(crate) struct Server {
    kind: Kind,
    binary: PathBuf,
    directory: PathBuf,
    setup: Setup,
    members: Vec<Member>,
}

impl Server {
    /// Starts a server in an empty directory under `data` and waits until it is ready.
    pub(crate) fn start(
        kind: Kind,
        binary: &Path,
        data: &Path,
        setup: Setup,
        cgroup: Option<&Cgroup>,
    ) -> LabResult<Self> {
        static STARTED: AtomicU16 = AtomicU16::new(0);
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        let directory = data.join(format!("{}-{}-{number}", kind.name(), std::process::id()));
        if directory.exists() {
            fs::remove_dir_all(&directory).map_err(LabError::file(&directory))?;
        }
        fs::create_dir_all(&directory).map_err(LabError::file(&directory))?;
        let mut server = Self {
            kind,
            binary: binary.to_owned(),
            directory,
            setup,
            members: Vec::new(),
        };
        if server.setup.tls {
            let request =
                "req -x509 -newkey rsa:2048 -nodes -subj /CN=bench -keyout key.pem -out cert.pem";
            run(Command::new("openssl")
                .args(request.split(' '))
                .current_dir(&server.directory))?;
        }
        server.launch(cgroup)?;
        server.check_one_cluster()?;
        Ok(server)
    }

    /// Starts every member and returns the time until all of them have served a read.
    pub(crate) fn launch(&mut self, cgroup: Option<&Cgroup>) -> LabResult<Duration> {
        let count = self.setup.members.max(1);
        let ports: Vec<(u16, u16)> = if self.members.is_empty() {
            (0..count)
                .map(|_| Ok((free_port()?, free_port()?)))
                .collect::<LabResult<_>>()?
        } else {
            self.ports()
        };
        self.members.clear();
        let started_at = Instant::now();
        for _ in &ports {
            self.spawn(&ports, cgroup)?;
        }
        self.wait_until_ready(started_at)?;
        Ok(started_at.elapsed())
    }

    /// Each member's client port and peer port.
    fn ports(&self) -> Vec<(u16, u16)> {
        let members = self.members.iter();
        members
            .map(|one| (one.client_port, one.peer_port))
            .collect()
    }

    /// Starts a member that has been added to the running cluster with this peer port. Does not wait for it.
    pub(crate) fn join(&mut self, peer_port: u16, cgroup: Option<&Cgroup>) -> LabResult<()> {
        let mut ports = self.ports();
        ports.push((free_port()?, peer_port));
        self.setup
            .flags
            .push("--initial-cluster-state=existing".into());
        self.spawn(&ports, cgroup)
    }

    /// Starts the first member in `ports` that is not running yet.
    fn spawn(&mut self, ports: &[(u16, u16)], cgroup: Option<&Cgroup>) -> LabResult<()> {
        let index = self.members.len();
        let log = self.directory.join(format!("m{index}.log"));
        let log_file = File::create(&log).map_err(LabError::file(&log))?;
        let mut command = pinned(&self.binary, self.setup.processor);
        command
            .args(self.flags(index, ports))
            .args(&self.setup.flags);
        let process = Process::logging_to(&mut command, log_file)
            .map_err(|error| LabError::Server(format!("{} did not start: {error}", self.name())))?;
        let (pid, (client_port, peer_port)) = (process.pid(), ports[index]);
        self.members.push(Member {
            process,
            client_port,
            peer_port,
        });
        cgroup.map_or(Ok(()), |cgroup| cgroup.add(pid))
    }

    fn flags(&self, index: usize, ports: &[(u16, u16)]) -> Vec<String> {
        let (directory, (port, peer_port)) = (self.directory.display(), ports[index]);
        let scheme = if self.setup.tls { "https" } else { "http" };
        let cluster: Vec<String> = ports
            .iter()
            .enumerate()
            .map(|(member, (_, port))| format!("m{member}=http://127.0.0.1:{port}"))
            .collect();
        let quota = self.setup.quota.unwrap_or(QUOTA);
        let mut flags = match self.setup.syntax {
            Syntax::Etcd => {
                let name = format!("m{index}");
                let (client_url, peer_url) = (
                    format!("{scheme}://127.0.0.1:{port}"),
                    format!("http://127.0.0.1:{peer_port}"),
                );
                let mut member = reeve_launch::Member::alone(
                    &name,
                    self.directory.join(&name),
                    &client_url,
                    &peer_url,
                );
                member.initial_cluster = cluster.join(",");
                let mut flags = member.flags();
                flags.extend([
                    format!("--quota-backend-bytes={quota}"),
                    "--log-level=error".into(),
                ]);
                flags
            }
            Syntax::Kine => vec![
                format!("--listen-address=127.0.0.1:{port}"),
                format!("--endpoint=sqlite://{directory}/state.db?{SQLITE_OPTIONS}"),
                "--metrics-bind-address=0".into(),
                // With an interval of 0, kine compacts when a client asks it to, as the other servers do.
                "--compact-interval=0".into(),
            ],
            Syntax::Valkey => [
                ["--bind", "127.0.0.1"],
                ["--port", &port.to_string()],
                ["--dir", &directory.to_string()],
                ["--appendonly", "yes"],
                ["--appendfsync", "always"],
                ["--save", ""],
                ["--auto-aof-rewrite-percentage", "0"],
            ]
            .into_iter()
            .flatten()
            .map(str::to_owned)
            .collect(),
        };
        if self.setup.tls {
            let is_kine = self.setup.syntax == Syntax::Kine;
            let prefix = if is_kine { "server-" } else { "" };
            let flag = |name| format!("--{prefix}{name}-file={directory}/{name}.pem");
            flags.extend(["cert", "key"].map(flag));
        }
        flags
    }

    fn name(&self) -> &'static str {
        match self.setup.syntax {
            Syntax::Etcd => self.kind.name(),
            Syntax::Kine => "kine",
            Syntax::Valkey => "valkey",
        }
    }

    /// Waits until every member has served a linearizable read. kine and Valkey only have to accept a connection.
    pub(crate) fn wait_until_ready(&mut self, started_at: Instant) -> LabResult<()> {
        let mut last = String::new();
        let mut ready_members = 0;
        while started_at.elapsed() < START_TIMEOUT {
            for index in 0..self.members.len() {
                if let Some(status) = self.members[index].process.exit_status() {
                    let log = self.directory.join(format!("m{index}.log"));
                    let text = fs::read_to_string(log).unwrap_or_default();
                    let reason = last_error(&text);
                    let name = self.name();
                    return Err(LabError::Server(format!(
                        "{name} exited with {status}: {reason}"
                    )));
                }
            }
            if ready_members == self.members.len() {
                return Ok(());
            }
            let read = |mut client: Client| match self.setup.syntax {
                Syntax::Etcd => Ok(client.count(b"x", b"").map(drop)?),
                Syntax::Kine | Syntax::Valkey => Ok(()),
            };
            match self.client_of(ready_members).and_then(read) {
                Ok(()) => {
                    ready_members += 1;
                    continue;
                }
                Err(error) => last = error.to_string(),
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Err(LabError::Server(format!(
            "{} did not become ready: {last}",
            self.name()
        )))
    }

    /// Checks that a key written through the first member is readable through all others. Otherwise three independent servers could
    /// be mistaken for a cluster.
    fn check_one_cluster(&self) -> LabResult<()> {
        const KEY: &[u8] = b"lab/one-cluster";
        if self.members.len() < 2 {
            return Ok(());
        }
        self.client()?
            .call(Method::Put, |out| requests::put(out, KEY, b"1", 0))?;
        for member in 1..self.members.len() {
            if self.client_of(member)?.count(KEY, b"")?.0 != 1 {
                let name = self.name();
                let text = format!("the {name} members do not form one cluster");
                return Err(LabError::Unsupported(text));
            }
        }
        Ok(())
    }

    /// A client of the first member.
    pub(crate) fn client(&self) -> LabResult<Client> {
        self.client_of(0)
    }

    /// A client of one member.
    pub(crate) fn client_of(&self, member: usize) -> LabResult<Client> {
        let target = self.target_of(member)?;
        Ok(Client::connect(
            &target,
            &target.endpoints[0],
            REQUEST_TIMEOUT,
        )?)
    }

    fn target_of(&self, member: usize) -> LabResult<Target> {
        let tls = TlsFiles {
            skip_verify: self.setup.tls,
            ..TlsFiles::default()
        };
        Ok(Target::new(
            &[self.endpoint_of(member)],
            &tls,
            Duration::from_secs(2),
        )?)
    }

    /// A metric of the first member.
    pub(crate) fn metric(&self, name: &str) -> LabResult<f64> {
        let target = self.target_of(0)?;
        let metrics = scrape(&target, &target.endpoints[0]).unwrap_or_default();
        let missing = || LabError::Server(format!("{} does not report {name}", self.name()));
        metrics.get(name).copied().ok_or_else(missing)
    }

    /// Client endpoints, separated by commas.
    pub(crate) fn endpoints(&self) -> String {
        let all: Vec<String> = (0..self.members.len())
            .map(|member| self.endpoint_of(member))
            .collect();
        all.join(",")
    }

    /// One member's client endpoint.
    pub(crate) fn endpoint_of(&self, member: usize) -> String {
        format!("127.0.0.1:{}", self.members[member].client_port)
    }

    /// The client endpoints of the leader and of one follower.
    pub(crate) fn leader_and_follower(&self) -> LabResult<(String, String)> {
        let (mut leader, mut follower) = (None, None);
        for member in 0..self.members.len() {
            let slot = if self.client_of(member)?.status()?.is_leader() {
                &mut leader
            } else {
                &mut follower
            };
            slot.get_or_insert(self.endpoint_of(member));
        }
        leader.zip(follower).ok_or_else(|| {
            let name = self.name();
            LabError::Unsupported(format!("the {name} members report no leader"))
        })
    }

    /// The members' process IDs.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.members
            .iter()
            .map(|member| member.process.pid())
            .collect()
    }

    /// CPU time that all members have used so far, in seconds.
    pub(crate) fn cpu_seconds(&self) -> LabResult<f64> {
        let samples = self.pids().into_iter().map(ProcessSample::read);
        let total: Option<f64> = samples.map(|sample| Some(sample?.cpu_seconds)).sum();
        total.ok_or_else(|| LabError::Server(format!("{} has exited", self.name())))
    }

    /// Stops every member with `SIGTERM`, or with `SIGKILL` if `use_sigkill` is set.
    pub(crate) fn stop(&mut self, use_sigkill: bool) -> LabResult<()> {
        let signal = if use_sigkill {
            Signal::KILL
        } else {
            Signal::TERM
        };
        for member in &mut self.members {
            member.process.signal(signal);
        }
        for member in &mut self.members {
            if member.process.wait(STOP_TIMEOUT).is_none() {
                return Err(LabError::Server(format!("{} did not stop", self.name())));
            }
        }
        Ok(())
    }

    /// Disk space allocated to the server's directory, in bytes.
    pub(crate) fn disk_bytes(&self) -> u64 {
        allocated_bytes(&self.directory)
    }

    /// Loads the server's files into the page cache. Some machines evict pages after a few seconds without use, regardless of free
    /// memory, so a store that fits in memory would otherwise be measured as if it did not fit.
    pub(crate) fn cache_data_files(&self) {
        warm_page_cache(&self.directory);
    }

    /// The directory with the members' data and log files.
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The members must have exited before their files are removed.
        self.members.clear();
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Reads every file at or below `path` except the WAL, ignoring files that have disappeared.
fn warm_page_cache(path: &Path) {
    if let Ok(entries) = fs::read_dir(path) {
        let others = entries
            .flatten()
            .filter(|entry| !entry.file_name().to_string_lossy().ends_with("wal"));
        others.for_each(|entry| warm_page_cache(&entry.path()));
    } else if let Ok(file) = fs::File::open(path) {
        let mut file = std::io::BufReader::with_capacity(1 << 20, file);
        let _ = std::io::copy(&mut file, &mut std::io::sink());
    }
}

/// The reason why a server exited, from its last log line. For a JSON line, this is the `error` field or else `msg`.
fn last_error(log: &str) -> String {
    let line = log.lines().last().unwrap_or_default();
    let fields: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
    let field = |name: &str| fields.get(name).and_then(serde_json::Value::as_str);
    field("error").or(field("msg")).unwrap_or(line).to_owned()
}

/// Bytes allocated to the files below `directory`.
pub(crate) fn allocated_bytes(directory: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let Ok(entries) = fs::read_dir(directory) else {
        return 0;
    };
    entries
        .filter_map(Result::ok)
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => allocated_bytes(&entry.path()),
            Ok(metadata) => metadata.blocks() * 512,
            Err(_) => 0,
        })
        .sum()
}

/// A port that has no listener.
pub(crate) fn free_port() -> LabResult<u16> {
    reeve_launch::free_port().map_err(|error| LabError::Server(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::last_error;

    #[test]
    fn exit_reason_is_taken_from_the_last_log_line() {
        let json = "{\"msg\":\"begin\"}\n{\"msg\":\"cannot serve\",\"error\":\"no room\"}\n";
        assert_eq!(last_error(json), "no room");
        assert_eq!(last_error("{\"level\":\"fatal\",\"msg\":\"gone\"}"), "gone");
        assert_eq!(last_error("first\npanicked"), "panicked");
        assert_eq!(last_error(""), "");
    }
}
