//! The server binary.

use reeve_engine::disk::UringUnavailable;
use reeve_net::bootstrap::{self, ClientOptionError, ClientOptions};
use reeve_net::config::{self, Config, ConfigError, Loaded, Notice, Outcome};
use reeve_net::embed::Builder;
use reeve_net::reactor::{self, Stop};
use reeve_net::start::FatalError;
use reeve_net::{local, log, start};
use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The exit code for an unknown flag or an invalid value.
const USAGE_ERROR: u8 = 2;

/// EX_DATAERR in sysexits.h. The systemd unit does not restart the server after this code.
const DATA_ERROR: u8 = 65;

fn main() -> ExitCode {
    reeve_engine::seccomp::probe();
    reeve_platform::signals::block_unused_signals();
    // Without the handler, only the explanation of a disk failure is lost.
    let _ = reeve_engine::pages::exit_on_bus_error();

    let mut arguments: Vec<String> = std::env::args().collect();
    let environment = environment();
    let command = match Command::parse(&mut arguments, &environment) {
        Ok(command) => command,
        Err(error) => return refuse(&error, &arguments),
    };

    match command {
        Command::Serve(loaded) => match serve(&loaded, &arguments) {
            Ok(cause) => exit_after_stop(cause, &loaded.config),
            Err(error) => exit_after_error(&error, &loaded.config),
        },
        Command::Rebuild(loaded, client) => match rebuild(&loaded, &client, &arguments) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => exit_after_error(&error, &loaded.config),
        },
        Command::Rehearse => start::rehearse(&arguments[2..], &environment),
        Command::Local => local::run(&arguments[1..]),
        Command::Proxy => start::run_proxy(&arguments),
        Command::Print { stderr, stdout } => {
            // Ignore errors, such as a pipe that the reader has closed.
            let _ = io::stderr().write_all(stderr.as_bytes());
            let _ = io::stdout().write_all(stdout.as_bytes());
            ExitCode::SUCCESS
        }
    }
}

/// What the command line asks for. The commands without fields parse their own arguments.
enum Command {
    /// `reeve` without a subcommand.
    Serve(Box<Loaded>),
    /// `reeve rebuild`.
    Rebuild(Box<Loaded>, ClientOptions),
    /// `reeve rehearse`.
    Rehearse,
    /// `reeve local`.
    Local,
    /// `reeve gateway` or `reeve grpc-proxy`.
    Proxy,
    /// `--help` or `--version`.
    Print { stderr: String, stdout: String },
}

/// Why the command line is refused.
#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Client(#[from] ClientOptionError),
}

impl Command {
    /// `arguments` begins with the program's name. The client flags of `reeve rebuild` are removed from it, so that their password is
    /// not logged.
    fn parse(
        arguments: &mut Vec<String>,
        environment: &BTreeMap<String, String>,
    ) -> Result<Command, CommandError> {
        // `help local` is `local --help`.
        if let Some("help" | "version") = subcommand(arguments) {
            let word = arguments.remove(1);
            arguments.push(format!("--{word}"));
        }

        match subcommand(arguments) {
            _ if reeve_proxy::is_proxy_command(arguments) => Ok(Command::Proxy),
            Some("local") => Ok(Command::Local),
            Some("rehearse") => Ok(Command::Rehearse),
            Some("rebuild") => {
                let client = ClientOptions::extract(arguments, environment)?;
                let flags = arguments.get(2..).unwrap_or_default();
                Self::load(flags, environment, |loaded| {
                    Command::Rebuild(loaded, client)
                })
            }
            _ => {
                let flags = arguments.get(1..).unwrap_or_default();
                Self::load(flags, environment, Command::Serve)
            }
        }
    }

    /// Loads the configuration for `command`, unless the flags ask for help or the version.
    fn load(
        flags: &[String],
        environment: &BTreeMap<String, String>,
        command: impl FnOnce(Box<Loaded>) -> Command,
    ) -> Result<Command, CommandError> {
        Ok(match config::load(flags, environment)? {
            Outcome::Run(loaded) => command(loaded),
            Outcome::Print { stderr, stdout } => Command::Print { stderr, stdout },
        })
    }
}

fn subcommand(arguments: &[String]) -> Option<&str> {
    arguments.get(1).map(String::as_str)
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
    io::stderr().is_terminal() && !std::path::Path::new(&program).ends_with("etcd")
}

