//! Rates, CPU and latency of small requests, from one client and from many.

use reeve_bench::environment::Environment;
use reeve_bench::result::RunResult;

use super::{Benchmark, DEFAULTS};
use crate::bench::{Bench, completed, server_cpu};
use crate::error::LabResult;
use crate::lab::Product;
use crate::results::{Figure, higher, lower, neutral};
use crate::server::Setup;
use crate::usage::sequencer_seconds;

/// The clients of etcd's published benchmarks.
const MANY_CLIENTS: &str = "--conns=100 --clients=1000";

pub(super) const SUSTAINED: Benchmark = Benchmark {
    name: "sustained",
    title: "puts on one member that compacts its history",
    method: "1,000 clients on 100 connections send puts for 45 s, after a warm-up of 45 s, and the history is compacted every 2 s. \
        The database file does not shrink under load, so its size is the peak so far.",
    guards_regressions: true,
    shown: &[
        "1,000 clients, with compaction: puts/s",
        "1,000 clients, with compaction: put p99,",
        "1,000 clients, with compaction: database size",
    ],
    seconds: 95,
    measure: sustained,
    ..DEFAULTS
};

pub(super) const PUTS: Benchmark = Benchmark {
    name: "puts",
    group: Some("saturation"),
    title: "a burst of puts on one member",
    method: "On a new store, one client sends puts for 4 s and gets for 1 s. Then 1,000 clients on 100 connections send puts for 6 s, \
        after a warm-up of 2 s and without compaction. The synced write is a 4 KiB overwrite plus fsync, measured just before.",
    shown: &[
        "1,000 clients: puts/s",
        "One client: put p50,",
        "One client: put p99.9",
    ],
    seconds: 19,
    has_tail_latency: true,
    measure: puts,
    ..DEFAULTS
};

pub(super) const GETS: Benchmark = Benchmark {
    name: "gets",
    group: Some("saturation"),
    title: "gets on one member",
    method: "1,000 clients on 100 connections send gets for 4 s.",
    shown: &["1,000 clients: linearizable gets/s"],
    seconds: 12,
    measure: gets,
    ..DEFAULTS
};

pub(super) const MEMBERS: Benchmark = Benchmark {
    name: "members",
    title: "one client's puts on three members",
    method: "One client sends puts for 3 s to the leader of three members, and then to a follower.",
    seconds: 13,
    has_tail_latency: true,
    measure: members,
    ..DEFAULTS
};

pub(super) const SEQUENCER: Benchmark = Benchmark {
    name: "sequencer",
    title: "the CPU time of the thread that applies all writes",
    method: "The sequencer is the thread that applies all writes, so its CPU time limits the write rate on any number of cores. It is \
        measured for 8 s on three members with TLS, with 1,000 puts in flight to the leader. With four reactors, it serves no clients.",
    products: &[Product::Reeve],
    guards_regressions: true,
    seconds: 18,
    measure: sequencer,
    ..DEFAULTS
};

pub(super) const FAN_OUT: Benchmark = Benchmark {
    name: "fan-out",
    title: "1,000 watchers of one key",
    method: "One member receives 20 puts/s of the watched key for 5 s. Lag is the time from sending a put to receiving its event.",
    shown: &[
        "1,000 watchers on 1,000 connections: CPU",
        "1,000 watchers on 1,000 connections: lag p99",
    ],
    seconds: 18,
    has_tail_latency: true,
    measure: fan_out,
    ..DEFAULTS
};

fn sustained(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let server = bench.start(Setup::members(1))?;
    let timing = bench.timing(45, 45);
    let workload = format!("put {MANY_CLIENTS} --compact-every=2s --quiet {timing}");
    let load = bench.spawn(&server, &server.endpoints(), &workload)?;
    bench.sleep(45);
    let halfway = server.database_mb()?;
    let result: RunResult = load.finish()?;
    let puts = completed(&result, "put")?;
    let name = |figure| format!("1,000 clients, with compaction: {figure}");
    Ok(vec![
        higher(name("puts/s"), puts.rate),
        lower(name("CPU per put, µs"), server_cpu(&result)?),
        lower(name("put p99, ms"), puts.latency_us.p99 / 1e3),
        lower(name("put p99.9, ms"), puts.latency_us.p999 / 1e3),
        lower(name("database size after 45 s, MB"), halfway),
        lower(name("database size after 90 s, MB"), server.database_mb()?),
    ])
}

