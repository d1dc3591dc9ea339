//! The command line of `reeve-sim`.

use super::{Options, Summary, replay_command, run};
use clap::Parser;
use std::io::Write;
use std::process::ExitCode;

/// Deterministic simulator: runs one cluster of real Reeve nodes per seed, injects faults and checks invariants.
#[derive(Debug, Parser)]
#[command(name = "reeve-sim", version)]
struct Arguments {
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many seeds to run.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Enable a planted bug (requires a build with the planted-bugs feature).
    #[arg(long)]
    plant: Option<String>,
    /// Enable authentication, with changing users and permissions.
    #[arg(long)]
    users: bool,
    /// Continue with the next seed after a failure.
    #[arg(long)]
    keep_going: bool,
}

/// Runs the program with the process's arguments.
#[must_use]
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // Suppress panic messages, because the finding includes them.
    std::panic::set_hook(Box::new(|_| {}));
    let mut total = Summary::default();
    let mut findings = 0;
    for seed in arguments.seed..arguments.seed.saturating_add(arguments.seeds) {
        let mut options = Options::of_seed(seed);
        if arguments.users {
            options = options.with_users();
        }
        if let Some(name) = &arguments.plant {
            let Some(planted) = options.planting(name) else {
                print_line(&format!("this build has no planted bug named {name}"));
                return ExitCode::from(2);
            };
            options = planted;
        }
        match run(&options) {
            Ok(summary) => {
                print_line(&format!("seed {seed}: {summary}"));
                total.add(&summary);
            }
            Err(finding) => {
                let replay = replay_command(&options);
                print_line(&format!("seed {seed}: FOUND: {finding}\nreplay: {replay}"));
                findings += 1;
                if !arguments.keep_going {
                    return ExitCode::FAILURE;
                }
            }
        }
    }
    print_line(&format!(
        "{} seeds, {findings} findings: {total}",
        arguments.seeds
    ));
    ExitCode::from(u8::from(findings > 0))
}

fn print_line(line: &str) {
    let mut out = std::io::stdout().lock();
    // Ignore a closed pipe.
    let _ = writeln!(out, "{line}");
}
