//! The commands and their flags.

use super::added::{Console, Copy, Doctor, Export, Grouping, Import, Replace, Top};
use crate::ttl::Seconds;
use clap::{Args, Subcommand};
use reeve_cli::Shell;
use reeve_duration::GoDuration;
use std::ffi::OsString;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Gets the key or a range of keys
    Get(Get),
    /// Puts the given key into the store
    Put(Put),
    /// Removes the specified key or range of keys [key, range_end)
    Del(Delete),
    /// Txn processes all the requests in one transaction
    Txn {
        /// Input transaction in interactive mode
        #[arg(short, long)]
        interactive: bool,
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Compacts the event history in etcd
    Compaction {
        /// 'true' to wait for compaction to physically remove all old revisions
        #[arg(long)]
        physical: bool,
        words: Vec<String>,
    },
    /// Watches events stream on keys or prefixes
    Watch(Watch),
    /// Lease related commands
    Lease {
        #[command(subcommand)]
        command: LeaseCommand,
    },
    /// Membership related commands
    Member {
        #[command(subcommand)]
        command: MemberCommand,
    },
    /// Endpoint related commands
    Endpoint {
        /// Use all endpoints from the cluster member list
        #[arg(long, global = true)]
        cluster: bool,
        #[command(subcommand)]
        command: EndpointCommand,
    },
    /// Alarm related commands
    Alarm {
        #[command(subcommand)]
        command: AlarmCommand,
    },
    /// Defragments the storage of the etcd members with given endpoints
    Defrag {
        /// Use all endpoints from the cluster member list
        #[arg(long)]
        cluster: bool,
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Manages etcd node snapshots
    Snapshot {
        #[command(subcommand)]
        command: SnapshotCommand,
    },
    /// Takes verified backups, once or on a schedule
    Backup(reeve_backup::Options),
    /// Transfers leadership to another etcd cluster member
    MoveLeader { words: Vec<String> },
    /// Downgrade related commands
    Downgrade {
        #[command(subcommand)]
        command: DowngradeCommand,
    },
    /// Enable or disable authentication
    Auth {
        #[command(subcommand)]
        command: AuthCommand,
    },
    /// User related commands
    User {
        #[command(subcommand)]
        command: UserCommand,
    },
    /// Role related commands
    Role {
        #[command(subcommand)]
        command: RoleCommand,
    },
    /// Acquires a named lock
    Lock {
        /// Timeout for session
        #[arg(long, default_value_t = 10)]
        ttl: i64,
        words: Vec<String>,
    },
    /// Observes and participates in leader election
    Elect {
        /// Observation mode
        #[arg(short, long)]
        listen: bool,
        words: Vec<String>,
    },
    /// Makes a mirror at the destination etcd cluster
    MakeMirror(Mirror),
    /// Commands for checking properties of the cluster
    Check {
        #[command(subcommand)]
        command: CheckCommand,
    },
    /// Exports keys and values as JSON Lines
    Export(Export),
    /// Imports keys and values from JSON Lines
    Import(Import),
    /// Shows space usage by prefix: keys, bytes and versions
    Du(Grouping),
    /// Shows the write rate by prefix
    Top(Top),
    /// Shows the uncompacted versions of a key and the differences between them
    History { words: Vec<String> },
    /// Checks all members for problems and suggests fixes
    Doctor(Doctor),
    /// Serves the web console for this cluster on 127.0.0.1
    Console(Console),
    /// Copies a key or all keys with a prefix
    Cp(Copy),
    /// Renames a key or all keys with a prefix
    Mv(Copy),
    /// Prints a shell completion script
    Completion {
        /// The shell
        #[arg(value_enum)]
        shell: Shell,
    },
    /// Writes the manual pages of all commands to a directory
    ManPages {
        /// Output directory, created if missing
        directory: std::path::PathBuf,
    },
    /// Shows the global options
    Options {
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Prints the help of a command
    Help {
        /// The command and its subcommands
        #[arg(value_name = "COMMAND")]
        words: Vec<String>,
    },
    /// Prints the version
    Version {
        #[arg(hide = true)]
        words: Vec<String>,
    },
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Get {
    /// Linearizable(l) or Serializable(s)
    #[arg(long, default_value = "l")]
    pub(crate) consistency: String,
    /// Order of results; ASCEND or DESCEND (ASCEND by default)
    #[arg(long, default_value = "")]
    pub(crate) order: String,
    /// Sort target; CREATE, KEY, MODIFY, VALUE, or VERSION
    #[arg(long, default_value = "")]
    pub(crate) sort_by: String,
    /// Maximum number of results
    #[arg(long, default_value_t = 0)]
    pub(crate) limit: i64,
    /// Get keys with matching prefix
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Get keys that are greater than or equal to the given key using byte compare
    #[arg(long)]
    pub(crate) from_key: bool,
    /// Specify the kv revision
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
    /// Get only the keys
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// Get only the count
    #[arg(long)]
    pub(crate) count_only: bool,
    /// Only write values when using the "simple" output format
    #[arg(long)]
    pub(crate) print_value_only: bool,
    /// Minimum create revision
    #[arg(long, default_value_t = 0)]
    pub(crate) min_create_rev: i64,
    /// Maximum create revision
    #[arg(long, default_value_t = 0)]
    pub(crate) max_create_rev: i64,
    /// Minimum modification revision
    #[arg(long, default_value_t = 0)]
    pub(crate) min_mod_rev: i64,
    /// Maximum modification revision
    #[arg(long, default_value_t = 0)]
    pub(crate) max_mod_rev: i64,
    /// Use the RangeStream RPC
    #[arg(long)]
    pub(crate) stream: bool,
    /// Key and optional range end
    pub(crate) words: Vec<OsString>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Put {
    /// Lease ID (in hexadecimal) to attach to the key
    #[arg(long, default_value = "0")]
    pub(crate) lease: String,
    /// Grant a lease with this TTL, such as 30s, and attach the key to it
    #[arg(long, conflicts_with_all = ["lease", "ignore_lease"])]
    pub(crate) ttl: Option<Seconds>,
    /// Return the previous key-value pair before modification
    #[arg(long)]
    pub(crate) prev_kv: bool,
    /// Updates the key using its current value
    #[arg(long)]
    pub(crate) ignore_value: bool,
    /// Updates the key using its current lease
    #[arg(long)]
    pub(crate) ignore_lease: bool,
    /// Key and value; the value is read from stdin if omitted
    pub(crate) words: Vec<OsString>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Delete {
    /// Delete keys with matching prefix
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Return deleted key-value pairs
    #[arg(long)]
    pub(crate) prev_kv: bool,
    /// Delete keys that are greater than or equal to the given key using byte compare
    #[arg(long)]
    pub(crate) from_key: bool,
    /// Delete range of keys
    #[arg(long)]
    pub(crate) range: bool,
    /// Only show the keys that would be deleted
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not prompt before deleting many keys
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Key and optional range end
    pub(crate) words: Vec<OsString>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Watch {
    /// Interactive mode
    #[arg(short, long)]
    pub(crate) interactive: bool,
    /// Watch on a prefix if prefix is set
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Revision to start watching
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
    /// Get the previous key-value pair before the event happens
    #[arg(long)]
    pub(crate) prev_kv: bool,
    /// Get periodic watch progress notification from server
    #[arg(long)]
    pub(crate) progress_notify: bool,
    /// Key and optional range end
    pub(crate) words: Vec<OsString>,
    /// Command to run for each event
    #[arg(last = true)]
    pub(crate) command: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LeaseCommand {
    /// Creates leases
    Grant { words: Vec<String> },
    /// Revokes leases
    Revoke { words: Vec<String> },
    /// Get lease information
    Timetolive {
        /// Get keys attached to this lease
        #[arg(long)]
        keys: bool,
        words: Vec<String>,
    },
    /// List all active leases
    List {
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Keeps leases alive (renew)
    KeepAlive {
        /// Resets the keep-alive time to its original value and exits immediately
        #[arg(long)]
        once: bool,
        words: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// Adds a member into the cluster
    Add {
        /// Comma separated peer URLs for the new member
        #[arg(long, default_value = "")]
        peer_urls: String,
        /// Indicates if the new member is raft learner
        #[arg(long)]
        learner: bool,
        words: Vec<String>,
    },
    /// Removes a member from the cluster
    Remove { words: Vec<String> },
    /// Updates a member in the cluster
    Update {
        /// Comma separated peer URLs for the updated member
        #[arg(long, default_value = "")]
        peer_urls: String,
        words: Vec<String>,
    },
    /// Lists all members in the cluster
    List {
        /// Linearizable(l) or Serializable(s)
        #[arg(long, default_value = "l")]
        consistency: String,
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Replaces a member: adds a learner, waits for it to catch up, promotes it and removes the old member
    Replace(Replace),
    /// Promotes a non-voting member in the cluster
    Promote { words: Vec<String> },
}

#[derive(Debug, Subcommand)]
pub(crate) enum EndpointCommand {
    /// Checks the healthiness of endpoints specified in `--endpoints` flag
    Health {
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Prints out the status of endpoints specified in `--endpoints` flag
    Status {
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Prints the KV history hash for each endpoint in --endpoints
    Hashkv {
        /// Maximum revision to hash (default: latest revision)
        #[arg(long, default_value_t = 0)]
        rev: i64,
        #[arg(hide = true)]
        words: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum AlarmCommand {
    /// Disarms all alarms
    Disarm { words: Vec<String> },
    /// Lists all alarms
    List { words: Vec<String> },
}

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Stores an etcd node backend snapshot to a given file
    Save { words: Vec<String> },
}

#[derive(Debug, Subcommand)]
pub(crate) enum DowngradeCommand {
    /// Validate downgrade capability before starting downgrade
    Validate { words: Vec<String> },
    /// Start a downgrade action to cluster
    Enable { words: Vec<String> },
    /// Cancel the ongoing downgrade action to cluster
    Cancel {
        #[arg(hide = true)]
        words: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuthCommand {
    /// Enables authentication
    Enable { words: Vec<String> },
    /// Disables authentication
    Disable { words: Vec<String> },
    /// Returns authentication status
    Status { words: Vec<String> },
}

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Adds a new user
    Add {
        /// Read password from stdin instead of interactive terminal
        #[arg(long, default_value = "true")]
        interactive: bool,
        /// Supply password from the command line flag
        #[arg(long, default_value = "")]
        new_user_password: String,
        /// Create a user without password (CN based auth only)
        #[arg(long)]
        no_password: bool,
        words: Vec<String>,
    },
    /// Deletes a user
    Delete { words: Vec<String> },
    /// Gets detailed information of a user
    Get {
        /// Show permissions of roles granted to the user
        #[arg(long)]
        detail: bool,
        words: Vec<String>,
    },
    /// Lists all users
    List { words: Vec<String> },
    /// Changes password of user
    Passwd {
        /// If true, read password from stdin instead of interactive terminal
        #[arg(long, default_value = "true")]
        interactive: bool,
        words: Vec<String>,
    },
    /// Grants a role to a user
    GrantRole { words: Vec<String> },
    /// Revokes a role from a user
    RevokeRole { words: Vec<String> },
}

#[derive(Debug, Subcommand)]
pub(crate) enum RoleCommand {
    /// Adds a new role
    Add { words: Vec<String> },
    /// Deletes a role
    Delete { words: Vec<String> },
    /// Gets detailed information of a role
    Get { words: Vec<String> },
    /// Lists all roles
    List { words: Vec<String> },
    /// Grants a key to a role
    GrantPermission {
        /// Grant a prefix permission
        #[arg(long)]
        prefix: bool,
        /// Grant a permission of keys that are greater than or equal to the given key using byte compare
        #[arg(long)]
        from_key: bool,
        words: Vec<String>,
    },
    /// Revokes a key from a role
    RevokePermission {
        /// Revoke a prefix permission
        #[arg(long)]
        prefix: bool,
        /// Revoke a permission of keys that are greater than or equal to the given key using byte compare
        #[arg(long)]
        from_key: bool,
        words: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum CheckCommand {
    /// Checks write performance with a 60-second load
    Perf(Check),
    /// Checks the server's memory usage for a given amount of data
    Datascale(Check),
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Check {
    /// Workload size: s(small), m(medium), l(large), xl(xLarge)
    #[arg(long, default_value = "s")]
    pub(crate) load: String,
    /// Prefix for the test keys; must be unused, and is deleted afterwards
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    /// Compact the store afterwards
    #[arg(long)]
    pub(crate) auto_compact: bool,
    /// Defragment the store afterwards
    #[arg(long)]
    pub(crate) auto_defrag: bool,
    #[arg(hide = true)]
    pub(crate) words: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Mirror {
    /// Key-value prefix to mirror
    #[arg(long, default_value = "")]
    pub(crate) prefix: String,
    /// Specify the kv revision to start to mirror
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
    /// Maximum number of operations permitted in a transaction during syncing updates
    #[arg(long, default_value_t = 128)]
    pub(crate) max_txn_ops: usize,
    /// Destination prefix to mirror a prefix to a different prefix in the destination cluster
    #[arg(long, default_value = "")]
    pub(crate) dest_prefix: String,
    /// Mirror key-values to the root of the destination cluster
    #[arg(long)]
    pub(crate) no_dest_prefix: bool,
    /// Identify secure client using this TLS certificate file for the destination cluster
    #[arg(long)]
    pub(crate) dest_cert: Option<String>,
    /// Identify secure client using this TLS key file
    #[arg(long)]
    pub(crate) dest_key: Option<String>,
    /// Verify certificates of TLS enabled secure servers using this CA bundle
    #[arg(long)]
    pub(crate) dest_cacert: Option<String>,
    /// Disable transport security for client connections
    #[arg(long, default_value = "true")]
    pub(crate) dest_insecure_transport: bool,
    /// Destination user as `name[:password]`
    #[arg(long)]
    pub(crate) dest_user: Option<String>,
    /// Destination password for authentication
    #[arg(long)]
    pub(crate) dest_password: Option<String>,
    /// Interval between progress reports
    #[arg(long, default_value = "30s", hide = true)]
    pub(crate) report_interval: GoDuration,
    /// The destination
    pub(crate) words: Vec<String>,
}
