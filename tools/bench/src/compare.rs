//! The `compare` command: runs one workload against two servers in interleaved rounds.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clap::{Args, CommandFactory, FromArgMatches};
use reeve_client::escape_controls;
use serde::Serialize;

use super::arguments;
use super::campaign::{connect, load_keys, once};
use super::cleanup::GeneratedKeys;
use super::compactions::compact;
use super::error::{BenchError, BenchResult};
use super::files::{check_writable, to_json, write};
use super::load::put_all;
use super::options::{CompareOptions, OutputOptions, RunOptions, Workload};
use super::plan::Plan;
use super::replay::{self, Destination, Replay, Script};
use super::report::number::{number, spread};
use super::report::table::figures;
use super::report::{compare_html, printer};
use super::result::{Comparison, Figure, RunResult, counted_rounds};
use super::servers::Servers;
use super::sessions::mix::{KEYS_READ, MISSED_DELETIONS, MISSED_GETS};

const NAMES: [&str; 2] = ["A", "B"];

/// The options of `compare` that [`CompareOptions`] lacks.
#[derive(Debug, Default, Args)]
pub(crate) struct CleanupOptions {
    /// Compact after each run; this discards the history of all keys, including those of other clients
    #[arg(long)]
    compact: bool,
    /// Do not delete the generated keys at the end
    #[arg(long)]
    keep_data: bool,
}

/// Runs the comparison and prints its table. The keys that it creates are deleted at the end.
///
/// # Errors
/// [`BenchError`] when no round can be run; [`BenchError::Partial`] when a round had failures or the rounds ended early.
pub fn compare(options: &CompareOptions, stop: &Arc<AtomicBool>) -> BenchResult<()> {
    compare_with(options, &CleanupOptions::default(), stop)
}

pub(crate) fn compare_with(
    options: &CompareOptions,
    cleanup: &CleanupOptions,
    stop: &Arc<AtomicBool>,
) -> BenchResult<()> {
    if options.rounds == 0 {
        return Err(BenchError::Options("--rounds must be at least 1".into()));
    }
    if options
        .workload
        .first()
        .is_some_and(|word| word == replay::NAME)
    {
        return compare_replays(options, cleanup, stop);
    }
    let workloads = [&options.a, &options.b].map(|text| workload_for(options, text));
    let [a, b] = workloads;
    let (a, b) = (a?, b?);
    let output = output_files(options, a.run_options())?;
    check_compaction(&a, cleanup)?;
    let sides = [Side::prepare(&a, cleanup)?, Side::prepare(&b, cleanup)?];
    for side in &sides {
        side.write_keys(stop)?;
    }
    let comparison = run_rounds(options.rounds, NAMES, |side| sides[side].run(stop))?;
    report(options, &output, comparison, &[])
}

fn compare_replays(
    options: &CompareOptions,
    cleanup: &CleanupOptions,
    stop: &Arc<AtomicBool>,
) -> BenchResult<()> {
    let replay = reeve_cli::with_go_booleans(Replay::command())
        .try_get_matches_from(&options.workload)
        .and_then(|matches| Replay::from_arg_matches(&matches))
        .map_err(|error| BenchError::Options(format!("the workload to compare: {error}")))?;
    let mut run = replay.run_options()?;
    let output = output_files(options, &run)?;
    // Both servers get the same watchers.
    let [a, b] = [&options.a, &options.b].map(|endpoints| endpoints.split(',').count());
    let script = Script::read(&replay.options, false, a.max(b), stop)?;
    if !script.has_requests() {
        let text = "the trace has no writes and no reads, so there is nothing to compare";
        return Err(BenchError::Options(text.into()));
    }
    let mut connect = |endpoints| {
        direct(&mut run, endpoints)?;
        Destination::connect(&run)
    };
    let mut sides = [connect(&options.a)?, connect(&options.b)?];
    let compacts = cleanup.compact || sides.iter().all(|side| side.compacts);
    sides.iter_mut().for_each(|side| side.compacts = compacts);
    printer::line(script.description());
    let runs = Cell::new(0);
    let problems = RefCell::new(Vec::new());
    let comparison = run_rounds(options.rounds, NAMES, |side| {
        let is_last_round = runs.replace(runs.get() + 1) / 2 + 1 == options.rounds;
        let mut playback = sides[side].replay(&script, replay.options.speed, &mut (), stop)?;
        // After a failed check, the store may hold another client's keys, so nothing is deleted.
        if let Err(error) = playback.check(NAMES[side]) {
            playback
                .outcome
                .result
                .ended_early
                .get_or_insert(error.to_string());
            problems.borrow_mut().push(error);
        } else if !(is_last_round && cleanup.keep_data) {
            sides[side].clear(&script)?;
        }
        Ok(playback.outcome.result)
    });
    // A failure of one server must not hide a violation of the other.
    let mut worst = problems
        .take()
        .into_iter()
        .max_by_key(BenchError::exit_code);
    let comparison = comparison.map_err(|error| worst.take().unwrap_or(error))?;
    let counters = comparison
        .rounds
        .iter()
        .take(1)
        .flat_map(|(a, _)| &a.counters);
    let counters = counters.map(|(name, count)| format!("{name}: {count}"));
    let notes = Vec::from_iter(counters.chain(script.notes()));
    worst
        .map_or(Ok(()), Err)
        .and(report(options, &output, comparison, &notes))?;
    printer::line("A and B ended with the recorded keys and values, and delivered every event.");
    Ok(())
}

