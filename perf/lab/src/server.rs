//! Starts, kills and restarts clusters of etcd or Reeve.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use reeve_bench::client::Client;
use reeve_bench::delay::Proxy;
use reeve_bench::messages::{requests, responses};
use reeve_bench::method::Method;
use reeve_bench::target::{Target, TlsFiles};
use tempfile::TempDir;

use crate::cgroup::Cgroup;
use crate::command::{self, Job};
use crate::error::{LabError, LabResult};
use crate::files;

/// The settings of a cluster.
pub(crate) struct Setup {
    pub(crate) members: usize,
    /// Whether clients and peers use TLS, with self-signed certificates.
    pub(crate) tls: bool,
    /// The storage quota in bytes.
    pub(crate) quota: u64,
    pub(crate) flags: Vec<String>,
    /// Environment variables.
    pub(crate) variables: Vec<(&'static str, String)>,
    /// The round-trip time that a proxy adds between the members.
    pub(crate) round_trip: Option<Duration>,
    /// The cgroup of all members.
    pub(crate) cgroup: Option<Cgroup>,
    /// Where each of the first members keeps its data. If this is empty, they share one directory.
    pub(crate) volumes: Vec<PathBuf>,
    /// Where members that join keep their data, if not next to the others.
    pub(crate) learner_volume: Option<PathBuf>,
    /// Time allowed for one request, and for one run of the load generator.
    pub(crate) timeout: Duration,
    /// Time allowed for all members to serve their first read.
    pub(crate) start_timeout: Duration,
}

impl Setup {
    pub(crate) fn members(members: usize) -> Self {
        Self {
            members,
            tls: false,
            quota: 16 << 30,
            flags: Vec::new(),
            variables: Vec::new(),
            round_trip: None,
            cgroup: None,
            volumes: Vec::new(),
            learner_volume: None,
            timeout: Duration::from_secs(240),
            start_timeout: Duration::from_secs(120),
        }
    }

    pub(crate) fn with_tls(self) -> Self {
        Self { tls: true, ..self }
    }
}

struct Ports {
    client: u16,
    peer: u16,
    /// Set if the other members connect through a delay.
    proxy: Option<Proxy>,
}

impl Ports {
    /// The port through which the other members connect.
    fn advertised(&self) -> u16 {
        self.proxy.as_ref().map_or(self.peer, Proxy::port)
    }
}

/// A cluster of one or more members. Dropping it kills them and deletes their data.
pub(crate) struct Server {
    // Declared first, because the members must exit before their cgroup and directory are removed.
    members: Vec<Job>,
    ports: Vec<Ports>,
    binary: PathBuf,
    pub(crate) setup: Setup,
    directory: TempDir,
}

impl Server {
    /// Starts a cluster in an empty directory under `data`, and waits until it is ready.
    pub(crate) fn start(binary: &Path, data: &Path, setup: Setup) -> LabResult<Self> {
        let mut ports = Vec::new();
        for _ in 0..setup.members {
            let (client, peer) = (free_port()?, free_port()?);
            let proxy = setup
                .round_trip
                .map(|round_trip| Proxy::start(peer, round_trip));
            ports.push(Ports {
                client,
                peer,
                proxy: proxy.transpose()?,
            });
        }
        let mut server = Self {
            members: Vec::new(),
            ports,
            binary: binary.to_owned(),
            setup,
            directory: files::temporary_directory(data)?,
        };
        if server.setup.tls {
            let request =
                "req -x509 -newkey rsa:2048 -nodes -subj /CN=bench -keyout key.pem -out cert.pem";
            command::run(command::new("openssl", request).current_dir(server.directory()))?;
        }
        server.launch()?;
        server.wait_until_ready()?;
        server.check_one_cluster()?;
        Ok(server)
    }

