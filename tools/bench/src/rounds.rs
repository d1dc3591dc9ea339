//! Measures two servers in alternating rounds, and summarizes each.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::compare::{figures_of, median};
use crate::error::{BenchError, BenchResult};
use crate::report::printer;
use crate::result::{Comparison, Latency, RunResult, WATCH_EVENT, counted_rounds};
use crate::run::{Outcome, SATURATED_CPU_SHARE, STARVED_WAIT_SHARE};
use crate::threads::ThreadCosts;

/// A figure of the summary. The percentiles cover all requests together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) enum Measure {
    #[serde(rename = "requests_per_second")]
    Rate,
    #[serde(rename = "p50_us")]
    P50,
    #[serde(rename = "p99_us")]
    P99,
    #[serde(rename = "p999_us")]
    P999,
    #[serde(rename = "event_p99_us")]
    EventP99,
    #[serde(rename = "cpu_us")]
    Cpu,
    #[serde(rename = "rss_peak_bytes")]
    Memory,
}

impl Measure {
    pub(crate) const ALL: [Self; 7] = [
        Self::Rate,
        Self::P50,
        Self::P99,
        Self::P999,
        Self::EventP99,
        Self::Cpu,
        Self::Memory,
    ];

    fn of(self, run: &RunResult, requests: Option<Latency>) -> Option<f64> {
        // A server that only fell behind has a true rate and cost, but its percentiles omit the slowest requests.
        let was_serving =
            run.ended_early.is_none() && run.errors.is_empty() && run.request_rate() > 0.0;
        let is_latency = !matches!(self, Self::Rate | Self::Cpu | Self::Memory);
        if run.failure().is_some() && (is_latency || !was_serving) {
            return None;
        }

        let events = run.operations.iter().find(|one| one.name == WATCH_EVENT);
        let value = match self {
            Self::Rate => run.request_rate(),
            Self::P50 => requests?.p50,
            Self::P99 => requests?.p99,
            Self::P999 => requests?.p999,
            Self::EventP99 => events?.latency_us.p99,
            Self::Cpu => run.server_cpu_us()?,
            Self::Memory => run
                .servers
                .iter()
                .map(|one| one.rss_peak_bytes as f64)
                .sum(),
        };
        (value > 0.0).then_some(value)
    }
}

/// One server's medians over the rounds.
pub(crate) type Summary = BTreeMap<Measure, f64>;

/// A limit outside the server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Bottleneck {
    Generator,
    Host,
}

impl Bottleneck {
    pub(crate) fn of(run: &RunResult) -> Option<Self> {
        let generator = &run.generator;
        let servers: f64 = run.servers.iter().map(|server| server.cpu_seconds).sum();
        let available = run.seconds * run.environment.processors as f64;
        let is_host_busy = servers + generator.cpu_seconds > SATURATED_CPU_SHARE * available;
        if generator.busiest > SATURATED_CPU_SHARE {
            Some(Self::Generator)
        } else {
            (is_host_busy || generator.waiting > STARVED_WAIT_SHARE).then_some(Self::Host)
        }
    }

    /// `scope` is empty, or names the affected runs after a space.
    pub(crate) fn warning(self, scope: &str) -> String {
        let cause = match self {
            Self::Generator => "A thread of the load generator",
            Self::Host => "The host",
        };
        format!(
            "{cause} was the bottleneck{scope}; trust CPU time rather than rates and latencies."
        )
    }
}

/// One workload at one rate, on both servers.
#[derive(Default, Serialize)]
pub(crate) struct Case {
    pub(crate) name: String,
    pub(crate) command: String,
    /// The target of an open loop, per second.
    pub(crate) rate: Option<f64>,
    pub(crate) summary: [Summary; 2],
    /// `None` if the first round could not start.
    pub(crate) comparison: Option<Comparison>,
    /// The second server's threads in the last round.
    pub(crate) thread_costs: ThreadCosts,
    pub(crate) failures: Vec<String>,
}

