//! The cost of everyday load: a small cluster that is idle or writes a few hundred times per second.

use super::{Benchmark, DEFAULTS};
use crate::bench::{Bench, completed};
use crate::error::LabResult;
use crate::lab::Product;
use crate::results::{Figure, lower, neutral};
use crate::server::Setup;
use crate::usage::{self, Usage, anonymous_mb};

pub(super) const CLUSTER: Benchmark = Benchmark {
    name: "cluster",
    title: "a small cluster that is idle or lightly loaded",
    method: "The store holds 30,000 values of 560 bytes (18 MB). The idle period lasts 5 s and begins 25 s after loading. Each write \
        rate is then measured for 10 s, with one watcher on all keys.",
    guards_regressions: true,
    shown: &[
        "Idle: CPU",
        "Idle: anonymous",
        "700 writes/s: CPU",
        "700 writes/s: put p99",
    ],
    seconds: 58,
    measure: cluster,
    ..DEFAULTS
};

pub(super) const WATCHERS: Benchmark = Benchmark {
    name: "watchers",
    title: "light Kubernetes load with 4 and with 64 reactors",
    method: "Three API servers of a cluster with 20 nodes write and watch every resource, measured for 8 s after a warm-up of 4 s. \
        Reeve runs with `--reactors` and etcd with `GOMAXPROCS` set as on a host with 4 or 64 cores. Threads beyond this host's cores \
        show the cost in CPU and wakeups, but say nothing about throughput.",
    shown: &[
        "Kubernetes at 100 writes/s, 4 reactors: CPU",
        "Kubernetes at 100 writes/s, 64 reactors: CPU",
    ],
    seconds: 32,
    measure: watchers,
    ..DEFAULTS
};

fn per_write(load: &str, usage: Usage, writes: f64) -> [Figure; 2] {
    [
        lower(
            format!("{load}: CPU per write, all members, µs"),
            usage.cpu_seconds * 1e6 / writes,
        ),
        lower(
            format!("{load}: wakeups per write, all members"),
            usage.wakeups / writes,
        ),
    ]
}

fn cluster(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let server = bench.start(Setup::members(3).with_tls())?;
    let (pids, keys) = (server.pids(), bench.count(30_000));
    let footprint = |load: &str| {
        [
            lower(
                format!("{load}: anonymous memory per member, MB"),
                anonymous_mb(&pids) / 3.0,
            ),
            lower(
                format!("{load}: data directory per member, MB"),
                server.disk_mb() / 3.0,
            ),
        ]
    };
    bench.fill(&server, keys, "--conns=6 --clients=96 --val-size=560")?;
    // A server may release the memory and disk space that loading needed.
    bench.sleep(25);
    let (idle, ()) = usage::during(&pids, || {
        bench.sleep(5);
        Ok(())
    })?;
    let mut figures = vec![
        lower(
            "Idle: CPU per member, ms/s",
            idle.cpu_seconds * 1e3 / idle.seconds / 3.0,
        ),
        lower(
            "Idle: wakeups per member and second",
            idle.wakeups / idle.seconds / 3.0,
        ),
    ];
    figures.extend(footprint("Idle"));
    for rate in [50, 700] {
        let (load, timing) = (format!("{rate} writes/s"), bench.timing(0, 10));
        let workload = format!(
            "watch-latency --rate={rate} {timing} --conns=3 --clients=30 --threads=1 --key-space-size={keys} --val-size=560"
        );
        let (usage, result) = usage::during(&pids, || bench.run(&server, &workload))?;
        let puts = completed(&result, "put")?;
        completed(&result, "watch event")?;
        figures.extend(per_write(&load, usage, puts.count as f64));
        figures.push(lower(
            format!("{load}: put p99, ms"),
            puts.latency_us.p99 / 1e3,
        ));
        figures.extend(footprint(&load));
    }
    Ok(figures)
}

fn watchers(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    /// 20 nodes, their leases and 400 pods.
    const OBJECTS: u64 = 440;
    let (mut figures, mut cpu) = (Vec::new(), Vec::new());
    for threads in [4, 64] {
        let mut setup = Setup::members(3).with_tls();
        match bench.product {
            Product::Etcd => setup.variables.push(("GOMAXPROCS", threads.to_string())),
            _ => setup.flags.push(format!("--reactors={threads}")),
        }
        let server = bench.start(setup)?;
        let load = (
            &server.endpoints()[..],
            "kubernetes --nodes=20 --rate=100 --api-server-version=1.37",
        );
        let ((usage, ()), writes) = bench.during_load(&server, load, (OBJECTS, 4), || {
            usage::during(&server.pids(), || {
                bench.sleep(8);
                Ok(())
            })
        })?;
        let load = format!("Kubernetes at 100 writes/s, {threads} reactors");
        figures.extend(per_write(&load, usage, writes));
        cpu.push(usage.cpu_seconds / writes);
    }
    figures.push(neutral(
        "Kubernetes at 100 writes/s: CPU per write, 64 reactors / 4 reactors",
        cpu[1] / cpu[0],
    ));
    Ok(figures)
}
