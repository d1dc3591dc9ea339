//! The program: parses the command line, runs the command, and turns errors into exit codes.

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::{Args, CommandFactory, FromArgMatches};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use super::arguments::{command_of, subcommand_first};
use super::bystander::{self, BystanderOptions};
use super::campaign::{once, prepare, search, stepped};
use super::compare::{CleanupOptions, compare, compare_with};
use super::control_plane::{self, ControlPlaneOptions};
use super::environment::Environment;
use super::error::{BenchError, BenchResult};
use super::files::{check_writable, to_json, write};
use super::options::{Cli, Command, CompareOptions, RunOptions, Workload};
use super::report::{hdr_log, html, printer, table};
use super::result::{OperationResult, RunResult};
use super::run::Outcome;
use super::verify::verify;
use super::versus::{self, VersusOptions};

/// Runs the program with the process's arguments.
#[must_use]
pub fn main() -> ExitCode {
    let invocation = match parse_arguments(std::env::args_os()) {
        Ok(parsed) => parsed,
        Err(error) => {
            let _ = error.print();
            let bad = if error.use_stderr() { BAD_ARGUMENTS } else { 0 };
            return ExitCode::from(bad);
        }
    };
    let stop = Arc::clone(&crate::client::STOP_REQUESTED);
    let has_servers = matches!(invocation, Invocation::Versus(_));
    for signal in [SIGINT, SIGTERM]
        .into_iter()
        .chain((has_servers && !ignores_hangups()).then_some(SIGHUP))
    {
        // A second signal terminates the process immediately, unless that would leave servers and their data behind.
        if !has_servers {
            let _ = signal_hook::flag::register_conditional_default(signal, Arc::clone(&stop));
        }
        let _ = signal_hook::flag::register(signal, Arc::clone(&stop));
    }
    let outcome = match invocation {
        Invocation::Command(Command::Run(workload), Some(options)) => {
            control_plane::run(&options, workload.run_options(), &stop)
        }
        Invocation::Command(command, _) => execute(command, &stop),
        Invocation::Bystander(options) => bystander::run(&options, &stop),
        Invocation::Compare(options, cleanup) => compare_with(&options, &cleanup, &stop),
        Invocation::Versus(options) => versus::run(&options, &stop),
    };
    let outcome = outcome.map_err(|error| match error {
        // A signal also ends the wait for a connection or a response.
        BenchError::Unreachable(_) if stop.load(Ordering::Relaxed) => {
            BenchError::Partial("interrupted".into())
        }
        other => other,
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            printer::error_line(format!("reeve-bench: {error}"));
            ExitCode::from(error.exit_code())
        }
    }
}

/// Whether the process runs under `nohup`, which a handler for SIGHUP would override.
fn ignores_hangups() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (SIGHUP - 1)) != 0)
}

const KUBERNETES: &str = "kubernetes";
const BYSTANDER: &str = "bystander";
const COMPARE: &str = "compare";
const VERSUS: &str = "versus";

const BAD_ARGUMENTS: u8 = 128;

/// A parsed command line.
enum Invocation {
    /// The options are set only for `kubernetes --nodes`.
    Command(Command, Option<ControlPlaneOptions>),
    Bystander(BystanderOptions),
    Compare(CompareOptions, CleanupOptions),
    Versus(VersusOptions),
}

fn parse_arguments(
    args: impl IntoIterator<Item = impl Into<OsString>>,
) -> Result<Invocation, clap::Error> {
    let command = Cli::command().mut_subcommand(KUBERNETES, ControlPlaneOptions::augment_args);
    let bystander = BystanderOptions::augment_args(clap::Command::new(BYSTANDER));
    let command = command.subcommand(bystander.about(bystander::ABOUT));
    let versus = VersusOptions::augment_args(clap::Command::new(VERSUS));
    let command = command.subcommand(versus.about(versus::ABOUT));
    let command = command.mut_subcommand(COMPARE, |compare| {
        let about = compare.get_about().cloned().unwrap_or_default();
        CleanupOptions::augment_args(compare).about(about)
    });
    let command = reeve_cli::with_go_booleans(command);
    let args = subcommand_first(&command, args.into_iter().map(Into::into).collect());
    let matches = command.try_get_matches_from(args)?;
    if let Some(options) = matches.subcommand_matches(VERSUS) {
        return VersusOptions::from_arg_matches(options).map(Invocation::Versus);
    }
    if let Some(options) = matches.subcommand_matches(COMPARE) {
        let cleanup = CleanupOptions::from_arg_matches(options)?;
        return Ok(Invocation::Compare(
            CompareOptions::from_arg_matches(options)?,
            cleanup,
        ));
    }
    if let Some(options) = matches.subcommand_matches(BYSTANDER) {
        return BystanderOptions::from_arg_matches(options).map(Invocation::Bystander);
    }
    let options = matches.subcommand_matches(KUBERNETES);
    let options = options
        .map(ControlPlaneOptions::from_arg_matches)
        .transpose()?;
    let options = options.filter(|options| options.nodes.is_some());
    Ok(Invocation::Command(command_of(&matches)?, options))
}

