//! What an archive contains, according to the names of its files.

use super::change::Position;
use super::error::ArchiveError;
use super::marker::{Marker, drop_forked_files};
use super::name::{ArchiveFile, HistoryId, Kind, is_same_or_clone};
use super::succession::Succession;
use super::times::format_time;
use crate::retention::Inventory;
use reeve_api::clock::{Period, periods};
use reeve_api::journalpb::ClockChange;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use twox_hash::XxHash3_64;

/// The point to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Latest,
    /// The last state that has this revision.
    Revision(i64),
    /// The state when the cluster's clock showed this time, with the changes of that millisecond.
    Time(i64),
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
    /// The identity in the ID, or else the one that the cluster got later; 0 if there is none.
    pub identity: u64,
    /// Two copies of the cluster have written to the history. The files that may be of either are left out.
    pub is_forked: bool,
    /// Set if the cluster has a predecessor, or is a drill.
    pub succession: Option<Succession>,
    /// The identities of the relatives that ran at the same time.
    pub(super) rivals: Vec<u64>,
    /// The Raft indexes at which archivers have tried to take a snapshot.
    attempts: Vec<u64>,
    /// The latest position of any file.
    pub end: Position,
    /// Oldest first.
    pub(super) snapshots: Vec<ArchiveFile>,
    /// Ordered by their start. They may overlap.
    pub(super) changes: Vec<ArchiveFile>,
}

impl History {
    fn new(id: HistoryId, mut files: Vec<ArchiveFile>, markers: &[Marker]) -> Self {
        let (mut identity, mut is_forked) = (id.identity, false);
        let (mut rivals, mut attempts) = (Vec::new(), Vec::new());
        for marker in markers.iter().filter(|marker| marker.history() == id) {
            match *marker {
                Marker::Identity {
                    identity: later, ..
                } => identity = later,
                Marker::Fork {
                    after_index,
                    last_index,
                    ..
                } => {
                    drop_forked_files(&mut files, after_index, last_index);
                    is_forked = true;
                }
                Marker::Rival { identity, .. } => rivals.push(identity),
                Marker::Attempt { index, .. } => attempts.push(index),
            }
        }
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
            identity,
            is_forked,
            succession: None,
            rivals,
            attempts,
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

    /// For each file of changes, the Raft index after which it starts, and its end.
    pub fn spans_of_changes(&self) -> impl Iterator<Item = (u64, Position)> {
        self.changes.iter().map(|file| (file.after_index, file.end))
    }

    /// What a cluster that is restored from this history records as its predecessor: the identity, or else a hash of the ID.
    pub(super) fn cluster_key(&self) -> u64 {
        match self.identity {
            0 => XxHash3_64::oneshot(self.id.to_string().as_bytes()),
            identity => identity,
        }
    }

    /// The number of attempts without a snapshot that shows that snapshots fail. A restart of the member costs each of two archivers
    /// one, and then each has another in progress.
    pub const OVERDUE_ATTEMPTS: usize = 5;

    fn snapshot_index(&self) -> u64 {
        self.snapshots.last().map_or(0, |file| file.end.index)
    }

    /// Whether the attempts to take a snapshot keep failing.
    pub fn is_snapshot_overdue(&self) -> bool {
        let is_pending = |index: &&u64| **index > self.snapshot_index();
        self.attempts.iter().filter(is_pending).count() >= Self::OVERDUE_ATTEMPTS
    }

    /// As [`HistoryId::may_be_of`], but also with an identity that the cluster got after the history began. An `identity` of 0 is
    /// unknown, as behind a proxy.
    pub fn may_be_of(&self, cluster_id: u64, identity: u64) -> bool {
        let id = HistoryId {
            identity: if identity == 0 { 0 } else { self.identity },
            ..self.id
        };
        id.may_be_of(cluster_id, identity)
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

    /// The position of the oldest snapshot, or else of the oldest file.
    pub(super) fn start(&self) -> Position {
        let first = self.snapshots.first().or(self.changes.first());
        first.map_or(self.end, |file| file.end)
    }

    /// The changes of the cluster's clock in log order, each with the position after it.
    pub(super) fn clock_changes(&self) -> Vec<(Position, ClockChange)> {
        let files = self.changes.iter();
        let mut changes: Vec<_> = files
            .filter_map(|file| Some((file.end, file.clock_change?)))
            .collect();
        // Two archivers each store the change.
        changes.dedup_by_key(|(end, _)| end.index);
        changes
    }

    /// The steps of the cluster's clock, in log order.
    pub fn clock_steps(&self) -> Vec<ClockChange> {
        let changes = self.clock_changes().into_iter().map(|(_, change)| change);
        changes.filter(ClockChange::is_step).collect()
    }

    /// The parts of the history between the steps of its clock.
    pub(super) fn periods(&self) -> Vec<Period> {
        let changes = self.clock_changes().into_iter();
        let changes: Vec<_> = changes.map(|(end, change)| (end.index, change)).collect();
        periods(&changes, i64::MIN, self.end.time_ms)
    }

    /// Whether both histories are known to be of the same cluster.
    pub fn is_same_cluster(&self, other: &History) -> bool {
        self.identity != 0 && self.identity == other.identity
    }
}

/// The contents of a destination.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// Oldest first.
    pub histories: Vec<History>,
    /// The snapshot backups.
    pub(crate) inventory: Inventory,
    pub(super) successions: Vec<Succession>,
    markers: Vec<Marker>,
    /// Names with the extension of an archive file that cannot be parsed.
    pub(super) unknown_names: Vec<String>,
}

impl Catalog {
    pub(crate) fn new(listing: Vec<(String, u64)>) -> Self {
        let mut catalog = Catalog {
            inventory: Inventory::new(&listing),
            ..Catalog::default()
        };
        let mut files: BTreeMap<HistoryId, Vec<ArchiveFile>> = BTreeMap::new();
        for (name, bytes) in listing {
            match ArchiveFile::parse(&name, bytes) {
                Some(file) => files.entry(file.history).or_default().push(file),
                // Tools such as macOS's tar add hidden companions of files.
                None if Kind::of(&name).is_some() && !name.starts_with('.') => {
                    catalog.unknown_names.push(name)
                }
                None => {
                    catalog.markers.extend(Marker::parse(&name));
                    catalog.successions.extend(Succession::parse(&name));
                }
            }
        }
        for (id, files) in files {
            let mut history = History::new(id, files, &catalog.markers);
            history.succession = catalog.succession_of(history.cluster_key());
            catalog.histories.push(history);
        }
        catalog
    }

