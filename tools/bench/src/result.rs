//! The results of runs, as they are written to JSON.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use super::clock::micros;
use super::environment::Environment;

/// Version of this format.
pub(crate) const FORMAT: u32 = 1;

/// The name of the counter for the open-loop requests that the latencies omit.
pub const UNANSWERED: &str = "requests that were due but had no response when the run ended";

/// The error of a request that the generator gave up on.
pub(crate) const TIMED_OUT: &str = "no response within --timeout";

/// The error of watchers that still lack events when they give up.
pub(crate) const MISSING_EVENTS: &str = "watch events of acknowledged writes did not arrive";

/// The name of the operation that measures the watchers' events.
pub(crate) const WATCH_EVENT: &str = "watch event";

/// A rate counts as sustained if the run achieves this share of it.
pub(crate) const MIN_ACHIEVED_SHARE: f64 = 0.98;
/// A worker counts as saturated if it spends more than this share of its time on a CPU.
pub(crate) const SATURATED_CPU_SHARE: f64 = 0.9;
/// A worker's measurements count as distorted if it spends more than this share of its time waiting for a CPU.
pub(crate) const STARVED_WAIT_SHARE: f64 = 0.2;

/// Whether an operation counts as a request. Events result from other requests, and connecting is part of the first request.
pub(crate) fn is_request(workload: &str, operation: &str) -> bool {
    !matches!(
        (workload, operation),
        (_, WATCH_EVENT) | ("lease-storm", "expiry") | ("conn-storm", "connect")
    )
}

/// The result of one run.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RunResult {
    /// [`FORMAT`].
    pub format: u32,
    /// Name of the workload.
    pub workload: String,
    /// The command line.
    pub arguments: Vec<String>,
    /// Start of the run, in seconds since the Unix epoch.
    pub started: u64,
    /// Endpoints, as host:port.
    pub endpoints: Vec<String>,
    /// The version that each endpoint reported.
    pub server_versions: Vec<String>,
    /// Connections, clients and threads.
    pub shape: Shape,
    /// The target of an open loop, in requests per second.
    pub target_rate: Option<f64>,
    /// The smallest and the largest size of the generated values.
    pub value_bytes: Option<(usize, usize)>,
    /// Length of the measurement period in seconds.
    pub seconds: f64,
    /// Why the run ended early, if it did.
    pub ended_early: Option<String>,
    /// The results of each operation.
    pub operations: Vec<OperationResult>,
    /// CPU usage of the load generator.
    pub generator: GeneratorCost,
    /// Resource usage of the local server processes.
    pub servers: Vec<ServerCost>,
    /// Bytes that the disks of those processes wrote, if they can be attributed to them.
    pub disk_written_bytes: Option<u64>,
    /// Error counts by message. They include failures during the warm-up, failed compactions and canceled watchers.
    pub errors: BTreeMap<String, u64>,
    /// Workload-specific counters.
    pub counters: BTreeMap<String, u64>,
    /// Longest time without any completion on one worker, in milliseconds.
    pub longest_stall_ms: f64,
    /// How late requests were sent in an open loop: median and 99th percentile in microseconds.
    pub lateness_us: Option<(f64, f64)>,
    /// Server metrics that changed, and those with the server's version, per endpoint.
    pub metrics: Vec<BTreeMap<String, MetricChange>>,
    /// The host.
    pub environment: Environment,
}

/// Runs of one workload at several rates.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Campaign {
    /// The p99 latency limit of a search, in microseconds.
    pub limit_p99_us: Option<f64>,
    /// The highest rate found within the limit, per second.
    pub highest_rate: Option<f64>,
    /// Why the series ended early, if it did.
    pub ended_early: Option<String>,
    /// Each run with its target rate.
    pub runs: Vec<(f64, RunResult)>,
}

/// The figures of a comparison.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Comparison {
    /// Name of the workload.
    pub workload: String,
    /// Results of A and B, a pair per round.
    pub rounds: Vec<(RunResult, RunResult)>,
    /// The compared figures, computed from the complete rounds.
    pub figures: Vec<Figure>,
    /// Why the comparison ended early, if it did.
    pub ended_early: Option<String>,
}

impl Comparison {
    /// One line for each run whose round is not counted.
    pub(crate) fn failed_rounds(&self, names: [&str; 2]) -> Vec<String> {
        let mut lines = Vec::new();
        for (round, (a, b)) in (1..).zip(&self.rounds) {
            for (name, result) in names.into_iter().zip([a, b]) {
                lines.extend(
                    result
                        .failure()
                        .map(|why| format!("round {round}, {name}: {why}")),
                );
            }
        }
        lines
    }
}

/// The rounds in which neither run failed, each with its number.
pub(crate) fn counted_rounds(
    rounds: &[(RunResult, RunResult)],
) -> impl Iterator<Item = (u32, &(RunResult, RunResult))> {
    (1..)
        .zip(rounds)
        .filter(|(_, (a, b))| a.failure().is_none() && b.failure().is_none())
}