    /// Starts the members that have no process.
    fn launch(&mut self) -> LabResult<()> {
        for index in self.members.len()..self.ports.len() {
            let mut command = match &self.setup.cgroup {
                Some(cgroup) => cgroup.command(&self.binary),
                None => command::new(&self.binary, ""),
            };
            command.arg("--log-level=error");
            command.args(self.flags(index)).args(&self.setup.flags);
            command.envs(self.setup.variables.clone());
            let job = Job::start(
                &mut command,
                &self.directory().join(format!("m{index}.log")),
            )?;
            self.members.push(job);
        }
        Ok(())
    }

    fn flags(&self, index: usize) -> Vec<String> {
        let scheme = if self.setup.tls { "https" } else { "http" };
        let url = |port: u16| format!("{scheme}://127.0.0.1:{port}");
        let cluster = self.ports.iter().enumerate();
        let cluster =
            cluster.map(|(member, ports)| format!("m{member}={}", url(ports.advertised())));
        let (name, ports) = (format!("m{index}"), &self.ports[index]);
        let volume = if index < self.setup.members {
            self.setup.volumes.get(index).map(PathBuf::as_path)
        } else {
            self.setup.learner_volume.as_deref()
        };
        let member = reeve_testing::launch::Member {
            data_dir: volume.unwrap_or(self.directory()).join(&name),
            name,
            client_urls: url(ports.client),
            listen_peer_url: url(ports.peer),
            peer_url: url(ports.advertised()),
            initial_cluster: Vec::from_iter(cluster).join(","),
        };
        let mut flags = member.flags();
        flags.push(format!("--quota-backend-bytes={}", self.setup.quota));
        if self.setup.tls {
            let directory = self.directory().display();
            flags.extend(
                ["cert", "key"].map(|name| format!("--{name}-file={directory}/{name}.pem")),
            );
            flags.push("--peer-auto-tls".into());
        }
        flags
    }

    /// Starts a member that has been added to the running cluster with this peer port. Does not wait for it.
    pub(crate) fn join(&mut self, peer: u16) -> LabResult<()> {
        self.ports.push(Ports {
            client: free_port()?,
            peer,
            proxy: None,
        });
        self.setup
            .flags
            .push("--initial-cluster-state=existing".into());
        self.launch()
    }

    /// Like [`Self::join`], for a member that does not share the limits of the others.
    pub(crate) fn join_outside_cgroup(&mut self, peer: u16) -> LabResult<()> {
        let cgroup = self.setup.cgroup.take();
        let joined = self.join(peer);
        self.setup.cgroup = cgroup;
        joined
    }

    /// Stops all members with SIGTERM.
    pub(crate) fn terminate(&mut self) -> LabResult<()> {
        for mut job in self.members.drain(..) {
            job.process.signal(reeve_testing::launch::Signal::TERM);
            if job.process.wait(self.setup.timeout).is_none() {
                return Err(LabError::Server("a member did not stop".into()));
            }
        }
        Ok(())
    }

    /// Kills all members with SIGKILL, and keeps their data.
    pub(crate) fn kill(&mut self) {
        self.members.clear();
    }

    /// Kills all members with SIGKILL and starts them again. Returns the time from that start until they have served a read.
    pub(crate) fn kill_and_restart(&mut self) -> LabResult<Duration> {
        self.kill();
        let start = Instant::now();
        self.launch()?;
        self.wait_until_ready()?;
        Ok(start.elapsed())
    }

    /// Replaces the data of a single member with a snapshot. Returns the time from the start of `tool` until it has served a read.
    pub(crate) fn restore(&mut self, tool: &Path, snapshot: &Path) -> LabResult<Duration> {
        self.kill();
        let data = self.directory().join("m0");
        fs::remove_dir_all(&data).map_err(LabError::file(&data))?;
        let url = format!("http://127.0.0.1:{}", self.ports[0].advertised());
        let restore = format!(
            "snapshot restore --name=m0 --initial-cluster=m0={url} --initial-advertise-peer-urls={url} --data-dir"
        );

        let start = Instant::now();
        command::run(command::new(tool, &restore).arg(data).arg(snapshot))?;
        self.launch()?;
        self.wait_until_ready()?;
        Ok(start.elapsed())
    }

