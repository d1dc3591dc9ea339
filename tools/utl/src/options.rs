//! The command line: a superset of etcdutl 3.7's.

use crate::member_flags::{MemberFlags, Membership};
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use reeve_backup::archive::{ReadOptions, parse_time};
use reeve_cli::Shell;
use reeve_cli::client::{Connection, ask_password, login};
use reeve_datadir::failure::Failure;
use reeve_engine::btree::TreeId;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// Offline administration tool for Reeve and etcd data directories and snapshots.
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
    /// File lock timeout. No effect: a locked data directory is rejected immediately.
    #[arg(long, global = true, default_value = "10s")]
    pub(crate) timeout: String,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The output format.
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
    /// Inspects and restores snapshots.
    Snapshot {
        #[command(subcommand)]
        command: SnapshotCommand,
    },
    /// Prints the KV history hash of a snapshot or of `member/snap/db`.
    Hashkv {
        /// Path to the snapshot file.
        file: PathBuf,
        /// Maximum revision to hash (0 means the latest).
        #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
        rev: i64,
    },
    /// Defragments the page file of a stopped member.
    Defrag {
        /// Path to the Reeve data directory.
        #[arg(long)]
        data_dir: PathBuf,
        /// Path to the WAL directory, if the member uses a dedicated one.
        #[arg(long)]
        wal_dir: Option<PathBuf>,
    },
    /// Imports the data directory of a stopped etcd (versions 3.4-3.7), or replicates from a running etcd until cut-over.
    Migrate(Migrate),
    /// Goes back to etcd with all writes made with Reeve: converts a stopped single member in place, or saves a cluster's last snapshot.
    Rollback(Rollback),
    /// Verifies the checksum of every page and WAL record of a stopped member.
    Verify {
        /// Path to the Reeve data directory.
        #[arg(long)]
        data_dir: PathBuf,
        /// Path to the WAL directory, if the member uses a dedicated one.
        #[arg(long)]
        wal_dir: Option<PathBuf>,
    },
    /// Dumps the files of a stopped member for debugging. Values are omitted.
    Dump {
        #[command(subcommand)]
        command: DumpCommand,
    },
    /// Prints a shell completion script.
    Completion {
        /// The shell.
        #[arg(value_enum)]
        shell: Shell,
    },
    /// Prints the version.
    Version,
}

#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "there is one value per process")]
pub(crate) enum SnapshotCommand {
    /// Verifies a snapshot and prints its hash, revision, key count and size.
    Status {
        /// Path to the snapshot file.
        #[arg(value_name = "FILE")]
        files: Vec<PathBuf>,
        /// Print what etcdctl 3.4 and 3.5 print.
        #[arg(long, hide = true)]
        as_etcdctl: bool,
    },
    /// Restores a Reeve or etcd snapshot, or a continuous backup, into a new Reeve data directory.
    Restore(Restore),
}

