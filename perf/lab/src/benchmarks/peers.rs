//! Saturated writes on three members, for etcd and Reeve and for two other replicated stores: ZooKeeper and NATS JetStream KV.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use reeve_testing::launch::{Process, Signal};
use tempfile::TempDir;

use super::{Benchmark, DEFAULTS};
use crate::bench::{Bench, completed};
use crate::command::Job;
use crate::error::{LabError, LabResult};
use crate::lab::Product::{self, Etcd, Nats, Reeve, ZooKeeper};
use crate::results::{Figure, higher, lower, neutral};
use crate::server::{Setup, free_port};
use crate::{files, usage};

pub(super) const PEERS: Benchmark = Benchmark {
    name: "peers",
    title: "saturated writes on three members, also for ZooKeeper and NATS",
    method: "1,000 writes of 256 bytes are in flight on 10 connections to 20,000 keys, for 8 s. The warm-up takes 4 s, or 40 s for \
        ZooKeeper's JVM. ZooKeeper and NATS JetStream KV (`sync_interval: always`) are driven by their own client libraries, and strace \
        verifies that a single client's write causes at least two fsyncs. They keep no history, so etcd and Reeve compact theirs during \
        the measurement.",
    products: &[Etcd, Reeve, ZooKeeper, Nats],
    seconds: 30,
    measure: |bench| match bench.product {
        ZooKeeper | Nats => other_store(bench),
        _ => etcd_api(bench),
    },
    ..DEFAULTS
};

const KEYS: u64 = 20_000;
const VALUE_BYTES: usize = 256;
const IN_FLIGHT: u64 = 1000;
const CONNECTIONS: u64 = 10;

/// A write is durable once two of the three members have fsynced it.
const MIN_FSYNCS_PER_WRITE: f64 = 2.0;

/// The load generators wait this long for the cluster.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs `load` as a warm-up, and then measures it. `load` gets the duration in seconds, and returns the number of completed writes.
fn saturate(
    bench: Bench<'_>,
    pids: &[u32],
    load: impl Fn(u64) -> LabResult<u64>,
) -> LabResult<Vec<Figure>> {
    load(bench.seconds(if bench.product == ZooKeeper { 40 } else { 4 }))?;
    let seconds = bench.seconds(8);
    let (usage, writes) = usage::during(pids, || load(seconds))?;
    Ok(vec![
        higher(
            "Three members, 1,000 writes in flight: writes/s",
            writes as f64 / seconds as f64,
        ),
        lower(
            "Three members, 1,000 writes in flight: CPU per write, all members, µs",
            usage.cpu_seconds * 1e6 / writes as f64,
        ),
    ])
}

fn etcd_api(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let server = bench.start(Setup::members(3))?;
    saturate(bench, &server.pids(), |seconds| {
        let workload = format!(
            "put --conns {CONNECTIONS} --clients {IN_FLIGHT} --key-space-size {KEYS} --val-size {VALUE_BYTES} \
             --duration {seconds}s --warm-up 0s --compact-every {seconds}s"
        );
        Ok(completed(&bench.run(&server, &workload)?, "put")?.count)
    })
}

/// Three members of ZooKeeper or NATS. Dropping it kills them and deletes their data.
struct PeerCluster<'a> {
    product: Product,
    /// NATS' server or ZooKeeper's jar. The load generator is next to it.
    binary: &'a Path,
    /// Each member's client port and two peer ports.
    ports: Vec<[u16; 3]>,
    members: Vec<Job>,
    directory: TempDir,
}

/// Measures ZooKeeper or NATS, and fails unless its writes are durable.
fn other_store(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let ports = (0..3).map(|_| Ok([free_port()?, free_port()?, free_port()?]));
    let product = bench.product;
    let mut cluster = PeerCluster {
        product,
        binary: bench.lab.binary(product)?,
        ports: ports.collect::<LabResult<_>>()?,
        members: Vec::new(),
        directory: files::temporary_directory(&bench.lab.data)?,
    };
    for member in 0..3 {
        cluster.start_member(member)?;
    }
    let pids = Vec::from_iter(cluster.members.iter().map(|job| job.process.pid()));
    let mut figures = saturate(bench, &pids, |seconds| {
        cluster.load(seconds, IN_FLIGHT, CONNECTIONS)
    })?;
    let fsyncs = cluster.fsyncs_per_write(&pids)?;
    if fsyncs < MIN_FSYNCS_PER_WRITE {
        let text = format!(
            "{product} is not durable: its members made {fsyncs:.2} fsyncs per write of a single client"
        );
        return Err(LabError::WrongResult(text));
    }
    figures.push(neutral(
        "Three members, one client: fsyncs per write",
        fsyncs,
    ));
    Ok(figures)
}

