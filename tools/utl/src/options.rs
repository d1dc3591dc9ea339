//! The command line: that of etcdutl 3.7, and more.

use crate::failure::Failure;
use clap::{Args, Parser, Subcommand, ValueEnum};
use reeve_engine::btree::TreeId;
use reeve_utl::Shell;
use reeve_utl::client::{Connection, ask_password, login};
use std::path::{Path, PathBuf};

/// An administrative command line tool for the files of reeve and etcd.
#[derive(Debug, Parser)]
#[command(
    name = "reeveutl",
    infer_subcommands = true,
    args_override_self = true,
    disable_help_subcommand = false
)]
pub(crate) struct Options {
    /// Set the output format.
    #[arg(short = 'w', long, global = true, value_enum, default_value = "simple")]
    pub(crate) write_out: Format,
    /// Accepted as with etcdutl: a directory in use is refused at once.
    #[arg(long, global = true, default_value = "10s")]
    pub(crate) timeout: String,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// How answers are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    Simple,
    Fields,
    Json,
    Table,
    Protobuf,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Looks at snapshots and restores them.
    Snapshot {
        #[command(subcommand)]
        command: SnapshotCommand,
    },
    /// Prints the hash of the history in a snapshot, or in the file `member/snap/db` of etcd.
    Hashkv {
        /// The file.
        file: PathBuf,
        /// The last revision that counts; 0 for all.
        #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
        rev: i64,
    },
    /// Gives back the space that the page file of a stopped member does not need.
    Defrag {
        /// The data directory of reeve.
        #[arg(long)]
        data_dir: PathBuf,
        /// Where its log is, if it lies elsewhere.
        #[arg(long)]
        wal_dir: Option<PathBuf>,
    },
    /// Makes a data directory of reeve from that of a stopped etcd 3.4 to 3.7, or follows a running one until it is given up.
    Migrate(Migrate),
    /// Convert the data directory of a stopped single-member cluster to etcd's format, in place and with all writes.
    Rollback(Rollback),
    /// Checks every page and every record of the log of a stopped member.
    Verify {
        /// The data directory of reeve.
        #[arg(long)]
        data_dir: PathBuf,
        /// Where its log is, if it lies elsewhere.
        #[arg(long)]
        wal_dir: Option<PathBuf>,
    },
    /// Prints what the files of a stopped member hold, for people who debug. Values are left out.
    Dump {
        #[command(subcommand)]
        command: DumpCommand,
    },
    /// Prints the script that completes commands in a shell.
    Completion {
        /// The shell.
        #[arg(value_enum)]
        shell: Shell,
    },
    /// Prints the version.
    Version,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Checks a snapshot and tells what is in it.
    Status {
        /// The file.
        #[arg(value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// Makes a data directory of reeve from a snapshot of reeve or etcd.
    Restore(Restore),
}

/// The files of a stopped member.
#[derive(Clone, Debug, Args)]
pub(crate) struct MemberDirectory {
    /// The data directory of reeve.
    #[arg(long)]
    pub(crate) data_dir: PathBuf,
    /// Where its log is, if it lies elsewhere.
    #[arg(long)]
    pub(crate) wal_dir: Option<PathBuf>,
    /// An object of JSON for each line.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DumpCommand {
    /// The records of the log.
    Log {
        #[command(flatten)]
        files: MemberDirectory,
        /// The first entry that is shown.
        #[arg(long, default_value_t = 0)]
        from: u64,
    },
    /// The pages of all trees, at the newest checkpoint.
    Pages {
        #[command(flatten)]
        files: MemberDirectory,
    },
    /// The records of one tree, at the newest checkpoint.
    Tree {
        #[command(flatten)]
        files: MemberDirectory,
        /// The tree.
        #[arg(value_enum)]
        tree: TreeName,
    },
}

impl DumpCommand {
    pub(crate) fn files(&self) -> &MemberDirectory {
        match self {
            DumpCommand::Log { files, .. }
            | DumpCommand::Pages { files }
            | DumpCommand::Tree { files, .. } => files,
        }
    }
}

/// The trees of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum TreeName {
    /// The current state of each key.
    Keys,
    /// All changes that are retained.
    Revisions,
    /// Leases.
    Leases,
    /// Which keys hang on which lease.
    LeaseKeys,
    /// Users and roles.
    Auth,
    /// Members of the cluster.
    Members,
    /// Single facts.
    Meta,
    /// Which changes may go.
    Dead,
    /// What puts change of the keys in a large store.
    Facts,
}

impl TreeName {
    pub(crate) fn tree(self) -> TreeId {
        match self {
            TreeName::Keys => TreeId::Keys,
            TreeName::Revisions => TreeId::Revisions,
            TreeName::Leases => TreeId::Leases,
            TreeName::LeaseKeys => TreeId::LeaseKeys,
            TreeName::Auth => TreeId::Auth,
            TreeName::Members => TreeId::Members,
            TreeName::Meta => TreeId::Meta,
            TreeName::Dead => TreeId::Dead,
            TreeName::Facts => TreeId::Facts,
        }
    }
}

/// With whom a new cluster begins: the same on all of its members, but for the name.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub(crate) struct Membership {
    /// The name of this member.
    #[arg(long, default_value = "default")]
    pub(crate) name: String,
    /// The members of the new cluster.
    #[arg(long, default_value = "default=http://localhost:2380")]
    pub(crate) initial_cluster: String,
    /// Keeps clusters apart that begin with the same addresses.
    #[arg(long, default_value = "etcd-cluster")]
    pub(crate) initial_cluster_token: String,
    /// The URLs under which the others reach this member.
    #[arg(long, default_value = "http://localhost:2380")]
    pub(crate) initial_advertise_peer_urls: String,
}

