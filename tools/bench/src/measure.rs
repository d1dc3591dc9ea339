//! Runs one workload, prints its results and writes its files.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use serde::Serialize;

use crate::campaign::{once, prepare, search, stepped};
use crate::control_plane::{self, ControlPlaneOptions};
use crate::error::{BenchError, BenchResult};
use crate::files::{check_writable, to_json, write};
use crate::mix_warnings::warn_of_ignored_settings;
use crate::observer::Observer;
use crate::options::{RunOptions, Workload};
use crate::plan::warm_up;
use crate::report::{hdr_log, html, printer, table};
use crate::result::{OperationResult, RunResult};
use crate::run::Outcome;
use crate::thresholds::Thresholds;
use crate::verdict::{Judged, Verdict};

/// The JSON of a single run.
#[derive(Serialize)]
struct RunJson<'a> {
    #[serde(flatten)]
    outcome: &'a Outcome,
    server_name: String,
}

/// Runs a workload: once, once per rate step, or repeatedly to find the maximum rate.
/// `control_plane` is set for `kubernetes --nodes`.
pub(crate) fn measure(
    workload: &Workload,
    control_plane: Option<&ControlPlaneOptions>,
    thresholds: &Thresholds,
    observer: &mut dyn Observer,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Verdict> {
    let options = workload.run_options();
    if let Some(control_plane) = control_plane {
        return control_plane::run(control_plane, options, thresholds, observer, stop);
    }
    let rates = &options.rate.0;
    if options.total.is_some() && (rates.len() > 1 || options.search_p99.is_some()) {
        let text = "a stepped rate and --search-p99 need --duration, not --total";
        return Err(BenchError::Options(text.into()));
    }
    check_output(options)?;
    warn_of_ignored_settings(workload)?;

    let servers = prepare(workload, stop)?;
    let duration = options.total.map_or(options.duration, |_| Duration::ZERO);
    observer.begin(&servers, warm_up(options), duration);
    let print_step = |rate: f64, result: &RunResult| printer::line(table::step(rate, result));
    let campaign = match options.search_p99 {
        Some(limit) => search(workload, limit, &servers, stop, print_step)?,
        None if rates.len() > 1 => stepped(workload, rates, &servers, stop, print_step)?,
        None => {
            let outcome = once(workload, &servers, stop)?;
            let sections = || observer.end(&servers);
            return publish_run(&outcome, options, thresholds, sections);
        }
    };

    let problem = match &campaign.ended_early {
        Some(why) => Some(BenchError::Partial(why.clone())),
        None => campaign
            .runs
            .last()
            .and_then(|(_, result)| check_result(result).err()),
    };
    let verdict = Verdict::new(problem, thresholds.check_campaign(&campaign));
    printer::line(table::campaign(&campaign));
    let sections = observer.end(&servers);
    printer::verdict(&verdict);

    if let Some(path) = &options.output.json {
        write(
            path,
            &to_json(&Judged {
                verdict: &verdict,
                results: &campaign,
            })?,
        )?;
    }
    if let Some(path) = &options.output.html {
        write(
            path,
            &html::campaign(&campaign, &html::verdict(&verdict), &sections),
        )?;
    }
    Ok(verdict)
}

/// `observed` prints the observer's findings, and returns them as HTML.
fn publish_run(
    outcome: &Outcome,
    options: &RunOptions,
    thresholds: &Thresholds,
    observed: impl FnOnce() -> String,
) -> BenchResult<Verdict> {
    let result = &outcome.result;
    let verdict = Verdict::new(check_result(result).err(), thresholds.check(result));
    printer::line(table::run(result));
    outcome.thread_costs.lines().for_each(printer::line);
    let sections = outcome.thread_costs.html() + &observed();
    printer::verdict(&verdict);

    let results = RunJson {
        outcome,
        server_name: result.server_name(),
    };
    let json = Judged {
        verdict: &verdict,
        results,
    };
    write_files(outcome, &json, options, &html::verdict(&verdict), &sections)?;
    Ok(verdict)
}

/// Checks the output options before the run, so that a bad option cannot lose the results after the run.
pub(crate) fn check_output(options: &RunOptions) -> BenchResult<()> {
    let output = &options.output;
    let several = options.rate.0.len() > 1 || options.search_p99.is_some();
    if several && output.hdr_log.is_some() {
        let text =
            "--hdr-log records a single run and cannot be used with a stepped rate or --search-p99";
        return Err(BenchError::Options(text.into()));
    }
    for path in [&output.json, &output.html, &output.hdr_log] {
        path.as_deref().map_or(Ok(()), check_writable)?;
    }
    Ok(())
}

pub(crate) fn write_files(
    outcome: &Outcome,
    json: &impl Serialize,
    options: &RunOptions,
    answer: &str,
    sections: &str,
) -> BenchResult<()> {
    let output = &options.output;
    if let Some(path) = &output.json {
        write(path, &to_json(json)?)?;
    }
    if let Some(path) = &output.html {
        write(path, &html::run(&outcome.result, answer, sections))?;
    }
    if let Some(path) = &output.hdr_log {
        let log = hdr_log::text(&outcome.result, &outcome.collector)
            .map_err(BenchError::local("histogram log"))?;
        write(path, &log)?;
    }
    Ok(())
}

/// Fails if the run ended early, nothing completed, or every request of one operation failed.
fn check_result(result: &RunResult) -> BenchResult<()> {
    if let Some(why) = &result.ended_early {
        return Err(BenchError::Partial(why.clone()));
    }
    let errors = || {
        let texts: Vec<&str> = result.errors.keys().map(String::as_str).collect();
        texts.join("; ")
    };
    let failed = |one: &&OperationResult| one.count == 0 && one.failures > 0;
    if let Some(operation) = result.operations.iter().find(failed) {
        let why = format!("every {} failed: {}", operation.name, errors());
        return Err(BenchError::Partial(why));
    }
    if result.total_rate() == 0.0 {
        return Err(BenchError::Partial("nothing completed".into()));
    }
    Ok(())
}
