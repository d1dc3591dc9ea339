//! Takes a store that is larger than memory through a restart, a compaction, a snapshot and a new member, and times each step.
//!
//! Every pod is listed and checked after the load, after the compaction and on the new member, and the members' hashes are
//! compared.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use reeve_bench::messages::{requests, responses};
use reeve_bench::method::Method;

use crate::bench::Bench;
use crate::cgroup::Cgroup;
use crate::error::{LabError, LabResult};
use crate::lab::{Lab, LabArguments, Product};
use crate::server::{Server, Setup, free_port};
use crate::{command, print_line};

const PODS_PER_GB: f64 = 100_000.0;
const STEP_TIMEOUT: Duration = Duration::from_secs(1800);

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct LargeStoreArguments {
    /// Logical size of the pods; the disk needs 1.5 times as much free space
    #[arg(long, default_value_t = 30.0)]
    gigabytes: f64,
    /// Memory limit for both members together, in MiB; needs root
    #[arg(long)]
    memory_limit: Option<u32>,
    #[command(flatten)]
    lab: LabArguments,
}

struct Store<'a> {
    bench: Bench<'a>,
    server: Server,
    etcdctl: PathBuf,
}

fn timed<T>(step: &str, work: impl FnOnce() -> LabResult<T>) -> LabResult<T> {
    let start = Instant::now();
    let outcome = work()?;
    print_line(format!("{step}: {:.1} s", start.elapsed().as_secs_f64()));
    Ok(outcome)
}

pub(crate) fn run(arguments: &LargeStoreArguments) -> LabResult<()> {
    let lab = &Lab::new(&arguments.lab, &[Product::Etcd, Product::Reeve])?;
    let limited = |mebibytes| Cgroup::memory(Some(u64::from(mebibytes) << 20));
    let setup = Setup {
        cgroup: arguments.memory_limit.map(limited).transpose()?,
        quota: 1 << 39,
        timeout: 4 * STEP_TIMEOUT,
        ..Setup::members(1)
    };
    let bench = Bench {
        lab,
        product: Product::Reeve,
    };
    let mut store = Store {
        etcdctl: lab.binary(Product::Etcd)?.with_file_name("etcdctl"),
        server: bench.start(setup)?,
        bench,
    };
    let wanted = bench.count((arguments.gigabytes * PODS_PER_GB) as u64);
    let load = format!(
        "--pods={wanted} --duration={}s --list=pages",
        bench.seconds(20)
    );
    let (pods, gigabytes) = timed("load, update, list and check", || store.pods(0, &load))?;
    let in_use = store.server.bytes_in_use()? / 1e9;
    print_line(format!("{gigabytes:.1} GB of pods take {in_use:.1} GB"));
    timed("restart after SIGKILL", || store.server.kill_and_restart())?;
    timed("physical compaction", || store.compact())?;
    store.check_pods(0, pods)?;
    store.save_snapshot()?;
    timed("a new member catches up", || store.add_member())?;
    store.check_pods(1, pods)?;
    timed("HashKV on both members", || store.compare_hashes())
}

impl Store<'_> {
    /// Runs the Kubernetes workload on a member. Returns the number of pods that it checked, and their size in GB.
    fn pods(&self, member: usize, arguments: &str) -> LabResult<(f64, f64)> {
        let nodes = self.bench.count(5000);
        let workload = format!("kubernetes --nodes={nodes} --timeout=600s {arguments}");
        let endpoint = self.server.endpoint_of(member);
        let figures: BTreeMap<String, f64> = self
            .bench
            .spawn(&self.server, &endpoint, &workload)?
            .finish()?;
        let [pods, gigabytes] = ["pods_checked", "pods_gb"].map(|name| figures.get(name).copied());
        pods.zip(gigabytes)
            .ok_or_else(|| LabError::Command("reeve-bench listed no pods".into()))
    }

    fn compact(&self) -> LabResult<()> {
        let mut client = self.server.client_of(0)?;
        let (_, revision) = client.count(b"x", b"")?;
        client.call(Method::Compact, |out| {
            requests::compact(out, revision, true)
        })?;
        Ok(())
    }

    fn check_pods(&self, member: usize, expected: f64) -> LabResult<()> {
        let step = format!("list and check all pods on m{member}");
        let (found, _) = timed(&step, || self.pods(member, "--no-load --list=stream"))?;
        if found == expected {
            return Ok(());
        }
        Err(LabError::WrongResult(format!(
            "m{member} has {found} pods instead of {expected}"
        )))
    }

    /// An etcdctl command for the first member, with space-separated arguments.
    fn etcdctl(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.etcdctl);
        command
            .arg(format!("--endpoints={}", self.server.endpoint_of(0)))
            .arg(format!("--command-timeout={}s", STEP_TIMEOUT.as_secs()))
            .args(arguments.split(' '));
        command
    }

    fn save_snapshot(&self) -> LabResult<()> {
        let path = self.server.directory().join("snapshot.db");
        timed("snapshot", || {
            command::run(self.etcdctl("snapshot save").arg(&path))
        })?;
        let bytes = fs::metadata(&path).map_err(LabError::file(&path))?.len();
        print_line(format!("the snapshot has {:.1} GB", bytes as f64 / 1e9));
        fs::remove_file(&path).map_err(LabError::file(&path))
    }

    /// Adds a learner, and promotes it once it has caught up.
    fn add_member(&mut self) -> LabResult<()> {
        let (port, start) = (free_port()?, Instant::now());
        let add = format!("member add m1 --learner --peer-urls=http://127.0.0.1:{port}");
        // The output starts with "Member ID added".
        let added = command::run(&mut self.etcdctl(&add))?;
        let id = added.split_whitespace().nth(1).unwrap_or_default();
        self.server.join(port)?;
        while let Err(error) = command::run(self.etcdctl("member promote").arg(id)) {
            if start.elapsed() > STEP_TIMEOUT {
                return Err(error);
            }
            std::thread::sleep(Duration::from_secs(1));
        }
        self.server.wait_until_ready()
    }

    fn compare_hashes(&self) -> LabResult<()> {
        const HASH: u32 = 2;
        let (_, revision) = self.server.client_of(0)?.count(b"x", b"")?;
        let hash = |member| {
            let request = |out: &mut Vec<u8>| requests::hash_kv(out, revision);
            let response = self
                .server
                .client_of(member)?
                .call(Method::HashKV, request)?;
            LabResult::Ok(responses::number_of(&response, HASH))
        };
        if hash(0)? == hash(1)? {
            return Ok(());
        }
        Err(LabError::WrongResult("the members' hashes differ".into()))
    }
}
