//! What an archive contains, according to the names of its files.

use super::change::Position;
use super::consent::Consent;
use super::error::ArchiveError;
use super::marker::{Marker, drop_forked_files};
use super::name::{ArchiveFile, HistoryId, Kind, is_same_or_clone};
use super::succession::Succession;
use super::times::format_time;
use crate::name::ClusterLabel;
use crate::retention::Inventory;
use reeve_api::clock::{Period, periods};
use reeve_api::journalpb::ClockChange;
use std::collections::BTreeMap;
use std::fmt;
use twox_hash::XxHash3_64;

/// The point to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The last state that was backed up.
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
    /// The ID, which `--history` selects.
    pub id: HistoryId,
    /// The identity in the ID, or else the one that the cluster got later; 0 if there is none.
    pub identity: u64,
    /// Two copies of the cluster have written to the history. The files that may be of either are left out.
    pub is_forked: bool,
    /// The files that are left out. They expire with the whole history.
    pub(super) forked_files: Vec<ArchiveFile>,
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
        let (mut forked_files, mut attempts) = (Vec::new(), Vec::new());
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
                    forked_files.extend(drop_forked_files(&mut files, after_index, last_index));
                    is_forked = true;
                }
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
            forked_files,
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

    pub(super) fn files(&self) -> impl Iterator<Item = &ArchiveFile> + Clone {
        self.snapshots.iter().chain(&self.changes)
    }

    /// The number of files and their total size.
    pub fn size(&self) -> (usize, u64) {
        let files = self.files().chain(&self.forked_files);
        (files.clone().count(), files.map(|file| file.bytes).sum())
    }

    /// For each file of changes, the Raft index after which it starts, and its end.
    pub fn spans_of_changes(&self) -> impl Iterator<Item = (u64, Position)> {
        self.changes.iter().map(|file| (file.after_index, file.end))
    }

    /// What a cluster that is restored from this history records as its predecessor: the identity, or else a hash of the ID.
    pub fn cluster_key(&self) -> u64 {
        match self.identity {
            0 => XxHash3_64::oneshot(self.id.to_string().as_bytes()),
            identity => identity,
        }
    }

    /// The number of attempts without a snapshot that shows that snapshots fail. A restart of the member costs each of two archivers
    /// one, and then each has another in progress.
    pub const OVERDUE_ATTEMPTS: usize = 5;

    pub(super) fn snapshot_index(&self) -> u64 {
        self.snapshots.last().map_or(0, |file| file.end.index)
    }

    /// The newest snapshots, of which a restore of the latest state needs any one.
    pub(super) fn last_snapshots(&self) -> impl Iterator<Item = &ArchiveFile> {
        let all = self.snapshots.iter();
        all.filter(|file| file.end.index == self.snapshot_index())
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
    #[must_use]
    pub fn start(&self) -> Position {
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
}

/// A summary of the files that were written under one identity.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// Its identity, or what stands for one if it has none.
    pub identity: u64,
    /// Known only if it has a history.
    pub(crate) cluster_id: Option<u64>,
    bytes: u64,
    pub(super) first_ms: i64,
    /// The time of its last backup.
    pub last_ms: i64,
    pub(super) last_revision: i64,
    /// The clusters that it was restored or moved from.
    pub succession: Succession,
    /// It was restored as a drill, and has not been adopted.
    pub is_drill: bool,
    /// The clusters that have an operator's consent to delete its files.
    pub(crate) replaced_by: Vec<u64>,
}

impl Cluster {
    pub(super) fn is_known(&self) -> bool {
        self.identity != ClusterLabel::UNKNOWN.0
    }

    pub(super) fn is_replaced(&self) -> bool {
        !self.replaced_by.is_empty()
    }

    pub(super) fn descends_from(&self, identity: u64) -> bool {
        let mut predecessors = self.succession.predecessors.iter();
        predecessors.any(|key| is_same_or_clone(*key, identity))
    }
}

impl fmt::Display for Cluster {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self {
            _ if !self.is_known() => "backups that record no cluster, ",
            _ if self.is_replaced() => "replaced, ",
            _ if self.is_drill => "a drill, ",
            _ => "",
        };
        let size = reeve_client::human_bytes(self.bytes);
        let time = format_time(self.last_ms);
        write!(formatter, "cluster {:016x} ({kind}{size}, ", self.identity)?;
        write!(formatter, "revision {} at {time})", self.last_revision)
    }
}