/// The result files, which may be named before or after the workload.
fn output_files(options: &CompareOptions, run: &RunOptions) -> BenchResult<OutputOptions> {
    let mut output = run.output.clone();
    output.json = options.json.clone().or(output.json);
    output.html = options.html.clone().or(output.html);
    for path in output.json.iter().chain(&output.html) {
        check_writable(path)?;
    }
    Ok(output)
}

#[derive(Serialize)]
struct Json<'a> {
    #[serde(flatten)]
    comparison: &'a Comparison,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    notes: &'a [String],
}

fn report(
    options: &CompareOptions,
    output: &OutputOptions,
    comparison: Comparison,
    trace_notes: &[String],
) -> BenchResult<()> {
    printer::line(table(options, &comparison));
    let notes = missed_keys(&comparison).chain(keys_per_request(&comparison));
    let bottleneck = comparison.bottleneck().map(|why| format!("NOTE: {why}"));
    notes.chain(bottleneck).for_each(printer::line);
    for note in trace_notes {
        printer::line(format!("NOTE: {note}"));
    }
    let failures = comparison.failed_rounds(NAMES);
    for failure in &failures {
        printer::line(format!("NOT COUNTED: {failure}"));
    }
    if let Some(path) = &output.json {
        let json = Json {
            comparison: &comparison,
            notes: trace_notes,
        };
        write(path, &to_json(&json)?)?;
    }
    if let Some(path) = &output.html {
        write(path, &compare_html::with_notes(&comparison, trace_notes))?;
    }
    let problem = comparison.ended_early.or(failures.into_iter().next());
    problem.map_or(Ok(()), |why| Err(BenchError::Partial(why)))
}

/// Compaction is never a default, because a client cannot tell whether a store has other users: a proxy may hide their keys behind a
/// namespace.
fn check_compaction(workload: &Workload, options: &CleanupOptions) -> BenchResult<()> {
    let reads_history = match workload {
        Workload::Pages { revision_lag, .. } => *revision_lag > 0,
        Workload::Range { range, .. } => range.revision_lag > 0,
        _ => false,
    };
    if options.compact && reads_history {
        let text = "--compact would discard the history that --revision-lag reads";
        return Err(BenchError::Options(text.into()));
    }
    let run = workload.run_options();
    if !options.compact && run.compact_every.is_none() && run.total.is_none() {
        printer::error_line(
            "NOTE: writes can fill the quota, because nothing is compacted; limit them with --total, or pass --compact before the workload",
        );
    }
    Ok(())
}

/// One of the two servers. Dropping it removes the keys that the comparison has created.
struct Side<'a> {
    workload: &'a Workload,
    plan: Plan,
    servers: Servers,
    keys_to_delete: Option<GeneratedKeys>,
    compacts: bool,
}

impl<'a> Side<'a> {
    fn prepare(workload: &'a Workload, options: &CleanupOptions) -> BenchResult<Self> {
        let (servers, plan) = connect(workload)?;
        let unused_keys = || GeneratedKeys::if_unused(&workload.run_options().data, &servers);
        Ok(Self {
            keys_to_delete: (!options.keep_data).then(unused_keys).flatten(),
            compacts: options.compact,
            workload,
            plan,
            servers,
        })
    }

    /// Gives both servers the same data. One may have the keys from an earlier run, with other values.
    fn write_keys(&self, stop: &Arc<AtomicBool>) -> BenchResult<()> {
        let options = self.workload.run_options();
        for (space, values) in &self.plan.to_load {
            put_all(space, values, options, &self.servers, stop)?;
        }
        Ok(())
    }

    fn run(&self, stop: &Arc<AtomicBool>) -> BenchResult<RunResult> {
        // The previous run may have deleted keys.
        load_keys(self.workload, &self.plan, &self.servers, stop)?;
        let result = once(self.workload, &self.servers, stop)?.result;
        if result.ended_early.is_none() {
            self.compact()?;
        }
        Ok(result)
    }

    /// The compaction is physical, so that its work does not fall into the next run.
    fn compact(&self) -> BenchResult<()> {
        if self.compacts {
            compact(&self.servers, true)?;
        }
        Ok(())
    }

