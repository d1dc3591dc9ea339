//! Selects the files that no restore within the retention period needs.
//!
//! A point has expired only if three clocks agree: the cluster's, the archiver's, and the archiver's monotonic clock, which no
//! clock step affects. The monotonic clock starts again with each process, so a point also gets credit for the time that the
//! archive covers after it.

use super::catalog::{Catalog, Cluster, History};
use super::change::Position;
use super::name::{ArchiveFile, HistoryId};
use super::reader::MAX_IDLE_LAG_MS;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// While an archiver runs, consecutive files end at most one merge period of six hours apart. A longer interval is an outage or a
/// clock step and earns no credit. A shorter one may be a step too, so the credit is also reduced by this much.
const MAX_FILE_INTERVAL_MS: i64 = 7 * 3_600_000;

/// The history that the archiver writes, and the readings of the clocks.
#[derive(Clone, Copy)]
pub(super) struct Now {
    pub(super) history: HistoryId,
    pub(super) cluster_ms: i64,
    pub(super) local_ms: i64,
    pub(super) instant: Instant,
}

impl Now {
    pub(super) fn read(history: HistoryId, cluster_ms: i64) -> Self {
        Now {
            history,
            cluster_ms,
            local_ms: crate::schedule::now_ms(),
            instant: Instant::now(),
        }
    }
}

/// Files that may be deleted once `replacement` has been read back. Files that no restore can use need none.
pub(super) struct Expiry {
    pub(super) replacement: Option<ArchiveFile>,
    pub(super) files: Vec<ArchiveFile>,
}

/// When this process first saw a point, and the point's credit then.
type Sighting = (Instant, Duration);

/// The sightings of all points that can expire, by history, index and time.
#[derive(Default)]
pub(super) struct Retention(BTreeMap<(HistoryId, u64, i64), Sighting>);

/// The key of the archiver's cluster. A full destination may have no file of the current history yet.
pub(super) fn own_key(catalog: &Catalog, current: HistoryId) -> u64 {
    let listed = catalog.history(current);
    listed.map_or(current.identity, History::cluster_key)
}

/// The histories of the archiver's cluster and of those that it has replaced, oldest first.
pub(super) fn own_histories(catalog: &Catalog, now: Now) -> Vec<&History> {
    let key = own_key(catalog, now.history);
    // A cluster that still runs stores its next file within this time, which voids the consent.
    let is_adopted = |old: &Cluster| {
        old.replaced_by.contains(&key) && old.last_ms < now.cluster_ms - MAX_IDLE_LAG_MS
    };
    let is_own = |other: u64| other == key || catalog.cluster(other).is_some_and(is_adopted);
    let all = catalog.histories.iter();
    all.filter(|own| is_own(own.cluster_key())).collect()
}

/// Orders histories by how current they are. The archiver's cluster can be older than one that it has adopted.
fn rank(history: &History, current: HistoryId) -> (bool, bool, HistoryId) {
    let is_own = history.identity == current.identity;
    (history.id == current, is_own, history.id)
}

impl Retention {
    pub(super) fn expired(
        &mut self,
        histories: &[&History],
        now: Now,
        period: Duration,
        is_readable: impl Fn(&ArchiveFile) -> bool,
    ) -> Vec<Expiry> {
        self.observe(histories, now.history, now.instant);
        let period_ms = i64::try_from(period.as_millis()).unwrap_or(i64::MAX);
        let cutoff_ms = now.cluster_ms.min(now.local_ms).saturating_sub(period_ms);
        let has_expired = |history: &History, point: &Position| {
            let sighting = self.0.get(&(history.id, point.index, point.time_ms));
            let age = sighting.map(|(seen, credit)| *credit + now.instant.duration_since(*seen));
            point.time_ms <= cutoff_ms && age >= Some(period)
        };
        // A full destination can take the current history's first snapshot only after older files have gone.
        let restorable = histories.iter().filter_map(|history| {
            let last = history.snapshots.iter().rfind(|file| is_readable(file))?;
            Some((*history, last))
        });
        let newest = restorable.max_by_key(|(history, _)| rank(history, now.history));
        let expiries = histories.iter().filter_map(|history| {
            let files = history.files().copied();
            if let Some((later, snapshot)) = newest
                && rank(history, now.history) < rank(later, now.history)
                // A clone of a member's disk has the cluster's identity, but must not displace a later state.
                && (history.cluster_key() != later.cluster_key()
                    || history.end.revision <= snapshot.end.revision)
                && has_expired(history, &history.end)
            {
                return Some(Expiry {
                    replacement: Some(*snapshot),
                    files: files.chain(history.forked_files.clone()).collect(),
                });
            }
            if history.snapshots.is_empty() {
                // The last file stays, because it shows that an earlier history is not the latest state.
                let is_useless =
                    |file: &ArchiveFile| file.end != history.end && has_expired(history, &file.end);
                return Some(Expiry {
                    replacement: None,
                    files: files.filter(is_useless).collect(),
                });
            }
            let mut snapshots = history.snapshots.iter();
            let base =
                snapshots.rfind(|file| is_readable(file) && has_expired(history, &file.end))?;
            let is_replaced = |file: &ArchiveFile| {
                file.end.order() < base.end.order()
                    || (file.kind == base.kind
                        && file.end.index == base.end.index
                        && !is_readable(file))
            };
            Some(Expiry {
                replacement: Some(*base),
                files: files.filter(is_replaced).collect(),
            })
        });
        expiries.filter(|expiry| !expiry.files.is_empty()).collect()
    }

    fn observe(&mut self, histories: &[&History], current: HistoryId, now: Instant) {
        let known = std::mem::take(&mut self.0);
        for history in histories {
            let snapshots = history.snapshots.iter().map(|file| file.end);
            for point in snapshots.chain([history.end]) {
                let key = (history.id, point.index, point.time_ms);
                let first = || (now, credit(&point, history, histories, current));
                self.0
                    .insert(key, known.get(&key).copied().unwrap_or_else(first));
            }
            // These get no credit, so that one listing that misses a snapshot deletes nothing.
            for file in history
                .changes
                .iter()
                .filter(|_| history.snapshots.is_empty())
            {
                let key = (history.id, file.end.index, file.end.time_ms);
                let sighting = known.get(&key).copied().unwrap_or((now, Duration::ZERO));
                self.0.entry(key).or_insert(sighting);
            }
        }
    }
}

/// A lower bound of the time that has passed since `point`, from the files that follow it.
fn credit(point: &Position, history: &History, all: &[&History], current: HistoryId) -> Duration {
    let own = history
        .changes
        .iter()
        .filter(|file| file.end.order() > point.order());
    let later = all
        .iter()
        .filter(|other| rank(other, current) > rank(history, current));
    let later = later.flat_map(|other| &other.changes);
    let files = own.chain(
        later.filter(|file| file.history > history.id || file.end.time_ms > history.end.time_ms),
    );
    let (mut total_ms, mut latest_ms) = (0, None::<i64>);
    for time_ms in files.map(|file| file.end.time_ms) {
        let interval_ms = time_ms.saturating_sub(latest_ms.unwrap_or(time_ms));
        // Short steps back count too, so that overlapping files and a clock that jumps to and fro earn nothing.
        if interval_ms.saturating_abs() <= MAX_FILE_INTERVAL_MS {
            total_ms += interval_ms;
        }
        latest_ms = Some(time_ms);
    }
    Duration::from_millis(u64::try_from(total_ms - MAX_FILE_INTERVAL_MS).unwrap_or(0))
}
