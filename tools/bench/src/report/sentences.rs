//! The first lines of a comparison: one sentence per server, which answers the question that the command asks.

use reeve_cli::counted;

use super::comparison::format_figure;
use super::number::number;
use super::table::latency;
use crate::figures::Measure;
use crate::summary::{Bottleneck, Case, Goal, Limit};

/// What follows the name of the server `side`. `None` for a closed loop with given clients in `compare` or in etcd's benchmarks.
pub(super) fn sentence(cases: &[Case], side: usize) -> Option<String> {
    let first = cases.first()?;
    match first.goal {
        Goal::GivenLoad => at_rates(cases, side),
        Goal::Limits(limits) => Some(at_limit(first, side, limits[side])),
        Goal::HighestRate { limit_p99_us } => Some(within_latency(first, side, limit_p99_us)),
    }
}

fn per_second(rate: f64) -> String {
    if rate.fract() == 0.0 && rate < 100.0 {
        format!("{rate}/s")
    } else {
        number(rate) + "/s"
    }
}

/// The latency and the CPU time, as far as they are known, after a colon.
fn cost(case: &Case, side: usize) -> String {
    let value = |measure| case.values(measure)[side];
    let percentiles = [("p50", Measure::P50), ("p99", Measure::P99)];
    let mut parts = Vec::from_iter(
        percentiles
            .into_iter()
            .filter_map(|(name, measure)| Some(format!("{name} {}", latency(value(measure)?)))),
    );

    if let Some((cpu, run)) = value(Measure::Cpu).zip(case.runs(side).next()) {
        let cpu = format_figure(Measure::Cpu, cpu);
        parts.push(format!("{cpu} of CPU per {}", run.cost_unit()));
    }

    if parts.is_empty() {
        String::new()
    } else {
        format!(": {}", parts.join(", "))
    }
}

fn is_generator_bound(case: &Case, side: usize) -> bool {
    case.runs(side)
        .any(|run| Bottleneck::of(run) == Some(Bottleneck::Generator))
}

/// Names the highest rate that every round held, and the lowest that some round did not.
fn at_rates(cases: &[Case], side: usize) -> Option<String> {
    let measured = cases.iter().filter(|case| case.comparison.is_some());
    let mut steps = Vec::from_iter(measured.filter_map(|case| Some((case.rate?, case))));
    steps.sort_by(|a, b| a.0.total_cmp(&b.0));
    let (held, missed): (Vec<_>, Vec<_>) = steps
        .into_iter()
        .partition(|(rate, case)| case.runs(side).all(|run| run.holds(*rate)));

    let held = held
        .last()
        .map(|(rate, case)| format!("held {}{}", per_second(*rate), cost(case, side)));
    let missed = missed.first().map(|(rate, case)| miss(case, side, *rate));
    match (held, missed) {
        (Some(held), Some(missed)) => Some(format!("{held}. It {missed}")),
        (held, missed) => held.or(missed),
    }
}

fn miss(case: &Case, side: usize, target: f64) -> String {
    let mut text = format!("did not hold {}", per_second(target));
    let rounds = case.runs(side).count();
    let misses = case.runs(side).filter(|run| !run.holds(target)).count();

    if misses < rounds {
        text += &format!(" in {misses} of {rounds} rounds");
    } else if let Some(rate) = case.values(Measure::Rate)[side] {
        text += &format!(" and served {}{}", per_second(rate), cost(case, side));
    } else {
        text += ", because the run failed";
    }

    if is_generator_bound(case, side) {
        text += ". The load generator was the bottleneck";
    }
    text
}

fn at_limit(case: &Case, side: usize, limit: Limit) -> String {
    let Some((rate, run)) = case.values(Measure::Rate)[side].zip(case.runs(side).next()) else {
        return "failed".to_owned();
    };
    let clients = counted(run.shape.clients, "client");
    let figures = format!("{} with {clients}{}", per_second(rate), cost(case, side));

    let doubt = match limit {
        Limit::NotSought => "the number of clients was fixed",
        _ if is_generator_bound(case, side) => "the load generator was the bottleneck",
        Limit::Found => return format!("reached its limit on this host at {figures}"),
        Limit::StillRising => "the rate still rose with the clients",
        Limit::TrialFailed => "a trial run failed",
    };
    format!("served {figures}. Its limit was not found, because {doubt}")
}

fn within_latency(case: &Case, side: usize, limit_us: f64) -> String {
    let limit = latency(limit_us);
    let Some(rate) = case.values(Measure::Rate)[side] else {
        return format!("kept p99 within {limit} at none of the tested rates");
    };

    let mut text = format!(
        "kept p99 within {limit} up to {}{}",
        per_second(rate),
        cost(case, side)
    );
    if is_generator_bound(case, side) {
        text += ". The load generator was the bottleneck";
    }
    text
}
