//! The measurements of the Kubernetes benchmark. Each one starts its own server and returns its figures by name.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::thread::{scope, sleep};
use std::time::Duration;

use serde::de::IgnoredAny;

use super::table::Product::{self, Baseline, Etcd, Kine, Reeve, Valkey};
use super::table::VALUE_SIZES;
use crate::error::{LabError, LabResult};
use crate::generator::server_cpu;
use crate::measure::{Lab, Scale};
use crate::server::{Kind, Server, Setup, Syntax};
use crate::{build, files, maintenance};

type Figures = BTreeMap<String, f64>;

/// A measurement, and the servers that it applies to.
pub(super) struct Scenario {
    pub(super) name: &'static str,
    pub(super) products: &'static [Product],
    pub(super) measure: fn(&Bench<'_>) -> LabResult<Figures>,
}

#[rustfmt::skip]
pub(super) static SCENARIOS: [Scenario; 10] = [
    Scenario { name: "full", products: &[Etcd, Reeve, Kine], measure: |bench| bench.cluster("") },
    Scenario { name: "steady", products: &[Etcd, Reeve], measure: |bench| bench.cluster("--rate=500") },
    Scenario { name: "encrypted", products: &[Etcd, Reeve], measure: |bench| bench.cluster("--incompressible") },
    Scenario { name: "custom", products: &[Etcd, Reeve], measure: |bench| bench.cluster("--custom-resources") },
    Scenario { name: "custom_steady", products: &[Etcd, Reeve], measure: |bench| bench.cluster("--custom-resources --rate=500") },
    Scenario { name: "heartbeats", products: &[Etcd, Reeve], measure: |bench| bench.heartbeats() },
    Scenario { name: "sequencer", products: &[Reeve], measure: |bench| bench.sequencer_times() },
    Scenario { name: "plain", products: &[Etcd, Reeve, Valkey], measure: |bench| bench.puts_and_gets(10_000) },
    Scenario { name: "small", products: &[Reeve, Baseline], measure: |bench| bench.puts_and_gets(256) },
    Scenario { name: "sizes", products: &[Etcd, Reeve], measure: |bench| bench.bytes_in_use() },
];

/// One server binary under test.
pub(super) struct Bench<'a> {
    pub(super) lab: &'a Lab,
    pub(super) product: Product,
    pub(super) binary: PathBuf,
}

