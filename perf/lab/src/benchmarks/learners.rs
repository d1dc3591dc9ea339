//! The time that a new member takes to catch up.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::{Benchmark, DEFAULTS};
use crate::bench::Bench;
use crate::cgroup::Cgroup;
use crate::command;
use crate::error::{LabError, LabResult};
use crate::lab::Product;
use crate::results::{Better, Figure, higher, lower, neutral};
use crate::server::{Server, Setup, free_port};
use crate::volume::Volume;

const VALUE_BYTES: u64 = 10_000;
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The fields of a status response.
const RAFT_INDEX: u32 = 5;
const RAFT_APPLIED_INDEX: u32 = 7;

pub(super) const SLOW_VOLUME: Benchmark = Benchmark {
    name: "learner",
    title: "a new member on a slow volume",
    method: "A learner joins one voter that holds incompressible values of 10 KB and serves 20 puts/s. A cgroup limits the writes to the \
        learner's ext4 volume. The time runs from its start until it has applied what the voter had committed 200 ms earlier.",
    needs_etcd: true,
    seconds: 80,
    measure: slow_volume,
    ..DEFAULTS
};

pub(super) const UNDER_LOAD: Benchmark = Benchmark {
    name: "busy-learner",
    title: "a new member of a large and busy cluster",
    method: "A learner joins one voter that holds 8 GiB of incompressible values of 10 KB. Clients overwrite 2,000 of them per second, or as \
        many as the host sustains, and compact every minute. Both members share one disk.",
    needs_etcd: true,
    seconds: 600,
    measure: under_load,
    ..DEFAULTS
};

fn slow_volume(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let mut figures = Vec::new();
    for (name, bytes, iops, speed) in [
        (
            "700 MB on 500 IOPS and 50 MiB/s",
            700_000_000,
            500,
            50 << 20,
        ),
        ("200 MB on 12 MiB/s", 200_000_000, 1_000_000, 12 << 20),
    ] {
        let volume = Volume::new(&bench.lab.data)?;
        let path = volume.mount_point();
        let throttle = Cgroup::bandwidth_limit(&path, iops, speed)?;
        figures.extend(join(bench, name, bytes, 20, Some((&path, &throttle)))?);
    }
    Ok(figures)
}

fn under_load(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    join(
        bench,
        "8 GiB under 2,000 puts/s",
        8 << 30,
        bench.count(2000),
        None,
    )
}

fn join(
    bench: Bench<'_>,
    name: &str,
    bytes: u64,
    rate: u64,
    volume: Option<(&Path, &Cgroup)>,
) -> LabResult<Vec<Figure>> {
    let mut setup = Setup {
        quota: 64 << 30,
        timeout: CATCH_UP_TIMEOUT,
        ..Setup::members(1)
    };
    if bench.lab.is_quick {
        // The log would otherwise hold the whole store.
        let flags = ["--snapshot-count=50", "--snapshot-catchup-entries=50"];
        setup.flags.extend(flags.map(String::from));
    }
    let mut server = bench.start(setup)?;
    let keys = bench.count(bytes / VALUE_BYTES);
    let shape = format!("--conns=4 --clients=200 --val-size={VALUE_BYTES}");
    bench.fill(&server, keys, &shape)?;
    let size = server.bytes_in_use()?;
    let workload = format!(
        "put {shape} --key-space-size={keys} --rate={rate} --compact-every=60s --duration=3600s --timeout=600s --quiet"
    );
    let mut load = bench.spawn(&server, &server.endpoint_of(0), &workload)?;
    bench.sleep(2);

    let port = add(bench, &server)?;
    server.setup.learner_volume = volume.map(|(path, _)| path.to_owned());
    let first_index = server.status(0, RAFT_INDEX)?;
    let start = Instant::now();
    server.join(port)?;
    if let Some((_, throttle)) = volume {
        throttle.add(server.pids()[1])?;
    }
    let has_caught_up = catches_up(&mut server)?;
    if !has_caught_up && bench.product == Product::Reeve {
        return Err(LabError::WrongResult(format!(
            "{name}: the learner did not catch up"
        )));
    }
    let elapsed = start.elapsed();
    let puts = server.status(0, RAFT_INDEX)? - first_index;
    load.check_running()?;

    let label = format!("{name}: time to catch up, s");
    Ok(vec![
        if has_caught_up {
            lower(label, elapsed.as_secs_f64())
        } else {
            Figure::failed(
                label,
                Better::Lower,
                format!("unfinished after {CATCH_UP_TIMEOUT:?}"),
            )
        },
        neutral(format!("{name}: snapshots sent"), snapshots_sent(&server)?),
        higher(
            format!("{name}: puts/s meanwhile"),
            puts / elapsed.as_secs_f64(),
        ),
        neutral(format!("{name}: database size in use, MB"), size / 1e6),
    ])
}

/// Adds a learner to the membership, and returns its peer port.
pub(super) fn add(bench: Bench<'_>, server: &Server) -> LabResult<u16> {
    let port = free_port()?;
    let etcdctl = bench.lab.binary(Product::Etcd)?.with_file_name("etcdctl");
    let add = format!(
        "--endpoints={} --command-timeout=60s member add m1 --learner --peer-urls=http://127.0.0.1:{port}",
        server.endpoint_of(0)
    );
    command::run(&mut command::new(etcdctl, &add))?;
    Ok(port)
}

/// Waits for the learner. Returns false after the timeout.
pub(super) fn catches_up(server: &mut Server) -> LabResult<bool> {
    let start = Instant::now();
    while start.elapsed() < CATCH_UP_TIMEOUT {
        server.check_running()?;
        let committed = server.status(0, RAFT_INDEX)?;
        sleep(POLL_INTERVAL);
        let asked = Instant::now();
        let applied = server.status(1, RAFT_APPLIED_INDEX);
        // A new member may hold the request until it serves clients, and `committed` is outdated by then.
        if applied.is_ok_and(|index| index >= committed) && asked.elapsed() < POLL_INTERVAL {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The transfers that the voter has begun, whatever their outcome.
pub(super) fn snapshots_sent(server: &Server) -> LabResult<f64> {
    let metrics = server.metrics()?;
    let counts = metrics.lines().filter_map(|line| {
        let (name, rest) = line
            .strip_prefix("etcd_network_snapshot_send_")?
            .split_once('{')?;
        let count = rest.rsplit_once(' ')?.1.parse::<u32>().ok()?;
        matches!(name, "success" | "failures" | "inflights_total").then_some(count)
    });
    Ok(counts.sum::<u32>().into())
}