impl PeerCluster<'_> {
    fn java(&self, class: &str) -> Command {
        let mut command = Command::new("java");
        let classes = self.binary.with_file_name("");
        command.args(["-cp", &format!("{0}:{0}*", classes.display()), class]);
        command
    }

    fn start_member(&mut self, member: usize) -> LabResult<()> {
        let directory = self.directory.path().join(format!("m{member}"));
        fs::create_dir(&directory).map_err(LabError::file(&directory))?;
        let ([client_port, peer_port, _], data) = (self.ports[member], directory.display());
        let all = self.ports.iter();
        let (mut command, settings) = match self.product {
            ZooKeeper => {
                files::write(&directory.join("myid"), &(member + 1).to_string())?;
                let servers = all.enumerate().map(|(index, [_, quorum, election])| {
                    format!("server.{}=127.0.0.1:{quorum}:{election}\n", index + 1)
                });
                let settings = format!(
                    "tickTime=2000\ninitLimit=30\nsyncLimit=15\ndataDir={data}\nclientPortAddress=127.0.0.1\n\
                     clientPort={client_port}\nadmin.enableServer=false\n{}",
                    String::from_iter(servers)
                );
                (
                    self.java("org.apache.zookeeper.server.quorum.QuorumPeerMain"),
                    settings,
                )
            }
            _ => {
                let routes = all.map(|[_, port, _]| format!("\"nats://127.0.0.1:{port}\""));
                // By default, NATS fsyncs only every two minutes.
                let settings = format!(
                    "server_name: m{member}\nlisten: 127.0.0.1:{client_port}\n\
                     jetstream {{ store_dir: \"{data}\", sync_interval: always }}\n\
                     cluster {{ name: bench, listen: 127.0.0.1:{peer_port}, routes: [{}] }}\n",
                    Vec::from_iter(routes).join(", ")
                );
                let mut command = Command::new(self.binary);
                command.arg("--config");
                (command, settings)
            }
        };
        let (config, log) = (directory.join("member.cfg"), directory.join("member.log"));
        files::write(&config, &settings)?;
        self.members.push(Job::start(command.arg(config), &log)?);
        Ok(())
    }

    /// Runs the peer's load generator, which waits for the cluster. Returns the number of completed writes.
    fn load(&self, seconds: u64, in_flight: u64, connections: u64) -> LabResult<u64> {
        let mut command = match self.product {
            ZooKeeper => self.java("Load"),
            _ => Command::new(self.binary.with_file_name("nats-load")),
        };
        let endpoints = self
            .ports
            .iter()
            .map(|[port, ..]| format!("127.0.0.1:{port}"));
        command.arg(Vec::from_iter(endpoints).join(","));
        let numbers = [seconds, in_flight, connections, KEYS, VALUE_BYTES as u64];
        command.args(numbers.map(|number| number.to_string()));
        let job = Job::start(&mut command, &self.directory.path().join("load.log"))?;
        let output = job.finish(START_TIMEOUT + Duration::from_secs(seconds))?;
        let writes = output.lines().last().and_then(|line| line.parse().ok());
        let writes = writes.filter(|writes| *writes > 0);
        writes.ok_or_else(|| LabError::Command(format!("{command:?} printed {output:?}")))
    }

    /// Counts the members' fsyncs with strace while a single client writes, so that no two writes can share one.
    fn fsyncs_per_write(&self, pids: &[u32]) -> LabResult<f64> {
        let trace = self.directory.path().join("fsyncs");
        let mut command = Command::new("strace");
        command
            .args(["-f", "-e", "trace=fsync,fdatasync", "-o"])
            .arg(&trace);
        command.args(pids.iter().map(|pid| format!("-p{pid}")));
        let failed = |error: String| LabError::Command(format!("strace: {error}"));
        let (mut strace, _, stderr) =
            Process::piped(&mut command).map_err(|error| failed(error.to_string()))?;
        // strace prints one line for each process, once it has attached or has failed to.
        let mut lines = BufReader::new(stderr).lines().map_while(Result::ok);
        if let Some(line) = lines
            .by_ref()
            .take(pids.len())
            .find(|line| !line.contains("attached"))
        {
            return Err(failed(line));
        }
        let writes = self.load(2, 1, 1)?;
        strace.signal(Signal::INT);
        lines.for_each(drop);
        strace.wait(Duration::from_secs(30));
        Ok(files::read(&trace)?.matches("sync(").count() as f64 / writes as f64)
    }
}
