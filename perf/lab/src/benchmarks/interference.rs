//! Latency under adverse conditions: distance between the members, other clients' floods, and slow disks.

use std::time::Duration;

use serde::Deserialize;

use super::{Benchmark, DEFAULTS};
use crate::bench::{Bench, completed};
use crate::cgroup::Cgroup;
use crate::error::{LabError, LabResult};
use crate::results::{Figure, higher, lower, neutral};
use crate::server::{Server, Setup};
use crate::volume::Volume;

pub(super) const DISTANCE: Benchmark = Benchmark {
    name: "distance",
    title: "members that are far apart",
    method: "Three members use TLS, and a proxy delays the traffic between them. At 20 ms, one client sends requests to a follower for \
        3 s. At 80 ms, the puts are spread over all members for 17 s.",
    seconds: 33,
    has_tail_latency: true,
    measure: distance,
    ..DEFAULTS
};

pub(super) const FLOODS: Benchmark = Benchmark {
    name: "floods",
    title: "one client's puts during floods of writes",
    method: "The leader of three members receives 4,000 concurrent puts of 256 bytes (small) or 500 of 200 KB (large) on 20 connections. \
        A bystander sends one put at a time to a follower, 10 ms apart. Each phase lasts 4 s, so a slow bystander gives few samples.",
    shown: &[
        "Small flood: bystander",
        "Small flood: puts/s alone",
        "Small flood: rate",
        "Large flood: bystander",
        "Large flood: puts/s alone",
        "Large flood: rate",
    ],
    guards_regressions: true,
    seconds: 37,
    measure: floods,
    ..DEFAULTS
};

pub(super) const IOPS: Benchmark = Benchmark {
    name: "iops",
    title: "a volume of 500 IOPS",
    method: "One member's volume is limited to 500 write requests and 125 MB per second, like a small cloud volume. It loads 200,000 \
        values of 560 bytes, and then receives 3,000 puts/s for 25 s.",
    seconds: 41,
    has_tail_latency: true,
    measure: limited_iops,
    ..DEFAULTS
};

pub(super) const IOPS_STALLS: Benchmark = Benchmark {
    name: "iops-stalls",
    group: Some("volume"),
    title: "stalled commits on a volume of 500 IOPS",
    method: "An empty member on the volume of `iops` receives 3,000 puts/s. Its fsync histogram counts the slow commits in the 45 s that \
        follow the first second, in which Reeve detects the limit.",
    seconds: 50,
    measure: iops_stalls,
    ..DEFAULTS
};

pub(super) const SLOW_FOLLOWER: Benchmark = Benchmark {
    name: "slow-follower",
    title: "puts while a follower's disk is slow",
    method: "Two members receive 2,000 puts/s for 10 s, before and after the third is limited to 100 write requests per second.",
    seconds: 27,
    measure: slow_follower,
    ..DEFAULTS
};

fn distance(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let start = |milliseconds| {
        bench.start(Setup {
            round_trip: Some(Duration::from_millis(milliseconds)),
            ..Setup::members(3).with_tls()
        })
    };
    let (server, mut figures) = (start(20)?, Vec::new());
    let follower = server.endpoint_of(server.leader_and_followers()?[1]);
    for (operation, name) in [("put", "put"), ("get", "linearizable get")] {
        let workload = format!("{operation} --key-space-size=1 {}", bench.timing(0, 3));
        let result = bench.run_at(&server, &follower, &workload)?;
        let p50_us = completed(&result, operation)?.latency_us.p50;
        figures.push(lower(
            format!("20 ms round trip: {name} on a follower, p50, ms"),
            p50_us / 1e3,
        ));
    }
    drop(server);
    let workload = format!(
        "put --conns=3 --rate=100 --val-size=10000 {}",
        bench.timing(1, 17)
    );
    let result = bench.run(&start(80)?, &workload)?;
    let latency = completed(&result, "put")?.latency_us;
    // A third of the puts go to the leader and take one round trip. The tail shows those that a follower forwards.
    let name = "80 ms round trip, 100 puts/s of 10 KB: p99, ms";
    figures.push(lower(name, latency.p99 / 1e3));
    Ok(figures)
}

#[derive(Deserialize)]
struct Latency {
    p50_ms: f64,
    p99_ms: f64,
}

/// The result of `reeve-bench bystander` for one flood.
#[derive(Deserialize)]
struct FloodResult {
    bystander_during_flood: Latency,
    flood_alone_puts_per_second: f64,
    flood_with_bystander_puts_per_second: f64,
}

