//! `reeve-bench versus`: starts an etcd cluster and a Reeve cluster, and runs etcd's published benchmarks or a workload on both.

mod options;
mod replay;
mod testbed;

pub(crate) use options::VersusOptions;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use serde::Serialize;

use self::options::VersusWorkload;
use self::testbed::Testbed;
use crate::campaign::{once, once_with_threads, validate};
use crate::cluster::{Cluster, temporary_directory};
use crate::compactions::compact;
use crate::compare::Side;
use crate::error::{BenchError, BenchResult, check_stop};
use crate::files::{check_writable, publish_document, write};
use crate::messages::requests;
use crate::method::Method;
use crate::mix_warnings::warn_of_ignored_settings;
use crate::options::Workload;
use crate::profile::{Recording, flame_graph};
use crate::report::comparison::Report;
use crate::report::{charts, printer};
use crate::rounds::run_rounds;
use crate::summary::Case;
use crate::thresholds::Breaches;

const DEFAULT_REPORT: &str = "versus.html";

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
pub(crate) fn run(options: &VersusOptions, stop: &Arc<AtomicBool>) -> BenchResult<Breaches> {
    let outcome = start_and_measure(options, stop);
    // Ctrl-C also reaches the servers, so it would otherwise be reported as their failure.
    outcome.map_err(|error| check_stop(stop).err().unwrap_or(error))
}

fn start_and_measure(options: &VersusOptions, stop: &Arc<AtomicBool>) -> BenchResult<Breaches> {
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
        Some(VersusWorkload::Run(workload)) => run_workload(options, workload, stop),
        Some(VersusWorkload::Replay {
            replay,
            capacity_duration,
        }) => replay::run(options, replay, *capacity_duration, stop),
    }
}

fn run_benchmarks(options: &VersusOptions, stop: &Arc<AtomicBool>) -> BenchResult<Breaches> {
    let testbed = Testbed::new(options, stop)?;
    let clusters = testbed.start_both(testbed.directory.path(), stop)?;
    let mut cases = Vec::new();
    for benchmark in &BENCHMARKS {
        cases.push(measure(benchmark, &clusters, options, stop));
        check_stop(stop)?;
    }

    let report = testbed.report("etcd's benchmarks", &cases);
    publish(&testbed, &report, options.html.as_deref())?;
    if let Some(path) = &options.flame_graph {
        write_flame_graph(&clusters[1], path, options.profile_seconds, stop)?;
    }
    report.check(&options.thresholds)
}

fn run_workload(
    options: &VersusOptions,
    workload: &Workload,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Breaches> {
    options.thresholds.validate_for_comparison()?;
    let page = options.html.as_deref().unwrap_or(Path::new(DEFAULT_REPORT));
    check_writable(page)?;
    let name = validate(workload)?.name;
    let notes = warn_of_ignored_settings(workload)?;

    let testbed = Testbed::new(options, stop)?;
    let run = workload.run_options();
    let mut cases = Vec::new();
    // A failure can outlast its rate, as a NOSPACE alarm or a crash does, so the remaining rates get new clusters.
    while cases.len() < run.rate.0.len().max(1) {
        let outcome = measure_until_failure(&testbed, workload, &mut cases, stop);
        check_stop(stop)?;
        match outcome {
            Ok(()) => {}
            Err(error) if cases.is_empty() => return Err(error),
            Err(error) => cases.push(Case::failed(error)),
        }
    }
    for (index, case) in cases.iter_mut().enumerate() {
        case.rate = run.rate.0.get(index).copied();
        case.name = case
            .rate
            .map_or(name.clone(), |rate| format!("at {rate}/s"));
        case.command.clone_from(&name);
    }

    let mut report = testbed.report(&name, &cases);
    report.notes = notes;
    let compaction = run
        .compact_every
        .map(|interval| format!(", compaction every {interval:?}"));
    report
        .conditions
        .push(report.load() + &compaction.unwrap_or_default());
    publish(&testbed, &report, Some(page))?;
    if let Some(path) = &options.svg {
        let captions = [
            &report.conditions[..],
            &report.alerts,
            &report.bottlenecks(),
            &report.overloads(),
        ]
        .concat();
        write(
            path,
            &charts::standalone(&report.latency_chart(), &captions),
        )?;
    }
    report.check(&options.thresholds)
}

/// Starts both clusters, and continues with the rates that `cases` lacks.
fn measure_until_failure(
    testbed: &Testbed<'_>,
    workload: &Workload,
    cases: &mut Vec<Case>,
    stop: &Arc<AtomicBool>,
) -> BenchResult<()> {
    let directory = temporary_directory(testbed.directory.path())?;
    let clusters = testbed.start_both(directory.path(), stop)?;
    let [etcd, reeve] = clusters.each_ref().map(|cluster| {
        let mut workload = workload.clone();
        cluster.set_target(&mut workload.run_options_mut().target);
        workload
    });
    let sides = [Side::temporary(&etcd)?, Side::temporary(&reeve)?];
    sides.iter().try_for_each(|side| side.write_keys(stop))?;

    let names = clusters.each_ref().map(|cluster| cluster.name.as_str());
    let rates = &workload.run_options().rate.0;
    loop {
        let run = |side: usize| sides[side].run(rates.get(cases.len()).copied(), stop);
        let case = run_rounds(testbed.options.rounds.into(), names, run)?;
        let has_failed = !case.failures.is_empty();
        cases.push(case);
        if has_failed || cases.len() >= rates.len() {
            return Ok(());
        }
    }
}

fn publish(testbed: &Testbed<'_>, report: &Report<'_>, page: Option<&Path>) -> BenchResult<()> {
    #[derive(Serialize)]
    struct Json<'a> {
        /// etcd and Reeve, which are A and B in each comparison.
        servers: &'a [String; 2],
        benchmarks: &'a [Case],
    }
    publish_document(&report.document(), page)?;
    testbed.write_json(Json {
        servers: &report.names,
        benchmarks: report.cases,
    })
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
) -> Case {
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
        once_with_threads(&workload, &servers, stop)
    };
    let names = [&*clusters[0].name, &*clusters[1].name];
    let case = run_rounds(options.rounds.into(), names, run_on).unwrap_or_else(Case::failed);
    Case {
        name: benchmark.name.to_owned(),
        command,
        ..case
    }
}