fn execute(command: Command, stop: &Arc<AtomicBool>) -> BenchResult<()> {
    match command {
        Command::Run(workload) => measure(&workload, stop),
        Command::Compare(options) => compare(&options, stop),
        Command::Verify(options) => verify(&options, stop),
        Command::Environment { probe_dir } => {
            let environment = Environment::read(Some(&probe_dir))?;
            printer::line(to_json(&environment)?);
            Ok(())
        }
    }
}

/// Runs a workload: once, once per rate step, or repeatedly to find the maximum rate.
fn measure(workload: &Workload, stop: &Arc<AtomicBool>) -> BenchResult<()> {
    let options = workload.run_options();
    let rates = &options.rate.0;
    if options.total.is_some() && (rates.len() > 1 || options.search_p99.is_some()) {
        let text = "a stepped rate and --search-p99 need --duration, not --total";
        return Err(BenchError::Options(text.into()));
    }
    check_output(options)?;
    let servers = prepare(workload, stop)?;
    let print_step = |rate: f64, result: &RunResult| printer::line(table::step(rate, result));
    let campaign = match options.search_p99 {
        Some(limit) => search(workload, limit, &servers, stop, print_step)?,
        None if rates.len() > 1 => stepped(workload, rates, &servers, stop, print_step)?,
        None => {
            let outcome = once(workload, &servers, stop)?;
            printer::line(table::run(&outcome.result));
            write_files(&outcome, options)?;
            return check_result(&outcome.result);
        }
    };
    printer::line(table::campaign(&campaign));
    if let Some(path) = &options.output.json {
        write(path, &to_json(&campaign)?)?;
    }
    if let Some(path) = &options.output.html {
        write(path, &html::campaign(&campaign))?;
    }
    if let Some(why) = &campaign.ended_early {
        return Err(BenchError::Partial(why.clone()));
    }
    campaign
        .runs
        .last()
        .map_or(Ok(()), |(_, result)| check_result(result))
}

/// Checks the output options before the run, so that a bad option cannot lose the results after the run.
fn check_output(options: &RunOptions) -> BenchResult<()> {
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

fn write_files(outcome: &Outcome, options: &RunOptions) -> BenchResult<()> {
    let output = &options.output;
    if let Some(path) = &output.json {
        write(path, &to_json(&outcome.result)?)?;
    }
    if let Some(path) = &output.html {
        write(path, &html::run(&outcome.result))?;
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
    if result.operations.iter().all(|one| one.count == 0) {
        return Err(BenchError::Partial("nothing completed".into()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Command, clap::Error> {
        let args = ["reeve-bench"].into_iter().chain(line.split(' '));
        parse_arguments(args).map(|invocation| match invocation {
            Invocation::Command(command, _) => command,
            _ => panic!("parsed as the wrong subcommand"),
        })
    }

    #[test]
    fn boolean_flags_accept_go_syntax() {
        for (line, expected) in [
            ("put", false),
            ("put --target-leader=false", false),
            ("put --target-leader=true", true),
            ("range --target-leader key", true),
            ("range -q key", false),
        ] {
            let Command::Run(workload) = parse(line).unwrap() else {
                panic!("parsed as the wrong subcommand");
            };
            assert_eq!(
                workload.run_options().target.target_leader,
                expected,
                "{line}"
            );
        }
    }

    #[test]
    fn boolean_flags_keep_their_constraints() {
        for (line, is_valid) in [
            ("range a b", true),
            ("range a b --prefix", false),
            ("put --key-order=zipfian", true),
            ("put --key-order=zipfian --sequential-keys", false),
            ("kubernetes", true),
            ("kubernetes --heartbeats-only", false),
            ("kubernetes --nodes=100 --heartbeats-only=true", true),
        ] {
            assert_eq!(parse(line).is_ok(), is_valid, "{line}");
        }
    }
}
