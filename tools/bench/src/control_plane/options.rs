//! The options that `--nodes` adds to the `kubernetes` command.

use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, FromArgMatches, ValueEnum};

use crate::clock::parse_duration;
use crate::error::{BenchError, BenchResult};
use crate::options::RunOptions;
use crate::report::printer;

/// The API server's default compaction interval.
pub(super) const COMPACTION_INTERVAL: Duration = Duration::from_secs(300);

const PODS_PER_NODE: u32 = 20;

/// Each object takes 16 bytes in the load generator.
const MAX_OBJECTS: i64 = 100_000_000;

const MAX_API_SERVERS: usize = 256;

/// How all pods are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ListMethod {
    /// Pages of 10,000 keys at a pinned revision.
    Pages,
    /// One RangeStream call.
    Stream,
    /// Pages and RangeStream in turn.
    Both,
}

/// The Kubernetes release whose requests are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ApiServerVersion {
    /// Watches with prev_kv, and transactions that get the key if their compare fails.
    #[value(name = "1.37")]
    V1_37,
    /// Neither of those, and consistent GETs from the watch cache.
    #[value(name = "1.38")]
    V1_38,
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Control plane")]
pub(crate) struct ControlPlaneOptions {
    /// Model a cluster of this many nodes, with realistic objects [default: a generic mix of small objects]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=MAX_OBJECTS))]
    pub(crate) nodes: Option<u32>,
    /// Number of pods, 10 KB each [default: 20 per node]
    #[arg(long, requires = "nodes", value_parser = clap::value_parser!(u32).range(1..=MAX_OBJECTS))]
    pods: Option<u32>,
    /// Number of API servers; each has one connection per resource
    #[arg(long, requires = "nodes", default_value_t = 3)]
    pub(super) api_servers: usize,
    /// The Kubernetes release whose requests are sent
    #[arg(long, requires = "nodes", value_enum, default_value = "1.38")]
    pub(super) api_server_version: ApiServerVersion,
    /// Number of API servers that watch every resource [default: all]
    #[arg(long, requires = "nodes")]
    watchers: Option<usize>,
    /// Interval between full lists of the pods
    #[arg(long, requires = "nodes", value_parser = parse_duration, default_value = "120s")]
    pub(super) list_every: Duration,
    /// How the pods are listed
    #[arg(long, requires = "nodes", value_enum, default_value = "both")]
    pub(super) list: ListMethod,
    /// Write random bytes, like an API server that encrypts its objects
    #[arg(long, requires = "nodes")]
    pub(super) incompressible: bool,
    /// Replace the pods by custom resources of 6 KB, which are stored as JSON
    #[arg(long, requires = "nodes", conflicts_with = "incompressible")]
    pub(super) custom_resources: bool,
    /// Write node heartbeats only
    #[arg(long, requires = "nodes")]
    pub(super) heartbeats_only: bool,
    /// Write pod updates only
    #[arg(long, requires = "nodes", conflicts_with = "heartbeats_only")]
    pub(super) pod_updates_only: bool,
    /// Skip checks that depend on key versions, for servers such as kine that do not report them
    #[arg(long, requires = "nodes", conflicts_with = "incompressible")]
    pub(super) no_key_versions: bool,
    /// Record the acknowledged writes in this file, also if the server dies; with --no-load, check that the store has them all
    #[arg(long, requires = "nodes", value_name = "FILE")]
    pub(super) acknowledged: Option<PathBuf>,
}

impl ControlPlaneOptions {
    /// Warns of the general flags that the model of the cluster overrides.
    pub(crate) fn parse(flags: &ArgMatches) -> Result<Self, clap::Error> {
        let unused = "conns threads warm-up key-size val-size key-space-size sequential-keys key-order zipf-exponent probe-dir";
        for flag in unused.split(' ') {
            if flags.value_source(&flag.replace('-', "_")) == Some(ValueSource::CommandLine) {
                printer::error_line(format!("WARNING: --{flag} has no effect with --nodes"));
            }
        }
        Self::from_arg_matches(flags)
    }

    pub(super) fn node_count(&self) -> u32 {
        self.nodes.unwrap_or(1)
    }

    pub(super) fn pod_count(&self) -> u32 {
        let default = self.node_count().saturating_mul(PODS_PER_NODE);
        self.pods.unwrap_or(default.min(MAX_OBJECTS as u32))
    }

    pub(super) fn watcher_count(&self) -> usize {
        self.watchers.unwrap_or(self.api_servers)
    }

    pub(super) fn check(&self, run: &RunOptions) -> BenchResult<()> {
        let output = &run.output;
        let problem = if !(1..=MAX_API_SERVERS).contains(&self.api_servers) {
            format!("--api-servers must be between 1 and {MAX_API_SERVERS}")
        } else if self.watcher_count() > self.api_servers {
            "--watchers must not exceed --api-servers".into()
        } else if run.clients == Some(0) {
            "--clients must be at least 1".into()
        } else if self.list_every.is_zero()
            || run.compact_every.is_some_and(|every| every.is_zero())
        {
            "--list-every and --compact-every must be longer than 0".into()
        } else if run.total.is_some() || run.search_p99.is_some() || run.rate.0.len() > 1 {
            "--nodes cannot be combined with --total, --search-p99 or multiple rates".into()
        } else if run.data.no_load && self.heartbeats_only && self.acknowledged.is_none() {
            "--no-load with --heartbeats-only checks nothing without --acknowledged".into()
        } else if output.hdr_log.is_some() {
            "--hdr-log is not supported with --nodes; use --json".into()
        } else {
            return Ok(());
        };
        Err(BenchError::Options(problem))
    }
}
