//! What an archive contains, according to the names of its files.

use super::change::Position;
use super::error::ArchiveError;
use super::name::{ArchiveFile, HistoryId, Kind};
use super::times::format_time;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

/// The point to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Latest,
    /// The last state that has this revision.
    Revision(i64),
    /// The state after all changes up to and including this time.
    Time(i64),
}

impl Target {
    /// Whether the state at `position` contains nothing that is later than the target.
    pub(super) fn includes(self, position: &Position) -> bool {
        match self {
            Target::Latest => true,
            Target::Revision(revision) => position.revision <= revision,
            Target::Time(time_ms) => position.time_ms <= time_ms,
        }
    }

    /// Whether the target is at or before `position`.
    pub(super) fn is_reached_at(self, position: &Position) -> bool {
        match self {
            Target::Latest => false,
            Target::Revision(revision) => position.revision >= revision,
            Target::Time(time_ms) => position.time_ms >= time_ms,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Latest => write!(formatter, "the latest state"),
            Target::Revision(revision) => write!(formatter, "revision {revision}"),
            Target::Time(time_ms) => write!(formatter, "{}", format_time(*time_ms)),
        }
    }
}

/// The files of one history.
#[derive(Clone, Debug)]
pub struct History {
    pub id: HistoryId,
    /// The latest position of any file.
    pub end: Position,
    /// Oldest first.
    pub(super) snapshots: Vec<ArchiveFile>,
    /// Ordered by their start. They may overlap.
    pub(super) changes: Vec<ArchiveFile>,
}

impl History {
    fn new(id: HistoryId, files: Vec<ArchiveFile>) -> Self {
        let end = files
            .iter()
            .map(|file| file.end)
            .max_by_key(Position::order);
        let (mut snapshots, mut changes): (Vec<_>, Vec<_>) = files
            .into_iter()
            .partition(|file| file.kind == Kind::Snapshot);
        snapshots.sort_by_key(|file| file.end.order());
        changes.sort_by_key(|file| (file.after_index, file.end.order()));
        History {
            id,
            end: end.unwrap_or_default(),
            snapshots,
            changes,
        }
    }

    /// The first and last position of each range that can be restored. There are several only if files are missing.
    pub fn ranges(&self) -> Vec<(Position, Position)> {
        let mut ranges: Vec<(Position, Position)> = Vec::new();
        for snapshot in &self.snapshots {
            if ranges
                .last()
                .is_some_and(|(_, end)| snapshot.end.index <= end.index)
            {
                continue;
            }
            let mut end = snapshot.end;
            for file in &self.changes {
                if file.after_index <= end.index && file.end.order() > end.order() {
                    end = file.end;
                }
            }
            ranges.push((snapshot.end, end));
        }
        ranges
    }

    /// The number of files and their total size.
    pub fn size(&self) -> (usize, u64) {
        let files = self.snapshots.iter().chain(&self.changes);
        (files.clone().count(), files.map(|file| file.bytes).sum())
    }

    /// The file that continues from `position` and reaches furthest.
    pub(super) fn file_after(&self, position: &Position) -> Option<ArchiveFile> {
        let started = self
            .changes
            .partition_point(|file| file.after_index <= position.index);
        let furthest = self.changes[..started]
            .iter()
            .max_by_key(|file| file.end.order());
        furthest
            .filter(|file| file.end.order() > position.order())
            .copied()
    }

    fn contains(&self, target: Target) -> bool {
        let first = self.snapshots.first();
        first.is_some_and(|first| target.includes(&first.end)) && target.is_reached_at(&self.end)
    }

    /// Whether this history was still being written when a later one began.
    fn overlaps(&self, later: &History) -> bool {
        self.end.time_ms > later.id.started_ms
    }
}

/// The histories of an archive.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// Oldest first.
    pub histories: Vec<History>,
    /// Names with the extension of an archive file that cannot be parsed.
    pub(super) unknown_names: Vec<String>,
}

impl Catalog {
    pub(super) fn new(listing: Vec<(String, u64)>) -> Self {
        let mut files: BTreeMap<HistoryId, Vec<ArchiveFile>> = BTreeMap::new();
        let mut unknown_names = Vec::new();
        for (name, bytes) in listing {
            match ArchiveFile::parse(&name, bytes) {
                Some(file) => files.entry(file.history).or_default().push(file),
                // Tools such as macOS's tar add hidden companions of files.
                None if Kind::of(&name).is_some() && !name.starts_with('.') => {
                    unknown_names.push(name)
                }
                None => {}
            }
        }
        let histories = files.into_iter().map(|(id, files)| History::new(id, files));
        Catalog {
            histories: histories.collect(),
            unknown_names,
        }
    }

    pub(super) fn history(&self, id: HistoryId) -> Option<&History> {
        self.histories.iter().find(|history| history.id == id)
    }

    /// The ranges that can be restored, for error messages.
    fn available(&self) -> String {
        let mut text = String::new();
        for history in &self.histories {
            for (first, last) in history.ranges() {
                let separator = if text.is_empty() { "Available:" } else { ";" };
                let _ = write!(
                    text,
                    "{separator} {first} to {last} (history {})",
                    history.id
                );
            }
        }
        if text.is_empty() {
            "Nothing can be restored".to_owned()
        } else {
            text
        }
    }

    /// All histories, or only the one with this ID.
    pub fn matching(&self, wanted: Option<&str>) -> Result<Vec<&History>, ArchiveError> {
        let is_wanted =
            |history: &&History| wanted.is_none_or(|wanted| history.id.to_string() == wanted);
        let found: Vec<&History> = self.histories.iter().filter(is_wanted).collect();
        match wanted {
            Some(wanted) if found.is_empty() => Err(ArchiveError::UnknownHistory {
                wanted: wanted.to_owned(),
                available: self.available(),
            }),
            _ => Ok(found),
        }
    }

    /// The one history that contains the target.
    pub(super) fn select(
        &self,
        target: Target,
        wanted: Option<&str>,
    ) -> Result<&History, ArchiveError> {
        let mut candidates = self.matching(wanted)?;
        candidates.retain(|history| target == Target::Latest || history.contains(target));
        let Some(newest) = candidates.pop() else {
            return Err(ArchiveError::OutOfRange {
                target: target.to_string(),
                available: self.available(),
            });
        };
        let competes = |other: &&History| {
            // Two archivers of one cluster that start together each begin a history, until one notices the other.
            let is_same_cluster = other.id.cluster_id == newest.id.cluster_id;
            match target {
                Target::Latest => !is_same_cluster && other.overlaps(newest),
                Target::Time(_) => !is_same_cluster,
                Target::Revision(_) => !(is_same_cluster && other.overlaps(newest)),
            }
        };
        if candidates.iter().any(competes) {
            return Err(ArchiveError::Ambiguous {
                target: target.to_string(),
                available: self.available(),
            });
        }
        if newest.snapshots.is_empty() {
            return Err(ArchiveError::NoSnapshot {
                history: newest.id,
                available: self.available(),
            });
        }
        Ok(newest)
    }
}
