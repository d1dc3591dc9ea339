//! One member under the load of a large Kubernetes cluster, from `reeve-bench kubernetes --nodes`.

use std::collections::BTreeMap;

use super::{Benchmark, DEFAULTS};
use crate::bench::Bench;
use crate::error::LabResult;
use crate::results::{Figure, higher, lower};
use crate::server::Setup;

pub(super) const FULL: Benchmark = Benchmark {
    name: "full",
    title: "a Kubernetes cluster of 5,000 nodes at full rate",
    method: "5,000 nodes, with 256 writes in flight for 25 s. CPU per write includes the watches and lists, and the bytes written include \
        compaction. CPU per GB listed is for one more list, once the server is idle.",
    seconds: 58,
    measure: |bench| control_plane(bench, "100,000 pods, full rate", (5000, 25), ""),
    ..DEFAULTS
};

pub(super) const STEADY: Benchmark = Benchmark {
    name: "steady",
    title: "a Kubernetes cluster of 5,000 nodes at 500 writes/s",
    method: "5,000 nodes, at a fixed rate for 25 s.",
    seconds: 54,
    measure: |bench| {
        control_plane(
            bench,
            "100,000 pods, 500 writes/s",
            (5000, 25),
            "--rate=500",
        )
    },
    ..DEFAULTS
};

pub(super) const ENCRYPTED: Benchmark = Benchmark {
    name: "encrypted",
    title: "a Kubernetes cluster that encrypts its objects",
    method: "1,000 nodes, at full rate for 12 s. The objects are random bytes, so Reeve's compression does not help.",
    has_tail_latency: true,
    seconds: 23,
    measure: |bench| {
        control_plane(
            bench,
            "20,000 encrypted pods, full rate",
            (1000, 12),
            "--incompressible",
        )
    },
    ..DEFAULTS
};

/// A figure's name in `reeve-bench`'s report, its title, and its direction.
type Reported = (&'static str, &'static str, fn(String, f64) -> Figure);

#[rustfmt::skip]
const AT_FULL_RATE: [Reported; 5] = [
    ("writes_per_second", "writes/s", higher),
    ("server_cpu_us_per_write", "CPU per write, µs", lower),
    ("watch_lag_p99_ms", "watch lag p99, ms", lower),
    ("device_bytes_per_byte", "bytes written to disk per byte", lower),
    ("server_cpu_s_per_gb_listed", "CPU per GB listed, s", lower),
];

#[rustfmt::skip]
const AT_FIXED_RATE: [Reported; 4] = [
    ("server_cpu_us_per_write", "CPU per write, µs", lower),
    ("write_p99_ms", "write p99, ms", lower),
    ("database_mb", "database size, MB", lower),
    ("server_anonymous_mb", "anonymous memory, MB", lower),
];

fn control_plane(
    bench: Bench<'_>,
    load: &str,
    (nodes, seconds): (u64, u64),
    options: &str,
) -> LabResult<Vec<Figure>> {
    let server = bench.start(Setup::members(1).with_tls())?;
    let (nodes, seconds, interval) = (
        bench.count(nodes),
        bench.seconds(seconds),
        bench.seconds(10),
    );
    let workload = format!(
        "kubernetes --nodes={nodes} --duration={seconds}s --list-every={interval}s --compact-every={interval}s --key-prefix= \
         --timeout=60s {options}"
    );
    let report: BTreeMap<String, f64> = bench
        .spawn(&server, &server.endpoints(), &workload)?
        .finish()?;
    let reported: &[Reported] = if options.contains("--rate") {
        &AT_FIXED_RATE
    } else {
        &AT_FULL_RATE
    };
    // The report omits what it could not measure, such as the cost of a list on a server that never became idle.
    let figure =
        |(key, title, new): &Reported| Some(new(format!("{load}: {title}"), *report.get(*key)?));
    Ok(reported.iter().filter_map(figure).collect())
}
