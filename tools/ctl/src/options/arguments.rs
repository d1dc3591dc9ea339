//! The commands and their flags.

use super::added::{Console, Copy, Doctor, Du, Export, Import, Replace, SurplusKeys, Top};
use crate::ttl::Seconds;
use clap::{Args, Subcommand};
use reeve_cli::Shell;
use reeve_platform::duration::GoDuration;
use std::ffi::OsString;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Gets the key or a range of keys
    Get(Get),
    /// Puts the given key into the store
    Put(Put),
    /// Removes the specified key or range of keys [key, range_end)
    Del(Delete),
    /// Runs a transaction read from stdin
    Txn {
        /// Prompt for each part of the transaction
        #[arg(short, long)]
        interactive: bool,
        #[arg(hide = true)]
        args: Vec<String>,
    },
    /// Compacts the event history in etcd
    Compaction {
        /// Wait until the old revisions are physically removed
        #[arg(long)]
        physical: bool,
        args: Vec<String>,
    },
    /// Watches keys or prefixes for changes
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
    /// Defragments the members at the given endpoints
    Defrag {
        /// Use all endpoints from the cluster member list
        #[arg(long)]
        cluster: bool,
        /// Defragment the data directory of a stopped member instead
        #[arg(long, default_value = "", hide_default_value = true)]
        data_dir: String,
        #[arg(hide = true)]
        args: Vec<String>,
    },
    /// Manages etcd node snapshots
    Snapshot {
        #[command(subcommand)]
        command: SnapshotCommand,
    },
    /// Shows and changes the quota and automatic compaction of all members (requires the root role)
    Setting {
        #[command(subcommand)]
        command: super::SettingCommand,
    },
    /// Shows and limits the keys and bytes of prefixes
    Quota {
        #[command(subcommand)]
        command: super::QuotaCommand,
    },
    /// Takes verified backups: once, on a schedule or continuously
    Backup(super::Backup),
    /// Reverts some revisions, or puts keys back to an earlier state, as new writes
    Undo(super::Undo),
    /// Prints the changes in a continuous backup, with their time and user
    Audit(super::Audit),
    /// Transfers leadership to another etcd cluster member
    MoveLeader { args: Vec<String> },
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
    Lock(Lock),
    /// Observes and participates in leader election
    Elect {
        /// Observe the election without campaigning
        #[arg(short, long)]
        listen: bool,
        args: Vec<String>,
    },
    /// Mirrors keys to another cluster
    MakeMirror(Mirror),
    /// Checks the cluster's performance and memory usage
    Check {
        #[command(subcommand)]
        command: CheckCommand,
    },
    /// Exports keys and values as JSON Lines
    Export(Export),
    /// Imports keys and values from JSON Lines
    Import(Import),
    /// Shows space usage by prefix: current keys and history
    Du(Du),
    /// Shows the size of the current keys and of the history, and the time until the store is full
    Space,
    /// Shows the write rate by prefix, or the load by client
    Top(Top),
    /// Lists, limits or closes the cluster's clients (requires the root role)
    Client {
        #[command(subcommand)]
        command: super::ClientCommand,
    },
    /// Changes the log level of all members for a time (requires the root role)
    LogLevel(super::LogLevel),
    /// Shows the versions of a key and their differences, or the recent changes under a prefix
    History(super::History),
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
        /// Ignored; accepted for compatibility with etcdctl
        #[arg(long)]
        no_descriptions: bool,
    },
    /// Writes the manual pages of all commands to a directory
    ManPages {
        /// Output directory, created if missing
        directory: std::path::PathBuf,
    },
    /// Shows the global options
    Options {
        #[arg(hide = true)]
        args: Vec<String>,
    },
    /// Prints the help of a command
    Help {
        /// The command and its subcommands
        #[arg(value_name = "COMMAND")]
        args: Vec<String>,
    },
    /// Prints the version
    Version {
        #[arg(hide = true)]
        args: Vec<String>,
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
    /// Get keys that are greater than or equal to the given key, in byte order
    #[arg(long)]
    pub(crate) from_key: bool,
    /// Revision to read at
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
    pub(crate) args: Vec<OsString>,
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
    /// Keep the key's current value
    #[arg(long)]
    pub(crate) ignore_value: bool,
    /// Keep the key's current lease
    #[arg(long)]
    pub(crate) ignore_lease: bool,
    /// Key and value; the value is read from stdin if omitted
    pub(crate) args: Vec<OsString>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Delete {
    /// Delete keys with matching prefix
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Return deleted key-value pairs
    #[arg(long)]
    pub(crate) prev_kv: bool,
    /// Delete keys that are greater than or equal to the given key, in byte order
    #[arg(long)]
    pub(crate) from_key: bool,
    /// Confirm that the second argument is a range end; otherwise the command warns and waits two seconds
    #[arg(long)]
    pub(crate) range: bool,
    /// Only show the keys that would be deleted
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not prompt before deleting many keys
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Key and optional range end
    pub(crate) args: Vec<OsString>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Watch {
    /// Interactive mode
    #[arg(short, long)]
    pub(crate) interactive: bool,
    /// Watch all keys with the given prefix
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Revision to start watching
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
    /// Include the previous key-value pair in each event
    #[arg(long)]
    pub(crate) prev_kv: bool,
    /// Request periodic progress notifications
    #[arg(long)]
    pub(crate) progress_notify: bool,
    /// Key and optional range end
    pub(crate) args: Vec<OsString>,
    /// Command to run for each event
    #[arg(last = true)]
    pub(crate) command: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LeaseCommand {
    /// Creates leases
    Grant { args: Vec<String> },
    /// Revokes leases
    Revoke { args: Vec<String> },
    /// Get lease information
    Timetolive {
        /// Get keys attached to this lease
        #[arg(long)]
        keys: bool,
        args: Vec<String>,
    },
    /// List all active leases
    List {
        #[arg(hide = true)]
        args: Vec<String>,
    },
    /// Keeps a lease alive by renewing it
    KeepAlive {
        /// Renew the lease once and exit
        #[arg(long)]
        once: bool,
        args: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// Adds a member to the cluster
    Add {
        /// Comma separated peer URLs for the new member
        #[arg(long, default_value = "")]
        peer_urls: String,
        /// Add the member as a non-voting learner
        #[arg(long)]
        learner: bool,
        args: Vec<String>,
    },
    /// Removes a member from the cluster
    Remove { args: Vec<String> },
    /// Updates a member in the cluster
    Update {
        /// Comma separated peer URLs for the updated member
        #[arg(long, default_value = "")]
        peer_urls: String,
        args: Vec<String>,
    },
    /// Lists all members in the cluster
    List {
        /// Linearizable(l) or Serializable(s)
        #[arg(long, default_value = "l")]
        consistency: String,
        #[arg(hide = true)]
        args: Vec<String>,
    },
    /// Replaces a member: adds a learner, waits for it to catch up, promotes it and removes the old member
    Replace(Replace),
    /// Promotes a non-voting member in the cluster
    Promote { args: Vec<String> },
}

#[derive(Debug, Subcommand)]
pub(crate) enum EndpointCommand {
    /// Checks the health of each endpoint in --endpoints
    Health {
        #[arg(hide = true)]
        args: Vec<String>,
    },
    /// Prints the status of each endpoint in --endpoints
    Status {
        #[arg(hide = true)]
        args: Vec<String>,
    },
    /// Prints the KV history hash for each endpoint in --endpoints
    Hashkv {
        /// Maximum revision to hash (default: latest revision)
        #[arg(long, default_value_t = 0)]
        rev: i64,
        #[arg(hide = true)]
        args: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum AlarmCommand {
    /// Disarms all alarms
    Disarm { args: Vec<String> },
    /// Lists all alarms
    List { args: Vec<String> },
}

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Saves a snapshot of a member's store to a file
    Save {
        args: Vec<String>,
        /// Accept a snapshot from a member that cannot confirm that its data is current, as during a loss of quorum
        #[arg(long)]
        allow_stale: bool,
    },
    /// Verifies a snapshot and prints its hash, revision, record count and size
    Status {
        /// Path to the snapshot file
        #[arg(value_name = "FILE")]
        files: Vec<OsString>,
    },
    /// Restores a snapshot into a new Reeve data directory
    Restore(Box<super::Restore>),
}

#[derive(Debug, Subcommand)]
pub(crate) enum DowngradeCommand {
    /// Checks that the cluster can be downgraded to a version
    Validate { args: Vec<String> },
    /// Starts a cluster downgrade
    Enable { args: Vec<String> },
    /// Cancels the cluster downgrade
    Cancel {
        #[arg(hide = true)]
        args: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuthCommand {
    /// Enables authentication
    Enable { args: Vec<String> },
    /// Disables authentication
    Disable { args: Vec<String> },
    /// Returns authentication status
    Status { args: Vec<String> },
}

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Adds a new user
    Add {
        /// Prompt for the password; if false, read it from stdin
        #[arg(long, default_value = "true")]
        interactive: bool,
        /// Password of the new user
        #[arg(long, default_value = "")]
        new_user_password: String,
        /// Create a user without a password, who authenticates by certificate common name (CN)
        #[arg(long)]
        no_password: bool,
        args: Vec<String>,
    },
    /// Deletes a user
    Delete { args: Vec<String> },
    /// Shows a user's roles
    Get {
        /// Show permissions of roles granted to the user
        #[arg(long)]
        detail: bool,
        args: Vec<String>,
    },
    /// Lists all users
    List { args: Vec<String> },
    /// Changes a user's password
    Passwd {
        /// Prompt for the password; if false, read it from stdin
        #[arg(long, default_value = "true")]
        interactive: bool,
        args: Vec<String>,
    },
    /// Grants a role to a user
    GrantRole { args: Vec<String> },
    /// Revokes a role from a user
    RevokeRole { args: Vec<String> },
}

#[derive(Debug, Subcommand)]
pub(crate) enum RoleCommand {
    /// Adds a new role
    Add {
        /// Also grant it read and write permission on this prefix; can be repeated
        #[arg(long, value_name = "PREFIX", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        readwrite: Vec<String>,
        args: Vec<String>,
    },
    /// Deletes a role
    Delete { args: Vec<String> },
    /// Shows a role's permissions
    Get { args: Vec<String> },
    /// Lists all roles
    List { args: Vec<String> },
    /// Grants a role permission on a key or range
    GrantPermission {
        /// Grant a prefix permission
        #[arg(long)]
        prefix: bool,
        /// Grant the permission on keys that are greater than or equal to the given key, in byte order
        #[arg(long)]
        from_key: bool,
        args: Vec<String>,
    },
    /// Revokes a role's permission on a key or range
    RevokePermission {
        /// Revoke a prefix permission
        #[arg(long)]
        prefix: bool,
        /// Revoke the permission on keys that are greater than or equal to the given key, in byte order
        #[arg(long)]
        from_key: bool,
        args: Vec<String>,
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
    /// Prefix for the test keys. No keys may exist under it; the test keys are deleted afterwards
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    /// Compact the store afterwards
    #[arg(long)]
    pub(crate) auto_compact: bool,
    /// Defragment the store afterwards
    #[arg(long)]
    pub(crate) auto_defrag: bool,
    #[arg(hide = true)]
    pub(crate) args: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Lock {
    /// TTL of the lock's lease, in seconds
    #[arg(long, default_value_t = 10)]
    pub(crate) ttl: i64,
    /// Let the command run on if the lock is lost or reevectl dies
    #[arg(long)]
    pub(crate) keep_running: bool,
    pub(crate) args: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Mirror {
    /// Key-value prefix to mirror
    #[arg(long, default_value = "")]
    pub(crate) prefix: String,
    /// Revision from which to start mirroring
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
    /// Maximum number of operations per transaction when mirroring updates
    #[arg(long, default_value_t = 128)]
    pub(crate) max_txn_ops: usize,
    /// Prefix that replaces --prefix in the destination cluster
    #[arg(long, default_value = "")]
    pub(crate) dest_prefix: String,
    /// Mirror key-values to the root of the destination cluster
    #[arg(long)]
    pub(crate) no_dest_prefix: bool,
    /// Path to the TLS client certificate for the destination cluster
    #[arg(long)]
    pub(crate) dest_cert: Option<String>,
    /// Path to the client certificate's private key
    #[arg(long)]
    pub(crate) dest_key: Option<String>,
    /// Path to the CA bundle that verifies the destination's certificates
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
    /// What to do at the start with keys under the prefix that only the destination has [default: exit and list them]
    #[arg(long, value_enum)]
    pub(crate) surplus_keys: Option<SurplusKeys>,
    /// Interval between progress reports
    #[arg(long, default_value = "30s", hide = true)]
    pub(crate) report_interval: GoDuration,
    /// Endpoint of the destination cluster
    pub(crate) args: Vec<String>,
}