    /// Each of a cluster's archivers may have stored a record. The first counts, unless only a later one reports a drill.
    pub(super) fn succession_of(&self, identity: u64) -> Option<Succession> {
        let all = self.successions.iter();
        let own = all.filter(|succession| is_same_or_clone(succession.identity, identity));
        own.min_by_key(|succession| (!succession.is_drill, succession.since_ms))
            .cloned()
    }

    /// The names of the markers that no longer apply.
    pub(super) fn obsolete_markers(&self) -> Vec<String> {
        let is_obsolete = |marker: &&Marker| match (marker, self.history(marker.history())) {
            (Marker::Attempt { index, .. }, Some(history)) => *index <= history.snapshot_index(),
            (Marker::Attempt { .. } | Marker::Rival { .. }, None) => true,
            _ => false,
        };
        let obsolete = self.markers.iter().filter(is_obsolete);
        obsolete.map(Marker::to_string).collect()
    }

    pub fn history(&self, id: HistoryId) -> Option<&History> {
        self.histories.iter().find(|history| history.id == id)
    }

    /// The ranges that can be restored, for error messages.
    pub(super) fn available(&self) -> String {
        let mut text = String::new();
        for history in &self.histories {
            let is_drill = history.succession.as_ref().is_some_and(|own| own.is_drill);
            let drill = if is_drill { ", a drill" } else { "" };
            for (first, last) in history.ranges() {
                let separator = if text.is_empty() { "Available:" } else { ";" };
                let _ = write!(
                    text,
                    "{separator} {first} to {last} (history {}{drill})",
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

    /// All histories, or the one with this ID and the later ones of its cluster. The former may have expired.
    pub fn matching(&self, wanted: Option<&str>) -> Result<Vec<&History>, ArchiveError> {
        let Some(wanted) = wanted else {
            return Ok(self.histories.iter().collect());
        };
        let found = HistoryId::parse(wanted).map_or(Vec::new(), |id| {
            let identity = self.history(id).map_or(id.identity, |first| first.identity);
            let is_wanted = |history: &&History| {
                history.id == id
                    || (history.id > id && identity != 0 && history.identity == identity)
            };
            self.histories.iter().filter(is_wanted).collect()
        });
        if found.is_empty() {
            return Err(ArchiveError::UnknownHistory {
                wanted: wanted.to_owned(),
                available: self.available(),
            });
        }
        Ok(found)
    }
}
