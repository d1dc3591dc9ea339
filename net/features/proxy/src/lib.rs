//! The proxies of the `reeve` binary. `reeve gateway start` forwards TCP connections. `reeve grpc-proxy start` parses requests, and
//! caches and coalesces them to reduce the load on the cluster.
//!
//! Neither is on the server's fast path, so they run on tokio instead of the server's reactors and use hyper and tonic for HTTP/2
//! and gRPC.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

mod discovery;
mod gateway;
mod grpc;
mod memory;
mod namespace;
mod options;
mod process;
mod tls;
mod upstream;
mod watch;

use options::{Command, GatewayCommand, GrpcProxyCommand};
use reeve_platform::log;
use reeve_platform::names::Lookup;
use std::io::Write as _;
use std::process::ExitCode;

/// Whether a command line, including the program name, selects one of the proxies.
#[must_use]
pub fn is_proxy_command(arguments: &[String]) -> bool {
    matches!(
        arguments.get(1).map(String::as_str),
        Some("gateway" | "grpc-proxy")
    )
}

/// Runs the selected proxy on `workers` threads (at least one) until it receives a stop signal. `lookup` resolves SRV records, and
/// `memory` is the memory limit in bytes. No other thread may exist yet, because it would not block the stop signals.
#[must_use]
pub fn run(arguments: &[String], lookup: Lookup, workers: usize, memory: Option<u64>) -> ExitCode {
    let options = match options::read(arguments) {
        Ok(options) => options,
        Err(error) => return print_usage(&error),
    };

    reeve_platform::process::raise_open_file_limit();
    let runtime = reeve_platform::signals::block_stop_signals().and_then(|()| {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(workers.max(1))
            .enable_all()
            .thread_name("proxy")
            .build()
    });
    let outcome = match runtime {
        Ok(runtime) => {
            let outcome = runtime.block_on(async {
                match options.command {
                    Command::Gateway(GatewayCommand::Start(options)) => {
                        log::info!("Running: ", "args" => arguments);
                        warn_about_positional_arguments(&options.words);
                        gateway::run(options, lookup).await
                    }
                    Command::GrpcProxy(GrpcProxyCommand::Start(options)) => {
                        log::set_synchronous_debug(options.debug);
                        warn_about_positional_arguments(&options.words);
                        grpc::run(*options, lookup, memory).await
                    }
                }
            });
            // The grace period is over, so do not wait for remaining connections.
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

/// Prints the requested help or a usage error.
fn print_usage(error: &clap::Error) -> ExitCode {
    // Write errors, such as a closed pipe, are ignored.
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

/// etcd ignores positional arguments silently. They are usually a value meant for a boolean flag, so warn about them.
fn warn_about_positional_arguments(args: &[String]) {
    if !args.is_empty() {
        log::warn!("ignoring positional arguments", "words" => args);
    }
}
