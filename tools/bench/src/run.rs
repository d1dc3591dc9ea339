//! Executes a plan: connects the workers, starts them together, samples the server processes and collects the result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

use super::clock::{Nanos, SECOND, micros, nanos, now, unix_seconds};
use super::collector::Collector;
use super::compactions::{CompactionStats, compact_during};
use super::disks::DiskSample;
use super::environment::Environment;
use super::error::{BenchError, BenchResult};
use super::meter::{Report, Schedule};
use super::metrics;
use super::observed::{ObservedServers, per_request};
use super::options::RunOptions;
use super::plan::{Plan, WorkerContext, clients, share, warm_up};
use super::process::{ThreadUsage, own_cpu_seconds};
use super::report::live::LiveLine;
use super::result::{
    FORMAT, GeneratorCost, Latency, OperationResult, RunResult, SATURATED_CPU_SHARE,
    STARVED_WAIT_SHARE, Shape, curve, is_request,
};
use super::servers::Servers;
use super::threads::{ThreadCosts, ThreadSample, Work};
use super::worker::Worker;

/// Time between the moment every worker is ready and the start of the load.
const START_DELAY: Nanos = 5_000_000;
/// Time allowed for setup, such as creating watchers and leases, in addition to the dial timeout.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);
/// In an open loop, how long to wait after the end of the run for responses to requests that were due before the end.
const LATE_RESPONSE_TIMEOUT: Nanos = 10 * SECOND;
/// After a signal, how long to wait for each response that follows the run.
const STOPPED_TIMEOUT: Duration = Duration::from_secs(2);

/// A result and the totals it was computed from, which the histogram log needs.
#[derive(Serialize)]
pub(crate) struct Outcome {
    #[serde(flatten)]
    pub(crate) result: RunResult,
    #[serde(skip)]
    pub(crate) collector: Collector,
    pub(crate) thread_costs: ThreadCosts,
}

/// The state collected while the workers run.
struct Progress {
    collector: Collector,
    errors: BTreeMap<String, u64>,
    counters: BTreeMap<String, u64>,
    failures: Vec<String>,
    busiest: ThreadUsage,
    /// This process's CPU time at the start and at the end of the measurement.
    own_cpu_before: Option<f64>,
    own_cpu_after: Option<f64>,
    servers: ObservedServers,
    processes: Vec<(u32, String)>,
    /// The servers' threads at the start and at the end of the measurement.
    threads: Vec<ThreadSample>,
    disks_before: Option<DiskSample>,
    disk_written_bytes: Option<u64>,
    ended_at: Nanos,
    leases: Vec<i64>,
}

fn shape(plan: &Plan, run: &RunOptions) -> Shape {
    Shape {
        conns: plan.groups.iter().map(|group| group.links).sum(),
        clients: clients(run),
        threads: plan.groups.iter().map(|group| group.threads).sum(),
    }
}

/// Median and 99th percentile, in microseconds.
fn lateness(late: &Histogram<u64>) -> (f64, f64) {
    let at = |quantile| micros(late.value_at_quantile(quantile));
    (at(0.5), at(0.99))
}

