//! The commands that etcdctl does not have.

use crate::duration::GoDuration;
use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Write to this file; it appears when it is whole [default: the standard output]
    #[arg(short, long)]
    pub(crate) output: Option<PathBuf>,
    /// The revision to read [default: the newest]
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
    /// Keys that begin like this; all without it
    pub(crate) prefix: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Number of lines or records to skip, as printed by an interrupted import
    #[arg(long, default_value_t = 0)]
    pub(crate) skip: u64,
    /// Keys that are written at once; the server's own --max-txn-ops is the bound
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub(crate) max_txn_ops: u64,
    /// JSON Lines as written by `export`, a JSON array of such objects, or the output of `etcdctl get -w json` [default: the standard input]
    pub(crate) file: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Copy {
    /// Take all keys that begin like FROM; their names then begin like TO
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Replace keys that are there with another value
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// Only show what would be done
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// The key, or how keys begin
    pub(crate) from: String,
    /// The new name, or how new names begin
    pub(crate) to: String,
}

/// How keys are put together under the prefixes that they share.
#[derive(Clone, Debug, Args)]
pub(crate) struct Grouping {
    /// Parts of a name that make a line of their own
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=100))]
    pub(crate) depth: u64,
    /// What stands between the parts of a name
    #[arg(long, default_value = "/")]
    pub(crate) separator: char,
    /// Lines at most; what is left over is summed up in one more
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub(crate) limit: u64,
    /// Keys that begin like this; all without it
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
}

#[derive(Debug, Args)]
pub(crate) struct Top {
    #[command(flatten)]
    pub(crate) grouping: Grouping,
    /// Time that is counted together
    #[arg(long, default_value = "2s")]
    pub(crate) interval: GoDuration,
    /// End after so many intervals [default: go on until interrupted]
    #[arg(short = 'n', long, default_value_t = 0, hide_default_value = true)]
    pub(crate) rounds: u64,
}

#[derive(Debug, Args)]
pub(crate) struct Replace {
    /// Comma separated peer URLs of the new member
    #[arg(long)]
    pub(crate) peer_urls: String,
    /// Name or id of the member that is to go
    pub(crate) old: String,
    /// Name of the new member
    pub(crate) name: String,
}

#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Also write an archive for a bug report, without keys, values and passwords
    #[arg(long, value_name = "FILE")]
    pub(crate) bundle: Option<PathBuf>,
}
