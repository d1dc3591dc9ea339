//! Measures two servers in alternating rounds.

use crate::error::BenchResult;
use crate::figures::{Measure, figures_of};
use crate::report::printer;
use crate::result::{Comparison, Latency, RunResult};
use crate::run::Outcome;
use crate::summary::{Case, FirstServer};
use crate::threads::ThreadCosts;

/// Calls `run` with 0 and with 1 in each round. An error is returned only if no round has completed.
pub(crate) fn run_rounds(
    count: usize,
    names: [&str; 2],
    first: FirstServer,
    run: impl Fn(usize) -> BenchResult<Outcome>,
) -> BenchResult<Case> {
    let mut rounds = Vec::new();
    let mut latencies = Vec::new();
    let mut thread_costs = ThreadCosts::default();
    let mut ended_early = None;
    while rounds.len() < count && ended_early.is_none() {
        // Alternate the order so that drift in the host's performance favours neither server.
        let round = match run_round(&run, first, !rounds.len().is_multiple_of(2)) {
            Ok(round) => round,
            Err(error) if rounds.is_empty() => return Err(error),
            Err(error) => {
                ended_early = Some(error.to_string());
                break;
            }
        };

        let (a, b) = &round.results;
        let rates =
            [(names[0], a), (names[1], b)].map(|(name, run)| match Measure::Rate.of(run, None) {
                Some(rate) => format!("{name} {rate:.0}/s"),
                None => format!("{name} failed"),
            });
        printer::line(format!("round {}: {}", rounds.len() + 1, rates.join(", ")));

        let first_ended = a
            .ended_early
            .clone()
            .filter(|_| first == FirstServer::MustSucceed);
        ended_early = first_ended.or(b.ended_early.clone());
        latencies.push(round.latencies);
        rounds.push(round.results);
        thread_costs = round.thread_costs;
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
        ..Case::new(comparison, &latencies, names, first)
    })
}

struct Round {
    results: (RunResult, RunResult),
    /// Of all requests together.
    latencies: [Latency; 2],
    /// Of the second server.
    thread_costs: ThreadCosts,
}

fn run_round(
    run: impl Fn(usize) -> BenchResult<Outcome>,
    first: FirstServer,
    is_reversed: bool,
) -> BenchResult<Round> {
    let run_first = || match run(0) {
        Err(error) if first == FirstServer::MustSucceed => Err(error),
        outcome => Ok(outcome),
    };
    let (a, b) = if is_reversed {
        let b = run(1)?;
        (run_first()?, b)
    } else {
        (run_first()?, run(1)?)
    };

    let (a, latency_of_a) = match a {
        Ok(a) => (a.result, a.collector.request_latency()),
        Err(error) => (b.result.failed_twin(error.to_string()), Latency::default()),
    };
    Ok(Round {
        latencies: [latency_of_a, b.collector.request_latency()],
        results: (a, b.result),
        thread_costs: b.thread_costs,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collector::Collector;
    use crate::error::BenchError;

    #[test]
    fn a_first_server_that_may_fail_does_not_end_the_rounds() {
        let run = |side| match side {
            0 => Err(BenchError::Unreachable("gone".into())),
            _ => Ok(Outcome {
                result: RunResult::default(),
                collector: Collector::new(0, 1, false),
                thread_costs: ThreadCosts::default(),
            }),
        };
        assert!(run_rounds(3, ["A", "B"], FirstServer::MustSucceed, run).is_err());

        let case = run_rounds(3, ["A", "B"], FirstServer::MayFail, run).unwrap();
        assert_eq!(case.runs(1).count(), 3);
        assert_eq!(case.failures[0], "round 1, A: gone");
    }
}