/// Runs `plan` and collects its result. Setting `stop` ends the run early, with a partial result.
///
/// # Errors
/// [`BenchError`] if the run could not start.
pub(crate) fn run(
    plan: &Plan,
    run: &RunOptions,
    servers: &Servers,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Outcome> {
    let environment = Environment::read(run.output.probe_dir.as_deref())?;
    let metrics_before = servers.scrape(metrics::REQUEST_TIMEOUT);
    let started = unix_seconds();
    let pool = WorkerPool::connect(plan, servers, stop)?;

    let (schedule, mut progress) = Progress::scheduled(plan, run, servers);
    pool.start(&mut progress, schedule);
    let mut live = LiveLine::new(&plan.name, run.output.quiet);
    let compacted = compact_during(servers, run, || {
        pool.supervise(&mut progress, schedule, &mut live);
    });
    progress.record_compactions(compacted);
    live.finish();
    servers.revoke(&progress.leases, clean_up_timeout(run.timeout, stop));

    let measured = progress
        .ended_at
        .min(schedule.end)
        .saturating_sub(schedule.measure);
    progress.collector.finish(measured);
    let metrics_after = servers.scrape(clean_up_timeout(metrics::REQUEST_TIMEOUT, stop));
    let metrics = metrics_before
        .iter()
        .zip(&metrics_after)
        .map(|(before, after)| metrics::changes(before, after))
        .collect();

    let interrupted = stop
        .load(Ordering::Relaxed)
        .then(|| "interrupted".to_owned());
    let ended_early = interrupted.or_else(|| progress.failures.first().cloned());
    let seconds = measured as f64 / SECOND as f64;
    let operations = operations(plan, &progress.collector, seconds);
    let completed = progress.completed(plan);
    let endpoints = servers.target.endpoints.iter();

    let result = RunResult {
        format: FORMAT,
        workload: plan.name.clone(),
        arguments: redacted_arguments(std::env::args().skip(1)),
        started,
        endpoints: endpoints.map(|end| end.authority.clone()).collect(),
        server_versions: servers.versions.clone(),
        shape: shape(plan, run),
        target_rate: run.rate.0.first().copied(),
        value_bytes: plan.groups.iter().find_map(|group| group.value_bytes),
        seconds,
        ended_early,
        generator: progress.generator_cost(completed),
        servers: progress.servers.costs(completed),
        disk_written_bytes: progress.disk_written_bytes,
        operations,
        longest_stall_ms: micros(progress.collector.stall) / 1e3,
        lateness_us: progress.collector.lateness.as_ref().map(lateness),
        errors: progress.errors,
        counters: progress.counters,
        metrics,
        environment,
    };

    let thread_costs = match &progress.threads[..] {
        [before, after] => after
            .since(before, completed, counted_work(plan, &result))
            .per(result.cost_unit()),
        _ => ThreadCosts::default(),
    };
    Ok(Outcome {
        result,
        collector: progress.collector,
        thread_costs,
    })
}

/// The timeout of a request that follows the run. An interrupted run still cleans up, unless the server hangs.
fn clean_up_timeout(timeout: Duration, stop: &AtomicBool) -> Duration {
    if stop.load(Ordering::Relaxed) {
        timeout.min(STOPPED_TIMEOUT)
    } else {
        timeout
    }
}

fn counted_work(plan: &Plan, result: &RunResult) -> Work {
    const WRITES: [&str; 4] = ["put", "delete", "txn-put", "write"];
    const QUEUED_WRITES: &str = "reeve_write_queue_duration_seconds_count";
    let counted = match plan.cost_per {
        Some(operation) => &plan.operations[operation..=operation],
        None => &plan.operations[..],
    };
    let mut changed = result.metrics.iter();
    if counted.iter().all(|name| WRITES.contains(&name.as_str())) {
        Work::Writes
    } else if changed.any(|metrics| metrics.contains_key(QUEUED_WRITES)) {
        Work::Mixed
    } else {
        Work::Reads
    }
}

/// The command line for the results, with the password redacted.
fn redacted_arguments(arguments: impl Iterator<Item = String>) -> Vec<String> {
    let hide = |user: &str| match user.split_once(':') {
        Some((name, _)) => format!("{name}:..."),
        None => user.to_owned(),
    };
    let mut is_user = false;
    let displayed = arguments.map(|word| {
        let joined = word.strip_prefix("--user=").map(hide);
        let follows_user_flag = std::mem::replace(&mut is_user, word == "--user");
        match joined {
            Some(user) => format!("--user={user}"),
            None if follows_user_flag => hide(&word),
            None => word,
        }
    });
    displayed.collect()
}

fn schedule(run: &RunOptions) -> Schedule {
    let start = now() + START_DELAY;
    let measure = start + nanos(warm_up(run));
    let end = match run.total {
        Some(_) => Nanos::MAX,
        None => measure + nanos(run.duration),
    };
    // The last requests of a closed loop either complete or time out, so none escapes the results.
    let accept_until = if run.rate.0.is_empty() {
        Nanos::MAX
    } else {
        end.saturating_add(LATE_RESPONSE_TIMEOUT)
    };
    let is_long_run = run.duration > Duration::from_secs(120);
    Schedule {
        start,
        measure,
        end,
        accept_until,
        interval: if is_long_run { SECOND } else { SECOND / 10 },
    }
}

fn operations(plan: &Plan, collector: &Collector, seconds: f64) -> Vec<OperationResult> {
    let named_totals = plan.operations.iter().zip(&collector.totals);
    named_totals
        .map(|(name, totals)| OperationResult {
            name: name.clone(),
            count: totals.latencies.len(),
            rate: if seconds > 0.0 {
                totals.in_time as f64 / seconds
            } else {
                0.0
            },
            failures: totals.failures,
            longest_silence_ms: micros(totals.silence) / 1e3,
            latency_us: Latency::of(&totals.latencies),
            curve: curve(&totals.latencies),
            series: totals.series.clone(),
        })
        .collect()
}

impl Progress {
    /// Schedules the run to start in a moment.
    fn scheduled(plan: &Plan, run: &RunOptions, servers: &Servers) -> (Schedule, Self) {
        // Without a warm-up, this slow sample would delay the first requests if it followed the schedule.
        let disks = warm_up(run)
            .is_zero()
            .then(|| DiskSample::read(&servers.processes));
        let schedule = schedule(run);

        let keep_log = run.output.hdr_log.is_some();
        let mut collector = Collector::new(plan.operations.len(), schedule.interval, keep_log);
        collector
            .requests
            .retain(|index| is_request(&plan.name, &plan.operations[*index]));

        let progress = Self {
            collector,
            errors: BTreeMap::new(),
            counters: BTreeMap::new(),
            failures: Vec::new(),
            busiest: ThreadUsage::default(),
            own_cpu_before: None,
            own_cpu_after: None,
            servers: ObservedServers::new(&servers.processes),
            processes: servers.processes.clone(),
            threads: Vec::new(),
            disks_before: disks.flatten(),
            disk_written_bytes: None,
            ended_at: 0,
            leases: Vec::new(),
        };
        (schedule, progress)
    }

    fn handle_report(&mut self, report: Report) -> bool {
        match report {
            Report::Interval(interval) => {
                self.collector.add(interval);
                false
            }
            Report::Finished { finish, usage } => {
                self.failures.extend(finish.failure);
                self.leases.extend(finish.leases);
                for (text, count) in finish.errors {
                    *self.errors.entry(text).or_default() += count;
                }
                for (name, count) in finish.counters {
                    *self.counters.entry(name).or_default() += count;
                }
                if usage.busy > self.busiest.busy {
                    self.busiest = usage;
                }
                true
            }
        }
    }

    fn record_compactions(&mut self, compacted: CompactionStats) {
        let CompactionStats { done, failures } = compacted;
        let failed = failures.len() as u64;
        let counts = [("compactions", done), ("compactions that failed", failed)];
        for (name, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
            self.counters.insert(name.to_owned(), count);
        }
        for text in failures {
            *self.errors.entry(text).or_default() += 1;
        }
    }

    /// Begins the measurement period. Later calls have no effect.
    fn begin(&mut self) {
        if self.own_cpu_before.is_none() {
            self.own_cpu_before = Some(own_cpu_seconds());
            self.threads.push(ThreadSample::read(&self.processes));
            self.servers.sample();
            if self.disks_before.is_none() {
                self.disks_before = DiskSample::read(&self.processes);
            }
        }
    }

    /// Ends the measurement period. Later calls have no effect.
    fn end(&mut self, at: Nanos) {
        if self.own_cpu_after.is_none() {
            self.own_cpu_after = Some(own_cpu_seconds());
            self.servers.sample();
            self.threads.push(ThreadSample::read(&self.processes));
            self.disk_written_bytes = self
                .disks_before
                .as_ref()
                .and_then(|before| DiskSample::read(&self.processes)?.written_since(before));
            self.ended_at = at;
        }
    }

    /// The divisor of CPU time per request. CPU time is measured only until the end of the run, so later responses do not count.
    fn completed(&self, plan: &Plan) -> u64 {
        let totals = &self.collector.totals;
        match plan.cost_per {
            Some(operation) => totals[operation].in_time,
            None => self
                .collector
                .request_totals()
                .map(|totals| totals.in_time)
                .sum(),
        }
    }

    fn generator_cost(&self, completed: u64) -> GeneratorCost {
        let cpu_seconds = match (self.own_cpu_before, self.own_cpu_after) {
            (Some(before), Some(after)) => after - before,
            _ => 0.0,
        };
        let ThreadUsage { busy, waiting } = self.busiest;
        let bottleneck_warning = if busy > SATURATED_CPU_SHARE {
            Some(format!(
                "the load generator was the bottleneck: one of its threads was on a CPU {:.0} % \
                 of the time; increase --threads or add a client machine",
                busy * 100.0
            ))
        } else if waiting > STARVED_WAIT_SHARE {
            Some(format!(
                "the host was the bottleneck: the generator waited for a CPU {:.0} % of the time, and \
                 latencies include that wait; trust CPU per request rather than rate",
                waiting * 100.0
            ))
        } else {
            None
        };
        GeneratorCost {
            cpu_seconds,
            cpu_us_per_request: per_request(cpu_seconds, completed),
            busiest: busy,
            waiting,
            was_the_limit: bottleneck_warning,
        }
    }
}

/// The workers of a run, connected and waiting for the start.
struct WorkerPool {
    handles: Vec<JoinHandle<()>>,
    starts: Vec<Sender<Schedule>>,
    reports: Receiver<Report>,
    watcher_threads: usize,
    writers_done: Arc<AtomicBool>,
}

impl WorkerPool {
    /// Starts the threads, and waits until all have connected and set up.
    fn connect(plan: &Plan, servers: &Servers, stop: &Arc<AtomicBool>) -> BenchResult<Self> {
        let (report_sender, reports) = channel();
        let (ready_sender, ready) = channel::<BenchResult<()>>();
        let writers_done = Arc::new(AtomicBool::new(false));
        let mut pool = Self {
            handles: Vec::new(),
            starts: Vec::new(),
            reports,
            watcher_threads: 0,
            writers_done,
        };
        let deadline = now() + nanos(servers.target.dial_timeout + SETUP_TIMEOUT);
        let watcher_groups = plan.groups.iter().filter(|group| group.follower);
        pool.watcher_threads = watcher_groups.map(|group| group.threads).sum();
        for group in &plan.groups {
            let mut first = 0;
            for index in 0..group.threads {
                let connections = share(group.links, index, group.threads);
                let context = WorkerContext {
                    index,
                    threads: group.threads,
                    links: connections,
                    operations: plan.operations.len(),
                    stop: Arc::clone(stop),
                    writers_done: Arc::clone(&pool.writers_done),
                    sender: report_sender.clone(),
                };
                let driver = (group.make)(&context);
                let worker = Worker::new(servers.target.clone(), first, connections, driver)?;
                first += connections;
                let (start_sender, start) = channel();
                pool.starts.push(start_sender);
                pool.handles.push(spawn(
                    worker,
                    deadline,
                    context,
                    ready_sender.clone(),
                    start,
                ));
            }
        }
        drop(ready_sender);
        for _ in 0..pool.handles.len() {
            let setup_result = ready.recv().map_err(|_| {
                BenchError::Unreachable("a worker stopped before it was ready".into())
            })?;
            setup_result?;
        }
        Ok(pool)
    }

    fn start(&self, progress: &mut Progress, schedule: Schedule) {
        // Without a warm-up, every request is counted, so the first sample must precede them all.
        if schedule.measure == schedule.start {
            progress.begin();
        }
        for start in &self.starts {
            // A worker that has exited has already reported the reason.
            let _ = start.send(schedule);
        }
    }

    /// Collects the workers' reports until all have finished.
    fn supervise(self, progress: &mut Progress, schedule: Schedule, live: &mut LiveLine) {
        let workers = self.handles.len();
        let mut finished = 0;
        let mut next_sample = schedule.measure;
        while finished < workers {
            // The CPU samples must cover the same period as the counts.
            let boundary = [schedule.measure, schedule.end]
                .into_iter()
                .find_map(|at| at.checked_sub(now()));
            let wait = boundary.unwrap_or(Nanos::MAX).min(SECOND / 50);
            match self.reports.recv_timeout(Duration::from_nanos(wait)) {
                Ok(report) => finished += usize::from(progress.handle_report(report)),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            let at = now();
            let writers_done = finished >= workers - self.watcher_threads;
            if at >= schedule.measure {
                progress.begin();
            }
            if at >= schedule.end || writers_done {
                progress.end(at);
            }
            if at >= next_sample {
                next_sample = at + SECOND / 5;
                if progress.own_cpu_after.is_none() {
                    progress.servers.sample();
                }
                live.show(
                    &progress.collector.live_stats(),
                    at.saturating_sub(schedule.measure),
                );
            }
            self.writers_done.store(writers_done, Ordering::Relaxed);
        }
        for handle in self.handles {
            if handle.join().is_err() {
                progress.failures.push("a worker thread panicked".into());
            }
        }
        while let Ok(report) = self.reports.try_recv() {
            progress.handle_report(report);
        }
        progress.end(now());
    }
}

fn spawn(
    mut worker: Worker<Box<dyn super::worker::Driver>>,
    deadline: Nanos,
    context: WorkerContext,
    ready: Sender<BenchResult<()>>,
    start: Receiver<Schedule>,
) -> JoinHandle<()> {
    std::thread::spawn(move || {
        let stopped = || context.stop.load(Ordering::Relaxed);
        let setup_result = worker.prepare(deadline, &stopped);
        let usable = setup_result.is_ok();
        let _ = ready.send(setup_result);
        let Ok(schedule) = start.recv() else { return };
        if !usable {
            return;
        }
        let report = match worker.run(schedule) {
            Ok((finish, usage)) => Report::Finished { finish, usage },
            Err(error) => {
                let finish = super::worker::Finish {
                    failure: Some(error.to_string()),
                    ..Default::default()
                };
                Report::Finished {
                    finish,
                    usage: ThreadUsage::default(),
                }
            }
        };
        let _ = context.sender.send(report);
    })
}

#[cfg(test)]
mod tests {
    use super::redacted_arguments;

    #[test]
    fn passwords_are_not_shown() {
        let words = [
            "put",
            "--user",
            "root:a:b",
            "--user=me:secret",
            "--total",
            "5:6",
        ];
        let displayed = redacted_arguments(words.into_iter().map(str::to_owned));
        let wanted = [
            "put",
            "--user",
            "root:...",
            "--user=me:...",
            "--total",
            "5:6",
        ];
        assert_eq!(displayed, wanted);
    }
}
