//! Summarizes the rounds of a comparison.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::error::BenchError;
use crate::figures::{Compared, Measure, median};
use crate::result::{
    Comparison, Latency, MIN_ACHIEVED_SHARE, RunResult, SATURATED_CPU_SHARE, STARVED_WAIT_SHARE,
    counted_rounds,
};
use crate::threads::ThreadCosts;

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

/// Whether a closed loop had enough clients to reach a server's limit.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Limit {
    /// More clients did not raise the rate.
    Found,
    /// The workload or its flags fix the number of clients.
    NotSought,
    /// The largest trial still raised the rate.
    StillRising,
    TrialFailed,
}

/// What a case sets out to find.
#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Goal {
    /// The servers' figures under one given load.
    #[default]
    GivenLoad,
    /// Each server's highest rate in a closed loop.
    Limits([Limit; 2]),
    /// Each server's highest rate within a latency.
    HighestRate { limit_p99_us: f64 },
}

/// What a failure of the first server means for a comparison.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum FirstServer {
    /// The comparison is incomplete, as in `compare`.
    #[default]
    MustSucceed,
    /// It is a result, as etcd's is in `versus`.
    MayFail,
}

/// One workload at one rate, on both servers.
#[derive(Default, Serialize)]
pub(crate) struct Case {
    pub(crate) name: String,
    pub(crate) command: String,
    /// The target of an open loop, per second.
    pub(crate) rate: Option<f64>,
    pub(crate) goal: Goal,
    pub(crate) summary: [Summary; 2],
    /// The medians of the counted rounds' ratios of the second server to the first. [`Case::ratio`] omits the meaningless ones.
    #[serde(skip)]
    pub(crate) ratios: Summary,
    #[serde(skip)]
    pub(crate) first: FirstServer,
    #[serde(skip)]
    pub(crate) details: Vec<Compared>,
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
        first: FirstServer,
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
            Measure::SUMMARY
                .into_iter()
                .filter_map(|measure| median_of(side, measure))
                .collect()
        };

        let ratio_of = |measure: Measure| {
            let ratios = counted_rounds(&comparison.rounds).filter_map(|(round, (a, b))| {
                let requests =
                    |side: usize| latencies.get(round as usize - 1).map(|pair| pair[side]);
                Some(measure.of(b, requests(1))? / measure.of(a, requests(0))?)
            });
            Some((measure, median(ratios.collect())?))
        };

        Self {
            ratios: Measure::SUMMARY.into_iter().filter_map(ratio_of).collect(),
            first,
            name: comparison.workload.clone(),
            summary: [0, 1].map(summary),
            details: Compared::all(&comparison.rounds),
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

    pub(crate) fn counted_rounds(&self) -> usize {
        let comparison = self.comparison.as_ref();
        comparison.map_or(0, |all| counted_rounds(&all.rounds).count())
    }

    /// Whether a ratio of `measure` is meaningful: a round must count, and latencies must come from the same load. Those of a
    /// server that fell behind only measure its backlog, which grows with the duration.
    pub(crate) fn has_ratio(&self, measure: Measure) -> bool {
        let is_same_load = !matches!(self.goal, Goal::HighestRate { .. })
            && self
                .runs(0)
                .zip(self.runs(1))
                .all(|(a, b)| a.shape.clients == b.shape.clients);
        let has_backlog = (0..2).any(|side| self.reaches_target(side) == Some(false));
        self.counted_rounds() > 0 && (!measure.is_latency() || (is_same_load && !has_backlog))
    }

    pub(crate) fn ratio(&self, measure: Measure) -> Option<f64> {
        self.ratios
            .get(&measure)
            .copied()
            .filter(|_| self.has_ratio(measure))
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
