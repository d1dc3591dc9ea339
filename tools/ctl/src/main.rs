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
mod progress;
mod ttl;
mod v2;

use clap::error::ErrorKind;
use failure::Failure;
use options::{Command, Options};
use std::ffi::OsString;
use std::process::ExitCode;

/// The hint printed for an argument that is not UTF-8.
pub(crate) const BINARY_HINT: &str =
    "binary data is supported only as a value that put reads from stdin";

fn main() -> ExitCode {
    if v2::is_selected() {
        return v2::main();
    }
    let arguments = std::env::args_os().map(|word| {
        // A lossy conversion would modify a different key or value than intended.
        let refused = |word: OsString| {
            Failure::arguments(format!("{word:?} is not valid UTF-8: {BINARY_HINT}"))
        };
        word.into_string().map_err(refused)
    });
    let environment = |name: &str| std::env::var(name).ok();
    let args = arguments
        .collect::<Result<_, Failure>>()
        .and_then(|arguments| options::with_environment(arguments, environment));
    let outcome = args.and_then(|args| match read(args) {
        Ok(options) => run(options),
        Err(error) => {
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
fn read(words: Vec<String>) -> Result<Options, clap::Error> {
    let program = words.first().cloned();
    match options::read::<Options>(words)? {
        Options {
            command: Command::Help { words },
            ..
        } => {
            let help = words.into_iter().chain(["--help".to_owned()]);
            options::read(program.into_iter().chain(help))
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
