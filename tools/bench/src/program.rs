//! The program: parses the command line, runs the command, and turns errors into exit codes.

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Subcommand};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use super::arguments::{command_of, subcommand_first};
use super::bystander::{self, BystanderOptions};
use super::compare::compare;
use super::control_plane::ControlPlaneOptions;
use super::environment::Environment;
use super::error::{BenchError, BenchResult};
use super::files::to_json;
use super::measure::measure;
use super::options::{Cli, Command, Workload};
use super::profile::{self, ProfileOptions};
use super::record::{self, RecordOptions};
use super::replay::{self, Replay};
use super::report::printer;
use super::thresholds::Thresholds;
use super::variables;
use super::verdict::Verdict;
use super::verify::verify;
use super::versus::{self, VersusOptions};

/// Runs the program with the process's arguments.
#[must_use]
pub fn main() -> ExitCode {
    let invocation = match parse_arguments(std::env::args_os(), |name| std::env::var(name).ok()) {
        Ok(parsed) => parsed,
        Err(error) => {
            let _ = error.print();
            let bad = if error.use_stderr() { BAD_ARGUMENTS } else { 0 };
            return ExitCode::from(bad);
        }
    };
    let stop = Arc::clone(&crate::client::STOP_REQUESTED);
    let has_servers = matches!(
        invocation,
        Invocation::Versus(_) | Invocation::Profile(_) | Invocation::ProfileReplay { .. }
    );
    let must_finish = has_servers || matches!(invocation, Invocation::Record(_));
    for signal in [SIGINT, SIGTERM]
        .into_iter()
        .chain((must_finish && !reeve_platform::signals::is_ignored(SIGHUP)).then_some(SIGHUP))
    {
        // A second signal terminates the process immediately, unless that would leave servers and their data behind, or a truncated trace.
        if !must_finish {
            let _ = signal_hook::flag::register_conditional_default(signal, Arc::clone(&stop));
        }
        let _ = signal_hook::flag::register(signal, Arc::clone(&stop));
    }
    let outcome = match invocation {
        Invocation::Command(command, nodes, thresholds) => {
            execute(command, nodes.as_ref(), &thresholds, &stop)
        }
        Invocation::Profile(request) => profile::run(request, &stop),
        Invocation::ProfileReplay {
            options,
            replay,
            starts_server,
        } => profile::run_replay(&options, &replay, starts_server, &stop),
        Invocation::Record(options) => record::run(&options, &stop).map(|()| Verdict::default()),
        Invocation::Replay(replay) => replay.run(&stop),
        Invocation::Bystander(options) => {
            bystander::run(&options, &stop).map(|()| Verdict::default())
        }
        Invocation::Versus(options) => versus::run(&options, &stop),
    };
    let outcome = outcome.map_err(|error| match error {
        // A signal also ends the wait for a connection or a response.
        BenchError::Unreachable(_) if stop.load(Ordering::Relaxed) => {
            BenchError::Partial("interrupted".into())
        }
        other => other,
    });
    let verdict = outcome.unwrap_or_else(|error| Verdict::new(Some(error), Vec::new()));
    for reason in &verdict.reasons {
        printer::error_line(format!("reeve-bench: {reason}"));
    }
    ExitCode::from(verdict.exit_code)
}

const KUBERNETES: &str = "kubernetes";
const BYSTANDER: &str = "bystander";
const PROFILE: &str = "profile";
const RECORD: &str = "record";
const VERSUS: &str = "versus";

const BAD_ARGUMENTS: u8 = 128;

/// A parsed command line.
enum Invocation {
    /// The options are set only for `kubernetes --nodes`.
    Command(Command, Option<ControlPlaneOptions>, Thresholds),
    Bystander(BystanderOptions),
    Profile(profile::Request),
    ProfileReplay {
        options: ProfileOptions,
        replay: Replay,
        starts_server: bool,
    },
    Record(RecordOptions),
    Replay(Replay),
    Versus(VersusOptions),
}

