//! Archive errors.

use super::change::Position;
use super::name::HistoryId;
use super::times::{describe_step, format_time};
use crate::{BackupError, KeyError};
use reeve_api::journalpb::ClockChange;

/// Why an archive cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages are the documentation")]
pub enum ArchiveError {
    #[error(transparent)]
    Storage(#[from] BackupError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error("{file}: {problem}")]
    File { file: String, problem: FileProblem },
    #[error("{0}. The archive grows until files can be deleted")]
    Undeletable(BackupError),
    #[error("an archive file is missing before {0}")]
    MissingFile(String),
    #[error("{cause}. The last point that can be restored is {last} (--to-revision={})", last.revision)]
    Incomplete {
        cause: Box<ArchiveError>,
        last: Position,
    },
    #[error(
        "{cause}. History {history} has no earlier snapshot, so no point in it can be restored without this file"
    )]
    NoUsableSnapshot {
        cause: Box<ArchiveError>,
        history: HistoryId,
    },
    #[error("{0} contains no continuous backup")]
    Empty(String),
    #[error("the archive has no history {wanted:?}. {available}")]
    UnknownHistory { wanted: String, available: String },
    #[error(
        "history {history} has no snapshot: the file is missing, or was not stored yet. {available}"
    )]
    NoSnapshot {
        history: HistoryId,
        available: String,
    },
    #[error(
        "the continuous backup ends with {end}, and {file} is newer. Restore that file, or pass --history={history}"
    )]
    NewerBackup {
        history: HistoryId,
        end: Position,
        file: String,
    },
    #[error(
        "history {history} ends with {end}, and the cluster was then restored or moved. For the latest state, {successor}. For the end of this history, add --to-revision={}",
        end.revision
    )]
    Replaced {
        history: HistoryId,
        end: Position,
        /// How to select the successor.
        successor: String,
    },
    #[error(
        "only a drill or an earlier cluster has a continuous backup here: restore a snapshot backup, or pass --history. {available}"
    )]
    OnlySnapshots { available: String },
    #[error("{target} is not in the archive. {available}")]
    OutOfRange { target: String, available: String },
    #[error(
        "{target} may be of more than one cluster: select one with --history, or run `reevectl backup adopt` if all but one are gone for good. The destination has {clusters}. {available}"
    )]
    Ambiguous {
        target: String,
        clusters: String,
        available: String,
    },
    #[error(
        "{target} is ambiguous: the cluster's clock was set back, and showed this time more than once. Select {}",
        Vec::from_iter(revisions.iter().map(|revision| format!("--to-revision={revision}"))).join(" or ")
    )]
    RepeatedTime { target: String, revisions: Vec<i64> },
    #[error(
        "the cluster's clock skipped {target}: {} at revision {revision}. Find the revision with `reevectl audit`, and pass --to-revision",
        describe_step(step)
    )]
    SkippedTime {
        target: String,
        step: ClockChange,
        revision: i64,
    },
    #[error(
        "the changes from {} to {} have no exact times, because the cluster restarted before they were archived. Select a time outside this period, or a revision: they follow revision {revision}",
        format_time(*start_ms), format_time(*end_ms)
    )]
    UnknownTimes {
        /// The last revision that is known to precede the period.
        revision: i64,
        start_ms: i64,
        end_ms: i64,
    },
    #[error("the change at revision {revision} ({}) does not follow from the state before it: the archive is inconsistent", format_time(*time_ms))]
    Inconsistent { revision: i64, time_ms: i64 },
}

/// What is wrong with one file.
#[derive(Debug, thiserror::Error)]
pub enum FileProblem {
    #[error("the file no longer exists")]
    Vanished,
    #[error("the file is truncated")]
    Truncated,
    #[error("the file is corrupt: {0}")]
    Corrupt(String),
    #[error("the file has format version {0}, which this release cannot read: use a newer release")]
    NewerFormat(u32),
    #[error("the file belongs to another archive or history, or was renamed")]
    Foreign,
    #[error(
        "the name is not that of an archive file: it was renamed, or written by a newer release"
    )]
    UnknownName,
    #[error(transparent)]
    Key(#[from] KeyError),
}

impl FileProblem {
    pub(super) fn corrupt(what: impl ToString) -> Self {
        FileProblem::Corrupt(what.to_string())
    }
}

impl ArchiveError {
    /// Whether a concurrent merge may have caused the error.
    pub(super) fn is_missing_file(&self) -> bool {
        matches!(
            self,
            ArchiveError::MissingFile(_)
                | ArchiveError::File {
                    problem: FileProblem::Vanished,
                    ..
                }
        )
    }
}