impl Membership {
    /// A member that is alone, with these names.
    pub(crate) fn alone(name: &str, urls: &[String], others: &Membership) -> Self {
        let parts: Vec<String> = urls.iter().map(|url| format!("{name}={url}")).collect();
        Membership {
            name: name.to_owned(),
            initial_cluster: parts.join(","),
            initial_advertise_peer_urls: urls.join(","),
            ..others.clone()
        }
    }

    /// The same, where the only member need not be named twice.
    pub(crate) fn completed(&self) -> Self {
        if self.initial_cluster != Membership::default().initial_cluster {
            return self.clone();
        }
        let urls = self.initial_advertise_peer_urls.split(',');
        let urls: Vec<String> = urls.map(str::to_owned).collect();
        Membership::alone(&self.name, &urls, self)
    }
}

impl Default for Membership {
    fn default() -> Self {
        Membership {
            name: "default".to_owned(),
            initial_cluster: "default=http://localhost:2380".to_owned(),
            initial_cluster_token: "etcd-cluster".to_owned(),
            initial_advertise_peer_urls: "http://localhost:2380".to_owned(),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// The snapshot.
    #[arg(value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// The data directory that is made; `<name>.etcd` without it.
    #[arg(long)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Where the log is to be, if not in the data directory.
    #[arg(long)]
    pub(crate) wal_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) membership: Membership,
    /// Takes a file without a checksum, such as etcd's `member/snap/db`.
    #[arg(long)]
    pub(crate) skip_hash_check: bool,
    /// Accepted as with etcdutl; without effect.
    #[arg(long, default_value_t = 0)]
    pub(crate) initial_memory_map_size: u64,
    /// Raises the revision by so much, so that clients never see it fall.
    #[arg(long, default_value_t = 0)]
    pub(crate) bump_revision: u64,
    /// Counts everything up to the new revision as compacted; goes with --bump-revision.
    #[arg(long)]
    pub(crate) mark_compacted: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Migrate {
    /// The data directory of a stopped etcd, which is left as it is; or the URLs of a running one, separated by commas.
    #[arg(long, value_name = "DIR|URL,...")]
    pub(crate) from: Option<PathBuf>,
    /// Path to the WAL directory of the stopped etcd, if it ran with --wal-dir.
    #[arg(long, value_name = "DIR", requires = "from")]
    pub(crate) from_wal_dir: Option<PathBuf>,
    /// The data directory of reeve that is made.
    #[arg(long)]
    pub(crate) data_dir: PathBuf,
    /// Where the log is to be, if not in the data directory.
    #[arg(long)]
    pub(crate) wal_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) membership: Membership,
    /// Ends as soon as the running etcd takes no more writes and both sides are equal. Without it, etcd is followed until Ctrl-C,
    /// and the same command goes on later.
    #[arg(long)]
    pub(crate) cut_over: bool,
    #[command(flatten)]
    pub(crate) connection: ConnectionFlags,
    /// Accepted as with etcdutl: files of reeve are the same for all versions of etcd's API.
    #[arg(long, conflicts_with = "from")]
    pub(crate) target_version: Option<String>,
    /// Accepted as with etcdutl.
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Rollback {
    /// Path to the data directory.
    #[arg(long)]
    pub(crate) data_dir: PathBuf,
    /// Path to the WAL directory, if the member runs with --wal-dir.
    #[arg(long)]
    pub(crate) wal_dir: Option<PathBuf>,
    /// The etcd version to write for, 3.4 to 3.7. Default: the version that was imported, or else 3.7.
    #[arg(long)]
    pub(crate) target_version: Option<String>,
}

/// How the running etcd is reached, with etcdctl's flags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct ConnectionFlags {
    /// The certificate to show to etcd.
    #[arg(long, requires = "key")]
    pub(crate) cert: Option<PathBuf>,
    /// Its key.
    #[arg(long, requires = "cert")]
    pub(crate) key: Option<PathBuf>,
    /// The authorities that etcd's certificate is checked with; those of the system without it.
    #[arg(long)]
    pub(crate) cacert: Option<PathBuf>,
    /// The user root, and the password behind a colon; it is asked for if it is missing.
    #[arg(long)]
    pub(crate) user: Option<String>,
    /// The password.
    #[arg(long)]
    pub(crate) password: Option<String>,
}

impl ConnectionFlags {
    /// What the client has to know.
    pub(crate) fn settings(&self) -> Result<Connection, Failure> {
        let ask = || ask_password("Password: ");
        let login = login(self.user.as_deref(), self.password.as_deref(), ask);
        Ok(Connection {
            cacert: self.cacert.clone(),
            identity: self.cert.clone().zip(self.key.clone()),
            login: login.map_err(Failure::Arguments)?,
            ..Connection::default()
        })
    }
}

/// The only file. Another number of them is an error of its own for etcdutl.
pub(crate) fn only<'a>(files: &'a [PathBuf], command: &str) -> Result<&'a Path, Failure> {
    match files {
        [file] => Ok(file),
        _ => Err(Failure::Arguments(format!(
            "{command} requires exactly one argument"
        ))),
    }
}
