//! The `compare` command: runs one workload against two servers in interleaved rounds.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clap::{CommandFactory, FromArgMatches};

use super::campaign::{once, prepare};
use super::error::{BenchError, BenchResult};
use super::files::{check_writable, to_json, write};
use super::options::{Cli, Command, CompareOptions, Workload};
use super::report::number::{number, spread};
use super::report::table::figures;
use super::report::{compare_html, printer};
use super::result::{Comparison, Figure, RunResult};
use super::servers::Servers;

/// Runs the comparison and prints its table.
///
/// # Errors
/// [`BenchError`] when no round can be run; [`BenchError::Partial`] when the rounds ended early.
pub fn compare(options: &CompareOptions, stop: &Arc<AtomicBool>) -> BenchResult<()> {
    if options.rounds == 0 {
        return Err(BenchError::Options("--rounds must be at least 1".into()));
    }
    let workloads = [&options.a, &options.b].map(|text| workload_for(options, text));
    let [a, b] = workloads;
    let (a, b) = (a?, b?);
    let output = &a.run_options().output;
    let json = options.json.as_ref().or(output.json.as_ref());
    let html = options.html.as_ref().or(output.html.as_ref());
    for path in json.into_iter().chain(html) {
        check_writable(path)?;
    }
    let servers = (prepare(&a, stop)?, prepare(&b, stop)?);
    let (rounds, ended_early) = run_rounds(options.rounds, (&a, &b), &servers, stop)?;
    let comparison = Comparison {
        workload: name(&rounds),
        figures: figures_of(&rounds),
        rounds,
        ended_early,
    };
    printer::line(table(options, &comparison));
    if let Some(path) = json {
        write(path, &to_json(&comparison)?)?;
    }
    if let Some(path) = html {
        write(path, &compare_html::comparison(&comparison))?;
    }
    comparison
        .ended_early
        .map_or(Ok(()), |why| Err(BenchError::Partial(why)))
}

type Rounds = Vec<(RunResult, RunResult)>;

/// Returns the completed rounds and, if they ended early, the reason. An error is returned only if no round has completed.
fn run_rounds(
    count: usize,
    (a, b): (&Workload, &Workload),
    servers: &(Servers, Servers),
    stop: &Arc<AtomicBool>,
) -> BenchResult<(Rounds, Option<String>)> {
    let mut rounds = Rounds::new();
    for round in 0..count {
        let run_a = || Ok(once(a, &servers.0, stop)?.result);
        let run_b = || Ok(once(b, &servers.1, stop)?.result);
        // Alternate the order so that drift in the host's performance favours neither server.
        let pair = if round % 2 == 0 {
            run_a().and_then(|first| Ok((first, run_b()?)))
        } else {
            run_b().and_then(|second| Ok((run_a()?, second)))
        };
        let (first, second) = match pair {
            Ok(pair) => pair,
            Err(error) if rounds.is_empty() => return Err(error),
            Err(error) => return Ok((rounds, Some(error.to_string()))),
        };
        printer::line(format!(
            "round {}: A {:.0}/s, B {:.0}/s",
            round + 1,
            first.total_rate(),
            second.total_rate()
        ));
        let ended_early = first.ended_early.clone().or(second.ended_early.clone());
        rounds.push((first, second));
        if ended_early.is_some() {
            return Ok((rounds, ended_early));
        }
    }
    Ok((rounds, None))
}

fn name(rounds: &[(RunResult, RunResult)]) -> String {
    rounds
        .first()
        .map(|(a, _)| a.workload.clone())
        .unwrap_or_default()
}

/// Parses the workload's arguments and directs it at `endpoints`.
fn workload_for(options: &CompareOptions, endpoints: &str) -> BenchResult<Workload> {
    let arguments = ["reeve-bench".to_owned()]
        .into_iter()
        .chain(options.workload.iter().cloned());
    let cli = reeve_cli::with_go_booleans(Cli::command())
        .try_get_matches_from(arguments)
        .and_then(|matches| Cli::from_arg_matches(&matches))
        .map_err(|error| BenchError::Options(format!("the workload to compare: {error}")))?;
    let Command::Run(mut workload) = cli.command else {
        return Err(BenchError::Options(
            "only a workload can be compared".into(),
        ));
    };
    let run = workload.run_options_mut();
    if run.search_p99.is_some() || run.rate.0.len() > 1 {
        let text = "compare runs one rate: --search-p99 and stepped rates do not apply";
        return Err(BenchError::Options(text.into()));
    }
    if run.output.hdr_log.is_some() {
        let text = "--hdr-log records a single run and cannot be used with compare";
        return Err(BenchError::Options(text.into()));
    }
    run.target.endpoints = endpoints.split(',').map(str::to_owned).collect();
    run.target.server_pid.clear();
    Ok(*workload)
}

/// Extracts one figure from a result, or `None` if the result lacks it.
type FigureExtractor = Box<dyn Fn(&RunResult) -> Option<f64>>;

/// Computes the compared figures. Rounds that ended early are ignored, unless all did.
#[must_use]
pub fn figures_of(rounds: &[(RunResult, RunResult)]) -> Vec<Figure> {
    let is_complete =
        |(a, b): &&(RunResult, RunResult)| a.ended_early.is_none() && b.ended_early.is_none();
    let all_complete: Rounds = rounds.iter().filter(is_complete).cloned().collect();
    let rounds = if all_complete.is_empty() {
        rounds
    } else {
        &all_complete
    };
    let Some((first, _)) = rounds.first() else {
        return Vec::new();
    };
    let mut extractors: Vec<(String, FigureExtractor)> = Vec::new();
    for (index, operation) in first.operations.iter().enumerate() {
        let mut add_figure = |what: &str, extract: fn(&super::result::OperationResult) -> f64| {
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
    extractors.push((
        "server CPU us per request".into(),
        Box::new(RunResult::server_cpu_us),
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

fn table(options: &CompareOptions, comparison: &Comparison) -> String {
    let mut table = figures(&[
        &comparison.workload,
        "A (median)",
        "B (median)",
        "B / A",
        "spread of B / A",
    ]);
    for figure in &comparison.figures {
        let (ratio, min, max) = figure.ratio;
        table.add_row(vec![
            figure.name.clone(),
            number(figure.a),
            number(figure.b),
            number(ratio),
            spread(min, max),
        ]);
    }
    let rounds = comparison.rounds.len();
    format!(
        "A: {}\nB: {}\n{rounds} rounds\n{table}",
        options.a, options.b
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_compared_workload_accepts_go_booleans() {
        let options = CompareOptions {
            a: "a:1".to_owned(),
            b: "b:1".to_owned(),
            rounds: 1,
            json: None,
            html: None,
            workload: vec!["put".to_owned(), "--target-leader=true".to_owned()],
        };
        let workload = workload_for(&options, &options.a).unwrap();
        assert!(workload.run_options().target.target_leader);
    }
}
