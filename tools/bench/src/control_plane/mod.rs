//! `reeve-bench kubernetes --nodes N`: simulates the requests that the API servers of a Kubernetes cluster send.
//!
//! One thread simulates all API servers ([`api_servers`]). Each API server has one connection per resource, which carries its watch
//! and its guarded writes (transactions that compare the key's mod revision). A second thread lists all pods repeatedly
//! ([`lists`]), and a third compacts. Responses are checked: every guarded write must succeed, every watch must deliver every event
//! in order, and values must match what was written.

mod acknowledged;
mod api_servers;
mod consistent_reads;
mod lists;
mod objects;
mod options;
mod report;
mod watches;

pub(crate) use options::ControlPlaneOptions;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::clock::{Nanos, nanos, now};
use crate::compactions::holds_only;
use crate::disks::DiskSample;
use crate::environment::Environment;
use crate::error::{BenchError, BenchResult};
use crate::files::{check_writable, to_json, write};
use crate::http2::Code;
use crate::messages::{requests, responses};
use crate::meter::Schedule;
use crate::method::Method;
use crate::observer::Observer;
use crate::options::RunOptions;
use crate::process::ProcessSample;
use crate::report::document::date_and_host;
use crate::report::{html, printer};
use crate::servers::Servers;
use crate::threads::{ThreadCosts, ThreadSample, Work};
use crate::thresholds::Thresholds;
use crate::verdict::{Judged, Verdict};
use crate::worker::Worker;
use api_servers::{ApiServers, WriteStats};
use lists::{ListStats, Lister};
use objects::{Objects, Resource};
use report::Report;
pub(crate) use report::Usage;

/// The interval at which background threads check for the end of the run, and at which the servers' memory is sampled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The servers count as idle once they have used at most this share of one core during one [`IDLE_INTERVAL`].
const IDLE_CPU_SHARE: f64 = 0.05;

