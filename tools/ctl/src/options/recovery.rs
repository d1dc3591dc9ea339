//! The commands for backups and undo.

use crate::revisions::Revisions;
use clap::{Args, Subcommand, ValueEnum};
use reeve_backup::ClusterLabel;
use reeve_backup::archive::{Adoption, ReadOptions, S3Options, parse_period, parse_time};
use reeve_platform::duration::GoDuration;
use std::path::PathBuf;
use std::time::Duration;

/// A time argument, in milliseconds since the Unix epoch. A flag of type `i64` would be parsed as a Go integer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Time(pub(crate) i64);

impl std::str::FromStr for Time {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse_time(text).map(Time)
    }
}

/// A set of revisions, or `@FILE` with one. A long set would exceed the system's limit for an argument.
#[derive(Clone, Debug)]
pub(crate) struct RevisionsArgument {
    pub(crate) text: String,
    pub(crate) set: Revisions,
}

impl std::str::FromStr for RevisionsArgument {
    type Err = Box<dyn std::error::Error + Send + Sync>;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let set = match text.strip_prefix('@') {
            Some(path) => std::fs::read_to_string(path)?.parse()?,
            None => text.parse()?,
        };
        let text = text.to_owned();
        Ok(RevisionsArgument { text, set })
    }
}

#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true, disable_help_subcommand = true)]
pub(crate) struct Backup {
    #[command(subcommand)]
    pub(crate) command: Option<BackupCommand>,
    #[command(flatten)]
    pub(crate) options: Option<reeve_backup::Options>,
    /// Store every change, and a snapshot at the interval of --every (6h unless set)
    #[arg(long)]
    pub(crate) continuous: bool,
    /// With --continuous: how far back a restore must be possible; older files are deleted [default: 7d]
    #[arg(long, value_parser = parse_period)]
    pub(crate) retention: Option<Duration>,
    /// With --continuous: interval between files of changes, from 100ms to 10s [default: 500ms]
    #[arg(long)]
    pub(crate) flush_interval: Option<GoDuration>,
    /// With --continuous: take a snapshot at the start, even if none is due. SIGUSR1 does the same for a running archiver
    #[arg(long, requires = "continuous")]
    pub(crate) snapshot_now: bool,
    /// Encrypt to this age public key; may be repeated
    #[arg(long, value_name = "KEY")]
    pub(crate) encrypt_to: Vec<String>,
    /// If this cluster has the identity NEW, record once that it replaces OLD, as `backup adopt` does; may be repeated
    #[arg(long, value_name = "NEW:OLD")]
    pub(crate) adopt: Vec<Adoption>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Shows the times and revisions that a backup can restore, and fails if a file is missing or snapshots fail
    Status(BackupCheck),
    /// Rehearses a restore of all backups at a location
    Verify {
        #[command(flatten)]
        check: BackupCheck,
        /// Directory for temporary files; needs space for one snapshot [default: the system's temporary directory]
        #[arg(long)]
        work_dir: Option<PathBuf>,
    },
    /// Records that this cluster replaces others in a destination, so that restores select it and their backups expire
    Adopt(Adopt),
}

impl BackupCommand {
    pub(crate) const NAMES: [&str; 3] = ["status", "verify", "adopt"];
}

#[derive(Debug, Args)]
pub(crate) struct BackupCheck {
    /// A directory, or s3://BUCKET/PREFIX
    pub(crate) place: String,
    #[command(flatten)]
    pub(crate) read: ReadOptions,
    /// Fail if the latest state that can be restored is older than this, such as 60s or 7h
    #[arg(long, value_name = "DURATION", value_parser = parse_period)]
    pub(crate) max_age: Option<Duration>,
}

#[derive(Debug, Args)]
pub(crate) struct Adopt {
    /// A directory, or s3://BUCKET/PREFIX
    pub(crate) place: String,
    /// The cluster that stays in service [default: the one at --endpoints]
    #[arg(long, value_name = "IDENTITY")]
    pub(crate) cluster: Option<ClusterLabel>,
    /// The clusters that are gone for good [default: all others in the destination]
    #[arg(long, value_name = "IDENTITY", value_delimiter = ',')]
    pub(crate) replaces: Vec<ClusterLabel>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) s3: S3Options,
}

/// What `undo` does with a key whose lease no longer exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ExpiredLeases {
    Skip,
    Detach,
}

/// What `undo` does with a key that has a live lease, now or in its earlier state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LiveLeases {
    Skip,
    Restore,
}