impl Bench<'_> {
    fn start(&self, tls: bool, flags: &[&str]) -> LabResult<Server> {
        let (kind, syntax) = match self.product {
            Etcd => (Kind::Etcd, Syntax::Etcd),
            Reeve | Baseline => (Kind::Reeve, Syntax::Etcd),
            Kine => (Kind::Etcd, Syntax::Kine),
            Valkey => (Kind::Etcd, Syntax::Valkey),
        };
        let setup = Setup {
            quota: Some(16 << 30),
            syntax,
            tls,
            flags: flags.iter().map(ToString::to_string).collect(),
            ..Setup::default()
        };
        Server::start(kind, &self.binary, &self.lab.data, setup, None)
    }

    /// A size of the full-length run, reduced for a smoke test.
    fn count(&self, full: u64) -> u64 {
        full / self.lab.scale.store_divisor
    }

    /// A duration of the full-length run, reduced for a smoke test.
    fn seconds(&self, full: u64) -> u64 {
        (full * self.lab.scale.seconds).div_ceil(Scale::FULL.seconds)
    }

    fn cluster(&self, arguments: &str) -> LabResult<Figures> {
        let (nodes, duration, interval) = (self.count(5000), self.seconds(35), self.seconds(10));
        self.control_plane(&format!(
            "--nodes={nodes} --duration={duration}s --list-every={interval}s --compact-every={interval}s {arguments}"
        ))
    }

    fn heartbeats(&self) -> LabResult<Figures> {
        let (nodes, duration) = (self.count(1_000_000), self.seconds(15));
        self.control_plane(&format!(
            "--nodes={nodes} --heartbeats-only --api-servers=5 --watchers=1 --clients=1000 --duration={duration}s"
        ))
    }

    fn control_plane(&self, arguments: &str) -> LabResult<Figures> {
        // kine recognizes the API server's compaction by its exact key, so the keys have no prefix.
        let mut arguments =
            format!("{arguments} --key-prefix= --timeout=120s --insecure-skip-tls-verify");
        if self.product == Kine {
            // With the default of 256 writes in flight, kine fails with "database is locked".
            arguments += " --no-key-versions --clients=12";
        }
        self.lab
            .generator
            .kubernetes(&self.start(true, &[])?, 0, &arguments)
    }

    /// The server's CPU time per request, in microseconds.
    fn puts_and_gets(&self, value_bytes: u64) -> LabResult<Figures> {
        let server = self.start(false, &[])?;
        let (keys, seconds) = (self.count(20_000), self.seconds(5));
        let mut figures = Figures::new();
        for (name, valkey_command) in [("put", "set"), ("get", "get")] {
            let cpu_us = if self.product == Valkey {
                let (requests, before) = (self.count(50_000), server.cpu_seconds()?);
                let address = server.endpoints().replace(':', " -p ");
                let load = format!(
                    "-h {address} -d {value_bytes} -r {keys} -c 5 -P 40 -n {requests} -q -t {valkey_command}"
                );
                let client = self.binary.with_file_name("valkey-benchmark");
                build::run(Command::new(client).args(load.split(' ')))?;
                (server.cpu_seconds()? - before) * 1e6 / requests as f64
            } else {
                let workload = format!(
                    "{name} --key-space-size={keys} --val-size={value_bytes} --conns=5 --clients=200 --duration={seconds}s --timeout=120s"
                );
                server_cpu(&self.lab.generator.run(&server, &workload)?)
            };
            figures.insert(name.to_owned(), cpu_us);
        }
        Ok(figures)
    }

    /// Both workloads have 100,000 keys, three connections, 256 requests in flight and no watchers.
    fn sequencer_times(&self) -> LabResult<Figures> {
        let (nodes, keys) = (self.count(5000), self.count(100_000));
        let pod = format!("kubernetes --nodes={nodes} --pod-updates-only --watchers=0");
        let small = format!("put --key-space-size={keys} --conns=3 --clients=256");
        let mut figures = Figures::new();
        for (name, workload) in [("pod", pod), ("small", small)] {
            for (suffix, rate, seconds) in [("", "", 6), ("_at_fixed_rate", "--rate=10000", 17)] {
                let seconds = self.seconds(seconds);
                let workload = format!("{workload} {rate} --duration={seconds}s --timeout=120s");
                figures.insert(format!("{name}{suffix}"), self.sequencer_time(&workload)?);
            }
        }
        Ok(figures)
    }

    /// The sequencer thread's CPU time per put, in microseconds, leaving out the puts that load the store.
    fn sequencer_time(&self, workload: &str) -> LabResult<f64> {
        let server = self.start(false, &["--reactors=4"])?;
        let schedstat = sequencer_thread(server.pids()[0])?.join("schedstat");
        // The thread's CPU time when each number of puts was first seen.
        let mut nanoseconds_at = BTreeMap::new();
        let running = self.lab.generator.start(&server, workload, None)?;
        scope(|scope| {
            let benchmark = scope.spawn(|| running.finish_as::<IgnoredAny>());
            while !benchmark.is_finished() {
                let puts = server.metric("etcd_mvcc_put_total")? as u64;
                let times = files::read(&schedstat)?;
                let time = times
                    .split(' ')
                    .next()
                    .and_then(|time| time.parse::<f64>().ok());
                if let Some(time) = time.filter(|_| puts > self.count(110_000)) {
                    nanoseconds_at.entry(puts).or_insert(time);
                }
                sleep(Duration::from_millis(250));
            }
            benchmark
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        match (nanoseconds_at.pop_first(), nanoseconds_at.pop_last()) {
            (Some((first, start)), Some((last, end))) => {
                Ok((end - start) / 1e3 / (last - first) as f64)
            }
            _ => Err(LabError::Unsupported(format!(
                "too few puts to measure: {workload}"
            ))),
        }
    }

    /// The bytes in use per byte of key and value, for incompressible values without history.
    fn bytes_in_use(&self) -> LabResult<Figures> {
        const KEY_BYTES: u64 = 50;
        let mut figures = Figures::new();
        for size in VALUE_SIZES {
            let (server, keys) = (self.start(false, &[])?, self.count(100_000_000) / size);
            let shape = format!(
                "--val-size={size} --key-size={KEY_BYTES} --key-space-size={keys} --sequential-keys"
            );
            let workload = format!("put {shape} --total={keys} --clients=50 --timeout=120s");
            self.lab.generator.run(&server, &workload)?;
            // etcd updates its size when it commits, every 100 ms.
            sleep(Duration::from_millis(500));
            let logical_bytes = (keys * (size + KEY_BYTES)) as f64;
            figures.insert(
                size.to_string(),
                maintenance::bytes_in_use(&server)? / logical_bytes,
            );
        }
        Ok(figures)
    }
}

/// The directory in `/proc` of a server's first reactor thread, which applies all writes.
fn sequencer_thread(pid: u32) -> LabResult<PathBuf> {
    let tasks = PathBuf::from(format!("/proc/{pid}/task"));
    let threads = fs::read_dir(&tasks).map_err(LabError::file(&tasks))?;
    let reactors = threads.flatten().filter(|thread| {
        fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name == "reactor\n")
    });
    let ids = reactors.filter_map(|thread| thread.file_name().to_str()?.parse::<u32>().ok());
    let first = ids.min().map(|id| tasks.join(id.to_string()));
    first.ok_or_else(|| LabError::Server(format!("process {pid} has no reactor thread")))
}
