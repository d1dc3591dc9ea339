//! Why an operation does not begin. Each message names the remedy, and nothing has been changed.

use crate::failure::Failure;
use std::io;
use std::path::PathBuf;

/// The advice for the operator when data is corrupt or lost.
pub const REBUILD_ADVICE: &str = "Run `reeve rebuild` with the same flags to rebuild this member from its peers; if it has no peers, restore a backup";

/// The negative result of a decision.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The directory is not Reeve's to use.
    #[error(transparent)]
    Directory(#[from] DataDirectoryError),
    /// The file or directory is the obstacle.
    #[error("{}: {}", .0.display(), .1)]
    At(PathBuf, Reason),
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Directory(error) => Failure::Source(error.to_string()),
            Refusal::At(path, reason) => Failure::at(&path, reason),
        }
    }
}

/// The state of a file or directory that stops an operation.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages are the documentation")]
pub enum Reason {
    #[error(
        "this member had a WAL, but it is missing, and {} still holds data: check whether --wal-dir has changed. If the WAL is \
         lost, so are the member's votes and acknowledged entries. {REBUILD_ADVICE}. To start without data, delete that path too. \
         Nothing was changed",
        .0.display()
    )]
    LostWal(PathBuf),
    #[error(
        "this member had a WAL, but it is missing here, and {} holds one. If --wal-dir is new, move all files from there to this \
         directory. If they are an outdated copy, check that the WAL's disk is mounted. Nothing was changed",
        .0.display()
    )]
    WalElsewhere(PathBuf),
    #[error(
        "this WAL was not created by the restore of {}. If it dates from before the restore, move it away, and use the restore's \
         WAL directory or, if the restore had no --wal-dir, an empty one. If the restore's WAL is lost, run `reeve rebuild`, or \
         restore again if the cluster has never served clients",
        .0.display()
    )]
    WalOfOtherRestore(PathBuf),
    #[error(
        "{}. This member cannot serve this data again: run `reeve rebuild` with the same flags to rebuild it from its peers",
        .0.trim_end()
    )]
    Diverged(String),
    #[error(
        "this is an incomplete restore: wait for it or run it again, or remove this directory to start with an empty store"
    )]
    Restoring,
    #[error(
        "a rebuild was interrupted. Run `reeve rebuild` again with the same flags, or remove this directory to start a new \
         member. Nothing was changed"
    )]
    Rebuilding,
    #[error(
        "{name} was deleted, but an earlier Reeve release has left data in reeve.pages. To start without data, remove this whole \
         directory, and the contents of --wal-dir if it is set{}",
        request.as_ref().map_or(String::new(), |path| format!(". To keep the data, run `touch {}`", path.display()))
    )]
    DeletedMarker {
        name: &'static str,
        request: Option<PathBuf>,
    },
    #[error(
        "wal was deleted, but it was only a link: the WAL is still in reeve-wal. To start without data, delete the contents of \
         reeve-wal/ and snap/. To keep the data, run `touch {}`",
        .0.display()
    )]
    DeletedWalLink(PathBuf),
    #[error(
        "both wal/ and reeve-wal/ contain a WAL: move away the one that is out of date. If snap/ and wal/ were restored, move \
         away reeve-wal/ and reeve.pages"
    )]
    TwoWals,
    #[error(
        "snap/ and wal/ contain only the markers of an earlier Reeve release, which kept its WAL in member/reeve-wal or in \
         --wal-dir, and its data in member/reeve.pages. Check --wal-dir, restore those files too, or remove this directory to \
         start without data"
    )]
    OnlyMarkers,
    #[error("a snapshot transfer was interrupted: the next start converts the page file")]
    SnapshotTransfer,
    #[error("no Reeve data found: set --data-dir to the server's data directory")]
    NoReeveData,
    #[error("no such directory: pass --wal-dir if the member uses that flag")]
    NoWalDirectory,
    #[error(
        "this is on another file system than member/, so etcd's database cannot be kept: move member/ there as a whole, or copy \
         the data with `reeveutl migrate --from`"
    )]
    SnapElsewhere,
    #[error(
        "this is a symbolic link to another file system, and Reeve's data would not be stored there: move the file here, or copy \
         the data with `reeveutl migrate --from`"
    )]
    DatabaseElsewhere,
    #[error("data-dir not empty or could not be read")]
    NotEmpty,
    #[error("wal-dir exists")]
    WalExists,
    #[error(
        "this is a symbolic link or a mount point, and its replacement would be on another disk: move the whole data directory \
         there and set --data-dir to it"
    )]
    Irreplaceable,
    #[error(
        "this is a mount point, and would move with the old data: mount it elsewhere and set --wal-dir to it"
    )]
    MountedWal,
}

/// Why a data directory cannot be used. Each message says what to do. Nothing has been changed.
#[derive(Debug, thiserror::Error)]
pub enum DataDirectoryError {
    /// The directory cannot be created or opened.
    #[error(
        "cannot create or open {path}: {source}. Check the path and this user's write permission"
    )]
    Unusable {
        /// The path that failed.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Another server holds the lock on the data directory.
    #[error(
        "{path} is locked by another process: a server is already running on this data directory. Stop it first, or use a \
         different --data-dir"
    )]
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// Another server holds the lock on the WAL directory.
    #[error(
        "{path} is locked by another process: a running server is using this WAL directory. Stop it first, or use a different \
         --wal-dir"
    )]
    LogLocked {
        /// The lock file.
        path: PathBuf,
    },
    /// The directory contains etcd's data.
    #[error(
        "{path} holds the files of etcd, which have not been imported. Start the server with --import-etcd=true, or copy them to a new \
         data directory: reeveutl migrate --from=<this one> --data-dir=<a new one>. Nothing was changed"
    )]
    Etcd {
        /// The `member` directory.
        path: PathBuf,
    },
    /// The directory contains data of both etcd and Reeve.
    #[error(
        "{path} holds the files of both etcd and Reeve. Move away those that are out of date. To restore a snapshot, do not copy \
         it to snap/db: run reeveutl snapshot restore. Nothing was changed"
    )]
    Ambiguous {
        /// The `member` directory.
        path: PathBuf,
    },
    /// The directory is partly converted back to etcd's format.
    #[error(
        "{path}: a rollback to etcd was interrupted. Run `reeveutl rollback` again. Nothing was changed"
    )]
    RollingBack {
        /// The `member` directory.
        path: PathBuf,
    },
    /// The directory contains an incomplete migration from etcd. Ignoring it would start an empty cluster.
    #[error(
        "{path} is an incomplete migration from etcd: finish it by running the same reeveutl migrate command with --cut-over, \
         or remove it to start an empty cluster"
    )]
    Migrating {
        /// The incomplete copy.
        path: PathBuf,
    },
}
