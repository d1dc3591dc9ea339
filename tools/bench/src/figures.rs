//! The figures that a comparison takes from its runs. They stay numbers until a report formats them.

use serde::Serialize;

use crate::result::{Figure, Latency, OperationResult, RunResult, WATCH_EVENT, counted_rounds};
use crate::sessions::mix::SWAPS;

/// What a figure measures. Times are in microseconds. The percentiles of a whole run cover all requests together,
/// or the acquisitions of `lock` and `election`.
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
    /// The longest time without a response.
    Stall,
    GeneratorCpu,
}

impl Measure {
    /// The measures of a server's summary.
    pub(crate) const SUMMARY: [Self; 8] = [
        Self::Rate,
        Self::Swaps,
        Self::P50,
        Self::P99,
        Self::P999,
        Self::EventP99,
        Self::Cpu,
        Self::Memory,
    ];

    pub(crate) fn is_latency(self) -> bool {
        matches!(
            self,
            Self::P50 | Self::P99 | Self::P999 | Self::EventP99 | Self::Stall
        )
    }

    fn of_operation(self, operation: &OperationResult) -> Option<f64> {
        let value = match self {
            Self::Rate => operation.rate,
            Self::P50 => operation.latency_us.p50,
            Self::P99 => operation.latency_us.p99,
            Self::P999 => operation.latency_us.p999,
            _ => return None,
        };
        (operation.count > 0).then_some(value)
    }

    /// `requests` is the latency of all requests together.
    pub(crate) fn of(self, run: &RunResult, requests: Option<Latency>) -> Option<f64> {
        // A server that only fell behind has a true rate and cost, but its percentiles omit the slowest requests.
        let was_serving =
            run.ended_early.is_none() && run.errors.is_empty() && run.request_rate() > 0.0;
        if run.failure().is_some() && (self.is_latency() || !was_serving) {
            return None;
        }

        let requests = run.acquisitions().map(|one| one.latency_us).or(requests);
        let events = run.operations.iter().find(|one| one.name == WATCH_EVENT);
        let value = match self {
            Self::Rate => run.request_rate(),
            Self::Swaps => {
                // The counter includes the responses after the end of the run, which the rate does not.
                let total: u64 = run.requests().map(|one| one.count).sum();
                run.request_rate() * *run.counters.get(SWAPS)? as f64 / total.max(1) as f64
            }
            Self::P50 => requests?.p50,
            Self::P99 => requests?.p99,
            Self::P999 => requests?.p999,
            Self::EventP99 => events?.latency_us.p99,
            Self::Stall => run.longest_stall_ms * 1e3,
            Self::GeneratorCpu => run.generator.cpu_us_per_request,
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

/// One measure of both servers.
pub(crate) struct Compared {
    /// `None` for a figure of the whole run.
    pub(crate) operation: Option<String>,
    pub(crate) measure: Measure,
    /// The medians over the counted rounds.
    pub(crate) values: [f64; 2],
    /// The median, minimum and maximum of the rounds' ratios of the second server to the first.
    pub(crate) ratio: (f64, f64, f64),
}

impl Compared {
    /// Every figure of every operation, and then those of the whole run. There are none unless a round counts.
    pub(crate) fn all(rounds: &[(RunResult, RunResult)]) -> Vec<Self> {
        use Measure::{Cpu, GeneratorCpu, Memory, P50, P99, P999, Rate, Stall};
        let rounds = Vec::from_iter(counted_rounds(rounds).map(|(_, (a, b))| [a, b]));
        let operations = rounds.first().map_or(&[][..], |[a, _]| &a.operations);

        let mut figures = Vec::new();
        for (index, operation) in operations.iter().enumerate() {
            figures.extend([Rate, P50, P99, P999].into_iter().filter_map(|measure| {
                let value = |run: &RunResult| measure.of_operation(run.operations.get(index)?);
                Self::new(Some(&operation.name), measure, &rounds, value)
            }));
        }
        for measure in [Stall, Cpu, Memory, GeneratorCpu] {
            figures.extend(Self::new(None, measure, &rounds, |run| {
                measure.of(run, None)
            }));
        }
        figures
    }

    fn new(
        operation: Option<&str>,
        measure: Measure,
        rounds: &[[&RunResult; 2]],
        value: impl Fn(&RunResult) -> Option<f64>,
    ) -> Option<Self> {
        let pairs = Vec::from_iter(
            rounds
                .iter()
                .filter_map(|[a, b]| Some([value(a)?, value(b)?])),
        );
        let median_of = |side: usize| median(pairs.iter().map(|pair| pair[side]).collect());

        let ratios = Vec::from_iter(pairs.iter().filter(|[a, _]| *a > 0.0).map(|[a, b]| b / a));
        let min = ratios.iter().copied().fold(f64::INFINITY, f64::min);
        let max = ratios.iter().copied().fold(0.0, f64::max);

        Some(Self {
            operation: operation.map(str::to_owned),
            measure,
            values: [median_of(0)?, median_of(1)?],
            ratio: (median(ratios)?, min, max),
        })
    }

    /// The figure with its unit in its name. `cost_unit` is the divisor of the CPU time.
    pub(crate) fn named(&self, cost_unit: &str) -> Figure {
        let (name, divisor) = match self.measure {
            Measure::Rate | Measure::Swaps => ("per second".to_owned(), 1.0),
            Measure::P50 => ("p50 us".to_owned(), 1.0),
            Measure::P99 | Measure::EventP99 => ("p99 us".to_owned(), 1.0),
            Measure::P999 => ("p99.9 us".to_owned(), 1.0),
            Measure::Stall => ("longest time without a response ms".to_owned(), 1e3),
            Measure::Cpu => (format!("server CPU us per {cost_unit}"), 1.0),
            Measure::Memory => ("server RSS MB".to_owned(), 1e6),
            Measure::GeneratorCpu => (format!("generator CPU us per {cost_unit}"), 1.0),
        };
        let [a, b] = self.values.map(|value| value / divisor);
        Figure {
            name: match &self.operation {
                Some(operation) => format!("{operation} {name}"),
                None => name,
            },
            a,
            b,
            ratio: self.ratio,
        }
    }
}

/// Computes the compared figures. A round is ignored if either run had failures or ended early.
#[must_use]
pub fn figures_of(rounds: &[(RunResult, RunResult)]) -> Vec<Figure> {
    let figures = Compared::all(rounds);
    figures.iter().map(|one| one.named("request")).collect()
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