/// The contents of a destination.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// Oldest first.
    pub histories: Vec<History>,
    /// The clusters that have files.
    pub clusters: Vec<Cluster>,
    pub(super) consents: Vec<Consent>,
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
                    catalog.consents.extend(Consent::parse(&name));
                    catalog.successions.extend(Succession::parse(&name));
                }
            }
        }
        for (id, files) in files {
            let history = History::new(id, files, &catalog.markers);
            let (key, bytes) = (history.cluster_key(), history.size().1);
            let cluster = catalog.add(key, id.started_ms, history.end.revision, bytes);
            cluster.last_ms = cluster.last_ms.max(history.end.time_ms);
            cluster.cluster_id = Some(id.cluster_id);
            catalog.histories.push(history);
        }
        for (name, label, bytes) in Vec::from_iter(catalog.inventory.labeled()) {
            let cluster = catalog.add(label.0, name.time_ms, name.revision, bytes);
            cluster.last_ms = cluster.last_ms.max(name.time_ms);
        }
        for mut cluster in std::mem::take(&mut catalog.clusters) {
            catalog.relate(&mut cluster);
            catalog.clusters.push(cluster);
        }
        catalog
    }

    fn add(&mut self, identity: u64, first_ms: i64, revision: i64, bytes: u64) -> &mut Cluster {
        let mut all = self.clusters.iter();
        let found = all.position(|own| own.identity == identity);
        let number = found.unwrap_or_else(|| {
            self.clusters.push(Cluster {
                identity,
                first_ms,
                ..Cluster::default()
            });
            self.clusters.len() - 1
        });
        let cluster = &mut self.clusters[number];
        cluster.first_ms = cluster.first_ms.min(first_ms);
        cluster.last_revision = cluster.last_revision.max(revision);
        cluster.bytes += bytes;
        cluster
    }

    /// The cluster with this identity, if the archive knows it.
    pub fn cluster(&self, identity: u64) -> Option<&Cluster> {
        self.clusters.iter().find(|own| own.identity == identity)
    }

    pub(crate) fn clusters_where(&self, is_wanted: impl Fn(&Cluster) -> bool) -> Vec<&Cluster> {
        self.clusters.iter().filter(|own| is_wanted(own)).collect()
    }

    /// The histories of the cluster with this identity.
    pub fn histories_of(&self, identity: u64) -> impl Iterator<Item = &History> {
        let all = self.histories.iter();
        all.filter(move |history| history.cluster_key() == identity)
    }

    pub(super) fn consents_of(&self, new: u64, old: u64) -> impl Iterator<Item = &Consent> {
        let all = self.consents.iter();
        all.filter(move |consent| consent.successor == new && consent.replaced == old)
    }

    pub(super) fn consent(&self, new: u64, old: u64) -> Option<&Consent> {
        self.consents_of(new, old).max()
    }

    /// Each of a cluster's archivers may have stored a record. The first counts, unless only a later one reports a drill.
    pub(super) fn succession_of(&self, identity: u64) -> Option<Succession> {
        let all = self.successions.iter();
        let own = all.filter(|succession| is_same_or_clone(succession.identity, identity));
        own.min_by_key(|succession| (!succession.is_drill, succession.since_ms))
            .cloned()
    }

    /// The names of the markers of a history's attempts that a snapshot has followed, or of all if the history is gone.
    pub(super) fn obsolete_attempts(&self, own: &History, is_gone: bool) -> Vec<String> {
        let is_obsolete = |marker: &&Marker| {
            marker.history() == own.id
                && matches!(marker, Marker::Attempt { index, .. } if is_gone || *index <= own.snapshot_index())
        };
        let obsolete = self.markers.iter().filter(is_obsolete);
        obsolete.map(Marker::to_string).collect()
    }

    /// The history with this ID, if the archive has it.
    pub fn history(&self, id: HistoryId) -> Option<&History> {
        self.histories.iter().find(|history| history.id == id)
    }

    /// The ranges that can be restored, for error messages.
    pub(super) fn available(&self) -> String {
        let mut ranges = Vec::new();
        for history in &self.histories {
            let cluster = self.cluster(history.cluster_key());
            let is_drill = cluster.is_some_and(|own| own.is_drill);
            let drill = if is_drill { ", a drill" } else { "" };
            for (first, last) in history.ranges() {
                ranges.push(format!("{first} to {last} (history {}{drill})", history.id));
            }
        }
        if ranges.is_empty() {
            return "Nothing can be restored".to_owned();
        }
        format!("Available: {}", ranges.join("; "))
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