/// The files of a stopped member.
#[derive(Clone, Debug, Args)]
pub(crate) struct MemberDirectory {
    /// Path to the Reeve data directory.
    #[arg(long)]
    pub(crate) data_dir: PathBuf,
    /// Path to the WAL directory, if the member uses a dedicated one.
    #[arg(long)]
    pub(crate) wal_dir: Option<PathBuf>,
    /// Print one JSON object per line.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DumpCommand {
    /// Dumps the WAL records.
    Log {
        #[command(flatten)]
        files: MemberDirectory,
        /// Index of the first entry to print.
        #[arg(long, default_value_t = 0)]
        from: u64,
    },
    /// Dumps the pages of all trees at the latest checkpoint.
    Pages {
        #[command(flatten)]
        files: MemberDirectory,
    },
    /// Dumps the rows of one tree at the latest checkpoint.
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
    /// The retained revisions.
    Revisions,
    /// Leases.
    Leases,
    /// The keys attached to each lease.
    LeaseKeys,
    /// Users and roles.
    Auth,
    /// Members of the cluster.
    Members,
    /// Store metadata.
    Meta,
    /// Compacted revisions whose space has not been reclaimed.
    Dead,
    /// Key metadata (revisions, version, lease), moved out of `keys` once a store has 262,144 keys.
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

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// The snapshot, or a continuous backup: a directory, or s3://BUCKET/PREFIX.
    #[arg(value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// Path to the data directory to create [default: `<name>.etcd`].
    #[allow(
        rustdoc::broken_intra_doc_links,
        rustdoc::invalid_html_tags,
        reason = "the comment is help text"
    )]
    #[arg(long)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Path to a dedicated WAL directory.
    #[arg(long)]
    pub(crate) wal_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) membership: Membership,
    /// Accept a file without an integrity hash, such as etcd's `member/snap/db`.
    #[arg(long)]
    pub(crate) skip_hash_check: bool,
    /// Ignored; accepted for compatibility with etcdutl.
    #[arg(long, default_value_t = 0)]
    pub(crate) initial_memory_map_size: u64,
    /// 0 keeps the revision and the history; any other amount selects the default: a jump past all revisions that clients can have
    /// seen.
    #[arg(long)]
    pub(crate) bump_revision: Option<u64>,
    /// Increase the revision by exactly this amount instead of the jump, and mark earlier revisions as compacted.
    #[arg(long, value_name = "AMOUNT", conflicts_with = "bump_revision", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) bump_revision_exactly: Option<u64>,
    /// Mark all revisions up to the new one as compacted (required with --bump-revision).
    #[arg(long)]
    pub(crate) mark_compacted: bool,
    /// Do not restore the cluster's settings, prefix quotas and permanent client limits.
    #[arg(long, conflicts_with = "output_snapshot")]
    pub(crate) drop_settings: bool,
    #[command(flatten)]
    pub(crate) backup: BackupOptions,
}

/// The flags of `snapshot restore` for backups.
#[derive(Debug, Args)]
pub(crate) struct BackupOptions {
    /// Restore a continuous backup to this time: RFC 3339, local time ("2026-12-30 14:32" or 14:32), or a duration before now (10m).
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "to_revision")]
    pub(crate) to_time: Option<i64>,
    /// Restore a continuous backup to this revision [default: the latest state].
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
    pub(crate) to_revision: Option<i64>,
    /// Write a snapshot in etcd's format to this file, instead of a data directory.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["data_dir", "wal_dir", "bump_revision", "bump_revision_exactly"])]
    pub(crate) output_snapshot: Option<PathBuf>,
    /// Rehearse the restore in $TMPDIR and print its result, without touching --data-dir.
    #[arg(long, conflicts_with = "output_snapshot")]
    pub(crate) dry_run: bool,
    /// The restored cluster does not replace the original: restores and checks ignore its backups, and no setting compacts it.
    #[arg(long, conflicts_with = "output_snapshot")]
    pub(crate) drill: bool,
    #[command(flatten)]
    pub(crate) read: ReadOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Migrate {
    /// Data directory of a stopped etcd (not modified), or comma-separated client URLs of a running etcd.
    #[arg(long, value_name = "DIR|URL,...")]
    pub(crate) from: Option<PathBuf>,
    /// Path to the WAL directory of the stopped etcd, if it ran with --wal-dir.
    #[arg(long, value_name = "DIR", requires = "from")]
    pub(crate) from_wal_dir: Option<PathBuf>,
    /// Path to the Reeve data directory to create. With --check, the member's data directory; a process that uses it provides the settings.
    #[arg(long, required_unless_present = "check")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Path to a dedicated WAL directory.
    #[arg(long)]
    pub(crate) wal_dir: Option<PathBuf>,
    /// Change nothing, and report what would block an in-place migration. Rehearses the member's start, with an import into $TMPDIR.
    /// Exits with 0 if nothing blocks the migration, 3 if something does, and 1 if the check could not be completed.
    #[arg(long)]
    pub(crate) check: bool,
    /// With --check, the space quota that Reeve will run with [default: the quota of the running etcd, or else 2 GiB].
    #[arg(long, requires = "check", allow_negative_numbers = true)]
    pub(crate) quota_backend_bytes: Option<i64>,
    #[command(flatten)]
    pub(crate) settings: SettingsSource,
    /// Continue although Reeve then accepts requests that etcd refused, in these comma-separated cases, which the error names.
    #[arg(long, value_name = "NAME,...")]
    pub(crate) accept_wider_access: Option<String>,
    #[command(flatten)]
    pub(crate) membership: MemberFlags,
    /// Finish once writes to etcd have stopped and the source and destination KV hashes match. Without this flag, replication
    /// runs until Ctrl-C, and the same command resumes it.
    #[arg(long)]
    pub(crate) cut_over: bool,
    /// Copy a running etcd although it has keys of the v2 API, which are left behind.
    #[arg(long, requires = "from", conflicts_with = "check")]
    pub(crate) without_v2_keys: bool,
    #[command(flatten)]
    pub(crate) connection: ConnectionFlags,
    /// Accepted for compatibility with etcdutl; Reeve's files do not depend on the etcd version.
    #[arg(long, conflicts_with = "from")]
    pub(crate) target_version: Option<String>,
    /// Accepted for compatibility with etcdutl.
    #[arg(long)]
    pub(crate) force: bool,
}