/// The sampling interval while waiting for the servers to become idle.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Loads the cluster's objects, runs the workload and prints the result. With `--no-load` it only checks the stored objects.
pub(crate) fn run(
    options: &ControlPlaneOptions,
    run: &RunOptions,
    thresholds: &Thresholds,
    observer: &mut dyn Observer,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Verdict> {
    options.check(run)?;
    for path in [&run.output.json, &run.output.html] {
        path.as_deref().map_or(Ok(()), check_writable)?;
    }
    let servers = Servers::connect(&run.target)?;
    let mut objects = Objects::new(&run.data.key_prefix, options.incompressible);
    if options.custom_resources {
        objects = objects.with_custom_resources();
    }
    let objects = Arc::new(objects.with_versions(!options.no_key_versions));
    let started = crate::clock::unix_seconds();
    let mut report = Report::default();
    let mut threads = ThreadCosts::default();
    if !run.data.no_load {
        prepare_load(options, &servers, &objects)?;
        (report, threads) = write_load(options, run, &servers, &objects, observer, stop)?;
    } else if let Some(path) = &options.acknowledged {
        let found = acknowledged::check(path, &mut servers.client()?, &objects)?;
        report.add_acknowledged(found);
    }
    let sections = threads.html() + &observer.end(&servers);
    if !options.heartbeats_only {
        let mut lister = Lister::new(&servers, &objects, options.list);
        let before = usage_when_idle(&servers, run.timeout, stop);
        let listed = lister.list(1)?;
        let used = before.map(|before| Usage::read(&servers).since(&before));
        report.add_idle_list(&listed, used);
    }

    let verdict = if run.data.no_load {
        Verdict::new(None, Vec::new())
    } else {
        report.verdict(thresholds, run.rate.0.first().copied())
    };
    printer::line(&report);
    threads.lines().for_each(printer::line);
    printer::verdict(&verdict);

    if let Some(path) = &run.output.html {
        let host = date_and_host(started, &Environment::read(None)?);
        let conditions = html::paragraph(
            "",
            &format!("{:?} of writes of Kubernetes objects. {host}", run.duration),
        );
        let body = format!(
            "{}<pre>{report}</pre>{conditions}{sections}",
            html::verdict(&verdict)
        );
        let metrics = servers.scrape(crate::metrics::REQUEST_TIMEOUT);
        let name = crate::metrics::server_name(metrics[0].keys().map(String::as_str));
        let title = format!(
            "Kubernetes control plane on {}",
            name.unwrap_or_else(|| run.target.endpoints.join(","))
        );
        write(path, &html::page(&title, &body))?;
    }
    if let Some(path) = &run.output.json {
        write(
            path,
            &to_json(&Judged {
                verdict: &verdict,
                results: &report,
            })?,
        )?;
    }
    Ok(verdict)
}

/// Refuses a store that has objects already, and empties the record of acknowledged writes.
fn prepare_load(
    options: &ControlPlaneOptions,
    servers: &Servers,
    objects: &Objects,
) -> BenchResult<()> {
    let (start, end) = objects.all_keys();
    if servers.client()?.count(&start, &end)?.0 > 0 {
        let prefix = String::from_utf8_lossy(&start);
        let text = format!("keys under {prefix} exist: delete them or set --key-prefix");
        return Err(BenchError::Options(text));
    }
    if let Some(path) = &options.acknowledged {
        check_writable(path)?;
        // If this process is killed, an earlier record would make the store look wrong.
        write(path, "")?;
    }
    Ok(())
}

/// Waits for the servers to finish their background work, such as compaction, and returns their usage at that time. Returns `None`
/// if there is no local server, or if the wait times out or is interrupted.
fn usage_when_idle(servers: &Servers, timeout: Duration, stop: &AtomicBool) -> Option<Usage> {
    let end = now() + nanos(timeout);
    let mut usage = Usage::read(servers);
    while usage.processes > 0 && now() < end && sleep_until(now() + nanos(IDLE_INTERVAL), stop) {
        let earlier = std::mem::replace(&mut usage, Usage::read(servers));
        if usage.since(&earlier).cpu_seconds <= IDLE_CPU_SHARE * IDLE_INTERVAL.as_secs_f64() {
            return Some(usage);
        }
    }
    None
}

/// Creates the objects, then measures the writes while lists and compactions run concurrently.
fn write_load(
    options: &ControlPlaneOptions,
    run: &RunOptions,
    servers: &Servers,
    objects: &Arc<Objects>,
    observer: &mut dyn Observer,
    stop: &Arc<AtomicBool>,
) -> BenchResult<(Report, ThreadCosts)> {
    let compact_every = compaction_interval(run, servers)?;
    let stats = Arc::new(Mutex::new(WriteStats::new()?));
    let driver = ApiServers::new(options, run, objects, &stats, stop);
    let connection_count = options.api_servers * Resource::ALL.len();
    let mut worker = Worker::new(servers.target.clone(), 0, connection_count, driver)?;
    worker.prepare(now() + nanos(run.timeout), &|| stop.load(Ordering::Relaxed))?;
    let mut run_until = |end: Nanos| {
        let start = now();
        let (finish, _) = worker.run(Schedule {
            start,
            measure: start,
            end,
            accept_until: end.saturating_add(nanos(run.timeout)),
            interval: nanos(run.duration),
        })?;
        finish
            .failure
            .map_or(Ok(()), |why| Err(BenchError::Partial(why)))
    };
    run_until(Nanos::MAX)?;
    observer.begin(servers, Duration::ZERO, run.duration);
    let before = Usage::read(servers);
    let generator_before = own_cpu_seconds();
    let disks_before = DiskSample::read(&servers.processes);
    let threads_before = ThreadSample::read(&servers.processes);
    let is_over = AtomicBool::new(false);
    let (written, listed, compacted, memory) = std::thread::scope(|scope| {
        let lists = scope.spawn(|| list_repeatedly(options, servers, objects, &is_over));
        let compactions = scope.spawn(|| {
            compact_every.map_or(Ok(()), |interval| {
                compact_repeatedly(run, interval, servers, &is_over)
            })
        });
        let memory = scope.spawn(|| median_anonymous_bytes(servers, &is_over));
        let written = run_until(now() + nanos(run.duration));
        is_over.store(true, Ordering::Relaxed);
        (written, lists.join(), compactions.join(), memory.join())
    });
    let (Ok(listed), Ok(compacted), Ok(memory)) = (listed, compacted, memory) else {
        return Err(BenchError::Partial("a thread has panicked".into()));
    };
    written.and(compacted)?;
    let stats = stats.lock().unwrap_or_else(PoisonError::into_inner);
    let used = Usage::read(servers).since(&before);
    let mut report = Report::of_writes(&stats, run.duration, &used, &listed?);
    report.add_generator(&stats, own_cpu_seconds() - generator_before);
    let threads_after = ThreadSample::read(&servers.processes);
    let threads = threads_after.since(&threads_before, stats.latency.len(), Work::Writes);
    report.add_sequencer(&threads);
    let disks = DiskSample::read(&servers.processes).zip(disks_before);
    report.add_disk_writes(
        &stats,
        disks.and_then(|(after, before)| after.written_since(&before)),
    );
    let status = servers.client()?.call(Method::Status, |_| {})?;
    report.add_sizes(&status, memory);
    Ok((report, threads))
}

fn own_cpu_seconds() -> f64 {
    ProcessSample::read(std::process::id()).map_or(0.0, |sample| sample.cpu_seconds)
}

/// Sleeps until `time`. Returns false if the run ends earlier.
fn sleep_until(time: Nanos, is_over: &AtomicBool) -> bool {
    while now() < time && !is_over.load(Ordering::Relaxed) {
        std::thread::sleep(POLL_INTERVAL);
    }
    !is_over.load(Ordering::Relaxed)
}

fn list_repeatedly(
    options: &ControlPlaneOptions,
    servers: &Servers,
    objects: &Objects,
    is_over: &AtomicBool,
) -> BenchResult<ListStats> {
    /// Checking every value would take CPU time from the server.
    const VERIFY_EVERY: u64 = 64;
    let mut lister = Lister::new(servers, objects, options.list);
    let mut total = ListStats::default();
    let mut next = now() + nanos(options.list_every) / 2;
    while !options.heartbeats_only && sleep_until(next, is_over) {
        match lister.list(VERIFY_EVERY) {
            // The list's revision was compacted before the list finished. An API server also abandons such a list.
            Err(BenchError::Refused { status, .. }) if status.code == Code::OUT_OF_RANGE => {
                total.compacted += 1;
            }
            listed => total.add(&listed?),
        }
        next += nanos(options.list_every);
    }
    Ok(total)
}

/// A store that holds other keys is compacted only on request.
fn compaction_interval(run: &RunOptions, servers: &Servers) -> BenchResult<Option<Duration>> {
    let is_due = run.duration >= options::COMPACTION_INTERVAL;
    if run.compact_every.is_none() && is_due && !holds_only(servers, &run.data.key_prefix)? {
        printer::error_line(
            "NOTE: nothing is compacted, because the store may hold other keys; --compact-every would discard their history",
        );
        return Ok(None);
    }
    Ok(run.compact_every.or(Some(options::COMPACTION_INTERVAL)))
}

/// Compacts periodically as the API server does: puts a marker key if its version is unchanged, then compacts to the revision of the previous round.
fn compact_repeatedly(
    run: &RunOptions,
    interval: Duration,
    servers: &Servers,
    is_over: &AtomicBool,
) -> BenchResult<()> {
    let interval = nanos(interval);
    let key = format!("{}compact_rev_key", run.data.key_prefix).into_bytes();
    let mut client = servers.client()?;
    let marker = requests::Range {
        key: &key,
        ..requests::Range::default()
    };
    let stored = client.call(Method::Range, |out| marker.write(out))?;
    let mut version = responses::range_keys(&stored)
        .next()
        .map_or(0, |found| found.version);
    let (mut next, mut previous) = (now(), 0);
    while sleep_until(next, is_over) {
        let response = client.call(Method::Txn, |out| {
            requests::Txn(out)
                .if_version(&key, version)
                .then_put(&key, previous.to_string().as_bytes(), 0)
                .else_range(&marker);
        })?;
        if !responses::txn_succeeded(&response) {
            let text = "another client has written compact_rev_key";
            return Err(BenchError::Violation(text.into()));
        }
        version += 1;
        if previous > 0 {
            client.call(Method::Compact, |out| {
                requests::compact(out, previous, run.compact_physical)
            })?;
        }
        (next, previous) = (next + interval, responses::revision(&response));
    }
    Ok(())
}

fn median_anonymous_bytes(servers: &Servers, is_over: &AtomicBool) -> u64 {
    let mut samples = Vec::new();
    while sleep_until(now() + 4 * nanos(POLL_INTERVAL), is_over) {
        samples.push(Usage::read(servers).anonymous_bytes);
    }
    samples.sort_unstable();
    samples.get(samples.len() / 2).copied().unwrap_or(0)
}
