//! The command line of `reeve-server-sim`.

use crate::report::Summary;
use crate::run::{Run, planted_bugs, run_seeds};
use clap::Parser;
use std::io::Write;
use std::num::NonZero;
use std::ops::ControlFlow;
use std::process::{Command, ExitCode};

/// Longer searches are split across child processes, because a simulated kill can leak the server's memory.
const SEEDS_PER_PROCESS: u64 = 200;

/// Deterministic simulator: runs one cluster of whole Reeve servers per seed, injects faults and checks the guarantees.
#[derive(Debug, Parser)]
#[command(name = "reeve-server-sim", version)]
struct Arguments {
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many seeds to run.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// How many seeds to run at a time [default: the number of cores].
    #[arg(long)]
    threads: Option<NonZero<usize>>,
    /// Enable a planted bug.
    #[arg(long, value_parser = planted_bugs())]
    plant: Option<String>,
    /// Heal a majority, give the other members permanent faults, and check that the majority serves.
    #[arg(long)]
    liveness: bool,
    /// The number of reactors of each member [default: 1 to 4, depending on the seed].
    #[arg(long)]
    reactors: Option<NonZero<u8>>,
    /// Write the servers' logs and the injected faults to stderr.
    #[arg(long)]
    log: bool,
    /// Continue with the next seed after a failure.
    #[arg(long)]
    keep_going: bool,
}

/// Runs the program with the process's arguments.
#[must_use]
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.seeds > SEEDS_PER_PROCESS {
        return run_in_child_processes(&arguments).unwrap_or_else(|error| {
            print_line(&format!("failed to start a child process: {error}"));
            ExitCode::FAILURE
        });
    }
    let template = Run {
        seed: 0,
        planted: arguments.plant,
        checks_liveness: arguments.liveness,
        reactors: arguments.reactors,
        is_logged: arguments.log,
    };
    let seeds = arguments.seed..arguments.seed.saturating_add(arguments.seeds);
    let cores = || std::thread::available_parallelism().ok();
    let threads = arguments.threads.or_else(cores).map_or(1, NonZero::get);
    let (mut total, mut runs, mut findings) = (Summary::default(), 0, 0);
    run_seeds(&template, seeds, threads, |run, outcome| {
        runs += 1;
        match outcome {
            Ok(summary) => {
                print_line(&format!("seed {}: {summary}", run.seed));
                total.add(&summary);
            }
            Err(finding) => {
                let (seed, replay) = (run.seed, run.replay_command());
                print_line(&format!("seed {seed}: FOUND: {finding}\nreplay: {replay}"));
                findings += 1;
            }
        }
        if findings > 0 && !arguments.keep_going {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    });
    print_line(&format!("{runs} seeds, {findings} findings: {total}"));
    ExitCode::from(u8::from(findings > 0))
}

/// Runs the seeds in batches. Each batch prints its own totals.
fn run_in_child_processes(arguments: &Arguments) -> std::io::Result<ExitCode> {
    let end = arguments.seed.saturating_add(arguments.seeds);
    let (mut batches, mut failed) = (0, 0);
    for first in (arguments.seed..end).step_by(SEEDS_PER_PROCESS as usize) {
        let count = SEEDS_PER_PROCESS.min(end - first);
        // This path still names the running build after the binary has been rebuilt.
        let status = Command::new("/proc/self/exe")
            .arg(format!("--seed={first}"))
            .arg(format!("--seeds={count}"))
            .args(arguments.threads.map(|count| format!("--threads={count}")))
            .args(arguments.plant.iter().map(|name| format!("--plant={name}")))
            .args(arguments.liveness.then_some("--liveness"))
            .args(
                arguments
                    .reactors
                    .map(|count| format!("--reactors={count}")),
            )
            .args(arguments.log.then_some("--log"))
            .args(arguments.keep_going.then_some("--keep-going"))
            .status()?;
        batches += 1;
        if !status.success() {
            print_line(&format!("the {count} seeds from {first} failed: {status}"));
            failed += 1;
        }
        if failed > 0 && !arguments.keep_going {
            break;
        }
    }
    print_line(&format!("{failed} of {batches} batches failed"));
    Ok(ExitCode::from(u8::from(failed > 0)))
}

fn print_line(line: &str) {
    // Ignore a closed pipe.
    let _ = writeln!(std::io::stdout().lock(), "{line}");
}
