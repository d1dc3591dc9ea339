//! `reeve-bench versus`: starts an etcd cluster and a Reeve cluster, and runs etcd's published benchmarks or a workload on both.

mod load;
mod options;
mod replay;
mod testbed;
mod workload;

pub(crate) use options::VersusOptions;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use self::options::VersusWorkload;
use self::testbed::Testbed;
use crate::campaign::once;
use crate::cluster::Cluster;
use crate::compactions::compact;
use crate::error::{BenchError, BenchResult, check_stop};
use crate::files::{check_writable, write};
use crate::messages::requests;
use crate::method::Method;
use crate::profile::{Recording, flame_graph};
use crate::report::printer;
use crate::rounds::run_rounds;
use crate::summary::{Case, FirstServer};
use crate::verdict::Verdict;

pub(crate) const ABOUT: &str = "Start etcd and Reeve on this host, and compare them with etcd's published benchmarks, a workload or a trace";

/// One command of the "Performance" page in etcd's operations guide.
struct Benchmark {
    name: &'static str,
    clients: &'static str,
    workload: &'static str,
    total: u64,
}

/// A single connection always goes to the leader. Otherwise the outcome of the elections would decide which server is faster.
const ONE_CLIENT: &str = "--target-leader --conns=1 --clients=1";
const MANY_AT_LEADER: &str = "--target-leader --conns=100 --clients=1000";
const MANY_AT_ALL: &str = "--conns=100 --clients=1000";
const PUT: &str = "put --key-size=8 --sequential-keys --val-size=256";
const LINEARIZABLE: &str = "range YOUR_KEY --consistency=l";
const SERIALIZABLE: &str = "range YOUR_KEY --consistency=s";

#[rustfmt::skip]
const BENCHMARKS: [Benchmark; 7] = [
    Benchmark { name: "put, 1 client", clients: ONE_CLIENT, workload: PUT, total: 10_000 },
    Benchmark { name: "put, 1,000 clients, leader", clients: MANY_AT_LEADER, workload: PUT, total: 100_000 },
    Benchmark { name: "put, 1,000 clients, all members", clients: MANY_AT_ALL, workload: PUT, total: 100_000 },
    Benchmark { name: "linearizable get, 1 client", clients: ONE_CLIENT, workload: LINEARIZABLE, total: 10_000 },
    Benchmark { name: "serializable get, 1 client", clients: ONE_CLIENT, workload: SERIALIZABLE, total: 10_000 },
    Benchmark { name: "linearizable get, 1,000 clients", clients: MANY_AT_ALL, workload: LINEARIZABLE, total: 100_000 },
    Benchmark { name: "serializable get, 1,000 clients", clients: MANY_AT_ALL, workload: SERIALIZABLE, total: 100_000 },
];

/// Runs the comparison. No server and no data directory outlives this call.
pub(crate) fn run(options: &VersusOptions, stop: &Arc<AtomicBool>) -> BenchResult<Verdict> {
    let outcome = start_and_measure(options, stop);
    // Ctrl-C also reaches the servers, so it would otherwise be reported as their failure.
    outcome.map_err(|error| check_stop(stop).err().unwrap_or(error))
}

fn start_and_measure(options: &VersusOptions, stop: &Arc<AtomicBool>) -> BenchResult<Verdict> {
    for path in [
        &options.html,
        &options.json,
        &options.svg,
        &options.flame_graph,
    ] {
        path.as_deref().map_or(Ok(()), check_writable)?;
    }
    match &options.workload {
        None => run_benchmarks(options, stop),
        Some(VersusWorkload::Run(workload)) => workload::run(options, workload, stop),
        Some(VersusWorkload::Replay {
            replay,
            capacity_duration,
        }) => replay::run(options, replay, *capacity_duration, stop),
    }
}

fn run_benchmarks(options: &VersusOptions, stop: &Arc<AtomicBool>) -> BenchResult<Verdict> {
    let testbed = Testbed::new(options, stop)?;
    let clusters = testbed.start_both(testbed.directory.path(), stop)?;
    let mut cases = Vec::new();
    for benchmark in &BENCHMARKS {
        cases.push(measure(benchmark, &clusters, &testbed, stop));
        check_stop(stop)?;
    }

    let mut report = testbed.report("etcd's benchmarks", &cases);
    report.conditions.push(report.load());
    report.judge(&options.thresholds, &options.ratios);
    if let Some(path) = &options.flame_graph {
        // The reports keep their results if this fails, and show the exit code that it causes.
        if let Err(error) = write_flame_graph(&clusters[1], path, options.profile_seconds, stop) {
            report.verdict = Verdict::new(Some(error), report.verdict.reasons);
        }
    }
    testbed.publish(&report, options.html.as_deref())?;
    Ok(report.verdict)
}

fn write_flame_graph(
    cluster: &Cluster,
    path: &Path,
    seconds: u64,
    stop: &Arc<AtomicBool>,
) -> BenchResult<()> {
    printer::line(format!("profiling {} for {seconds} s", cluster.name));
    let command = format!("{MANY_AT_LEADER} {PUT} --duration={seconds}s");
    let (workload, servers) = cluster.connect(&command)?;
    let run = workload.run_options();
    let recording = Recording::start(
        &servers.target,
        crate::plan::warm_up(run),
        run.duration,
        stop,
    );
    once(&workload, &servers, stop)?;
    let stacks = recording.finish(stop);
    check_stop(stop)?;
    let stacks = stacks.map_err(|error| BenchError::Partial(error.to_string()))?;
    let title = format!("{}, leader: {command}", cluster.name);
    let svg = flame_graph::svg(&title, &stacks).map_err(BenchError::local("flame graph"))?;
    write(path, &svg)?;
    printer::line(format!("flame graph: {}", path.display()));
    Ok(())
}

fn measure(
    benchmark: &Benchmark,
    clusters: &[Cluster; 2],
    testbed: &Testbed<'_>,
    stop: &Arc<AtomicBool>,
) -> Case {
    let options = testbed.options;
    let total = benchmark
        .total
        .min(options.max_requests.unwrap_or(u64::MAX));
    let Benchmark {
        clients, workload, ..
    } = benchmark;
    let command = format!("{clients} {workload} --total={total}");
    printer::line(format!("{}: {command}", benchmark.name));

    let run_on = |side: usize| {
        let (workload, servers) = clusters[side].connect(&command)?;
        let put_key = |out: &mut Vec<u8>| requests::put(out, b"YOUR_KEY", &[b'v'; 256], 0);
        servers.client()?.call(Method::Put, put_key)?;
        compact(&servers, true)?;
        testbed.measure(side, || once(&workload, &servers, stop))
    };
    let case = run_rounds(
        options.rounds.into(),
        testbed.names(),
        FirstServer::MayFail,
        run_on,
    )
    .unwrap_or_else(Case::failed);
    Case {
        name: benchmark.name.to_owned(),
        command,
        ..case
    }
}