/// Reports an invalid configuration in the same way as etcd.
fn refuse(error: &CommandError, arguments: &[String]) -> ExitCode {
    let is_terminal = has_human_reader();
    let is_usage = matches!(
        error,
        CommandError::Config(ConfigError::Usage(_)) | CommandError::Client(_)
    );

    if let CommandError::Config(ConfigError::Conflict(variable)) = error {
        reeve_platform::log::set_terminal(is_terminal);
        reeve_net::error!(error.to_string(), "environment-variable" => variable);
    } else if is_terminal {
        // The usage would scroll the reason off the screen.
        let _ = writeln!(io::stderr(), "Error: {error}\nSee `reeve --help`.");
    } else if is_usage {
        let _ = io::stderr().write_all(format!("{error}\n{}", config::USAGE).as_bytes());
    } else {
        log_arguments(arguments);
        reeve_net::warn!("failed to verify flags", "error" => error.to_string());
    }

    if is_usage {
        ExitCode::from(USAGE_ERROR)
    } else {
        ExitCode::FAILURE
    }
}

/// Why a command with a valid configuration has failed.
#[derive(Debug, thiserror::Error)]
enum RunError {
    /// The signals, the logger or the working directory cannot be set up.
    #[error(transparent)]
    Process(#[from] io::Error),
    #[error(transparent)]
    Uring(#[from] UringUnavailable),
    #[error("cannot rebuild this member: {0}")]
    Rebuild(String),
    #[error(transparent)]
    Member(#[from] FatalError),
}

/// Runs the member until it stops.
fn serve(loaded: &Loaded, arguments: &[String]) -> Result<Stop, RunError> {
    let config = prepare_process(loaded, arguments)?;
    start::repair_if_due(&config)?;
    Ok(Builder::from_config(config).run_standalone()?)
}

fn rebuild(loaded: &Loaded, client: &ClientOptions, arguments: &[String]) -> Result<(), RunError> {
    let config = prepare_process(loaded, arguments)?;
    let done = bootstrap::rebuild(&config, client).map_err(RunError::Rebuild)?;

    reeve_net::info!("rebuilt", "done" => done);
    log::flush();
    // Ignore errors, such as a pipe that the reader has closed.
    let _ = io::stdout().write_all(format!("{done}\n").as_bytes());
    Ok(())
}

/// Sets up the allocator, the signals and the logger. Returns the configuration for this host.
fn prepare_process(loaded: &Loaded, arguments: &[String]) -> Result<Config, RunError> {
    let Loaded { config, notices } = loaded;

    // The logger starts the first thread. The allocator must be configured before that, and the stop signals must be blocked, so that
    // only the thread that waits for them receives them.
    start::configure_allocator(start::reactor_count(config));
    let options = config.log_options();
    reeve_platform::log::set_terminal(has_human_reader() && !config.has_log_setting());
    let prepared = reeve_platform::signals::block_stop_signals().and_then(|()| log::init(options));
    reactor::end_with_reactors();

    // These lines also precede the report of a failure above, because they show the settings that may have caused it.
    log_arguments(arguments);
    if cfg!(debug_assertions) {
        reeve_net::warn!(
            "this is a development build; build with --release for benchmarks and production"
        );
    }
    notices.iter().for_each(Notice::log);
    prepared?;

    let mut config = config.clone();
    config.storage.io = config.storage.io.chosen()?;
    start::adapt_to_host(&mut config)?;
    Ok(config)
}

fn log_arguments(arguments: &[String]) {
    let arguments: &[String] = &config::without_secrets(arguments);
    reeve_net::info!("Running: ", "args" => arguments);
}

/// Ends the process after its member has stopped. A component that has failed has logged the cause already.
fn exit_after_stop(cause: Stop, config: &Config) -> ExitCode {
    match cause {
        Stop::Signal(signal) => exit_by_signal(signal),
        Stop::Removed | Stop::Requested => exit_with(ExitCode::SUCCESS),
        Stop::Corrupt => repair_or_exit(config),
        Stop::Failed | Stop::SetupFailed | Stop::Killed => exit_with(ExitCode::FAILURE),
    }
}

fn exit_after_error(error: &RunError, config: &Config) -> ExitCode {
    if let RunError::Member(FatalError::Stopped(signal)) = error {
        exit_by_signal(*signal);
    }

    // Do not log at level fatal: Bitnami's start script deletes the data directory when it sees a fatal line.
    reeve_net::error!("cannot serve", "error" => error.to_string());
    match error {
        RunError::Member(FatalError::Corrupt(_)) => repair_or_exit(config),
        // No self-repair: missing data can mean a wrong path or a cloned host, and a hash that differs from one peer's can be the
        // right one.
        RunError::Member(FatalError::NeedsRepair(_)) => exit_with(ExitCode::from(DATA_ERROR)),
        _ => exit_with(ExitCode::FAILURE),
    }
}

/// Replaces the process with one that repairs the corrupt member, if that is allowed.
fn repair_or_exit(config: &Config) -> ExitCode {
    start::restart_for_repair(config);
    exit_with(ExitCode::from(DATA_ERROR))
}

fn exit_with(code: ExitCode) -> ExitCode {
    log::flush();
    code
}

fn exit_by_signal(signal: i32) -> ! {
    log::flush();
    reactor::end_by_signal(signal)
}
