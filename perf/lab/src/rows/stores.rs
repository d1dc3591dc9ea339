//! Rows 11 to 14: loads a store with a given number of keys once, then runs a series of workloads on it.

use reeve_bench::process::ProcessSample;
use reeve_bench::result::RunResult;

use crate::device;
use crate::error::{LabError, LabResult};
use crate::generator::{operation, server_cpu};
use crate::measure::{Figure, Lab, Scale, figure};
use crate::server::{Kind, Server, Setup};

/// Value size in bytes.
const VALUE_BYTES: f64 = 256.0;
/// Sizes of keys and values.
const SIZES: &str = "--key-size 64 --val-size 256";
/// Client options for every workload except the initial load.
const CLIENTS: &str = "--conns 20 --clients 200 --no-load";
/// An equal mix of puts and gets.
const MIX: &str = "perf/lab/puts-and-gets.toml";
/// The storage quota, large enough for 10 million keys and the history of a long run.
const QUOTA: u64 = 32 << 30;
/// With this many keys or more, the compaction interval doubles, because the slower server needs that long per compaction.
const MANY_KEYS: u64 = 3_000_000;

/// Seconds between two compactions.
fn compaction_interval(scale: &Scale, keys: u64) -> u64 {
    scale.compaction_interval * if keys >= MANY_KEYS { 2 } else { 1 }
}

/// Estimated duration for a store of `keys` keys, loaded at `fill` keys per second.
pub(super) fn seconds(scale: &Scale, keys: u64, fill: u64) -> u64 {
    let mixed = scale.compactions * compaction_interval(scale, keys);
    keys / scale.store_divisor / fill + 4 * scale.seconds + mixed + keys / 300_000 + 10
}

/// A loaded server and the workloads that run on it.
struct Store<'a> {
    lab: &'a Lab,
    server: Server,
    /// The `reeve-bench` options that describe the keys and values.
    data: String,
    keys: u64,
}

/// Measures a store of `keys` keys.
pub(super) fn store(lab: &Lab, kind: Kind, keys: u64, figures: &mut Vec<Figure>) -> LabResult<()> {
    let keys = keys / lab.scale.store_divisor;
    let setup = Setup {
        quota: Some(QUOTA),
        ..Setup::default()
    };
    let mut store = Store {
        lab,
        server: lab.server_with(kind, setup, None)?,
        data: format!("--key-space-size {keys} {SIZES}"),
        keys,
    };
    store.load(figures)?;
    store.gets(figures)?;
    store.ranges(figures)?;
    store.puts(figures)?;
    store.with_compactions(figures)?;
    store.server.stop(true)?;
    let took = store.server.launch(None)?;
    let name = "ms to the first read after kill -9";
    figures.push(figure(name, took.as_secs_f64() * 1e3));
    Ok(())
}

