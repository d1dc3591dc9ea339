//! `reeve-bench versus`: starts an etcd cluster and a Reeve cluster, and runs etcd's published benchmarks on both.

mod options;
mod replay;
mod summary;

pub(crate) use options::VersusOptions;

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use self::options::VersusWorkload;
use self::summary::{BenchmarkResult, Summary};
use crate::campaign::{once, once_with_threads};
use crate::cluster::{
    Binary, Cluster, reserve_ports, temporary_directory, warn_of_development_build,
};
use crate::compactions::compact;
use crate::compare::run_rounds;
use crate::environment::Environment;
use crate::error::{BenchError, BenchResult, check_stop};
use crate::files::{check_writable, to_json, write};
use crate::messages::requests;
use crate::method::Method;
use crate::profile::{Recording, flame_graph};
use crate::replay::Script;
use crate::report::printer;

pub(crate) const ABOUT: &str = "Start etcd and Reeve on this host, and compare them with etcd's published benchmarks or a trace";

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
pub(crate) fn run(options: &VersusOptions, stop: &Arc<AtomicBool>) -> BenchResult<()> {
    let outcome = start_and_measure(options, stop);
    // Ctrl-C also reaches the servers, so it would otherwise be reported as their failure.
    outcome.map_err(|error| check_stop(stop).err().unwrap_or(error))
}

fn start_and_measure(options: &VersusOptions, stop: &Arc<AtomicBool>) -> BenchResult<()> {
    let etcd = Binary::etcd(options.etcd.as_deref())?;
    let reeve = Binary::reeve(options.reeve.as_deref())?;
    for path in [&options.html, &options.json, &options.flame_graph] {
        path.as_deref().map_or(Ok(()), check_writable)?;
    }
    let script = read_trace(options, stop)?;
    let ports = reserve_ports(options.first_port, 4 * options.members)?;
    let (etcd_ports, reeve_ports) = ports.split_at(ports.len() / 2);
    let directory = temporary_directory(&options.dir)?;
    let mut summary = Summary {
        servers: [etcd.name.clone(), reeve.name.clone()],
        members: options.members,
        environment: Environment::read(Some(directory.path()))?,
        warning: warn_of_development_build(&reeve, directory.path(), stop),
        benchmarks: Vec::new(),
    };
    printer::line(summary.heading());
    if let Some(script) = &script {
        return replay::run(options, script, [&etcd, &reeve], &summary, stop);
    }
    let profiling = Vec::from_iter(
        options
            .flame_graph
            .as_ref()
            .map(|_| "--enable-pprof".to_owned()),
    );
    let clusters = [
        Cluster::start(&etcd, directory.path(), etcd_ports, &[], stop)?,
        Cluster::start(&reeve, directory.path(), reeve_ports, &profiling, stop)?,
    ];
    for benchmark in &BENCHMARKS {
        let result = measure(benchmark, &clusters, options, stop);
        check_stop(stop)?;
        summary.benchmarks.push(result);
    }
    printer::line(summary.text());
    if let Some(path) = &options.html {
        write(path, &summary.html())?;
    }
    if let Some(path) = &options.json {
        write(path, &to_json(&summary)?)?;
    }
    if let Some(path) = &options.flame_graph {
        write_flame_graph(&clusters[1], path, options.profile_seconds, stop)?;
    }
    if let Some(failure) = summary.failures().first() {
        let text = "rounds with failures were not counted";
        return Err(BenchError::Partial(format!("{text}: {failure}")));
    }
    Ok(())
}

fn read_trace(options: &VersusOptions, stop: &AtomicBool) -> BenchResult<Option<Script>> {
    let Some(VersusWorkload::Replay(replay)) = &options.workload else {
        return Ok(None);
    };
    if options.rounds > 1 || options.max_requests.is_some() || options.flame_graph.is_some() {
        let text = "--rounds, --max-requests and --flame-graph do not apply to replay; see compare and profile";
        return Err(BenchError::Options(text.into()));
    }
    Script::read(replay, true, options.members.into(), stop).map(Some)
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
    options: &VersusOptions,
    stop: &Arc<AtomicBool>,
) -> BenchmarkResult {
    let total = benchmark
        .total
        .min(options.max_requests.unwrap_or(u64::MAX));
    let Benchmark {
        clients, workload, ..
    } = benchmark;
    let command = format!("{clients} {workload} --total={total}");
    printer::line(format!("{}: {command}", benchmark.name));
    let thread_costs = [Cell::default(), Cell::default()];
    let run_on = |side: usize| {
        let (workload, servers) = clusters[side].connect(&command)?;
        let put_key = |out: &mut Vec<u8>| requests::put(out, b"YOUR_KEY", &[b'v'; 256], 0);
        servers.client()?.call(Method::Put, put_key)?;
        compact(&servers, true)?;
        let (outcome, threads) = once_with_threads(&workload, &servers, stop)?;
        thread_costs[side].set(threads);
        Ok(outcome.result)
    };
    let names = [&*clusters[0].name, &*clusters[1].name];
    let (comparison, failures) = match run_rounds(options.rounds.into(), names, run_on) {
        Ok(comparison) => {
            let mut failures = comparison.failed_rounds(names);
            if failures.is_empty() {
                failures.extend(comparison.ended_early.clone());
            }
            (Some(comparison), failures)
        }
        // The benchmarks before this one keep their results.
        Err(error) => (None, vec![error.to_string()]),
    };
    BenchmarkResult {
        name: benchmark.name,
        command,
        comparison,
        thread_costs: thread_costs[1].take(),
        failures,
    }
}