/// All subcommands.
fn program() -> clap::Command {
    let with_nodes = |command: clap::Command| {
        Thresholds::add_to_workloads(command).mut_subcommand(KUBERNETES, |kubernetes| {
            let about = kubernetes.get_about().cloned().unwrap_or_default();
            ControlPlaneOptions::augment_args(kubernetes).about(about)
        })
    };
    let replay = Replay::command().mut_arg("endpoints", |flag| flag.hide_default_value(true));
    let profile = with_nodes(Workload::augment_subcommands(clap::Command::new(PROFILE)));
    let profile = ProfileOptions::augment_args(profile).subcommand_required(true);
    let profile = profile
        .subcommand(replay.clone())
        .about(profile::ABOUT)
        .after_help(profile::AFTER_HELP);
    let command = with_nodes(Cli::command()).subcommand(profile);
    let bystander = BystanderOptions::augment_args(clap::Command::new(BYSTANDER));
    let command = command.subcommand(bystander.about(bystander::ABOUT));
    let record = RecordOptions::augment_args(clap::Command::new(RECORD))
        .after_help(record::AFTER_HELP)
        .mut_arg("target_leader", |flag| flag.hide(true))
        .mut_arg("server_pid", |flag| flag.hide(true));
    let command = command.subcommands([record.about(record::ABOUT), replay]);
    let versus = VersusOptions::add_to(clap::Command::new(VERSUS));
    let command = command.subcommand(versus.about(versus::ABOUT));
    reeve_cli::with_go_booleans(command)
}

