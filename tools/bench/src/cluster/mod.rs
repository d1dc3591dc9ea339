//! A cluster of server processes on loopback, which are killed when it is dropped.

mod binary;
mod certificates;
mod ports;

pub(crate) use binary::Binary;
pub(crate) use certificates::Certificates;
pub(crate) use ports::reserve_ports;

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use self::binary::server_command;
use crate::arguments;
use crate::delay::Proxy;
use crate::error::{BenchError, BenchResult, check_stop};
use crate::options::{TargetOptions, Workload};
use crate::report::printer;
use crate::servers::{Servers, statuses};

const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Large enough for the history of the longest profile.
const QUOTA_BYTES: u64 = 8 << 30;

/// The error of a member that exits quotes this many lines of its log.
const QUOTED_LOG_LINES: usize = 3;

pub(crate) struct Cluster {
    /// The product and its version.
    pub(crate) name: String,
    members: Vec<Member>,
    tls: Option<Certificates>,
    /// One in front of each member's peer port, if the members are apart.
    proxies: Vec<Proxy>,
}

/// How the members are connected.
#[derive(Clone, Copy, Default)]
pub(crate) struct Network<'a> {
    pub(crate) tls: Option<&'a Certificates>,
    /// The emulated round trip between any two members.
    pub(crate) round_trip: Option<Duration>,
}

struct Member {
    process: Child,
    endpoint: String,
    log: PathBuf,
}

