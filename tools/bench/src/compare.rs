//! The `compare` command: runs one workload against two servers in interleaved rounds.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clap::{CommandFactory, FromArgMatches};
use serde::Serialize;

use super::arguments;
use super::campaign::{connect, load_keys, next_run, validate};
use super::cleanup::GeneratedKeys;
use super::compactions::compact;
use super::error::{BenchError, BenchResult};
use super::files::{check_writable, publish_document, to_json, write};
use super::keys::Inserts;
use super::load::put_all;
use super::mix_warnings::warn_of_ignored_settings;
use super::options::{CompareOptions, OutputOptions, RunOptions, Workload};
use super::plan::Plan;
use super::replay::{self, Destination, Replay, Script};
use super::report::comparison::Report;
use super::report::printer;
use super::result::Comparison;
use super::rounds::run_rounds;
use super::run::Outcome;
use super::servers::Servers;
use super::settle;
use super::summary::{Case, FirstServer, Summary};
use super::thresholds::Thresholds;
use super::verdict::Verdict;

const NAMES: [&str; 2] = ["A", "B"];

/// Runs the comparison and prints its table. The keys that it creates are deleted at the end.
pub(crate) fn compare(options: &CompareOptions, stop: &Arc<AtomicBool>) -> BenchResult<Verdict> {
    if options.rounds == 0 {
        return Err(BenchError::Options("--rounds must be at least 1".into()));
    }
    if options
        .workload
        .first()
        .is_some_and(|word| word == replay::NAME)
    {
        return compare_replays(options, stop);
    }

    let (a, _) = workload_for(options, &options.a)?;
    let (b, thresholds) = workload_for(options, &options.b)?;
    thresholds.validate_for_comparison()?;
    let notes = warn_of_ignored_settings(&a)?;
    let output = output_files(options, a.run_options())?;
    check_compaction(&a, options)?;
    let sides = [Side::prepare(&a, options)?, Side::prepare(&b, options)?];
    write_keys(&sides.each_ref(), stop)?;

    let rate = a.run_options().rate.0.first().copied();
    let mut cases = [run_rounds(
        options.rounds,
        NAMES,
        FirstServer::MustSucceed,
        |side| sides[side].run(|_| {}, stop),
    )?];
    cases[0].rate = rate;

    let tls = sides
        .each_ref()
        .map(|side| side.servers.target.tls.is_some());
    let mut report = Report::of_endpoints(&cases, Some(tls));
    report.notes = notes;
    report.judge(&thresholds, &options.ratios);
    publish(report, &output)
}

fn compare_replays(options: &CompareOptions, stop: &Arc<AtomicBool>) -> BenchResult<Verdict> {
    let replay = reeve_cli::with_go_booleans(Replay::command())
        .try_get_matches_from(&options.workload)
        .and_then(|matches| Replay::from_arg_matches(&matches))
        .map_err(|error| BenchError::Options(format!("the workload to compare: {error}")))?;
    let thresholds = &replay.options.thresholds;
    thresholds.validate_for_comparison()?;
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
    let compacts = options.compact || sides.iter().all(|side| side.compacts);
    sides.iter_mut().for_each(|side| side.compacts = compacts);
    printer::line(script.description());

    let runs = Cell::new(0);
    let problems = RefCell::new(Vec::new());
    let case = run_rounds(options.rounds, NAMES, FirstServer::MustSucceed, |side| {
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
        } else if !(is_last_round && options.keep_data) {
            sides[side].clear(&script)?;
        }
        Ok(playback.outcome)
    });

    // A failure of one server must not hide a violation of the other.
    let mut worst = problems
        .take()
        .into_iter()
        .max_by_key(BenchError::exit_code);
    let cases = [case.map_err(|error| worst.take().unwrap_or(error))?];
    let mut report = replay_report(&cases, &script, sides.each_ref().map(Destination::uses_tls));
    report.judge(thresholds, &options.ratios);
    if worst.is_some() {
        report.verdict = Verdict::new(worst, report.verdict.reasons);
    } else if cases[0].failures.is_empty() {
        let text = "A and B ended with the recorded keys and values, and delivered every event.";
        report.conditions.push(text.to_owned());
    }
    publish(report, &output)
}

fn replay_report<'a>(cases: &'a [Case; 1], script: &Script, tls: [bool; 2]) -> Report<'a> {
    let mut report = Report::of_endpoints(cases, Some(tls));
    let fidelity = script.fidelity(cases[0].runs(0).chain(cases[0].runs(1)));
    report.alerts.extend(fidelity.alert());

    let counters = cases[0].runs(0).take(1).flat_map(|run| &run.counters);
    report
        .notes
        .extend(counters.map(|(name, count)| format!("{name}: {count}")));
    report.notes.extend(script.notes(tls == [true; 2]));
    report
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
    verdict: &'a Verdict,
    #[serde(flatten)]
    comparison: &'a Option<Comparison>,
    servers: &'a [String; 2],
    summary: &'a [Summary; 2],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    notes: &'a [String],
}

