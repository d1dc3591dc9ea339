//! The command line of `ETCDCTL_API=2 reevectl`.

use clap::{Args, Parser, Subcommand, ValueEnum};
use reeve_platform::duration::GoDuration;
use std::path::PathBuf;

/// Command-line client for the v2 API of Reeve and etcd. Unset ETCDCTL_API to use the v3 API.
#[derive(Parser)]
#[command(name = "reevectl", version)]
pub(super) struct Options {
    /// Comma-separated client URLs, tried in order.
    #[arg(long, global = true, short = 'C', aliases = ["endpoint", "peers"])]
    #[arg(env = "ETCDCTL_ENDPOINTS")]
    pub(super) endpoints: Option<String>,
    /// Output format.
    #[arg(long, global = true, short, default_value = "simple")]
    pub(super) output: Format,
    /// Path to the CA bundle that verifies the server.
    #[arg(long, global = true, env = "ETCDCTL_CA_FILE")]
    pub(super) ca_file: Option<PathBuf>,
    /// Path to the client certificate.
    #[arg(long, global = true, env = "ETCDCTL_CERT_FILE", requires = "key_file")]
    pub(super) cert_file: Option<PathBuf>,
    /// Path to the client certificate's key.
    #[arg(long, global = true, env = "ETCDCTL_KEY_FILE", requires = "cert_file")]
    pub(super) key_file: Option<PathBuf>,
    /// name[:password]; prompts for a missing password.
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(long, global = true, short, env = "ETCDCTL_USERNAME")]
    #[arg(hide_env_values = true)]
    pub(super) username: Option<String>,
    /// Connection timeout for each endpoint.
    #[arg(long, global = true, default_value = "2s")]
    pub(super) timeout: GoDuration,
    /// Timeout for each request, except for watch.
    #[arg(long, global = true, default_value = "5s")]
    pub(super) total_timeout: GoDuration,
    /// Has no effect: only the given endpoints are used.
    #[arg(long = "no-sync", global = true)]
    _no_sync: bool,
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    Simple,
    Extended,
    Json,
}

#[derive(Args)]
pub(super) struct KeyValue {
    /// The key.
    pub(super) key: Option<String>,
    /// The value; read from standard input if omitted.
    pub(super) value: Option<String>,
    /// TTL in seconds; 0 for none.
    #[arg(long, default_value_t = 0)]
    pub(super) ttl: u64,
}

#[derive(Args)]
pub(super) struct Directory {
    /// The directory.
    pub(super) key: Option<String>,
    /// TTL in seconds; 0 for none.
    #[arg(long, default_value_t = 0)]
    pub(super) ttl: u64,
}

#[derive(Args)]
pub(super) struct Read {
    /// The key or directory.
    pub(super) key: Option<String>,
    /// Sort the result by key.
    #[arg(long)]
    pub(super) sort: bool,
    /// Make the read linearizable.
    #[arg(long, short)]
    pub(super) quorum: bool,
}

#[derive(Args)]
pub(super) struct Remove {
    /// The key or directory.
    pub(super) key: Option<String>,
    /// Also remove an empty directory.
    #[arg(long)]
    pub(super) dir: bool,
    /// Remove a directory and its contents.
    #[arg(long, short)]
    pub(super) recursive: bool,
    /// Remove the key only if it has this value.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(super) with_value: String,
    /// Remove the key only if it has this modified index.
    #[arg(long, default_value_t = 0)]
    pub(super) with_index: u64,
}

#[derive(Args)]
pub(super) struct Watch {
    /// The key or directory.
    pub(super) key: Option<String>,
    /// Keep watching after the first change.
    #[arg(long, short)]
    pub(super) forever: bool,
    /// Start after this index.
    #[arg(long, default_value_t = 0)]
    pub(super) after_index: u64,
    /// Include all keys below the directory.
    #[arg(long, short)]
    pub(super) recursive: bool,
}

#[derive(Subcommand)]
pub(super) enum Command {
    /// Set the value of a key.
    Set {
        #[command(flatten)]
        pair: KeyValue,
        /// Set the key only if it has this value.
        #[arg(long, default_value = "", hide_default_value = true)]
        swap_with_value: String,
        /// Set the key only if it has this modified index.
        #[arg(long, default_value_t = 0)]
        swap_with_index: u64,
    },
    /// Print the value of a key.
    Get(Read),
    /// List a directory.
    Ls {
        #[command(flatten)]
        read: Read,
        /// Include subdirectories.
        #[arg(long, short)]
        recursive: bool,
        /// Append a slash to directories.
        #[arg(short = 'p', long = "p")]
        slash: bool,
    },
    /// Create a key that does not exist.
    Mk {
        #[command(flatten)]
        pair: KeyValue,
        /// Create an in-order key in the directory KEY.
        #[arg(long)]
        in_order: bool,
    },
    /// Create a directory.
    Mkdir(Directory),
    /// Create a directory, replacing a key of that name.
    Setdir(Directory),
    /// Change the value of an existing key.
    Update(KeyValue),
    /// Change the TTL of an existing directory.
    Updatedir(Directory),
    /// Remove a key or a directory.
    Rm(Remove),
    /// Remove an empty directory or a key.
    Rmdir {
        /// The directory.
        key: Option<String>,
    },
    /// Wait for a change of a key.
    Watch(Watch),
    /// Inspect the cluster membership.
    #[command(subcommand)]
    Member(MemberCommand),
    /// Check the health of each member.
    ClusterHealth {
        /// Repeat the check every 10 seconds.
        #[arg(long, short)]
        forever: bool,
    },
}

#[derive(Subcommand)]
pub(super) enum MemberCommand {
    /// List the members.
    List,
}