fn parse_arguments(
    args: impl IntoIterator<Item = impl Into<OsString>>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Invocation, clap::Error> {
    let mut program = program();
    let mut args = subcommand_first(&program, args.into_iter().map(Into::into).collect());
    if let Some(name) = args
        .get(1)
        .filter(|word| *word == PROFILE || *word == VERSUS)
        && let Some(parent) = program.find_subcommand(name)
    {
        let mut rest = subcommand_first(parent, args.split_off(1));
        if parent.get_name() == VERSUS {
            VersusOptions::add_default_workload(parent, &mut rest);
        }
        args.extend(rest);
    }
    let mut matches = program.try_get_matches_from_mut(&args)?;
    if let Some(invocation) = trace_command(&matches, &variable)? {
        return Ok(invocation);
    }
    if has_default_endpoints(&matches) {
        let endpoints = variables::endpoints(variable)
            .map_err(|error| clap::Error::raw(ErrorKind::ValueValidation, format!("{error}\n")))?;
        if let Some(endpoints) = endpoints {
            args.insert(2, format!("--endpoints={endpoints}").into());
            matches = program.try_get_matches_from_mut(&args)?;
        }
    }
    if let Some(matches) = matches.subcommand_matches(PROFILE)
        && let Command::Run(workload) = command_of(matches)?
    {
        return Ok(Invocation::Profile(profile::Request {
            options: ProfileOptions::from_arg_matches(matches)?,
            workload,
            thresholds: Thresholds::of_workload(matches)?,
            control_plane: control_plane(matches)?,
            starts_server: has_default_endpoints(matches),
        }));
    }
    if let Some(options) = matches.subcommand_matches(VERSUS) {
        return VersusOptions::parse(options).map(Invocation::Versus);
    }
    if let Some(options) = matches.subcommand_matches(BYSTANDER) {
        return BystanderOptions::from_arg_matches(options).map(Invocation::Bystander);
    }
    Ok(Invocation::Command(
        command_of(&matches)?,
        control_plane(&matches)?,
        Thresholds::of_workload(&matches)?,
    ))
}

/// Parses `record`, `replay` and `profile replay`, which have their own rules for the default endpoints.
fn trace_command(
    matches: &ArgMatches,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<Invocation>, clap::Error> {
    let invocation = match matches.subcommand() {
        Some((RECORD, flags)) => {
            let mut options = RecordOptions::from_arg_matches(flags)?;
            // A recording only reads, so production is a safe default.
            if has_default_endpoints(matches)
                && let Some(list) = variable("ETCDCTL_ENDPOINTS").filter(|list| !list.is_empty())
            {
                options.target.endpoints = list.split(',').flat_map(reeve_cli::list_item).collect();
            }
            variables::add_credentials(&mut options.target, variable);
            Invocation::Record(options)
        }
        Some((replay::NAME, _)) if has_default_endpoints(matches) => {
            let text = "replay writes the recorded keys, so it has no default server. Name an empty one with --endpoints, or use \
                        `reeve-bench versus replay` or `reeve-bench profile replay`, which start temporary ones\n";
            return Err(clap::Error::raw(ErrorKind::MissingRequiredArgument, text));
        }
        Some((replay::NAME, flags)) => Invocation::Replay(Replay::from_arg_matches(flags)?),
        Some((PROFILE, profile)) => match profile.subcommand_matches(replay::NAME) {
            Some(flags) => Invocation::ProfileReplay {
                options: ProfileOptions::from_arg_matches(profile)?,
                replay: Replay::from_arg_matches(flags)?,
                starts_server: has_default_endpoints(profile),
            },
            None => return Ok(None),
        },
        _ => return Ok(None),
    };
    Ok(Some(invocation))
}

/// Whether the subcommand takes `--endpoints`, and the command line omits it.
fn has_default_endpoints(matches: &ArgMatches) -> bool {
    matches.subcommand().is_some_and(|(_, flags)| {
        flags.ids().any(|id| id == "endpoints")
            && flags.value_source("endpoints") == Some(ValueSource::DefaultValue)
    })
}

/// The options of `kubernetes --nodes`, if that is the subcommand.
fn control_plane(matches: &ArgMatches) -> Result<Option<ControlPlaneOptions>, clap::Error> {
    let flags = matches.subcommand_matches(KUBERNETES);
    flags
        .filter(|flags| flags.contains_id("nodes"))
        .map(ControlPlaneOptions::parse)
        .transpose()
}

fn execute(
    command: Command,
    control_plane: Option<&ControlPlaneOptions>,
    thresholds: &Thresholds,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Verdict> {
    match command {
        Command::Run(workload) => measure(&workload, control_plane, thresholds, &mut (), stop),
        Command::Compare(options) => compare(&options, stop),
        Command::Verify(options) => verify(&options, stop).map(|()| Verdict::default()),
        Command::Environment { probe_dir } => {
            let environment = Environment::read(Some(&probe_dir))?;
            printer::line(to_json(&environment)?);
            Ok(Verdict::default())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Command, clap::Error> {
        let args = ["reeve-bench"].into_iter().chain(line.split(' '));
        parse_arguments(args, |_| None).map(|invocation| match invocation {
            Invocation::Command(command, ..) => command,
            _ => panic!("parsed as the wrong subcommand"),
        })
    }

    #[test]
    fn the_flags_of_profile_and_of_its_workload_may_be_in_any_order() {
        for (line, starts_server) in [
            ("profile put --members=3 --conns 7", true),
            ("profile --members 3 --conns 7 put", true),
            ("--endpoints a:1 profile --conns 7 put", false),
        ] {
            let args = ["reeve-bench"].into_iter().chain(line.split(' '));
            // A temporary server does not depend on ETCDCTL_ENDPOINTS.
            let Ok(Invocation::Profile(request)) = parse_arguments(args, |name| Some(name.into()))
            else {
                panic!("{line} is not a profile");
            };
            assert_eq!(request.workload.run_options().conns, 7, "{line}");
            assert_eq!(request.starts_server, starts_server, "{line}");
            assert_eq!(
                request.options.members,
                starts_server.then_some(3),
                "{line}"
            );
        }
    }

    #[test]
    fn record_uses_the_endpoints_of_the_shell_and_replay_never_does() {
        let parse = |line: &str, endpoints: &str| {
            parse_arguments(line.split(' '), |_| Some(endpoints.into()))
        };
        let Ok(Invocation::Record(options)) = parse("reeve-bench record file", "a:1,b:2") else {
            panic!("parsed as the wrong subcommand");
        };
        assert_eq!(options.target.endpoints, ["a:1", "b:2"]);
        for endpoints in ["", "a:1"] {
            assert!(parse("reeve-bench replay file", endpoints).is_err());
            assert!(parse("reeve-bench replay file --endpoints=a:1", endpoints).is_ok());
        }
    }

    #[test]
    fn record_uses_the_credentials_of_the_shell_unless_flags_override_them() {
        for (flags, user, cert) in [
            ("", "USER:PASSWORD", "CERT"),
            ("--user=a --cert=c", "a:PASSWORD", "c"),
            ("--user=a:b", "a:b", "CERT"),
        ] {
            let line = format!("reeve-bench record file {flags}");
            let variable = |name: &str| name.strip_prefix("ETCDCTL_").map(str::to_owned);
            let Ok(Invocation::Record(options)) =
                parse_arguments(line.split_whitespace(), variable)
            else {
                panic!("parsed as the wrong subcommand");
            };
            assert_eq!(options.target.user.as_deref(), Some(user));
            assert_eq!(options.target.cert, Some(cert.into()));
            assert_eq!(options.target.key, Some("KEY".into()));
        }
    }

    #[test]
    fn a_latency_threshold_requires_a_unit() {
        for (limit, is_valid) in [("10", false), ("0.5", false), ("10ms", true), ("1s", true)] {
            let line = format!("put --max-p99={limit}");
            assert_eq!(parse(&line).is_ok(), is_valid, "{line}");
        }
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