/// One figure of both servers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Figure {
    /// Name, including the unit.
    pub name: String,
    /// Median of A over the rounds.
    pub a: f64,
    /// Median of B over the rounds.
    pub b: f64,
    /// Median, minimum and maximum of the per-round ratios of B to A.
    pub ratio: (f64, f64, f64),
}

/// Connections, clients and threads of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Shape {
    /// Number of connections.
    pub conns: usize,
    /// Number of logical clients.
    pub clients: usize,
    /// Number of worker threads.
    pub threads: usize,
}

/// One operation's figures.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OperationResult {
    /// Name of the operation.
    pub name: String,
    /// Number of completed requests.
    pub count: u64,
    /// Completions per second.
    pub rate: f64,
    /// Number of failed requests.
    pub failures: u64,
    /// Longest time without a completion on one worker, in milliseconds.
    #[serde(default)]
    pub longest_silence_ms: f64,
    /// Latency in microseconds.
    pub latency_us: Latency,
    /// Points of the percentile curve: percentile (0 to 100) and microseconds.
    pub curve: Vec<(f64, f64)>,
    /// The time series.
    pub series: Vec<Point>,
}

/// Latency in microseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Latency {
    /// Mean.
    pub mean: f64,
    /// Minimum.
    pub min: f64,
    /// Median.
    pub p50: f64,
    /// 90th percentile.
    pub p90: f64,
    /// 99th percentile.
    pub p99: f64,
    /// 99.9th percentile.
    pub p999: f64,
    /// 99.99th percentile.
    pub p9999: f64,
    /// Maximum.
    pub max: f64,
}

impl Latency {
    /// Summarizes a histogram of nanoseconds.
    #[must_use]
    pub fn of(histogram: &Histogram<u64>) -> Self {
        if histogram.is_empty() {
            return Self::default();
        }
        let at = |quantile| micros(histogram.value_at_quantile(quantile));
        Self {
            mean: histogram.mean() / 1e3,
            min: micros(histogram.min()),
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p999: at(0.999),
            p9999: at(0.9999),
            max: micros(histogram.max()),
        }
    }
}

/// The percentile curve of a histogram.
#[must_use]
pub(crate) fn curve(histogram: &Histogram<u64>) -> Vec<(f64, f64)> {
    let mut points = Vec::new();
    if histogram.is_empty() {
        return points;
    }
    let mut missing = 1.0f64;
    while missing * histogram.len() as f64 >= 0.5 && missing > 1e-7 {
        for step in 0..8 {
            // Emit eight points for each halving of the distance to the 100th percentile.
            let above = missing * (1.0 - f64::from(step) / 16.0);
            let quantile = 1.0 - above;
            points.push((
                quantile * 100.0,
                micros(histogram.value_at_quantile(quantile)),
            ));
        }
        missing /= 2.0;
    }
    points.push((100.0, micros(histogram.max())));
    points
}

/// An interval of the time series.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Point {
    /// Start, in seconds since measuring began.
    pub second: f64,
    /// Completions per second.
    pub rate: f64,
    /// Median in microseconds.
    pub p50: f64,
    /// 99th percentile in microseconds.
    pub p99: f64,
    /// 99.9th percentile in microseconds.
    pub p999: f64,
    /// Maximum in microseconds.
    pub max: f64,
    /// Number of failed requests.
    pub failures: u64,
}

/// CPU usage of the load generator.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct GeneratorCost {
    /// CPU time during the measurement period, in seconds.
    pub cpu_seconds: f64,
    /// CPU time per completed request, in microseconds.
    pub cpu_us_per_request: f64,
    /// Share of the busiest worker's time on a CPU, 0 to 1.
    pub busiest: f64,
    /// Share of that worker's time spent waiting for a CPU, 0 to 1.
    pub waiting: f64,
    /// A warning, set if the load generator or the host was the bottleneck instead of the server.
    pub was_the_limit: Option<String>,
}

/// Resource usage of a server process during the measurement period.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ServerCost {
    /// Process ID.
    pub pid: u32,
    /// Command name.
    pub command: String,
    /// Whether the process exited during the measurement. The figures then cover only the time until its exit.
    #[serde(default)]
    pub ended: bool,
    /// CPU time in seconds.
    pub cpu_seconds: f64,
    /// CPU time per completed request, in microseconds; 0 if nothing completed or the process exited.
    pub cpu_us_per_request: f64,
    /// Resident set at the end, in bytes.
    pub rss_bytes: u64,
    /// Largest resident set seen, in bytes.
    pub rss_peak_bytes: u64,
    /// The kernel's count of the bytes that the process has dirtied. It includes whole folios, so the disk may write far less.
    #[serde(alias = "written_bytes")]
    pub dirtied_bytes: u64,
    /// Bytes read from storage.
    pub read_bytes: u64,
}

/// A metric before and after the run.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct MetricChange {
    /// Value before the run.
    pub before: f64,
    /// Value after the run.
    pub after: f64,
}