    fn delete_keys(&self) -> BenchResult<()> {
        let Some(keys) = &self.keys_to_delete else {
            return Ok(());
        };
        // A comparison that could not start has written nothing, and must not discard any history.
        if keys.delete(&mut self.servers.client()?)? {
            self.compact()?;
        }
        Ok(())
    }
}

impl Drop for Side<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.delete_keys() {
            printer::error_line(format!("NOTE: cleanup failed: {error}"));
        }
    }
}

type Rounds = Vec<(RunResult, RunResult)>;

/// Calls `run` with 0 and with 1 in each round. An error is returned only if no round has completed.
pub(crate) fn run_rounds(
    count: usize,
    names: [&str; 2],
    run: impl Fn(usize) -> BenchResult<RunResult>,
) -> BenchResult<Comparison> {
    let mut rounds = Rounds::new();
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
                let [text_a, text_b] = [&a, &b].map(|result| match result.failure() {
                    Some(_) => "failed".to_owned(),
                    None => format!("{:.0}/s", result.total_rate()),
                });
                let ([name_a, name_b], round) = (names, rounds.len() + 1);
                printer::line(format!(
                    "round {round}: {name_a} {text_a}, {name_b} {text_b}"
                ));
                ended_early = a.ended_early.clone().or(b.ended_early.clone());
                rounds.push((a, b));
            }
            Err(error) if rounds.is_empty() => return Err(error),
            Err(error) => ended_early = Some(error.to_string()),
        }
    }
    Ok(Comparison {
        workload: name(&rounds),
        figures: figures_of(&rounds),
        rounds,
        ended_early,
    })
}

fn name(rounds: &[(RunResult, RunResult)]) -> String {
    rounds
        .first()
        .map(|(a, _)| a.workload.clone())
        .unwrap_or_default()
}

/// Parses the workload's arguments and directs it at `endpoints`.
fn workload_for(options: &CompareOptions, endpoints: &str) -> BenchResult<Workload> {
    let mut workload = arguments::workload(options.workload.iter().map(String::as_str))?;
    direct(workload.run_options_mut(), endpoints)?;
    Ok(workload)
}

fn direct(run: &mut RunOptions, endpoints: &str) -> BenchResult<()> {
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
    Ok(())
}

/// Extracts one figure from a result, or `None` if the result lacks it.
type FigureExtractor = Box<dyn Fn(&RunResult) -> Option<f64>>;

/// Computes the compared figures. A round is ignored if either run had failures or ended early.
#[must_use]
pub fn figures_of(rounds: &[(RunResult, RunResult)]) -> Vec<Figure> {
    let rounds: &Rounds = &counted_rounds(rounds)
        .map(|(_, round)| round.clone())
        .collect();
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

/// Notes on the requests that found no key. They are cheaper than the others, and the faster server runs out of keys sooner.
fn missed_keys(comparison: &Comparison) -> impl Iterator<Item = String> {
    let counters = [MISSED_GETS, MISSED_DELETIONS].into_iter();
    counters.filter_map(|name| {
        let count = |result: &RunResult| result.counters.get(name).copied().unwrap_or(0);
        let rounds = || counted_rounds(&comparison.rounds).map(|(_, round)| round);
        let a: u64 = rounds().map(|(a, _)| count(a)).sum();
        let b: u64 = rounds().map(|(_, b)| count(b)).sum();
        (a + b > 0).then(|| format!("NOTE: the figures include {name}: A {a}, B {b}"))
    })
}

/// A note on the size of the ranges. They include keys that the workload has not written, so the servers may do unequal work.
fn keys_per_request(comparison: &Comparison) -> Option<String> {
    let (_, (a, b)) = counted_rounds(&comparison.rounds).next()?;
    let [a, b] = [a, b].map(|result| {
        let keys = result.counters.get(KEYS_READ).copied().unwrap_or(0);
        let requests: u64 = result.operations.iter().map(|one| one.count).sum();
        keys as f64 / requests.max(1) as f64
    });
    (a + b > 0.0).then(|| format!("NOTE: {KEYS_READ}, per request: A {a:.1}, B {b:.1}"))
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
    let (counted, all) = (
        counted_rounds(&comparison.rounds).count(),
        comparison.rounds.len(),
    );
    let first = comparison.rounds.first();
    format!(
        "A: {}{}\nB: {}{}\n{counted} of {all} rounds counted\n{table}",
        options.a,
        first.map(|(a, _)| processes(a)).unwrap_or_default(),
        options.b,
        first.map(|(_, b)| processes(b)).unwrap_or_default(),
    )
}

/// Names the measured processes. They may be proxies, such as a container's port forwarder, or only some of the members.
fn processes(result: &RunResult) -> String {
    let servers = result.servers.iter();
    let names =
        Vec::from_iter(servers.map(|server| format!("{} ({})", server.command, server.pid)));
    if names.is_empty() {
        return String::new();
    }
    format!("; CPU and RSS of {}", escape_controls(&names.join(", ")))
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