impl Drop for Member {
    fn drop(&mut self) {
        // Both fail only if the process has already been waited for.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Creates a directory for the servers' data and logs, which is deleted when it is dropped.
pub(crate) fn temporary_directory(parent: &Path) -> BenchResult<TempDir> {
    let what = format!(
        "choose another --dir: cannot create a directory in {}",
        parent.display()
    );
    let created = tempfile::Builder::new()
        .prefix("reeve-bench-")
        // A replay stores the secrets of its trace here.
        .permissions(fs::Permissions::from_mode(0o700))
        .tempdir_in(parent);
    created.map_err(BenchError::local(what))
}

/// Prints and returns a warning if `reeve` is a development build. Such a server says so only in its log, at a level that the measured
/// servers omit, so this starts a member of its own.
pub(crate) fn warn_of_development_build(
    reeve: &Binary,
    parent: &Path,
    stop: &AtomicBool,
) -> Option<String> {
    // The start of the measured servers reports any failure.
    let directory = temporary_directory(parent).ok()?;
    let ports = reserve_ports(None, 2).ok()?;
    let flags = ["--log-level=info".to_owned()];
    let cluster = Cluster::start(
        reeve,
        directory.path(),
        &ports,
        &flags,
        Network::default(),
        stop,
    )
    .ok()?;
    let log = fs::read(&cluster.members.first()?.log).ok()?;
    if !String::from_utf8_lossy(&log).contains("development build") {
        return None;
    }
    let warning = format!(
        "WARNING: {} is a development build, which is several times slower than a release. To measure Reeve, build it with cargo build --release.",
        reeve.path.display()
    );
    printer::line(&warning);
    Some(warning)
}

impl Cluster {
    /// Starts one member for every two `ports`, and waits until all serve linearizable reads.
    pub(crate) fn start(
        binary: &Binary,
        directory: &Path,
        ports: &[u16],
        extra_flags: &[String],
        Network { tls, round_trip }: Network<'_>,
        stop: &AtomicBool,
    ) -> BenchResult<Self> {
        let (client_ports, peer_ports) = ports.split_at(ports.len() / 2);
        let proxies = peer_ports
            .iter()
            .filter_map(|port| Some(Proxy::start(*port, round_trip?)));
        let mut cluster = Self {
            name: binary.name.clone(),
            members: Vec::new(),
            tls: tls.cloned(),
            proxies: proxies.collect::<BenchResult<_>>()?,
        };
        let advertised = match round_trip {
            Some(_) => cluster.proxies.iter().map(Proxy::port).collect(),
            None => peer_ports.to_vec(),
        };

        let scheme = if tls.is_some() { "https" } else { "http" };
        let name = |index: usize| format!("{}-{}", binary.product, index + 1);
        let url = |port: u16| format!("{scheme}://127.0.0.1:{port}");
        let peers = advertised.iter().enumerate();
        let peers = peers.map(|(index, port)| format!("{}={}", name(index), url(*port)));
        let peers = Vec::from_iter(peers).join(",");

        for (index, port) in client_ports.iter().enumerate() {
            let (name, peer_url) = (name(index), url(advertised[index]));
            let endpoint = format!("127.0.0.1:{port}");
            let log = directory.join(format!("{name}.log"));
            let mut command = server_command(&binary.path);
            // A server that is killed during a profile leaves a temporary file.
            command.env("TMPDIR", directory);
            command.arg("--data-dir").arg(directory.join(&name));
            command.args([
                format!("--name={name}"),
                format!("--listen-client-urls={scheme}://{endpoint}"),
                format!("--advertise-client-urls={scheme}://{endpoint}"),
                format!("--listen-peer-urls={}", url(peer_ports[index])),
                format!("--initial-advertise-peer-urls={peer_url}"),
                format!("--initial-cluster={peers}"),
                format!("--quota-backend-bytes={QUOTA_BYTES}"),
                // The slower server would otherwise also pay for logging its slow requests.
                "--log-level=error".to_owned(),
            ]);
            command.args(tls.into_iter().flat_map(Certificates::server_flags));
            command.args(extra_flags);
            let process = File::create(&log)
                .and_then(|file| command.stdout(file.try_clone()?).stderr(file).spawn())
                .map_err(BenchError::local(format!("cannot start {}", binary.name)))?;
            cluster.members.push(Member {
                process,
                endpoint,
                log,
            });
        }
        cluster.wait_until_ready(stop)?;
        cluster.put_leader_first()?;
        Ok(cluster)
    }

    /// Parses a workload's command line, and connects it to this cluster.
    pub(crate) fn connect(&self, command: &str) -> BenchResult<(Workload, Servers)> {
        let mut workload = arguments::workload(command.split(' '))?;
        let target = &mut workload.run_options_mut().target;
        self.set_target(target);
        let servers = Servers::connect(target)?;
        Ok((workload, servers))
    }

    /// Points a workload at this cluster.
    pub(crate) fn set_target(&self, target: &mut TargetOptions) {
        let members = || self.members.iter();
        target.endpoints = members().map(|member| member.endpoint.clone()).collect();
        target.server_pid = members().map(|member| member.process.id()).collect();
        if let Some(tls) = &self.tls {
            tls.set_target(target);
        }
    }

    /// The first connection goes to the first endpoint, so the election would otherwise decide which server is faster.
    fn put_leader_first(&mut self) -> BenchResult<()> {
        let (_, servers) = self.connect("get --dial-timeout=60s")?;
        let leader = statuses(&servers.target, START_TIMEOUT)?
            .iter()
            .position(|status| status.is_leader());
        self.members.rotate_left(leader.unwrap_or(0));
        Ok(())
    }

    fn wait_until_ready(&mut self, stop: &AtomicBool) -> BenchResult<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            check_stop(stop)?;
            self.check_processes()?;
            match self.read_from_every_member() {
                Ok(()) => return Ok(()),
                Err(error) if Instant::now() > deadline => {
                    return Err(BenchError::Unreachable(format!(
                        "{} was not ready after {START_TIMEOUT:?}: {error}",
                        self.name
                    )));
                }
                Err(_) => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }

    fn read_from_every_member(&self) -> BenchResult<()> {
        let (_, mut servers) = self.connect("get")?;
        for _ in &self.members {
            servers.client()?.count(b"\0", b"")?;
            servers.target.endpoints.rotate_left(1);
        }
        Ok(())
    }

    fn check_processes(&mut self) -> BenchResult<()> {
        for member in &mut self.members {
            if let Ok(Some(status)) = member.process.try_wait() {
                let log = fs::read(&member.log).unwrap_or_default();
                let log = String::from_utf8_lossy(&log);
                // Only errors are logged, and the last lines may be a stack trace.
                let lines = Vec::from_iter(log.lines().take(QUOTED_LOG_LINES));
                return Err(BenchError::Unreachable(format!(
                    "{} failed to start ({status}); its log begins with:\n{}",
                    self.name,
                    lines.join("\n")
                )));
            }
        }
        Ok(())
    }
}