    /// Waits until every member has served a linearizable read.
    pub(crate) fn wait_until_ready(&mut self) -> LabResult<()> {
        let start = Instant::now();
        for member in 0..self.members.len() {
            while let Err(error) = self.count(member, b"x") {
                self.check_running()?;
                if start.elapsed() > self.setup.start_timeout {
                    return Err(LabError::Server(format!("m{member} is not ready: {error}")));
                }
                std::thread::sleep(Duration::from_millis(5));
            }
        }
        Ok(())
    }

    /// Fails if a member has exited.
    pub(crate) fn check_running(&mut self) -> LabResult<()> {
        self.members.iter_mut().try_for_each(Job::check_running)
    }

    fn count(&self, member: usize, key: &[u8]) -> LabResult<i64> {
        Ok(self.client_of(member)?.count(key, b"")?.0)
    }

    /// Checks that a key written through the first member is readable through all others. Otherwise three independent servers could
    /// be mistaken for a cluster.
    fn check_one_cluster(&self) -> LabResult<()> {
        const KEY: &[u8] = b"lab/one-cluster";
        self.client_of(0)?
            .call(Method::Put, |out| requests::put(out, KEY, b"1", 0))?;
        for member in 1..self.members.len() {
            if self.count(member, KEY)? != 1 {
                return Err(LabError::WrongResult(
                    "the members do not form one cluster".into(),
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn client_of(&self, member: usize) -> LabResult<Client> {
        let tls = TlsFiles {
            skip_verify: self.setup.tls,
            ..TlsFiles::default()
        };
        let target = Target::new(&[self.endpoint_of(member)], &tls, Duration::from_secs(5))?;
        Ok(Client::connect(
            &target,
            &target.endpoints[0],
            self.setup.timeout,
        )?)
    }

    /// The client endpoints of all members, separated by commas.
    pub(crate) fn endpoints(&self) -> String {
        let all = (0..self.members.len()).map(|member| self.endpoint_of(member));
        Vec::from_iter(all).join(",")
    }

    pub(crate) fn endpoint_of(&self, member: usize) -> String {
        format!("127.0.0.1:{}", self.ports[member].client)
    }

    /// The indexes of a cluster's three members, starting with the leader.
    pub(crate) fn leader_and_followers(&self) -> LabResult<[usize; 3]> {
        for member in 0..3 {
            if self.client_of(member)?.status()?.is_leader() {
                return Ok([0, 1, 2].map(|offset| (member + offset) % 3));
            }
        }
        Err(LabError::Server("the members report no leader".into()))
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.members.iter().map(|job| job.process.pid()).collect()
    }

    /// The first member's database size in use, in bytes.
    pub(crate) fn bytes_in_use(&self) -> LabResult<f64> {
        const DB_SIZE_IN_USE: u32 = 9;
        self.status(0, DB_SIZE_IN_USE)
    }

    /// The first member's database size, in MB.
    pub(crate) fn database_mb(&self) -> LabResult<f64> {
        const DB_SIZE: u32 = 3;
        Ok(self.status(0, DB_SIZE)? / 1e6)
    }

    /// The first member's metrics, in the Prometheus text format.
    pub(crate) fn metrics(&self) -> LabResult<String> {
        let request = format!("-fsS --noproxy * http://{}/metrics", self.endpoint_of(0));
        command::run(&mut command::new("curl", &request))
    }

    /// A field of a member's status.
    pub(crate) fn status(&self, member: usize, field: u32) -> LabResult<f64> {
        let status = self.client_of(member)?.call(Method::Status, |_| {})?;
        Ok(responses::number_of(&status, field) as f64)
    }

    /// The disk space that the members have allocated, in MB.
    pub(crate) fn disk_mb(&self) -> f64 {
        allocated_bytes(self.directory()) as f64 / 1e6
    }

    /// The directory with the members' data and log files.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }
}

fn allocated_bytes(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => allocated_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    });
    sizes.sum()
}

/// A port that has no listener.
pub(crate) fn free_port() -> LabResult<u16> {
    reeve_testing::launch::free_port().map_err(|error| LabError::Server(error.to_string()))
}