#[derive(Debug, Args)]
pub(crate) struct Undo {
    /// Key prefixes; "" selects all keys
    #[arg(
        value_name = "PREFIX",
        required_unless_present = "kubernetes_namespace"
    )]
    pub(crate) prefixes: Vec<String>,
    /// Treat the arguments as whole keys instead of prefixes
    #[arg(long)]
    pub(crate) exact: bool,
    /// Revert only these revisions and keep later writes, such as 1042 or 1041-1100,1102; @FILE reads them from a file
    #[arg(long, value_name = "SET", conflicts_with_all = ["to_time", "to_revision", "previewed_at"])]
    pub(crate) revisions: Option<RevisionsArgument>,
    /// Time to go back to: RFC 3339, local time ("2026-12-30 14:32" or 14:32), or a duration before now (10m)
    #[arg(long, value_name = "TIME", conflicts_with = "to_revision")]
    pub(crate) to_time: Option<Time>,
    /// Revision to go back to
    #[arg(long, value_name = "REVISION")]
    pub(crate) to_revision: Option<i64>,
    /// Read the earlier state from this backup (a directory, a snapshot file, or s3://BUCKET/PREFIX) instead of the cluster's history
    #[arg(long, value_name = "PLACE")]
    pub(crate) from: Option<String>,
    #[command(flatten)]
    pub(crate) read: ReadOptions,
    /// Select this Kubernetes namespace and its objects, by default as they were before its deletion began
    #[arg(long, value_name = "NAME", conflicts_with = "prefixes")]
    pub(crate) kubernetes_namespace: Option<String>,
    /// The --etcd-prefix of kube-apiserver
    #[arg(long, value_name = "PREFIX", default_value = "/registry")]
    pub(crate) kubernetes_prefix: String,
    /// Whether to skip keys whose lease has ended, or to restore them without a lease
    #[arg(long, value_enum, default_value = "skip")]
    pub(crate) expired_leases: ExpiredLeases,
    /// Whether to skip or restore keys with a live lease, such as locks and leader elections
    #[arg(long, value_enum, default_value = "skip")]
    pub(crate) live_leases: LiveLeases,
    /// Write Kubernetes objects even if the garbage collector may then delete them or their dependents
    #[arg(long)]
    pub(crate) ignore_garbage_collector: bool,
    /// Restore objects that are encrypted with this key of kube-apiserver, although no current object of their resource uses it
    #[arg(long, value_name = "KEY")]
    pub(crate) assume_encryption_key: Vec<String>,
    /// Time that Kubernetes' controllers get to react, before undo checks that the restored objects still exist
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    pub(crate) verify_after: GoDuration,
    /// Leave keys alone that changed after this revision; resumes an interrupted undo [default: the current revision]
    #[arg(long, value_name = "REVISION")]
    pub(crate) previewed_at: Option<i64>,
    /// Only show what would be done, listing every key
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct History {
    pub(crate) args: Vec<String>,
    /// List the changes under this prefix, newest first, with the revisions for `undo`
    #[arg(long)]
    pub(crate) prefix: bool,
    /// With --prefix: the maximum number of lines; 0 lists all
    #[arg(long, default_value_t = 50)]
    pub(crate) limit: usize,
    /// With --prefix: list only these revisions, one per line, such as 1041-1100,1102; @FILE reads them from a file
    #[arg(long, value_name = "SET", requires = "prefix")]
    pub(crate) revisions: Option<RevisionsArgument>,
    /// With --prefix: read this backup (a directory, a snapshot file, or s3://BUCKET/PREFIX) instead of the cluster's history
    #[arg(long, value_name = "PLACE", requires = "prefix")]
    pub(crate) from: Option<String>,
    #[command(flatten)]
    pub(crate) read: ReadOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Audit {
    /// A continuous backup: a directory, or s3://BUCKET/PREFIX
    pub(crate) place: String,
    /// Key prefix [default: all keys, and changes of leases, users and roles]
    pub(crate) prefix: Option<String>,
    /// Start of the period: RFC 3339, local time ("2026-12-30 14:32" or 14:32), or a duration before now (10m)
    #[arg(long, value_name = "TIME")]
    pub(crate) since: Option<Time>,
    /// End of the period
    #[arg(long, value_name = "TIME")]
    pub(crate) until: Option<Time>,
    /// Also print values
    #[arg(long)]
    pub(crate) values: bool,
    #[command(flatten)]
    pub(crate) read: ReadOptions,
}
