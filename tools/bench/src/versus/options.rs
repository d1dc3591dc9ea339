//! The command line of `versus`.

use std::path::PathBuf;

use clap::{Args, Subcommand, value_parser};

use crate::replay::ReplayOptions;

/// Options of `versus`.
#[derive(Debug, Args)]
pub(crate) struct VersusOptions {
    /// Path to etcd [default: the first etcd or etcd.distrib on the PATH that is not Reeve]
    #[arg(long, global = true)]
    pub(super) etcd: Option<PathBuf>,
    /// Path to Reeve [default: reeve next to this program, or on the PATH]
    #[arg(long, global = true)]
    pub(super) reeve: Option<PathBuf>,
    /// Members of each cluster
    #[arg(long, global = true, default_value_t = 3, value_parser = value_parser!(u16).range(1..=7))]
    pub(super) members: u16,
    /// Rounds of each benchmark; the order of the servers alternates
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..=100))]
    pub(super) rounds: u16,
    /// Limit the requests of each benchmark to this many, for a quick check
    #[arg(long, value_parser = value_parser!(u64).range(1..))]
    pub(super) max_requests: Option<u64>,
    /// Directory on the disk to measure; the servers' data goes into a temporary subdirectory
    #[arg(long, global = true, default_value = ".")]
    pub(super) dir: PathBuf,
    /// First of the 4 ports per member that the clusters use on 127.0.0.1 [default: any free ports]
    #[arg(long, global = true, value_parser = value_parser!(u16).range(1..=65_500))]
    pub(super) first_port: Option<u16>,
    /// Write the table and the chart as one HTML file [default for replay: replay.html]
    #[arg(long, global = true)]
    pub(super) html: Option<PathBuf>,
    /// Write the results as JSON
    #[arg(long, global = true)]
    pub(super) json: Option<PathBuf>,
    /// Profile Reeve's leader during an additional run of puts, and write a flame graph to this SVG file
    #[arg(long)]
    pub(super) flame_graph: Option<PathBuf>,
    /// Length of that profile in seconds
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u64).range(1..=30))]
    pub(super) profile_seconds: u64,
    #[command(subcommand)]
    pub(super) workload: Option<VersusWorkload>,
}

/// Replaces etcd's benchmarks.
#[derive(Debug, Subcommand)]
pub(super) enum VersusWorkload {
    /// Compare the servers with a trace from record instead
    Replay(ReplayOptions),
}