fn floods(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let mut figures = Vec::new();
    for (flood, name) in [("small", "Small flood"), ("large", "Large flood")] {
        let server = bench.start(Setup::members(3))?;
        let [leader, follower, _] = server
            .leader_and_followers()?
            .map(|member| server.endpoint_of(member));
        let seconds = bench.seconds(4);
        let workload = format!(
            "bystander --duration={seconds}s --floods={flood} --flood-endpoints={leader} --compact"
        );
        let [result]: [FloodResult; 1] = bench.spawn(&server, &follower, &workload)?.finish()?;
        let (alone, shared) = (
            result.flood_alone_puts_per_second,
            result.flood_with_bystander_puts_per_second,
        );
        figures.extend([
            lower(
                format!("{name}: bystander's put p50, ms"),
                result.bystander_during_flood.p50_ms,
            ),
            lower(
                format!("{name}: bystander's put p99, ms"),
                result.bystander_during_flood.p99_ms,
            ),
            higher(format!("{name}: puts/s alone"), alone),
            higher(format!("{name}: puts/s with the bystander"), shared),
            neutral(
                format!("{name}: rate with the bystander / rate alone"),
                shared / alone,
            ),
        ]);
    }
    Ok(figures)
}

fn limited_iops(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let volume = Volume::new(&bench.lab.data)?;
    let setup = Setup {
        cgroup: Some(Cgroup::write_limit(&volume.mount_point(), 500)?),
        ..Setup::members(1)
    };
    let server = Server::start(
        bench.lab.binary(bench.product)?,
        &volume.mount_point(),
        setup,
    )?;
    let (keys, timing) = (bench.count(200_000), bench.timing(0, 25));
    bench.fill(&server, keys, "--conns=6 --clients=1000 --val-size=560")?;
    let workload = format!(
        "put --rate=3000 {timing} --conns=3 --clients=3000 --threads=1 --key-space-size={keys} --val-size=560 --timeout=60s"
    );
    let result = bench.run(&server, &workload)?;
    let latency = completed(&result, "put")?.latency_us;
    Ok(vec![
        lower("3,000 puts/s on 500 IOPS: p50, ms", latency.p50 / 1e3),
        lower("3,000 puts/s on 500 IOPS: p99, ms", latency.p99 / 1e3),
    ])
}

fn iops_stalls(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    // A cgroup enforces its limit in time slices. The emulated cloud disk delays requests evenly, which causes no stalls.
    let volume = Volume::new(&bench.lab.data)?;
    let setup = Setup {
        cgroup: Some(Cgroup::write_limit(&volume.mount_point(), 500)?),
        ..Setup::members(1)
    };
    let server = Server::start(
        bench.lab.binary(bench.product)?,
        &volume.mount_point(),
        setup,
    )?;

    let workload =
        "put --rate=3000 --conns=3 --clients=3000 --threads=1 --val-size=560 --timeout=60s";
    let seconds = bench.seconds(45);
    let (stalls, puts) =
        bench.during_load(&server, (&server.endpoints(), workload), (100, 1), || {
            let before = commits_over_32_ms(&server)?;
            bench.sleep(seconds);
            Ok(commits_over_32_ms(&server)? - before)
        })?;

    let name = "3,000 puts/s on 500 IOPS for 45 s";
    Ok(vec![
        lower(format!("{name}: commits over 32 ms"), stalls),
        neutral(format!("{name}: achieved puts/s"), puts / seconds as f64),
    ])
}

fn commits_over_32_ms(server: &Server) -> LabResult<f64> {
    let metrics = server.metrics()?;
    let bucket = |bound: &str| {
        let name = format!("etcd_disk_wal_fsync_duration_seconds_bucket{{le=\"{bound}\"}} ");
        metrics
            .lines()
            .find_map(|line| line.strip_prefix(&name)?.parse::<f64>().ok())
            .ok_or_else(|| LabError::WrongResult(format!("the metrics lack {name}")))
    };
    Ok(bucket("+Inf")? - bucket("0.032")?)
}

fn slow_follower(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    // Declared first, so that it is removed after the server has exited.
    let throttle = Cgroup::write_limit(&bench.lab.data, 100)?;
    let server = bench.start(Setup::members(3))?;
    let [leader, fast, slow] = server.leader_and_followers()?;
    let endpoints = [leader, fast]
        .map(|member| server.endpoint_of(member))
        .join(",");
    let workload = format!(
        "put --conns=10 --clients=100 --rate=2000 {}",
        bench.timing(1, 10)
    );
    let measure = |disks: &str| {
        let result = bench.run_at(&server, &endpoints, &workload)?;
        let latency = completed(&result, "put")?.latency_us;
        LabResult::Ok([
            lower(
                format!("2,000 puts/s with {disks}: p50, ms"),
                latency.p50 / 1e3,
            ),
            lower(
                format!("2,000 puts/s with {disks}: p99, ms"),
                latency.p99 / 1e3,
            ),
        ])
    };
    let before = measure("three fast disks")?;
    throttle.add(server.pids()[slow])?;
    Ok([before, measure("one slow disk")?].concat())
}