impl Store<'_> {
    fn run(&self, workload: &str) -> LabResult<RunResult> {
        self.server.cache_data_files();
        self.lab.generator.run(&self.server, workload)
    }

    /// Loads the keys in order from many clients. This is only the setup for the later workloads.
    fn load(&self, figures: &mut Vec<Figure>) -> LabResult<()> {
        let (keys, data) = (self.keys, &self.data);
        let load = self.run(&format!(
            "put --conns 100 --clients 1000 --total {keys} --sequential-keys --timeout 120s {data}"
        ))?;
        let puts = operation(&load, "put")?;
        if puts.failures > 0 {
            let text = format!("{} puts failed while loading", puts.failures);
            return Err(LabError::Unsupported(text));
        }
        let pids = self.server.pids().into_iter();
        let samples = pids.filter_map(ProcessSample::read);
        let anonymous: u64 = samples.map(|sample| sample.anonymous_bytes).sum();
        let disk = self.server.disk_bytes();
        figures.extend([
            figure("loading: puts/s", puts.rate),
            figure("loaded: MB on disk", disk as f64 / 1e6),
            figure("loaded: anonymous memory MB", anonymous as f64 / 1e6),
        ]);
        Ok(())
    }

    fn gets(&self, figures: &mut Vec<Figure>) -> LabResult<()> {
        let (seconds, data) = (self.lab.scale.seconds, &self.data);
        let result = self.run(&format!("get {CLIENTS} --duration {seconds}s {data}"))?;
        let gets = operation(&result, "get")?;
        figures.extend([
            figure("gets alone: gets/s", gets.rate),
            figure("gets alone: p99 ms", gets.latency_us.p99 / 1e3),
            figure("gets alone: server CPU us per get", server_cpu(&result)),
        ]);
        Ok(())
    }

    fn ranges(&self, figures: &mut Vec<Figure>) -> LabResult<()> {
        let (seconds, data) = (self.lab.scale.seconds, &self.data);
        let timing = format!("--duration {seconds}s --timeout 120s --no-load");
        let count = format!("range bench/ --prefix --count-only {timing}");
        let page = format!("pages --limit 500 {timing} {data}");
        for (name, workload, operation_name) in
            [("count", count, "range"), ("page of 500", page, "pages")]
        {
            let result = self.run(&workload)?;
            let p50 = operation(&result, operation_name)?.latency_us.p50;
            figures.push(figure(&format!("{name}: p50 us"), p50));
            let cpu = server_cpu(&result);
            figures.push(figure(&format!("{name}: server CPU us"), cpu));
        }
        Ok(())
    }

    fn puts(&self, figures: &mut Vec<Figure>) -> LabResult<()> {
        let (seconds, data) = (self.lab.scale.seconds, &self.data);
        let workload = format!("put {CLIENTS} --duration {seconds}s {data}");
        let result = self.run(&workload)?;
        let puts = operation(&result, "put")?;
        figures.extend([
            figure("puts alone: puts/s", puts.rate),
            figure("puts alone: p99 ms", puts.latency_us.p99 / 1e3),
            figure("puts alone: server CPU us per put", server_cpu(&result)),
        ]);
        Ok(())
    }

    /// Measures puts and gets with periodic compactions. Must run after [`Store::puts`], so that the server has about as much
    /// unwritten data at the start as at the end and the count of written bytes is not skewed.
    fn with_compactions(&self, figures: &mut Vec<Figure>) -> LabResult<()> {
        let pause = compaction_interval(&self.lab.scale, self.keys * self.lab.scale.store_divisor);
        let (seconds, data) = (self.lab.scale.compactions * pause, &self.data);
        let before = device::written(&self.server)?;
        let result = self.run(&format!(
            "mix {MIX} {CLIENTS} --duration {seconds}s --warm-up 0s --compact-every {pause}s {data}"
        ))?;
        let written = device::written(&self.server)?.saturating_sub(before);
        let (puts, gets) = (operation(&result, "put")?, operation(&result, "get")?);
        let process_bytes: u64 = result.servers.iter().map(|one| one.written_bytes).sum();
        let values = puts.count as f64 * VALUE_BYTES;
        let name = |what: &str| format!("with compactions: {what}");
        let longest = puts.longest_silence_ms;
        let counter = |name: &str| result.counters.get(name).copied().unwrap_or(0);
        let failed = puts.failures + gets.failures + counter("compactions that failed");
        figures.extend([
            figure(&name("puts/s, and as many gets"), puts.rate),
            figure(&name("put p99 ms"), puts.latency_us.p99 / 1e3),
            figure(&name("put p99.9 ms"), puts.latency_us.p999 / 1e3),
            figure(&name("get p99 ms"), gets.latency_us.p99 / 1e3),
            figure(&name("longest time without a put response ms"), longest),
            figure(&name("failed requests"), failed as f64),
            figure(&name("compactions"), counter("compactions") as f64),
            figure(
                &name("bytes written to the device per byte of value"),
                written as f64 / values,
            ),
            figure(
                &name("bytes written by the server per byte of value"),
                process_bytes as f64 / values,
            ),
        ]);
        Ok(())
    }
}