impl RunResult {
    /// The result of a server that could not complete the same run, for the reason `why`.
    pub(crate) fn failed_twin(&self, why: String) -> Self {
        Self {
            format: FORMAT,
            workload: self.workload.clone(),
            started: self.started,
            shape: self.shape,
            target_rate: self.target_rate,
            value_bytes: self.value_bytes,
            ended_early: Some(why),
            environment: self.environment.clone(),
            ..Self::default()
        }
    }

    /// Why this run is not a valid measurement, if it is not. A server rejects requests faster than it serves them.
    pub(crate) fn failure(&self) -> Option<String> {
        if self.ended_early.is_some() {
            return self.ended_early.clone();
        }
        if self.errors.is_empty() {
            // These are the slowest requests, so a server that hangs would have the better percentiles.
            if let Some(count) = self.counters.get(UNANSWERED) {
                return Some(format!("{count} {UNANSWERED}"));
            }
            // No request fails if the server hangs for less than the request timeout, which is longer than a default run.
            let is_empty = self.total_rate() == 0.0;
            return is_empty.then(|| "no request completed during the measurement".to_owned());
        }
        let errors = self.errors.iter();
        Some(Vec::from_iter(errors.map(|(text, count)| format!("{count} x {text}"))).join("; "))
    }

    /// Whether an open loop achieved its target `rate` without failures.
    #[must_use]
    pub fn holds(&self, rate: f64) -> bool {
        self.failure().is_none() && self.request_rate() >= rate * MIN_ACHIEVED_SHARE
    }

    /// Whether the clients waited for each response, rather than following a schedule.
    pub(crate) fn is_closed_loop(&self) -> bool {
        self.lateness_us.is_none() && self.workload != "replay"
    }

    pub(crate) fn requests(&self) -> impl Iterator<Item = &OperationResult> {
        self.operations
            .iter()
            .filter(|operation| is_request(&self.workload, &operation.name))
    }

    pub(crate) fn request_rate(&self) -> f64 {
        self.requests().map(|operation| operation.rate).sum()
    }

    /// The acquisitions of `lock` or `election`.
    pub(crate) fn acquisitions(&self) -> Option<&OperationResult> {
        self.operations.iter().find(|operation| {
            matches!(
                (&*self.workload, &*operation.name),
                ("lock", "lock") | ("election", "campaign")
            )
        })
    }

    /// The operations with fewer than ten samples beyond their p99, for which one pause of the host decides the winner.
    pub(crate) fn small_samples(&self) -> impl Iterator<Item = &str> {
        // These are rare however long the run is.
        let is_auxiliary = |name: &&str| {
            matches!(
                (&*self.workload, *name),
                ("lock" | "election", "lease grant") | ("replay", "compaction")
            )
        };
        self.operations
            .iter()
            .filter(|operation| (1..1000).contains(&operation.count))
            .map(|operation| operation.name.as_str())
            .filter(move |name| !is_auxiliary(name))
    }

    /// Names the divisor of the CPU time, which [`Plan::cost_per`](crate::plan::Plan::cost_per) selects.
    pub(crate) fn cost_unit(&self) -> &'static str {
        match self.workload.as_str() {
            "watch" => "event",
            "lock" | "election" => "acquisition",
            "replay" => "write",
            _ => "request",
        }
    }

    /// The products and versions of the endpoints. A Status response has only the version of the API.
    pub(crate) fn server_name(&self) -> String {
        let mut names = Vec::new();
        for (index, version) in self.server_versions.iter().enumerate() {
            let metrics = self.metrics.get(index).into_iter().flat_map(BTreeMap::keys);
            let name = crate::metrics::server_name(metrics.map(String::as_str));
            names.push(name.unwrap_or_else(|| format!("API {version}")));
        }

        names.sort();
        names.dedup();
        reeve_client::escape_controls(&names.join(", "))
    }

    /// Completions of all operations per second, including watch events.
    #[must_use]
    pub fn total_rate(&self) -> f64 {
        self.operations.iter().map(|operation| operation.rate).sum()
    }

    /// Formats the longest gap between responses, overall and, if there are several operations, for each one.
    #[must_use]
    pub(crate) fn longest_response_gaps(&self) -> String {
        let completed_operations = self.operations.iter().filter(|one| one.count > 0);
        let gaps: Vec<String> = completed_operations
            .map(|one| format!("{} {:.1} ms", one.name, one.longest_silence_ms))
            .collect();
        match gaps.len() {
            0 | 1 => format!("{:.1} ms", self.longest_stall_ms),
            _ => format!("{:.1} ms ({})", self.longest_stall_ms, gaps.join(", ")),
        }
    }

    /// CPU of all local servers per completion, in microseconds, if any server is local.
    #[must_use]
    pub fn server_cpu_us(&self) -> Option<f64> {
        let sum = self
            .servers
            .iter()
            .map(|server| server.cpu_us_per_request)
            .sum();
        let is_measured =
            !self.servers.is_empty() && self.servers.iter().all(|server| !server.ended);
        is_measured.then_some(sum)
    }
}
