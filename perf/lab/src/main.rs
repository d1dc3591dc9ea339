//! The benchmark harness: compares etcd and Reeve on this machine.
//!
//! Each benchmark is a *row* of the results table. `table` runs every row, and `row N` runs the selected rows. Each row is measured
//! in rounds that alternate between the servers, always on a fresh server with default durability. Medians, ratios and their ranges
//! go to stdout and to `perf/results/`. `everyday`, `kubernetes` and `large-store` run other workloads, `publish`
//! generates the performance page, and `profile` draws a flame graph.

mod build;
mod cgroup;
mod charts;
mod device;
mod disk_settle;
mod error;
mod everyday;
mod files;
mod generator;
mod kubernetes;
mod large_store;
mod maintenance;
mod measure;
mod page;
mod pictures;
mod profile;
mod publish;
mod readme;
mod results;
mod rows;
mod server;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use error::LabResult;
use measure::{Lab, LabArguments, Row, Scale};
use server::Kind;

/// Benchmarks etcd and Reeve on this machine.
#[derive(Debug, Parser)]
#[command(name = "lab")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run every row, and write the table to perf/results/
    Table(RunArguments),
    /// Run the selected rows
    Row {
        /// Row numbers, as shown by `list`
        #[arg(required = true)]
        rows: Vec<usize>,
        #[command(flatten)]
        run: RunArguments,
    },
    /// Measure the cost of an idle or lightly loaded cluster
    Everyday(everyday::EverydayArguments),
    /// Compare the servers on the Kubernetes workload
    Kubernetes(kubernetes::KubernetesArguments),
    /// Take a store that is larger than memory through a restart, a compaction, a snapshot and a new member
    LargeStore(large_store::LargeStoreArguments),
    /// Run every benchmark of docs/performance.md on the current commit, then generate that page
    Publish(publish::PublishArguments),
    /// List the rows, with the time each takes
    List,
    /// Publish the newest run of both servers in the README and in docs/performance.md
    Readme {
        /// Directory with the results
        #[arg(long, default_value = "perf/results")]
        results: PathBuf,
        /// Path to the README
        #[arg(long, default_value = "README.md")]
        readme: PathBuf,
    },
    /// Make a flame graph of a server under a workload
    Profile {
        /// etcd or reeve
        #[arg(value_enum)]
        server: Kind,
        /// How long to sample, in seconds
        #[arg(long, default_value_t = 10)]
        seconds: u64,
        /// The workload and its options, as for reeve-bench, without endpoints and duration
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        workload: Vec<String>,
    },
}

#[derive(Debug, Clone, clap::Args)]
struct RunArguments {
    /// Number of rounds; each measures both servers [default: 5, or fewer for long rows; see `list`]
    #[arg(long)]
    rounds: Option<usize>,
    /// Number of compactions during the mixed load of rows 11 to 14; more make the run longer [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    compactions: Option<u64>,
    /// Measure only this server
    #[arg(long, value_enum)]
    only: Option<Kind>,
    #[command(flatten)]
    lab: LabArguments,
    /// Where the results are written
    #[arg(long, default_value = "perf/results")]
    results: PathBuf,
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
            let _ = writeln!(std::io::stderr(), "lab: {error}");
            ExitCode::FAILURE
        }
    }
}

fn execute(command: Command) -> LabResult<()> {
    match command {
        Command::Table(run) => {
            let all: Vec<usize> = (1..=rows::ALL.len()).collect();
            run_rows(&all, &run)
        }
        Command::Row { rows, run } => run_rows(&rows, &run),
        Command::Everyday(arguments) => everyday::run(&arguments),
        Command::Kubernetes(arguments) => kubernetes::run(&arguments),
        Command::LargeStore(arguments) => large_store::run(&arguments),
        Command::Publish(arguments) => publish::run(&arguments),
        Command::List => {
            for (index, row) in rows::ALL.iter().enumerate() {
                let rounds = Lab::rounds(row, None);
                let round_seconds = 2 * (row.seconds)(&Scale::FULL);
                let number = index + 1;
                let title = row.title;
                print_line(format!(
                    "{number:>2}  {title} ({} of about {})",
                    rounds_text(rounds),
                    format_duration(round_seconds)
                ));
            }
            Ok(())
        }
        Command::Readme { results, readme } => readme::refresh(&results, &readme),
        Command::Profile {
            server,
            seconds,
            workload,
        } => profile::profile(server, seconds, &workload),
    }
}

/// Formats a number of seconds for display.
fn format_duration(seconds: u64) -> String {
    match (seconds / 3600, seconds / 60 % 60) {
        (0, 0) => format!("{seconds} s"),
        (0, minutes) => format!("{minutes} min"),
        (hours, minutes) => format!("{hours} h {minutes:02} min"),
    }
}

fn rounds_text(rounds: usize) -> String {
    format!("{rounds} round{}", if rounds == 1 { "" } else { "s" })
}

/// Prints the estimated duration of the chosen rows.
fn print_estimate(lab: &Lab, chosen: &[(usize, &Row)], rounds: Option<usize>) {
    let mut all = 0;
    for (number, row) in chosen {
        let seconds = lab.estimate(row, rounds);
        all += seconds;
        let round_count = Lab::rounds(row, rounds);
        print_line(format!(
            "row {number}: {}, about {}",
            rounds_text(round_count),
            format_duration(seconds)
        ));
    }
    print_line(format!("total: about {}\n", format_duration(all)));
}

fn run_rows(numbers: &[usize], run: &RunArguments) -> LabResult<()> {
    let mut chosen = Vec::new();
    for &number in numbers {
        let row = number.checked_sub(1).and_then(|index| rows::ALL.get(index));
        let row = row.ok_or(error::LabError::NoSuchRow(number, rows::ALL.len()))?;
        chosen.push((number, row));
    }
    let mut lab = Lab::new(&run.lab, run.only)?;
    lab.scale.compactions = run.compactions.unwrap_or(lab.scale.compactions);
    let mut table = results::Table::begin(&lab, &run.results, run.lab.quick)?;
    print_estimate(&lab, &chosen, run.rounds);
    for (number, row) in chosen {
        print_line(format!("row {number}: {}", row.title));
        let measured = lab.measure(row, run.rounds);
        table.add(number, row.title, measured);
        print_line(table.row(number));
        // Write after every row, so that an interrupted run keeps its results.
        table.write(&run.results)?;
    }
    print_line(format!("\n{}", table.markdown()));
    print_line(format!(
        "written to {}",
        table.directory(&run.results).display()
    ));
    Ok(())
}
