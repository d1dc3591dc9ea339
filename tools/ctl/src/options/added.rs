//! The commands that etcdctl does not have.

use clap::Args;
use reeve_platform::duration::GoDuration;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Output file, created atomically [default: stdout]
    #[arg(short, long)]
    pub(crate) output: Option<PathBuf>,
    /// Revision to export (0 means the latest)
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
    /// Key prefix [default: all keys]
    pub(crate) prefix: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Number of lines or records to skip, as printed by an interrupted import
    #[arg(long, default_value_t = 0)]
    pub(crate) skip: u64,
    /// Keys per transaction; must not exceed the server's --max-txn-ops
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub(crate) max_txn_ops: u64,
    /// If a key's lease does not exist and the input lacks its TTL, import the key without a lease instead of skipping it
    #[arg(long)]
    pub(crate) drop_missing_leases: bool,
    /// JSON Lines as written by `export`, a JSON array of such objects, or the output of `etcdctl get -w json` [default: the standard input]
    pub(crate) file: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Copy {
    /// Treat FROM and TO as key prefixes
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Overwrite destination keys that have a different value
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// Only show what would be done
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Source key or prefix
    pub(crate) from: String,
    /// Destination key or prefix
    pub(crate) to: String,
}

/// Flags that group keys by prefix.
#[derive(Clone, Debug, Args)]
pub(crate) struct Grouping {
    /// Number of key segments to group by
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=100))]
    pub(crate) depth: u64,
    /// Separator between key segments
    #[arg(long, default_value = "/")]
    pub(crate) separator: char,
    /// Maximum number of rows; the remainder is summed in one extra row
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub(crate) limit: u64,
    /// Key prefix [default: all keys]
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
}

#[derive(Debug, Args)]
pub(crate) struct Du {
    #[command(flatten)]
    pub(crate) grouping: Grouping,
    /// Count only the current keys, which saves the member a scan of its whole store
    #[arg(long)]
    pub(crate) no_history: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Top {
    #[command(flatten)]
    pub(crate) grouping: Grouping,
    /// List client connections instead of key prefixes (requires the root role)
    #[arg(long, conflicts_with_all = ["prefix", "depth", "separator"])]
    pub(crate) clients: bool,
    /// With --clients, sample all members of the cluster instead of --endpoints
    #[arg(long, requires = "clients")]
    pub(crate) cluster: bool,
    /// Sampling interval
    #[arg(long, default_value = "2s")]
    pub(crate) interval: GoDuration,
    /// Stop after this many intervals [default: run until interrupted]
    #[arg(short = 'n', long, default_value_t = 0, hide_default_value = true)]
    pub(crate) rounds: u64,
}

#[derive(Debug, Args)]
pub(crate) struct Replace {
    /// Comma-separated peer URLs of the new member
    #[arg(long)]
    pub(crate) peer_urls: String,
    /// Name or ID of the member to replace
    pub(crate) old: String,
    /// Name of the new member
    pub(crate) name: String,
}

#[derive(Debug, Args)]
pub(crate) struct Console {
    /// Port to listen on [default: any free port]
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    pub(crate) port: u16,
    /// Enable editing of keys, leases, users and roles
    #[arg(long)]
    pub(crate) write: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Also write a diagnostics archive (contains no keys, values or passwords)
    #[arg(long, value_name = "FILE")]
    pub(crate) bundle: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum SurplusKeys {
    Keep,
    Delete,
}
