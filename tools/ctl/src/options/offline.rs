//! The flags that only etcdctl 3.4 and 3.5 have.

use clap::Args;
use std::ffi::OsString;

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// Path to the data directory to create [default: NAME.etcd]
    #[arg(long)]
    pub(crate) data_dir: Option<String>,
    /// Path to a dedicated WAL directory
    #[arg(long)]
    pub(crate) wal_dir: Option<String>,
    /// The name of this member
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// The members of the new cluster
    #[arg(long)]
    pub(crate) initial_cluster: Option<String>,
    /// Bootstrap token that distinguishes clusters with the same initial membership
    #[arg(long)]
    pub(crate) initial_cluster_token: Option<String>,
    /// Peer URLs of this member
    #[arg(long)]
    pub(crate) initial_advertise_peer_urls: Option<String>,
    /// Accept a file without an integrity hash, such as member/snap/db
    #[arg(long)]
    pub(crate) skip_hash_check: bool,
    /// 0 keeps the revision and the history; any other amount selects the default: a jump past all revisions that clients can have
    /// seen
    #[arg(long)]
    pub(crate) bump_revision: Option<u64>,
    /// Increase the revision by exactly this amount instead of the jump, and mark earlier revisions as compacted
    #[arg(long, value_name = "AMOUNT", conflicts_with = "bump_revision")]
    pub(crate) bump_revision_exactly: Option<u64>,
    /// Mark all revisions up to the new one as compacted (required with --bump-revision)
    #[arg(long)]
    pub(crate) mark_compacted: bool,
    /// The original cluster stays in service, so the new cluster's backups must not replace its backups
    #[arg(long)]
    pub(crate) drill: bool,
    /// Do not restore the cluster's settings, prefix quotas and permanent client limits
    #[arg(long)]
    pub(crate) drop_settings: bool,
    /// Ignored; accepted for compatibility with etcdctl
    #[arg(long, default_value_t = 0)]
    initial_memory_map_size: u64,
    /// Path to the snapshot file
    #[arg(value_name = "FILE")]
    pub(crate) files: Vec<OsString>,
}