fn publish(report: Report<'_>, output: &OutputOptions) -> BenchResult<Verdict> {
    let case = &report.cases[0];
    publish_document(&report.document(), output.html.as_deref())?;
    if let Some(path) = &output.json {
        let json = Json {
            verdict: &report.verdict,
            comparison: &case.comparison,
            servers: &report.names,
            summary: &case.summary,
            notes: &[&report.alerts[..], &report.notes].concat(),
        };
        write(path, &to_json(&json)?)?;
    }
    Ok(report.verdict)
}

fn reads_history(workload: &Workload) -> bool {
    match workload {
        Workload::Pages { revision_lag, .. } => *revision_lag > 0,
        Workload::Range { range, .. } => range.revision_lag > 0,
        _ => false,
    }
}

/// Compaction is never a default, because a client cannot tell whether a store has other users: a proxy may hide their keys behind a
/// namespace.
fn check_compaction(workload: &Workload, options: &CompareOptions) -> BenchResult<()> {
    if options.compact && reads_history(workload) {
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

/// Gives the servers the same data, and lets them finish the work that follows. One may have the keys from an earlier run, with other
/// values.
pub(crate) fn write_keys(sides: &[&Side], stop: &Arc<AtomicBool>) -> BenchResult<()> {
    for side in sides {
        for (space, values) in &side.plan.to_load {
            put_all(
                space,
                values,
                side.workload.run_options(),
                &side.servers,
                stop,
            )?;
        }
    }

    let spaces = || sides.iter().take(1).flat_map(|side| &side.plan.to_load);
    let keys = spaces().map(|(space, _)| space.count()).sum();
    let bytes = spaces()
        .map(|(space, values)| space.count().saturating_mul(values.largest() as u64))
        .sum();
    let clusters = Vec::from_iter(sides.iter().map(|side| &side.servers));
    settle::after_loading(keys, bytes, &clusters, stop)
}

/// One of the two servers. Dropping it removes the keys that the comparison has created.
pub(crate) struct Side {
    workload: Workload,
    plan: Plan,
    inserts: Inserts,
    servers: Servers,
    keys_to_delete: Option<GeneratedKeys>,
    compacts: bool,
}

impl Side {
    fn prepare(workload: &Workload, options: &CompareOptions) -> BenchResult<Self> {
        let (servers, plan) = connect(workload)?;
        let unused_keys = || GeneratedKeys::if_unused(&workload.run_options().data, &servers);
        Ok(Self {
            keys_to_delete: (!options.keep_data).then(unused_keys).flatten(),
            compacts: options.compact,
            inserts: Inserts::default(),
            workload: workload.clone(),
            plan,
            servers,
        })
    }

    /// A cluster that is deleted afterwards, so it needs no cleanup, and its history may be discarded.
    pub(crate) fn temporary(workload: Workload) -> BenchResult<Self> {
        // `range` reads existing keys, and a new cluster has none.
        let plan = match workload.clone() {
            Workload::Range { read, run, .. } => validate(&Workload::Get { read, run })?,
            _ => validate(&workload)?,
        };
        Ok(Self {
            servers: Servers::connect(&workload.run_options().target)?,
            keys_to_delete: None,
            compacts: !reads_history(&workload),
            inserts: Inserts::default(),
            workload,
            plan,
        })
    }

    /// Runs the workload once, with the changes that `adjust` makes to its options.
    pub(crate) fn run(
        &self,
        adjust: impl FnOnce(&mut RunOptions),
        stop: &Arc<AtomicBool>,
    ) -> BenchResult<Outcome> {
        // The previous run may have deleted keys.
        load_keys(&self.workload, &self.plan, &self.servers, stop)?;

        let mut workload = self.workload.clone();
        adjust(workload.run_options_mut());
        let outcome = next_run(&workload, &self.inserts, &self.servers, stop)?;
        if outcome.result.ended_early.is_none() {
            self.compact()?;
        }
        Ok(outcome)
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

impl Drop for Side {
    fn drop(&mut self) {
        if let Err(error) = self.delete_keys() {
            printer::error_line(format!("NOTE: cleanup failed: {error}"));
        }
    }
}

/// Parses the workload's arguments and directs it at `endpoints`.
fn workload_for(options: &CompareOptions, endpoints: &str) -> BenchResult<(Workload, Thresholds)> {
    let (mut workload, thresholds) =
        arguments::workload_with_thresholds(options.workload.iter().map(String::as_str))?;
    direct(workload.run_options_mut(), endpoints)?;
    Ok((workload, thresholds))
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
            compact: false,
            keep_data: false,
            ratios: Default::default(),
            workload: vec!["put".to_owned(), "--target-leader=true".to_owned()],
        };
        let (workload, _) = workload_for(&options, &options.a).unwrap();
        assert!(workload.run_options().target.target_leader);
    }
}
