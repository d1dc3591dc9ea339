//! The proxies of the `reeve` binary. `reeve gateway start` passes connections on and understands nothing of them;
//! `reeve grpc-proxy start` understands the requests, so that many clients cost a cluster as little as a few.
//!
//! Both are outside what the server exists for: they run on threads of tokio, not on the server's reactors, and leave
//! HTTP/2 and gRPC to hyper and tonic.

mod discovery;
mod gateway;
mod grpc;
mod namespace;
mod options;
mod process;
mod tls;
mod upstream;
mod watch;

use options::{Command, GatewayCommand, GrpcProxyCommand};
use reeve_log as log;
use reeve_names::Lookup;
use std::io::Write as _;
use std::process::ExitCode;

/// Whether a command line, the name of the program first, is for this crate.
#[must_use]
pub fn is_meant(arguments: &[String]) -> bool {
    matches!(
        arguments.get(1).map(String::as_str),
        Some("gateway" | "grpc-proxy")
    )
}

/// Runs what a command line asks for, until a signal ends it. `lookup` finds SRV records.
#[must_use]
pub fn run(arguments: &[String], lookup: Lookup) -> ExitCode {
    let options = match options::read(arguments) {
        Ok(options) => options,
        Err(error) => return refuse(&error),
    };
    if let Err(error) = process::raise_file_limit() {
        log::warn!("cannot raise the limit of open files", "error" => error.to_string());
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("proxy")
        .build();
    let outcome = match runtime {
        Ok(runtime) => {
            let outcome = runtime.block_on(async {
                match options.command {
                    Command::Gateway(GatewayCommand::Start(options)) => {
                        log::info!("Running: ", "args" => arguments);
                        pass_over(&options.words);
                        gateway::run(options, lookup).await
                    }
                    Command::GrpcProxy(GrpcProxyCommand::Start(options)) => {
                        log::set_synchronous_debug(options.debug);
                        pass_over(&options.words);
                        grpc::run(*options, lookup).await
                    }
                }
            });
            // Nobody waits for connections that have had their time.
            runtime.shutdown_background();
            outcome
        }
        Err(error) => Err(format!("cannot start threads: {error}")),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            let _ = writeln!(std::io::stderr(), "{reason}");
            ExitCode::FAILURE
        }
    }
}

/// Shows the help that was asked for, or says what is wrong with a command line.
fn refuse(error: &clap::Error) -> ExitCode {
    // A closed pipe is the reader's choice.
    match options::usage_error(error) {
        Some(reason) => {
            let _ = writeln!(
                std::io::stderr(),
                "Error: {reason} (--help lists all flags)"
            );
            ExitCode::FAILURE
        }
        None => {
            let _ = write!(std::io::stdout(), "{}", error.render());
            ExitCode::SUCCESS
        }
    }
}

/// etcd passes them over in silence. Mostly they are a value that was meant for a flag without one.
fn pass_over(words: &[String]) {
    if !words.is_empty() {
        log::warn!("words that belong to no flag have no effect", "words" => words);
    }
}
