//! Scheduled backups to a directory or S3. Each snapshot is verified before it is stored, and old backups are deleted according to
//! a retention count.
//!
//! The caller fetches the snapshots, so this crate does not connect to the cluster.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

pub mod archive;
mod check;
mod encryption;
mod error;
mod freshness;
mod name;
mod retention;
mod s3;
mod schedule;
mod scheduled;
mod storage;

pub use archive::Job;
pub use encryption::{Identities, KeyError, Recipients, is_encrypted_file};
pub use error::BackupError;
pub use freshness::Freshness;
pub use name::ClusterLabel;
pub use scheduled::{Fetched, run};

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

/// The backup options.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// A directory, or s3://BUCKET/PREFIX
    pub place: String,
    /// Backup interval, such as 30m, 6h or 1d [default: take one backup and exit]
    #[arg(long, value_parser = schedule::parse_period)]
    pub every: Option<Duration>,
    /// Number of the most recent backups to keep, of this cluster and those that it has adopted [default: all]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub keep: Option<u32>,
    /// URL of an S3-compatible service; defaults to AWS_ENDPOINT_URL_S3, then AWS_ENDPOINT_URL, then Amazon S3
    #[arg(long)]
    pub s3_endpoint: Option<String>,
    /// Region of the bucket; defaults to AWS_REGION, then AWS_DEFAULT_REGION, then us-east-1
    #[arg(long, default_value = "", hide_default_value = true)]
    pub s3_region: String,
    /// Directory for snapshots that are yet to be compressed, encrypted or uploaded; needs space for one snapshot [default: the destination, or for S3 a private temporary directory]
    #[arg(long)]
    pub work_dir: Option<PathBuf>,
    /// Accept a snapshot from a member that cannot confirm that its data is current, as during a loss of quorum
    #[arg(long)]
    pub allow_stale: bool,
}

fn print_stderr(text: &str) {
    // A failure to write to stderr cannot be reported anywhere.
    let _ = std::io::stderr().write_all(format!("{text}\n").as_bytes());
}
