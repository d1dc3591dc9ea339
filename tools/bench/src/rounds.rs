//! Measures two servers in alternating rounds.

use crate::error::BenchResult;
use crate::figures::{Measure, figures_of};
use crate::report::printer;
use crate::result::Comparison;
use crate::run::Outcome;
use crate::summary::Case;
use crate::threads::ThreadCosts;

/// Calls `run` with 0 and with 1 in each round. An error is returned only if no round has completed.
pub(crate) fn run_rounds(
    count: usize,
    names: [&str; 2],
    run: impl Fn(usize) -> BenchResult<Outcome>,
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
            Ok((a, b)) => {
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
                thread_costs = b.thread_costs;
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