/// Where `migrate --check` finds the member's settings.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub(crate) struct SettingsSource {
    /// With --check, use the flags, environment and user of this running etcd.
    #[arg(long, requires = "check")]
    pub(crate) pid: Option<u32>,
    /// With --check, use the settings in this static pod manifest.
    #[arg(long, value_name = "FILE", requires = "check")]
    pub(crate) manifest: Option<PathBuf>,
    /// With --check, use the ETCD_* variables in this file.
    #[arg(long, value_name = "FILE", requires = "check")]
    pub(crate) env_file: Option<PathBuf>,
    /// With --check, use this etcd configuration file.
    #[arg(long, value_name = "FILE", requires = "check")]
    pub(crate) config_file: Option<PathBuf>,
}

impl Migrate {
    /// The client URLs in `--from`, unless it is a directory.
    pub(crate) fn endpoints(&self) -> Option<Vec<String>> {
        let from = self.from.as_ref()?.to_str()?;
        let urls = from.split(',').map(str::to_owned);
        from.contains("://").then(|| urls.collect())
    }

    /// `--data-dir`, which only `--check` may omit.
    pub(crate) fn data_dir(&self) -> Result<&Path, Failure> {
        let missing = || Failure::Arguments("--data-dir is missing".to_owned());
        self.data_dir.as_deref().ok_or_else(missing)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Rollback {
    /// Path to the data directory of a stopped member. Without --output-snapshot, converts a single member in place.
    #[arg(long, required_unless_present = "from")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Client URLs of a running cluster. Stops its writes with a NOSPACE alarm, and saves a snapshot that has all of them.
    #[arg(long, value_name = "URL,...", value_delimiter = ',', conflicts_with_all = ["data_dir", "wal_dir"])]
    pub(crate) from: Vec<String>,
    /// The snapshot file to create. With --data-dir it needs no quorum, and has only the writes that this member has.
    #[arg(long, value_name = "FILE")]
    pub(crate) output_snapshot: Option<PathBuf>,
    /// After going back, copy the v2 keys into the v2 store of the etcd at --from. Keys that exist there are kept.
    #[arg(long, conflicts_with_all = ["data_dir", "output_snapshot", "target_version"])]
    pub(crate) copy_v2_keys: bool,
    #[command(flatten)]
    pub(crate) connection: ConnectionFlags,
    /// Path to the WAL directory, if the member runs with --wal-dir.
    #[arg(long)]
    pub(crate) wal_dir: Option<PathBuf>,
    /// The etcd version to write for, 3.4 to 3.7. Default with --data-dir: the version that was imported, or else 3.7.
    #[arg(long)]
    pub(crate) target_version: Option<String>,
}

/// etcdctl's flags for connecting to a running cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct ConnectionFlags {
    /// Client certificate for connections to etcd.
    #[arg(long, requires = "key")]
    pub(crate) cert: Option<PathBuf>,
    /// Private key for --cert.
    #[arg(long, requires = "cert")]
    pub(crate) key: Option<PathBuf>,
    /// CA bundle used to verify etcd's certificate [default: the system's CAs].
    #[arg(long)]
    pub(crate) cacert: Option<PathBuf>,
    /// Skip verification of etcd's certificate, for example if etcd runs with --auto-tls.
    #[arg(long)]
    pub(crate) insecure_skip_tls_verify: bool,
    /// User with the root role, as `name[:password]`; prompts if the password is omitted.
    #[arg(long)]
    pub(crate) user: Option<String>,
    /// Password for --user.
    #[arg(long)]
    pub(crate) password: Option<String>,
}

impl ConnectionFlags {
    /// The client's connection settings. As in etcdctl, `ETCDCTL_*` variables stand for omitted flags.
    pub(crate) fn settings(&self) -> Result<Connection, Failure> {
        let variable = |name: &str| {
            let value = std::env::var(format!("ETCDCTL_{name}")).ok();
            value.filter(|value| !value.is_empty())
        };
        let path = |flag: &Option<PathBuf>, name| flag.clone().or(variable(name).map(Into::into));
        let user = self.user.clone().or(variable("USER"));
        let password = self
            .password
            .clone()
            .or(variable("PASSWORD").filter(|_| self.user.is_none()));
        let login = login(user.as_deref(), password.as_deref(), || {
            ask_password("Password: ")
        });
        let skips = variable("INSECURE_SKIP_TLS_VERIFY").unwrap_or_default();
        Ok(Connection {
            cacert: path(&self.cacert, "CACERT"),
            skips_verification: self.insecure_skip_tls_verify
                || ["1", "t", "true"].contains(&&*skips.to_lowercase()),
            identity: path(&self.cert, "CERT").zip(path(&self.key, "KEY")),
            login: login.map_err(Failure::Arguments)?,
            ..Connection::default()
        })
    }
}

/// The complete command definition.
pub(crate) fn program() -> clap::Command {
    reeve_cli::with_go_booleans(Options::command())
}

/// Parses a command line, including the program name.
pub(crate) fn read(
    args: impl IntoIterator<Item = impl Into<OsString> + Clone>,
) -> Result<Options, clap::Error> {
    let program = program();
    let args = reeve_cli::reordered(&program, args.into_iter().map(Into::into).collect());
    Options::from_arg_matches(&program.try_get_matches_from(args)?)
}

/// Returns the single file argument, or fails with etcdutl's message.
pub(crate) fn single_argument<'a>(
    files: &'a [PathBuf],
    command: &str,
) -> Result<&'a Path, Failure> {
    match files {
        [file] => Ok(file),
        _ => Err(Failure::Arguments(format!(
            "{command} requires exactly one argument"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completion_scripts_cover_nested_commands() {
        for shell in Shell::value_variants() {
            let script = reeve_cli::completion(&program(), *shell);
            assert!(script.contains("skip-hash-check"), "{shell:?}");
        }
    }

    #[test]
    fn flags_may_precede_their_command() {
        let parse = |line: &str| format!("{:?}", read(line.split(' ')).unwrap());
        let restore = "r snapshot restore db --data-dir=d";
        for (line, usual) in [
            ("r --data-dir d snapshot restore db", restore),
            ("r snapshot --data-dir=d restore db", restore),
            ("r --data-dir d snap res db", restore),
            (
                "r --data-dir snapshot defrag",
                "r defrag --data-dir=snapshot",
            ),
            ("r -w json --rev 3 hashkv db", "r hashkv db --rev=3 -w json"),
        ] {
            assert_eq!(parse(line), parse(usual));
        }
        assert!(read("r --rev 3 snapshot restore db".split(' ')).is_err());
    }

    #[test]
    fn boolean_flags_accept_go_syntax() {
        for (flags, expected) in [
            ("", false),
            ("--skip-hash-check", true),
            ("--skip-hash-check=true", true),
            ("--skip-hash-check=0", false),
            ("--skip-hash-check --skip-hash-check=false", false),
        ] {
            let line = format!("reeveutl snapshot restore {flags} backup.db");
            let options = read(line.split_whitespace()).unwrap();
            let Command::Snapshot {
                command: SnapshotCommand::Restore(restore),
            } = options.command
            else {
                panic!("parsed as the wrong subcommand");
            };
            assert_eq!(restore.skip_hash_check, expected, "{flags}");
            assert_eq!(restore.files, [PathBuf::from("backup.db")]);
        }
        assert!(read("reeveutl snapshot restore --skip-hash-check=yes db".split(' ')).is_err());
    }
}