fn puts(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let disk = Environment::read(Some(&bench.lab.data))?.flush;
    let server = bench.start(Setup::members(1))?;
    let run = |workload: &str, warm_up, seconds| {
        bench.run(
            &server,
            &format!("{workload} {}", bench.timing(warm_up, seconds)),
        )
    };
    let put = completed(&run("put", 0, 4)?, "put")?.latency_us;
    let get = completed(&run("get --key-space-size=1", 0, 1)?, "get")?.latency_us;
    let result = run(&format!("put {MANY_CLIENTS}"), 2, 6)?;
    let many = completed(&result, "put")?;
    let mut figures = vec![
        higher("1,000 clients: puts/s", many.rate),
        lower("1,000 clients: CPU per put, µs", server_cpu(&result)?),
        lower("1,000 clients: put p99, ms", many.latency_us.p99 / 1e3),
        lower("One client: put p50, µs", put.p50),
        lower("One client: put p99, µs", put.p99),
        lower("One client: put p99.9, µs", put.p999),
        lower("One client: get p50, µs", get.p50),
    ];
    let name = "One client: put p50 minus a get and a synced write, µs";
    figures.extend(disk.map(|disk| neutral(name, put.p50 - get.p50 - disk.overwrite_p50_us)));
    Ok(figures)
}

fn gets(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let server = bench.start(Setup::members(1))?;
    let (keys, timing) = (bench.count(100_000), bench.timing(1, 4));
    bench.fill(&server, keys, MANY_CLIENTS)?;
    let result = bench.run(
        &server,
        &format!("get {MANY_CLIENTS} --key-space-size={keys} --no-load {timing}"),
    )?;
    let gets = completed(&result, "get")?;
    Ok(vec![
        higher("1,000 clients: linearizable gets/s", gets.rate),
        lower("1,000 clients: CPU per get, µs", server_cpu(&result)?),
        lower("1,000 clients: get p99, ms", gets.latency_us.p99 / 1e3),
        lower("1,000 clients: get p99.9, ms", gets.latency_us.p999 / 1e3),
    ])
}

fn members(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let server = bench.start(Setup::members(3))?;
    let (mut figures, workload) = (Vec::new(), format!("put {}", bench.timing(1, 3)));
    for (role, member) in ["the leader", "a follower"]
        .into_iter()
        .zip(server.leader_and_followers()?)
    {
        let result = bench.run_at(&server, &server.endpoint_of(member), &workload)?;
        let latency = completed(&result, "put")?.latency_us;
        figures.extend([
            lower(
                format!("Three members, one client of {role}: put p50, µs"),
                latency.p50,
            ),
            lower(
                format!("Three members, one client of {role}: put p99, µs"),
                latency.p99,
            ),
        ]);
    }
    Ok(figures)
}

fn sequencer(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let server = bench.start(Setup {
        flags: vec!["--reactors=4".into()],
        ..Setup::members(3).with_tls()
    })?;
    let [leader, follower, _] = server.leader_and_followers()?;
    let used = |member: usize| sequencer_seconds(server.pids()[member]);
    let load = (
        &server.endpoint_of(leader)[..],
        "put --conns=10 --clients=1000",
    );
    let (seconds, puts) = bench.during_load(&server, load, (bench.count(100_000), 3), || {
        let before = [used(leader)?, used(follower)?];
        bench.sleep(8);
        Ok([used(leader)? - before[0], used(follower)? - before[1]])
    })?;
    let roles = ["the leader", "a follower"].into_iter().zip(seconds);
    let figures = roles.map(|(role, seconds)| {
        let name = format!("Three members, saturated: sequencer CPU per put on {role}, µs");
        lower(name, seconds * 1e6 / puts)
    });
    Ok(figures.collect())
}

fn fan_out(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let shapes = [
        ("10", "--watch-conns=10 --streams=10 --watch-per-stream=10"),
        (
            "1,000",
            "--watch-conns=1000 --streams=1 --watch-per-stream=1",
        ),
    ];
    let mut figures = Vec::new();
    for (connections, shape) in shapes {
        let workload = format!("watch {shape} --rate=20 {}", bench.timing(1, 5));
        let result = bench.run(&bench.start(Setup::members(1))?, &workload)?;
        let lag = completed(&result, "watch event")?.latency_us;
        let rss: u64 = result.servers.iter().map(|one| one.rss_peak_bytes).sum();
        let name = format!("1,000 watchers on {connections} connections");
        figures.extend([
            lower(format!("{name}: CPU per event, µs"), server_cpu(&result)?),
            lower(format!("{name}: lag p50, ms"), lag.p50 / 1e3),
            lower(format!("{name}: lag p99, ms"), lag.p99 / 1e3),
            lower(format!("{name}: peak RSS, MB"), rss as f64 / 1e6),
        ]);
    }
    Ok(figures)
}
