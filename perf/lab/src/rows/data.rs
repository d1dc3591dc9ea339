//! Rows 5, 7, 9 and 10: range reads, memory usage and write amplification of large stores.

use std::time::Duration;

use reeve_bench::process::ProcessSample;

use crate::cgroup::Cgroup;
use crate::device;
use crate::error::LabResult;
use crate::generator::{operation, server_cpu};
use crate::maintenance::{compact, repeat_during};
use crate::measure::{Figure, Lab, figure};
use crate::server::{Kind, Server, Setup};

/// Key and value sizes of the large store.
const SIZES: &str = "--key-size 64 --val-size 256";

fn load_keys(lab: &Lab, server: &Server) -> LabResult<()> {
    let keys = lab.scale.keys;
    let workload = format!(
        "put --conns 10 --clients 1000 --total {keys} --key-space-size {keys} --sequential-keys \
         {SIZES}"
    );
    lab.generator.run(server, &workload).map(drop)
}

/// Row 5: counts and paginated ranges over a large store.
pub(super) fn ranges(lab: &Lab, kind: Kind, figures: &mut Vec<Figure>) -> LabResult<()> {
    let server = lab.server(kind)?;
    load_keys(lab, &server)?;
    let (keys, seconds, old) = (lab.scale.keys, lab.scale.seconds, lab.scale.revision_lag);
    let common = format!("--key-space-size {keys} {SIZES} --duration {seconds}s --no-load");
    let count = lab.generator.run(
        &server,
        &format!("range bench/ --prefix --count-only --duration {seconds}s"),
    )?;
    let page = lab
        .generator
        .run(&server, &format!("pages --limit 500 {common}"))?;
    let writes =
        format!("put --conns 10 --clients 200 --total {old} --key-space-size {keys} {SIZES}");
    lab.generator.run(&server, &writes)?;
    let past = format!("pages --limit 500 --revision-lag {old} {common}");
    let past = lab.generator.run(&server, &past)?;
    figures.extend([
        figure("count: server CPU us", server_cpu(&count)),
        figure("count: p50 us", operation(&count, "range")?.latency_us.p50),
        figure("page of 500: server CPU us", server_cpu(&page)),
        figure(
            "page of 500: p50 us",
            operation(&page, "pages")?.latency_us.p50,
        ),
        figure(
            &format!("page of 500, {old} writes old: server CPU us"),
            server_cpu(&past),
        ),
        figure(
            &format!("page of 500, {old} writes old: p50 us"),
            operation(&past, "pages")?.latency_us.p50,
        ),
    ]);
    Ok(())
}

/// RSS and its anonymous part. The remainder is mapped page cache.
fn resident(server: &Server, when: &str) -> [Figure; 2] {
    let samples = server.pids().into_iter().filter_map(ProcessSample::read);
    let (all, anonymous) = samples.fold((0, 0), |(all, anonymous), sample| {
        (all + sample.rss_bytes, anonymous + sample.anonymous_bytes)
    });
    [
        figure(&format!("RSS MB, {when}"), all as f64 / 1e6),
        figure(&format!("anonymous MB, {when}"), anonymous as f64 / 1e6),
    ]
}

/// Row 7: memory usage, disk usage and restart time of a large store.
pub(super) fn memory(lab: &Lab, kind: Kind, figures: &mut Vec<Figure>) -> LabResult<()> {
    // If no cgroup is available, the row omits the two figures that need one.
    let cgroup = Cgroup::new(kind.name(), None).ok();
    let mut server = lab.server_with(kind, Setup::default(), cgroup.as_ref())?;
    load_keys(lab, &server)?;
    figures.extend(resident(&server, "loaded"));
    let push_total = |name: &str, figures: &mut Vec<Figure>| {
        if let Some(used) = cgroup.as_ref().and_then(|group| group.used().ok()) {
            figures.push(figure(name, used as f64 / 1e6));
        }
    };
    push_total("cgroup MB, loaded", figures);
    lab.generator
        .run(&server, "range bench/ --prefix --total 1 --timeout 120s")?;
    figures.extend(resident(&server, "after a full range"));
    push_total("cgroup MB, after a full range", figures);
    figures.push(figure("MB on disk", server.disk_bytes() as f64 / 1e6));
    for (name, use_sigkill) in [("clean stop", false), ("kill -9", true)] {
        server.stop(use_sigkill)?;
        let took = server.launch(cgroup.as_ref())?;
        figures.push(figure(
            &format!("ms to the first read after {name}"),
            took.as_secs_f64() * 1e3,
        ));
    }
    Ok(())
}

/// Interval between compactions in row 9. Without them, ten minutes of history would exceed any quota.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(10);

/// Row 9: write amplification. Both servers compact periodically, and the bytes that compaction writes are included.
pub(super) fn written(lab: &Lab, kind: Kind, figures: &mut Vec<Figure>) -> LabResult<()> {
    let seconds = lab.scale.write_seconds;
    for (name, shape) in [
        ("1,000 clients", "--conns 100 --clients 1000"),
        ("one client", ""),
    ] {
        let server = lab.server(kind)?;
        let before = device::written(&server)?;
        let workload = format!("put {shape} --warm-up 0s --duration {seconds}s --key-size 64");
        let compaction = || {
            std::thread::sleep(COMPACTION_INTERVAL.min(Duration::from_secs(seconds)));
            compact(&server)
        };
        let (result, _) = repeat_during(compaction, || lab.generator.run(&server, &workload))?;
        let user = operation(&result, "put")?.count as f64 * (64.0 + 256.0);
        let process: u64 = result
            .servers
            .iter()
            .map(|server| server.written_bytes)
            .sum();
        let device = device::written(&server)?.saturating_sub(before);
        figures.push(figure(
            &format!("{name}: bytes written by the server per user byte"),
            process as f64 / user,
        ));
        figures.push(figure(
            &format!("{name}: bytes written to the device per user byte"),
            device as f64 / user,
        ));
        figures.push(figure(
            &format!("{name}: puts"),
            operation(&result, "put")?.count as f64,
        ));
    }
    Ok(())
}

/// Row 10: latency of a store that is larger than the memory limit.
pub(super) fn larger_than_memory(
    lab: &Lab,
    kind: Kind,
    figures: &mut Vec<Figure>,
) -> LabResult<()> {
    let large = lab.scale.large_bytes / 1024;
    for (name, keys) in [("small store", large / 64), ("large store", large)] {
        let cgroup = Cgroup::new(
            &format!("{}-limit", kind.name()),
            Some(lab.scale.memory_limit),
        )?;
        let server = lab.server_with(kind, Setup::default(), Some(&cgroup))?;
        let data = format!("--key-space-size {keys} --val-size 1024");
        let fill = format!(
            "put --conns 10 --clients 500 --total {keys} --sequential-keys --timeout 120s {data}"
        );
        lab.generator.run(&server, &fill)?;
        std::thread::sleep(Duration::from_secs(2));
        let common = format!(
            "--conns 10 --clients 100 --rate 2000 --duration {}s --no-load {data}",
            lab.scale.seconds
        );
        let puts = lab.generator.run(&server, &format!("put {common}"))?;
        let gets = lab.generator.run(&server, &format!("get {common}"))?;
        let puts = operation(&puts, "put")?;
        let gets = operation(&gets, "get")?;
        figures.push(figure(
            &format!("{name}: put p99 ms"),
            puts.latency_us.p99 / 1e3,
        ));
        figures.push(figure(
            &format!("{name}: get p99 ms"),
            gets.latency_us.p99 / 1e3,
        ));
    }
    Ok(())
}
