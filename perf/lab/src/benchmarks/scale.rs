//! One member under Kubernetes at its largest published sizes, for minutes.

use std::time::Duration;

use serde_json::Value;

use super::kubernetes::{Reported, figures};
use super::{Benchmark, DEFAULTS};
use crate::bench::Bench;
use crate::cgroup::Cgroup;
use crate::error::{LabError, LabResult};
use crate::lab::Product;
use crate::results::{Figure, higher, lower};
use crate::server::{Server, Setup};

pub(super) const NODES: Benchmark = Benchmark {
    name: "nodes",
    group: Some("scale"),
    title: "the heartbeats of a million Kubernetes nodes",
    method: "Guarded writes over TLS, with three watching API servers and a compaction every 60 s. Each load has a new member and runs for five \
        minutes: with 1,000 writes in flight, and then at 70 % of that rate. A third member is killed at full rate, and must have every \
        acknowledged write after its restart.",
    seconds: 780,
    measure: |bench| million_nodes(bench, "1 million nodes", None),
    ..DEFAULTS
};

pub(super) const NODES_IN_2_GIB: Benchmark = Benchmark {
    name: "nodes-2gib",
    group: Some("scale"),
    title: "the same in 2 GiB of memory",
    method: "The same in a cgroup of 2 GiB, which includes the page cache.",
    products: &[Product::Reeve],
    seconds: 780,
    measure: |bench| million_nodes(bench, "1 million nodes in 2 GiB", Some(2 << 30)),
    ..DEFAULTS
};

pub(super) const PODS: Benchmark = Benchmark {
    name: "pods",
    group: Some("scale"),
    title: "150,000 pods with physical compactions",
    method: "The shape of etcd's benchmark in kubernetes/perf-tests: guarded updates of 150,000 pods of 10 KB over TLS, with a physical compaction \
        every 90 s. Three API servers watch. Each rate runs on a new member for 200 s, and etcd runs only the first. Only the \
        second compaction has history to discard.",
    seconds: 700,
    measure: pods,
    ..DEFAULTS
};

#[rustfmt::skip]
const AT_FULL_RATE: [Reported; 3] = [
    ("writes_per_second", "writes/s", higher),
    ("server_cpu_us_per_write", "CPU per write, µs", lower),
    ("generator_cpu_us_per_write", "the load generator's CPU per write, µs", lower),
];

#[rustfmt::skip]
const AT_FIXED_RATE: [Reported; 3] = [
    ("writes_per_second", "writes/s", higher),
    ("write_p99_ms", "write p99, ms", lower),
    ("watch_lag_p99_ms", "watch lag p99, ms", lower),
];

fn start(bench: Bench<'_>, memory: Option<u64>) -> LabResult<Server> {
    bench.start(Setup {
        cgroup: memory
            .map(|bytes| Cgroup::memory(Some(bytes)))
            .transpose()?,
        timeout: Duration::from_secs(1800),
        start_timeout: Duration::from_secs(600),
        ..Setup::members(1).with_tls()
    })
}

fn report(bench: Bench<'_>, server: &Server, workload: &str) -> LabResult<Value> {
    bench.spawn(server, &server.endpoints(), workload)?.finish()
}

fn million_nodes(bench: Bench<'_>, load: &str, memory: Option<u64>) -> LabResult<Vec<Figure>> {
    let (nodes, seconds, interval) = (
        bench.count(1_000_000),
        bench.seconds(300),
        bench.seconds(60),
    );
    let heartbeats = format!(
        "kubernetes --nodes={nodes} --heartbeats-only --key-prefix= --timeout=120s --compact-every={interval}s"
    );
    let run = |options: &str| {
        let workload = format!("{heartbeats} --duration={seconds}s {options}");
        report(bench, &start(bench, memory)?, &workload)
    };

    let saturated = run("--clients=1000")?;
    let rate = saturated["writes_per_second"].as_f64().unwrap_or_default() * 0.7;
    // etcd refuses writes while 5,000 are waiting to be applied.
    let paced = run(&format!("--clients=4000 --rate={rate:.0}"))?;

    let mut all = figures(&format!("{load}, full rate"), &saturated, &AT_FULL_RATE);
    all.extend(figures(
        &format!("{load}, 70 % of that"),
        &paced,
        &AT_FIXED_RATE,
    ));
    let restart = kill_under_load(bench, start(bench, memory)?, &heartbeats, nodes)?;
    let name = format!("{load}: time from a restart after SIGKILL to the first read, s");
    all.push(lower(name, restart.as_secs_f64()));
    Ok(all)
}

/// Kills the server once every node has sent a heartbeat, and checks that nothing acknowledged is lost. Returns the time of its restart.
fn kill_under_load(
    bench: Bench<'_>,
    mut server: Server,
    heartbeats: &str,
    nodes: u64,
) -> LabResult<Duration> {
    let record = server.directory().join("acknowledged.json");
    let heartbeats = format!("{heartbeats} --acknowledged={}", record.display());
    let workload = format!("{heartbeats} --clients=1000 --duration=1800s");
    let mut load = bench.spawn(&server, &server.endpoints(), &workload)?;
    let mut client = server.client_of(0)?;
    while client.count(b"x", b"")?.1.cast_unsigned() < 2 * nodes {
        load.check_running()?;
        std::thread::sleep(Duration::from_millis(100));
    }

    server.kill();
    // The run fails with its server, and writes the record as it ends.
    let _ = load.finish::<Value>();
    let restart = server.kill_and_restart()?;

    let checked = report(bench, &server, &format!("{heartbeats} --no-load"))?;
    if checked["acknowledged_objects_found"].as_f64() != Some(nodes as f64) {
        return Err(LabError::WrongResult(format!(
            "not every node was checked: {checked}"
        )));
    }
    Ok(restart)
}

fn pods(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let (nodes, pods) = (bench.count(5000), bench.count(150_000));
    let (seconds, interval) = (bench.seconds(200), bench.seconds(90));
    let rates = [(1000, "1,000"), (3000, "3,000"), (10_000, "10,000")];
    let count = if bench.product == Product::Etcd {
        1
    } else {
        rates.len()
    };

    let mut all = Vec::new();
    for (rate, title) in rates.into_iter().take(count) {
        let workload = format!(
            "kubernetes --nodes={nodes} --pods={pods} --pod-updates-only --key-prefix= --timeout=120s --list-every=3600s --clients=2000 \
             --rate={rate} --duration={seconds}s --compact-every={interval}s --compact-physical"
        );
        let report = report(bench, &start(bench, None)?, &workload)?;
        all.extend(figures(
            &format!("150,000 pods, {title} updates/s"),
            &report,
            &AT_FIXED_RATE,
        ));
    }
    Ok(all)
}