impl Case {
    /// `latencies` has those of all requests, for each round.
    pub(crate) fn new(
        comparison: Comparison,
        latencies: &[[Latency; 2]],
        names: [&str; 2],
    ) -> Self {
        let mut failures = comparison.failed_rounds(names);
        if failures.is_empty() {
            failures.extend(comparison.ended_early.clone());
        }

        // At a load that only one server can take, no round counts, but that server keeps its figures.
        let has_pairs = counted_rounds(&comparison.rounds).next().is_some();
        let median_of = |side: usize, measure: Measure| {
            let rounds = comparison.rounds.iter().enumerate();
            let values = rounds.filter_map(|(round, (a, b))| {
                let counts = !has_pairs || a.failure().or(b.failure()).is_none();
                let requests = latencies.get(round).map(|pair| pair[side]);
                measure.of([a, b][side], requests).filter(|_| counts)
            });
            Some((measure, median(values.collect())?))
        };
        let summary = |side| {
            Measure::ALL
                .into_iter()
                .filter_map(|measure| median_of(side, measure))
                .collect()
        };

        Self {
            name: comparison.workload.clone(),
            summary: [0, 1].map(summary),
            comparison: Some(comparison),
            failures,
            ..Self::default()
        }
    }

    /// A case that could not start. The other cases keep their results.
    pub(crate) fn failed(error: BenchError) -> Self {
        Self {
            failures: vec![error.to_string()],
            ..Self::default()
        }
    }

    pub(crate) fn runs(&self, side: usize) -> impl Iterator<Item = &RunResult> {
        let rounds = self.comparison.iter().flat_map(|all| &all.rounds);
        rounds.map(move |(a, b)| [a, b][side])
    }

    /// A case that could not start is not the failure of a particular server.
    pub(crate) fn has_failed(&self, side: usize) -> bool {
        self.comparison.is_some() && self.summary[side].is_empty()
    }

    pub(crate) fn values(&self, measure: Measure) -> [Option<f64>; 2] {
        [0, 1].map(|side| self.summary[side].get(&measure).copied())
    }
}

/// Calls `run` with 0 and with 1 in each round. An error is returned only if no round has completed.
pub(crate) fn run_rounds(
    count: usize,
    names: [&str; 2],
    run: impl Fn(usize) -> BenchResult<(Outcome, ThreadCosts)>,
) -> BenchResult<Case> {
    let mut rounds = Vec::new();
    let mut latencies = Vec::new();
    let mut thread_costs = ThreadCosts::default();
    let mut ended_early = None;
    while rounds.len() < count && ended_early.is_none() {
        // Alternate the order so that drift in the host's performance favours neither server.
        let pair = if rounds.len().is_multiple_of(2) {
            run(0).and_then(|a| Ok((a, run(1)?)))
        } else {
            run(1).and_then(|b| Ok((run(0)?, b)))
        };

        match pair {
            Ok(((a, _), (b, threads))) => {
                let rates = [(names[0], &a.result), (names[1], &b.result)].map(|(name, run)| {
                    match Measure::Rate.of(run, None) {
                        Some(rate) => format!("{name} {rate:.0}/s"),
                        None => format!("{name} failed"),
                    }
                });
                printer::line(format!("round {}: {}", rounds.len() + 1, rates.join(", ")));
                ended_early = a
                    .result
                    .ended_early
                    .clone()
                    .or(b.result.ended_early.clone());
                latencies.push([&a, &b].map(|run| run.collector.request_latency()));
                rounds.push((a.result, b.result));
                thread_costs = threads;
            }
            Err(error) if rounds.is_empty() => return Err(error),
            Err(error) => ended_early = Some(error.to_string()),
        }
    }

    let workload = rounds.first().map(|(a, _)| a.workload.clone());
    let comparison = Comparison {
        workload: workload.unwrap_or_default(),
        figures: figures_of(&rounds),
        rounds,
        ended_early,
    };
    Ok(Case {
        thread_costs,
        ..Case::new(comparison, &latencies, names)
    })
}
