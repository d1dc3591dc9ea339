//! One member under the load of a large Kubernetes cluster, from `reeve-bench kubernetes --nodes`.

use serde_json::Value;

use super::{Benchmark, DEFAULTS};
use crate::bench::Bench;
use crate::error::{LabError, LabResult};
use crate::results::{Figure, higher, lower};
use crate::server::Setup;

pub(super) const FULL: Benchmark = Benchmark {
    name: "full",
    title: "a Kubernetes cluster of 5,000 nodes at full rate",
    method: "5,000 nodes of Kubernetes 1.37, with 256 writes in flight for 25 s. CPU per write includes the watches and lists. \
        CPU per GB listed is for one more list, once the server is idle.",
    seconds: 58,
    measure: |bench| control_plane(bench, "100,000 pods, full rate", (5000, 25), ""),
    ..DEFAULTS
};

pub(super) const STEADY: Benchmark = Benchmark {
    name: "steady",
    title: "a Kubernetes cluster of 5,000 nodes at 500 writes/s",
    method: "5,000 nodes, at a fixed rate for 25 s.",
    shown: &[
        "100,000 pods, 500 writes/s: CPU",
        "100,000 pods, 500 writes/s: write p99",
        "100,000 pods, 500 writes/s: database",
    ],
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
    shown: &["20,000 encrypted pods, full rate: writes/s"],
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

pub(super) const DISK_WRITES: Benchmark = Benchmark {
    name: "disk-writes",
    title: "the bytes that the disk writes for a Kubernetes cluster",
    method: "The loads are those of `full` and `encrypted`. A figure is the block device's count during the load, including compaction \
        and the file system's journal, divided by the bytes of the objects written.",
    seconds: 81,
    measure: disk_writes,
    ..DEFAULTS
};

/// A figure's name in `reeve-bench`'s report, its title, and its direction.
pub(super) type Reported = (&'static str, &'static str, fn(String, f64) -> Figure);

#[rustfmt::skip]
const AT_FULL_RATE: [Reported; 4] = [
    ("writes_per_second", "writes/s", higher),
    ("server_cpu_us_per_write", "CPU per write, µs", lower),
    ("watch_lag_p99_ms", "watch lag p99, ms", lower),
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
    size: (u64, u64),
    options: &str,
) -> LabResult<Vec<Figure>> {
    let report = report(bench, size, options)?;
    let reported = if options.contains("--rate") {
        &AT_FIXED_RATE
    } else {
        &AT_FULL_RATE
    };
    Ok(figures(load, &report, reported))
}

/// The report omits what it could not measure, such as the cost of a list on a server that never became idle.
pub(super) fn figures(load: &str, report: &Value, reported: &[Reported]) -> Vec<Figure> {
    let figure = |(key, title, new): &Reported| {
        Some(new(format!("{load}: {title}"), report[*key].as_f64()?))
    };
    reported.iter().filter_map(figure).collect()
}

fn disk_writes(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let loads = [
        ("100,000 pods", (5000, 25), ""),
        ("20,000 encrypted pods", (1000, 12), "--incompressible"),
    ];
    let figure = |(load, size, options)| {
        // The device would count the earlier writes of any process when they leave the page cache.
        nix::unistd::sync();
        let unknown = || {
            LabError::Unsupported(
                "--data is not on a block device, or other processes were writing".into(),
            )
        };
        let ratio = report(bench, size, options)?["device_bytes_per_byte"]
            .as_f64()
            .ok_or_else(unknown)?;
        Ok(lower(
            format!("{load}, full rate: bytes written to disk per byte"),
            ratio,
        ))
    };
    loads.into_iter().map(figure).collect()
}

fn report(bench: Bench<'_>, (nodes, seconds): (u64, u64), options: &str) -> LabResult<Value> {
    let server = bench.start(Setup::members(1).with_tls())?;
    let (nodes, seconds, interval) = (
        bench.count(nodes),
        bench.seconds(seconds),
        bench.seconds(10),
    );
    let workload = format!(
        "kubernetes --nodes={nodes} --duration={seconds}s --list-every={interval}s --compact-every={interval}s --key-prefix= \
         --timeout=60s --api-server-version=1.37 {options}"
    );
    bench
        .spawn(&server, &server.endpoints(), &workload)?
        .finish()
}
