//! The server binary.

use reeve_net::bootstrap::{ClientOptions, rebuild_with};
use reeve_net::config::{self, Config, ConfigError, Outcome};
use reeve_net::embed::Builder;
use reeve_net::start::{
    STOP_CORRUPT, STOP_FAILED, STOP_REMOVED, configure_allocator, reactor_count, repair_if_due,
    restart_for_repair, run_proxy,
};
use reeve_net::storage::FatalError;
use reeve_net::{log, reactor};
use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The exit code for an unknown flag or an invalid value.
const USAGE_ERROR: u8 = 2;

fn main() -> ExitCode {
    reactor::block_unused_signals();
    // Without the handler, only the explanation of a disk failure is lost.
    let _ = reeve_engine::pages::exit_on_bus_error();
    let mut arguments: Vec<String> = std::env::args().collect();
    if arguments
        .get(1)
        .is_some_and(|first| first == "help" || first == "version")
    {
        // `help local` is `local --help`.
        let word = arguments.remove(1);
        arguments.push(format!("--{word}"));
    }
    if reeve_proxy::is_proxy_command(&arguments) {
        return run_proxy(&arguments);
    }
    if arguments.get(1).is_some_and(|first| first == "local") {
        return reeve_net::local::run(&arguments[1..]);
    }
    let environment = environment();
    if arguments.get(1).is_some_and(|first| first == "rehearse") {
        return reeve_net::start::rehearse(&arguments[2..], &environment);
    }
    let rebuilds = arguments.get(1).is_some_and(|first| first == "rebuild");
    let client = rebuilds.then(|| ClientOptions::extract(&mut arguments, &environment));
    let rebuild = match client.transpose() {
        Ok(client) => client,
        Err(reason) => return refuse(&ConfigError::Usage(reason), &[]),
    };
    let flags = arguments.get(1 + usize::from(rebuilds)..);
    let flags = flags.unwrap_or_default();
    let loaded = config::load(flags, &environment);
    let arguments = config::without_secrets(&arguments);
    match loaded {
        Ok(Outcome::Run(loaded)) => run(&loaded, &arguments, rebuild.as_ref()),
        Ok(Outcome::Print { stderr, stdout }) => {
            // Ignore errors, such as a pipe that the reader has closed.
            let _ = std::io::stderr().write_all(stderr.as_bytes());
            let _ = std::io::stdout().write_all(stdout.as_bytes());
            ExitCode::SUCCESS
        }
        Err(error) => refuse(&error, &arguments),
    }
}

fn environment() -> BTreeMap<String, String> {
    let text = |value: std::ffi::OsString| value.to_string_lossy().into_owned();
    std::env::vars_os()
        .map(|(name, value)| (text(name), text(value)))
        .collect()
}

/// Whether stderr is a terminal. Under the name `etcd`, the output stays etcd's, because etcd's tests and other programs read it through
/// a pseudoterminal.
fn has_human_reader() -> bool {
    let program = std::env::args_os().next().unwrap_or_default();
    std::io::stderr().is_terminal() && !std::path::Path::new(&program).ends_with("etcd")
}

/// Reports an invalid configuration in the same way as etcd.
fn refuse(error: &ConfigError, arguments: &[String]) -> ExitCode {
    let is_terminal = has_human_reader();
    match error {
        // The usage would scroll the reason off the screen.
        ConfigError::Usage(reason) | ConfigError::Invalid(reason) if is_terminal => {
            let _ = writeln!(std::io::stderr(), "Error: {reason}\nSee `reeve --help`.");
        }
        ConfigError::Usage(_) => {
            let _ = std::io::stderr().write_all(error.to_string().as_bytes());
        }
        ConfigError::Invalid(reason) => {
            reeve_net::info!("Running: ", "args" => arguments);
            reeve_net::warn!("failed to verify flags", "error" => reason);
        }
        ConfigError::Conflict(variable) => {
            reeve_log::set_terminal(is_terminal);
            reeve_net::error!(error.to_string(), "environment-variable" => variable);
        }
    }
    match error {
        ConfigError::Usage(_) => ExitCode::from(USAGE_ERROR),
        _ => ExitCode::FAILURE,
    }
}

/// Runs the server until it is stopped, or runs `reeve rebuild`.
fn run(loaded: &config::Loaded, arguments: &[String], rebuild: Option<&ClientOptions>) -> ExitCode {
    configure_allocator(reactor_count(&loaded.config));
    let options = loaded.config.log_options();
    reeve_log::set_terminal(has_human_reader() && !loaded.config.has_log_setting());
    // Block the stop signals before any other thread is spawned, so that only the thread that waits for them receives them.
    let prepared = reactor::block_stop_signals().and_then(|()| log::init(options));
    reactor::end_with_reactors();
    reeve_net::info!("Running: ", "args" => arguments);
    if cfg!(debug_assertions) {
        reeve_net::warn!(
            "this is a development build; build with --release for benchmarks and production"
        );
    }
    for notice in &loaded.notices {
        let fields = notice.fields.iter();
        let fields = fields.map(|(name, value)| (*name, value as &dyn log::LogValue));
        let fields: Vec<_> = fields.collect();
        let caller = concat!(file!(), ":", line!());
        log::write(notice.level, caller, &notice.message, &fields);
    }
    let prepared = prepared.map_err(|error| error.to_string());
    let chosen = prepared.and_then(|()| {
        let io = loaded.config.io.chosen();
        io.map_err(|error| error.to_string())
    });
    let config = |io| Config {
        io,
        ..loaded.config.clone()
    };
    let outcome = match (chosen, rebuild) {
        (Ok(io), Some(client)) => match rebuild_with(&config(io), client) {
            Ok(done) => {
                reeve_net::info!("rebuilt", "done" => done);
                log::flush();
                // Ignore errors, such as a pipe that the reader has closed.
                let _ = std::io::stdout().write_all(format!("{done}\n").as_bytes());
                return ExitCode::SUCCESS;
            }
            Err(reason) => Err(format!("cannot rebuild this member: {reason}").into()),
        },
        (Ok(io), None) => repair_if_due(&config(io))
            .and_then(|()| Builder::from_config(config(io)).run_standalone()),
        (Err(error), _) => Err(error.into()),
    };
    exit_code(outcome, loaded)
}

/// Ends the process, or replaces it with one that repairs the member.
fn exit_code(outcome: Result<i32, FatalError>, loaded: &config::Loaded) -> ExitCode {
    let error = match outcome {
        Ok(STOP_REMOVED) => {
            log::flush();
            return ExitCode::SUCCESS;
        }
        // The cause of these two has already been logged.
        Ok(STOP_FAILED) => FatalError::Other(String::new()),
        Ok(STOP_CORRUPT) => FatalError::Corrupt(String::new()),
        Ok(signal) | Err(FatalError::Stopped(signal)) => {
            log::flush();
            reactor::end_by_signal(signal)
        }
        Err(error) => {
            // Do not log at level fatal: Bitnami's start script deletes the data directory when it sees a fatal line.
            reeve_net::error!("cannot serve", "error" => error.to_string());
            error
        }
    };
    restart_for_repair(&loaded.config, &error);
    log::flush();
    ExitCode::from(error.exit_code())
}
