//! Summarizes the rounds of a comparison.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::error::BenchError;
use crate::result::{
    Comparison, Figure, Latency, MIN_ACHIEVED_SHARE, OperationResult, RunResult,
    SATURATED_CPU_SHARE, STARVED_WAIT_SHARE, WATCH_EVENT, counted_rounds,
};
use crate::sessions::mix::SWAPS;
use crate::threads::ThreadCosts;

/// A figure of the summary. The percentiles cover all requests together, or the acquisitions of `lock` and `election`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) enum Measure {
    #[serde(rename = "requests_per_second")]
    Rate,
    #[serde(rename = "successful_swaps_per_second")]
    Swaps,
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
    pub(crate) const ALL: [Self; 8] = [
        Self::Rate,
        Self::Swaps,
        Self::P50,
        Self::P99,
        Self::P999,
        Self::EventP99,
        Self::Cpu,
        Self::Memory,
    ];

    pub(crate) fn of(self, run: &RunResult, requests: Option<Latency>) -> Option<f64> {
        // A server that only fell behind has a true rate and cost, but its percentiles omit the slowest requests.
        let was_serving =
            run.ended_early.is_none() && run.errors.is_empty() && run.request_rate() > 0.0;
        let is_latency = !matches!(self, Self::Rate | Self::Swaps | Self::Cpu | Self::Memory);
        if run.failure().is_some() && (is_latency || !was_serving) {
            return None;
        }

        let requests = run.acquisitions().map(|one| one.latency_us).or(requests);
        let events = run.operations.iter().find(|one| one.name == WATCH_EVENT);
        let value = match self {
            Self::Rate => run.request_rate(),
            Self::Swaps => {
                // The counter includes the responses after the end of an open loop, which the rate does not.
                let total: u64 = run.requests().map(|one| one.count).sum();
                run.request_rate() * *run.counters.get(SWAPS)? as f64 / total.max(1) as f64
            }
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

/// Warns of the operations that have too few samples in any of `runs`. `scope` is as in [`Bottleneck::warning`].
pub(crate) fn small_samples_warning<'a>(
    runs: impl Iterator<Item = &'a RunResult>,
    scope: &str,
) -> Option<String> {
    let names = Vec::from_iter(BTreeSet::from_iter(runs.flat_map(RunResult::small_samples)));
    (!names.is_empty()).then(|| {
        let names = names.join(", ");
        format!("A run had fewer than 1,000 samples of {names}{scope}, which is too few to compare tail latencies; measure for longer.")
    })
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

    /// Whether a server achieved the target of an open loop; `None` without a target or without a rate.
    pub(crate) fn reaches_target(&self, side: usize) -> Option<bool> {
        Some(self.values(Measure::Rate)[side]? >= self.rate? * MIN_ACHIEVED_SHARE)
    }

    pub(crate) fn values(&self, measure: Measure) -> [Option<f64>; 2] {
        [0, 1].map(|side| self.summary[side].get(&measure).copied())
    }
}

/// Extracts one figure from a result, or `None` if the result lacks it.
type FigureExtractor = Box<dyn Fn(&RunResult) -> Option<f64>>;

/// Computes the compared figures. A round is ignored if either run had failures or ended early.
#[must_use]
pub fn figures_of(rounds: &[(RunResult, RunResult)]) -> Vec<Figure> {
    let rounds: &Vec<_> = &counted_rounds(rounds)
        .map(|(_, round)| round.clone())
        .collect();
    let Some((first, _)) = rounds.first() else {
        return Vec::new();
    };
    let mut extractors: Vec<(String, FigureExtractor)> = Vec::new();
    for (index, operation) in first.operations.iter().enumerate() {
        let mut add_figure = |what: &str, extract: fn(&OperationResult) -> f64| {
            let extract = move |result: &RunResult| {
                let operation = result.operations.get(index)?;
                (operation.count > 0).then(|| extract(operation))
            };
            extractors.push((format!("{} {what}", operation.name), Box::new(extract)));
        };
        add_figure("per second", |operation| operation.rate);
        add_figure("p50 us", |operation| operation.latency_us.p50);
        add_figure("p99 us", |operation| operation.latency_us.p99);
        add_figure("p99.9 us", |operation| operation.latency_us.p999);
    }
    // A request that is still in flight at the end of a closed loop is in no percentile, so only this shows a server that hangs.
    extractors.push((
        "longest time without a response ms".into(),
        Box::new(|result| Some(result.longest_stall_ms)),
    ));
    extractors.push((
        "server CPU us per request".into(),
        // The cost is 0 if no watch event arrived before the writers finished.
        Box::new(|result| result.server_cpu_us().filter(|cost| *cost > 0.0)),
    ));
    extractors.push((
        "server RSS MB".into(),
        Box::new(|result| {
            let sum: u64 = result
                .servers
                .iter()
                .map(|server| server.rss_peak_bytes)
                .sum();
            (sum > 0).then_some(sum as f64 / 1e6)
        }),
    ));
    extractors.push((
        "generator CPU us per request".into(),
        Box::new(|result| Some(result.generator.cpu_us_per_request)),
    ));
    extractors
        .into_iter()
        .filter_map(|(name, extract)| figure(name, &extract, rounds))
        .collect()
}

fn figure(
    name: String,
    extract: &FigureExtractor,
    rounds: &[(RunResult, RunResult)],
) -> Option<Figure> {
    let pairs: Vec<(f64, f64)> = rounds
        .iter()
        .filter_map(|(a, b)| Some((extract(a)?, extract(b)?)))
        .collect();
    let ratios: Vec<f64> = pairs
        .iter()
        .filter(|(a, _)| *a > 0.0)
        .map(|(a, b)| b / a)
        .collect();
    let min = ratios.iter().copied().fold(f64::INFINITY, f64::min);
    let max = ratios.iter().copied().fold(0.0, f64::max);
    Some(Figure {
        name,
        a: median(pairs.iter().map(|(a, _)| *a).collect())?,
        b: median(pairs.iter().map(|(_, b)| *b).collect())?,
        ratio: (median(ratios)?, min, max),
    })
}

/// The median, or `None` if `values` is empty.
#[must_use]
pub fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    let upper = *values.get(middle)?;
    if values.len() % 2 == 1 {
        return Some(upper);
    }
    values
        .get(middle.wrapping_sub(1))
        .map(|lower| lower.midpoint(upper))
}
