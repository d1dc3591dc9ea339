//! `reevectl`: an etcdctl-compatible client for Reeve and etcd clusters.

mod client;
mod colour;
mod commands;
mod console;
mod context;
mod discovery;
mod doctor;
mod failure;
mod go_json;
mod go_text;
mod key_range;
mod options;
mod output;
mod pipe;
mod program_name;
mod progress;
mod response;
mod revisions;
mod signals;
mod supervisor;
mod ttl;
mod v2;

use clap::error::ErrorKind;
use failure::Failure;
use options::{Command, Options};
use std::ffi::OsString;
use std::process::ExitCode;

/// The error for an argument that must be text but is not.
const NOT_UTF8: &str = "an argument is not valid UTF-8: only the keys and values of get, put, del and watch can be binary";

fn main() -> ExitCode {
    if supervisor::is_selected() {
        return supervisor::main();
    }
    signals::handle_as_init();
    if v2::is_selected() {
        return v2::main();
    }
    let environment = |name: &str| std::env::var(name).ok();
    let args = options::with_environment(std::env::args_os().collect(), environment);
    let outcome = args.and_then(|args| match read(args) {
        Ok(options) => run(options),
        Err(error) if error.kind() == ErrorKind::InvalidUtf8 => Err(Failure::arguments(NOT_UTF8)),
        Err(mut error) => {
            options::suggest_commands(&mut error);
            if let Some(text) = options::usage_error(&error) {
                output::print_stderr(&format!("Error: {text}"));
            }
            let _ = error.print();
            let is_help = matches!(
                error.kind(),
                ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            );
            Err(Failure::silent(u8::from(!is_help)))
        }
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !failure.text.is_empty() {
                output::print_stderr(&format!("Error: {}", failure.text));
            }
            ExitCode::from(failure.code)
        }
    }
}

/// Parses the command line. `help member add` is equivalent to `member add --help`.
fn read(words: Vec<OsString>) -> Result<Options, clap::Error> {
    let program = words.first().cloned();
    match options::read_options(words)? {
        Options {
            command: Command::Help { args: path },
            ..
        } => {
            let help = path.into_iter().chain(["--help".to_owned()]);
            options::read(program.into_iter().chain(help.map(OsString::from)))
        }
        options => Ok(options),
    }
}

fn run(options: Options) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| Failure::error(error.to_string()))?;
    let outcome = runtime.block_on(commands::run(options));
    // A thread may still be blocked on stdin.
    runtime.shutdown_background();
    outcome
}
