//! Empty files whose names record what an archiver has learned about a history after it began.

use super::name::{ArchiveFile, HistoryId, Kind};
use std::fmt;

/// A fact about a history. It displays as the name of its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    /// The cluster of a history without an identity has got this one.
    Identity {
        /// The history whose ID has no identity.
        history: HistoryId,
        /// The identity that its cluster got later.
        identity: u64,
    },
    /// Two copies of a cluster have both continued the history after `after_index`. One of them stopped at `last_index`.
    Fork {
        /// The history that both copies have written to.
        history: HistoryId,
        /// The last Raft index that the copies share.
        after_index: u64,
        /// The last Raft index of the copy that stopped.
        last_index: u64,
    },
    /// An archiver has tried to take a snapshot at this Raft index. Any snapshot from there on makes the marker obsolete.
    Attempt {
        /// The history that lacks the snapshot.
        history: HistoryId,
        /// The Raft index at the attempt.
        index: u64,
        /// The time of the attempt, in milliseconds since the Unix epoch.
        time_ms: u64,
    },
}

impl Marker {
    pub(super) fn parse(name: &str) -> Option<Self> {
        let (stem, extension) = name.rsplit_once('.')?;
        let (history, value) = stem.split_once('_')?;
        let history = HistoryId::parse(history)?;
        let marker = match (extension, value.split_once('-')) {
            ("identity", None) => Marker::Identity {
                history,
                identity: u64::from_str_radix(value, 16).ok()?,
            },
            ("fork", Some((after_index, last_index))) => Marker::Fork {
                history,
                after_index: after_index.parse().ok()?,
                last_index: last_index.parse().ok()?,
            },
            ("attempt", Some((index, time_ms))) => Marker::Attempt {
                history,
                index: index.parse().ok()?,
                time_ms: time_ms.parse().ok()?,
            },
            _ => return None,
        };
        (marker.to_string() == name).then_some(marker)
    }

    pub(super) fn history(&self) -> HistoryId {
        let (Marker::Identity { history, .. }
        | Marker::Fork { history, .. }
        | Marker::Attempt { history, .. }) = self;
        *history
    }
}

impl fmt::Display for Marker {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Marker::Identity { history, identity } => {
                write!(formatter, "{history}_{identity:016x}.identity")
            }
            Marker::Fork {
                history,
                after_index,
                last_index,
            } => write!(
                formatter,
                "{history}_{after_index:012}-{last_index:012}.fork"
            ),
            Marker::Attempt {
                history,
                index,
                time_ms,
            } => write!(formatter, "{history}_{index:012}-{time_ms}.attempt"),
        }
    }
}

/// Takes out the files that may be of either copy of a fork: those after it, up to a snapshot that only one copy can have reached.
pub(super) fn drop_forked_files(
    files: &mut Vec<ArchiveFile>,
    after_index: u64,
    last_index: u64,
) -> Vec<ArchiveFile> {
    let snapshots = files.iter().filter(|file| file.kind == Kind::Snapshot);
    let indexes = snapshots.map(|file| file.end.index);
    let next = indexes.filter(|index| *index > last_index).min();
    let forked = after_index.saturating_add(1)..next.unwrap_or(u64::MAX);
    Vec::from_iter(files.extract_if(.., |file| forked.contains(&file.end.index)))
}
