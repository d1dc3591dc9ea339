//! The `replay` workload: loads the keys of a [trace](crate::trace), repeats its changes, and checks the events and the final state.

mod driver;
mod events;
mod feed;
mod fidelity;
mod lists;
mod playback;
mod report;
mod script;
mod state;
mod window;

pub(crate) use driver::Repetition;
pub(crate) use fidelity::Fidelity;
pub(crate) use playback::{Destination, Playback};
pub(crate) use report::{Column, Report};
pub(crate) use script::{ReplayOptions, Script};

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clap::Parser;

use crate::arguments;
use crate::error::BenchResult;
use crate::measure::{check_output, write_files};
use crate::observer::Observer;
use crate::options::{OutputOptions, RatioThresholds, RunOptions, TargetOptions};
use crate::report::document::conditions;
use crate::report::{printer, table};
use crate::verdict::{Judged, Verdict};

pub(crate) const NAME: &str = "replay";
pub(crate) const ABOUT: &str =
    "Replay a trace from record on an empty cluster, and check its events and final state";

/// The command line of `replay`.
#[derive(Debug, Parser)]
#[command(name = NAME, about = ABOUT)]
pub(crate) struct Replay {
    #[command(flatten)]
    pub(crate) options: ReplayOptions,
    #[command(flatten)]
    target: TargetOptions,
    #[command(flatten)]
    output: OutputOptions,
}

impl Replay {
    pub(crate) fn run_options(&self) -> BenchResult<RunOptions> {
        Ok(RunOptions {
            target: self.target.clone(),
            output: self.output.clone(),
            ..arguments::default_run_options()?
        })
    }

    /// Replays on the servers that `--endpoints` names.
    pub(crate) fn run(&self, stop: &Arc<AtomicBool>) -> BenchResult<Verdict> {
        let script = Script::read(&self.options, false, self.target.endpoints.len(), stop)?;
        measure(&script, &self.run_options()?, &mut (), stop)
    }
}

/// Replays a trace once, prints the results and writes their files.
pub(crate) fn measure(
    script: &Script,
    options: &RunOptions,
    observer: &mut dyn Observer,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Verdict> {
    check_output(options)?;
    let destination = Destination::connect(options)?;
    printer::line(script.description());
    let run = destination.replay(script, script.options.speed, observer, stop)?;
    let name = run.outcome.result.server_name();
    let report = Report {
        trace: script,
        tls: destination.uses_tls(),
        servers: vec![Column {
            name,
            run,
            full_speed: None,
        }],
    };
    let run = &report.servers[0].run;
    let result = &run.outcome.result;
    let endpoints = reeve_cli::counted(result.endpoints.len(), "endpoint");
    let verdict = report.verdict(&RatioThresholds::default(), None);
    let conditions = conditions(&endpoints, Some([report.tls; 2]), &result.environment);
    let document = report.document(verdict, vec![conditions]);

    document.print();
    printer::line(table::run(&run.outcome.result));
    run.outcome.thread_costs.lines().for_each(printer::line);
    let sections = run.outcome.thread_costs.html() + &run.sections;
    let json = Judged {
        verdict: &document.verdict,
        results: run,
    };
    write_files(&run.outcome, &json, options, &document.html(), &sections)?;
    Ok(document.verdict)
}
