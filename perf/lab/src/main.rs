//! The benchmark harness: compares Reeve with etcd and other stores on this machine.
//!
//! [`runner`] measures the selected [`benchmarks`] in rounds and saves the [`results`]. [`table`] formats them for the terminal and for
//! [`page`], which generates the performance page and the README's figures.

mod bench;
mod benchmarks;
mod cgroup;
mod cloud_disk;
mod cold_store;
mod command;
mod disk_settle;
mod error;
mod files;
mod lab;
mod large_store;
mod latency_chart;
mod page;
mod profile;
mod results;
mod runner;
mod server;
mod table;
mod usage;
mod volume;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use error::LabResult;
use lab::{LabArguments, Product};
use runner::{MeasureArguments, PublishArguments};

/// Benchmarks Reeve and etcd on this machine.
#[derive(Debug, Parser)]
#[command(name = "perf/run")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the benchmarks, with the time that each takes
    List,
    /// Run the named benchmarks
    Measure {
        /// Names, as shown by `list`
        #[arg(required = true)]
        names: Vec<String>,
        #[command(flatten)]
        run: MeasureArguments,
    },
    /// Run every benchmark
    Table(MeasureArguments),
    /// Run the benchmarks of everyday load
    Everyday {
        /// The benchmarks to run
        #[arg(long, value_delimiter = ',')]
        #[arg(default_value = "cluster,watchers,saturation")]
        scenarios: Vec<String>,
        #[command(flatten)]
        run: MeasureArguments,
    },
    /// Run the benchmarks of the Kubernetes workload
    Kubernetes {
        /// The benchmarks to run
        #[arg(long, num_args = 1.., value_delimiter = ',')]
        #[arg(default_value = "full,steady,encrypted,sequencer,sizes")]
        scenarios: Vec<String>,
        #[command(flatten)]
        run: MeasureArguments,
    },
    /// Run the benchmarks of docs/performance.md, then generate that page and the README's figures
    Publish {
        /// Only generate the pages, from the results in this directory
        #[arg(long, value_name = "DIRECTORY")]
        render: Option<PathBuf>,
        #[command(flatten)]
        run: PublishArguments,
    },
    /// Take a store that is larger than memory through a restart, a compaction, a snapshot and a new member
    LargeStore(large_store::LargeStoreArguments),
    /// Make a flame graph of a server under a workload
    Profile {
        /// The server to profile
        #[arg(value_enum)]
        server: Product,
        /// How long to sample, in seconds
        #[arg(long, default_value_t = 10)]
        seconds: u64,
        #[command(flatten)]
        lab: LabArguments,
        /// The workload and its options, as for reeve-bench, without endpoints and duration
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        workload: Vec<String>,
    },
}

/// Writes a line to standard output.
fn print_line(text: impl std::fmt::Display) {
    let mut out = std::io::stdout().lock();
    let _ = writeln!(out, "{text}");
    let _ = out.flush();
}

fn main() -> ExitCode {
    match execute(Cli::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "perf/run: {error}");
            ExitCode::FAILURE
        }
    }
}

fn execute(command: Command) -> LabResult<()> {
    match command {
        Command::List => {
            print_line("Seconds per round on a host with two cores:");
            for benchmark in benchmarks::ALL {
                let (name, title) = (benchmark.name, benchmark.title);
                let seconds = benchmark.seconds * benchmark.products.len() as u64;
                print_line(format!("{name:<14}{seconds:>4}  {title}"));
            }
            Ok(())
        }
        Command::Measure { names, run } => runner::measure(&benchmarks::select(&names)?, &run),
        Command::Table(run) => runner::measure(&benchmarks::ALL, &run),
        Command::Everyday { scenarios, run } | Command::Kubernetes { scenarios, run } => {
            runner::measure(&benchmarks::select(&scenarios)?, &run)
        }
        Command::Publish { render, run } => match render {
            Some(directory) => page::render(&results::Run::read(&directory)?),
            None => runner::publish(&run),
        },
        Command::LargeStore(arguments) => large_store::run(&arguments),
        Command::Profile {
            server,
            seconds,
            lab,
            workload,
        } => profile::profile(&lab, server, seconds, &workload),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_in_the_manual_are_accepted() {
        for line in include_str!("../../README.md").lines() {
            if !line.starts_with("perf/run ") {
                continue;
            }
            let words = line.split_whitespace().take_while(|word| *word != "#");
            let cli = Cli::try_parse_from(words).unwrap_or_else(|error| panic!("{line}: {error}"));
            if let Command::Measure { names, .. }
            | Command::Everyday {
                scenarios: names, ..
            }
            | Command::Kubernetes {
                scenarios: names, ..
            } = cli.command
            {
                benchmarks::select(&names).unwrap();
            }
        }
    }
}
